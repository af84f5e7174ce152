//! Draws the options that hold for a whole run.
//!
//! The order of the draws is part of what a seed means: when it changes, every seed draws another
//! plan.

use super::templates::MOST_PIPELINED;
use crate::campaign::fault::FAMILIES;
use crate::campaign::plan::{Broken, Options, Work};
use world::rng::Rng;

/// Draws the options of a run. Later stages may still change some of them.
pub(super) fn draw(draw: &mut Rng) -> Options {
    let mut options = Options::default();
    groups(draw, &mut options);
    // Two runs of a hundred are long, with many operations.
    let long = draw.percent(2);
    sizes(draw, &mut options, long);
    faults(draw, &mut options);
    limits(draw, &mut options);
    clients(draw, &mut options, long);
    environment(draw, &mut options);
    end(draw, &mut options);
    options
}

/// Groups and their members.
fn groups(draw: &mut Rng, options: &mut Options) {
    // One run of five has groups of five: two members may be missing, and votes and
    // acknowledgements can arrive in more orders.
    options.replicas = draw.pick(&[3, 3, 3, 3, 5]);
    options.groups = draw.between(1, if options.replicas > 3 { 2 } else { 3 });
    options.joined = draw.between(1, options.groups);
}

/// How many operations a client has under way, and how long its values are.
fn sizes(draw: &mut Rng, options: &mut Options, long: bool) {
    options.depth = if long { 1 } else { draw.pick(&[1, 1, 1, 3]) };
    options.padding = match draw.percent(3) {
        // A value that spans several chunks of a moving shard.
        true => 300_000,
        false => draw.pick(&[0, 0, 500, 4000, 60_000]),
    };
}

/// The families of faults that are on, and the group that none of them touches.
fn faults(draw: &mut Rng, options: &mut Options) {
    // Changes of members, upgrades and backups are drawn at the end.
    let drawn = FAMILIES
        .iter()
        .filter(|family| !["members", "upgrade", "backup"].contains(family));
    let on = drawn.filter(|_| draw.percent(45));
    options.families = on.map(|f| (*f).to_owned()).collect();
    options.spared = match options.groups > 1 && draw.percent(15) {
        true => draw.between(1, options.joined),
        false => 0,
    };
    let shards = match draw.pick(&[2, 4, 6, 10]) {
        // The spared group must own a shard.
        few if options.spared > 0 => few.max(options.joined),
        shards => shards,
    };
    options.shards = shards as u32;
}

/// Limits of the servers.
fn limits(draw: &mut Rng, options: &mut Options) {
    options.small_limits = draw.percent(70);
    options.append_bytes = draw.pick(&[1 << 20, 1 << 20, 64]) as usize;
}

/// What the clients do, on which keys, and for how long.
fn clients(draw: &mut Rng, options: &mut Options, long: bool) {
    options.clients = match (long, options.depth) {
        (true, _) => 10,
        (_, 1) => draw.between(2, 6),
        _ => draw.between(1, MOST_PIPELINED),
    };
    options.keys = draw.between(3, 16);
    options.odd_keys = draw.percent(20);
    options.hot_percent = draw.pick(&[0, 0, 50]);
    options.work = draw.pick(&[
        Work::Mixed,
        Work::Mixed,
        Work::Appends,
        Work::Counters,
        Work::Batches,
    ]);
    options.pause_ms = if long {
        60
    } else {
        // Long values are written less often, and so are many at a time.
        let pause = draw.pick(&[40, 100, 100, 300]);
        pause
            .max(options.padding as u64 / 600)
            .max(35 * options.depth)
    };
    options.load_ms = if long {
        90_000
    } else {
        draw.pick(&[20_000, 40_000, 60_000])
    };
}

/// Network and disks, and how long the log is kept for members that lag.
fn environment(draw: &mut Rng, options: &mut Options) {
    options.latency_ms = draw.pick(&[(1, 2), (1, 10), (1, 10), (5, 60)]);
    options.disk_us = draw.pick(&[(100, 4000), (50, 500), (1000, 20_000)]);
    options.stall_ppm = draw.pick(&[0, 0, 0, 2000, 20_000]);
    options.garbage_percent = draw.pick(&[0, 5, 50]);
    // A limited disk is a few times as large as what a cluster with short values stores at a time.
    options.disk_kib = match options.padding {
        ..=500 => draw.pick(&[0, 0, 3 << 10, 6 << 10]),
        _ => 0,
    };
    options.patience_ms = draw.pick(&[0, 0, 3000, 60_000]);
    options.kept_kib = draw.pick(&[16, 256, 256]);
}

/// What is healed at the end.
fn end(draw: &mut Rng, options: &mut Options) {
    options.core_only = draw.percent(25);
    options.broken = draw.pick(&[
        Broken::Down,
        Broken::CutOff,
        Broken::Deaf,
        Broken::Mute,
        Broken::Still,
        Broken::Hung,
    ]);
    options.broken_leader = draw.percent(70);
    options.over_budget = draw.percent(5);
}
