//! The rows of level 3 are those of release 0.3.0. `level-3.txt` was printed by that release, and
//! never changes: name, arity, and what it made of the request that [`request`] builds.

use crate::blocking::Blocking;
use crate::parse::Clock;
use crate::table::{self, Action, Command, Movable};
use crate::{Op, Protocol};
use bytes::Bytes;
use world::codec::encode;

/// Each line as name, arity and properties.
fn released() -> impl Iterator<Item = (&'static str, i32, &'static str)> {
    include_str!("level-3.txt").lines().map(|line| {
        let columns: Vec<_> = line.splitn(3, ' ').collect();
        (columns[0], columns[1].parse().unwrap(), columns[2])
    })
}

fn row(name: &str) -> &'static Command {
    table::rows().find(|row| row.name == name).expect(name)
}

/// A request of at least so many words that blocks or roams, if its command can.
fn request(row: &Command, least: u32) -> Vec<Bytes> {
    let args = match (row.name, row.movable) {
        ("blmove", _) => "a b left left 7",
        ("blmpop", _) => "7 2 a b left",
        ("bzmpop", _) => "7 2 a b min",
        ("sort" | "sort_ro", _) => "a by *",
        ("xread", _) => "block 7 streams a b 0 0",
        ("xreadgroup", _) => "group g c block 7 streams a b > >",
        (_, Some((_, Movable::Counted(_)))) => "1",
        _ if row.has("blocking") => "a b 7",
        _ => "a",
    };
    let mut words: Vec<_> = row.name.split('|').chain(args.split(' ')).collect();
    words.resize(words.len().max(least as usize), "1");
    words.into_iter().map(Bytes::from).collect()
}

fn parse(row: &Command, request: &[Bytes], unix_ms: i64) -> Option<Op> {
    match row.action {
        Action::Parse(parser) => parser.parse(request, Clock { unix_ms }).ok(),
        _ => None,
    }
}

/// All that the store learns of a request. `None`: it does not travel as words.
fn properties(row: &Command, arity: i32) -> Option<String> {
    let request = request(row, arity.unsigned_abs());
    let op = parse(row, &request, 0)?;
    let words = op.words()?;
    let dated = match &op {
        Op::Write(write) => write.names_time_of_day(),
        Op::Read(_) => parse(row, &request, 1)? != op,
    };
    let all = [
        (" writes", matches!(op, Op::Write(_))),
        (" grows", op.grows()),
        (" dated", dated),
        (" draws", op.clone().for_client(Protocol::V2, || 1) != op),
        (" returns_elements", words.returns_elements()),
        (" roams", words.roams()),
    ];
    let mut text = format!("level={} keys={}", op.level(), op.keys().len());
    text.extend(all.iter().filter(|(_, has)| *has).map(|(name, _)| *name));
    if let Some(of) = Blocking::of(&op) {
        text += &format!(" waits={:?}", (of.kind, of.keys, of.timeout, of.rivals));
    }
    let sent = parse(row, &request, 5)?.for_client(Protocol::V3, || 6);
    Some(format!("{text} {:x}", encode(&sent)))
}

#[test]
fn each_row_states_the_properties_that_it_had_in_the_release() {
    for (name, arity, pinned) in released() {
        assert_eq!(
            properties(row(name), arity).as_deref(),
            Some(pinned),
            "{name}"
        );
    }
}

#[test]
fn no_other_row_claims_level_3() {
    let rows = table::rows().filter(|row| row.executor().is_some_and(|of| of.level.0 == 3));
    for Command { name, .. } in rows {
        assert!(released().any(|line| line.0 == *name), "{name}");
    }
}

/// A member of the release stops at an entry with a number of words that its row does not take.
#[test]
fn a_new_number_of_arguments_needs_a_higher_level() {
    for (name, arity, _) in released() {
        let row = row(name);
        let mut before = *row;
        before.arity = arity;
        for len in 2..16 {
            if before.takes(len) {
                assert!(row.takes(len), "logs have {name} with {len} words");
            } else if let Some(op) = parse(row, &request(row, 16)[..len], 0) {
                assert!(op.level() > 3, "{name} with {len} words");
            }
        }
    }
}
