//! Whether a command breaks a `WATCH` on its keys, on both servers.

use super::wire::{self, Wire};
use super::{BATCH, collections, commands, tagged};
use bytes::Bytes;
use world::rng::Rng;

/// Commands that are compared.
const COUNT: usize = 6_000;

/// Returns the number of the differences. `redis` is of release 8.8.
pub fn compare(redis: &str, other: &str, seed: u64) -> usize {
    let (mut wires, mut rng) = ([redis, other].map(Wire::connect), Rng::new(seed));
    let (tag, mut different) = ("{watched}", 0);
    for _ in 0..COUNT / BATCH {
        let draw = |n| match n % 4 {
            0 => tagged(commands::command(&mut rng), tag),
            kind => collections::command(&mut rng, tag, kind == 1),
        };
        let all = Vec::from_iter((0..BATCH).map(draw));
        let around = Vec::from_iter(all.iter().flat_map(|command| watching(command, tag)));
        let [theirs, ours] = wires.each_mut().map(|wire| wire.ask(&around));
        for (command, (theirs, ours)) in all.iter().zip(theirs.chunks(4).zip(ours.chunks(4))) {
            // Redis stores the count in the key. Here it only reads, and needs no log entry.
            if theirs[3] != ours[3] && command[0] != "pfcount" {
                different += 1;
                let shown = Vec::from_iter(command.iter().map(|arg| wire::shown(arg)));
                let shown = format!("EXEC after WATCH and {}", shown.join(" "));
                wire::print(&shown, &theirs[3], &ours[3]);
            }
        }
    }
    different
}

fn watching(command: &[Bytes], tag: &str) -> [Vec<Bytes>; 4] {
    let keys = command.iter().filter(|arg| arg.starts_with(tag.as_bytes()));
    [
        ["watch".into()].into_iter().chain(keys.cloned()).collect(),
        command.to_vec(),
        vec!["multi".into()],
        vec!["exec".into()],
    ]
}
