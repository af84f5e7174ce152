//! New commands, new options and corrected results, on rows that only these tests have.

use crate::commands::base::context::is;
use crate::commands::base::executor::Revision;
use crate::commands::base::operation::Level;
use crate::commands::base::row::{Command, Row, command};
use crate::commands::base::sent::Attempt;
use crate::memory::Memory;
use crate::parse::Clock;
use crate::table::{self, Action};
use crate::{Op, Protocol, Reply, Words};
use bytes::Bytes;
use world::codec::{decode, encode};

const OLD: Reply = Reply::Integer(3);
const NEW: Reply = Reply::Integer(4);

const fn lpop(flags: &'static str) -> Row {
    command("lpop", -2, flags, (1, 1, 1), "", "", "list", "").using(&["RW"])
}

const OPTION: Revision = Revision {
    level: Level(4),
    needed_by: |args| args.iter().skip(1).any(|word| is(word, "all")),
    corrects: false,
    run: |_| Ok(NEW),
};
const CORRECTION: Revision = Revision {
    needed_by: |_| false,
    corrects: true,
    ..OPTION
};
const WITH_OPTION: Command = lpop("write").revised(Level(3), |_| Ok(OLD), &[OPTION]);
const CORRECTED: Command = lpop("write").revised(Level(3), |_| Ok(OLD), &[CORRECTION]);

fn released() -> &'static Command {
    table::find(b"lpop").expect("it is known")
}

fn parse(row: &Command, line: &'static str) -> Op {
    let Action::Parse(parser) = row.action else {
        panic!("{line} is no command on keys");
    };
    let request: Vec<_> = line.split(' ').map(Bytes::from).collect();
    let op = parser.parse(&request, Clock { unix_ms: 0 });
    op.expect("a request").for_client(Protocol::V3, || 0)
}

/// The level and the reply of an entry on a member that has this row, in a group of the newest
/// level. `None`: it does not decode there.
fn apply(row: &Command, op: &Op) -> Option<(u32, Reply)> {
    let sent = decode(&encode(op.words()?))?;
    let op = Op::from(Words::new(row.executor()?, sent)?);
    let Ok(reply) = op.execute(&mut Memory::default());
    Some((op.level(), reply))
}

#[test]
fn a_new_command_has_the_level_of_its_row() {
    for flags in ["write", "readonly"] {
        let row = lpop(flags).executed(Level(4), |_| Ok(NEW));
        let op = parse(&row, "lpop k");
        assert_eq!(op.level(), 4);
        assert_eq!(apply(&row, &op), Some((4, NEW)));
        assert_eq!(apply(&row, &parse(released(), "lpop k")), None);
    }
}

#[test]
fn only_a_request_with_the_new_option_takes_its_level() {
    let with = parse(&WITH_OPTION, "lpop k ALL").corrected(3);
    assert_eq!(apply(&WITH_OPTION, &with), Some((4, NEW)));
    let without = parse(&WITH_OPTION, "lpop k 2").corrected(4);
    assert_eq!(encode(&without), encode(&parse(released(), "lpop k 2")));
}

#[test]
fn a_result_is_corrected_once_the_cluster_has_the_level() {
    let at = |reached| parse(&CORRECTED, "lpop k").corrected(reached);
    assert_eq!(encode(&at(3)), encode(&parse(released(), "lpop k")));
    assert_eq!(apply(&CORRECTED, &at(4)), Some((4, NEW)));
    assert_eq!(at(5), at(4));
}

#[test]
fn a_released_entry_keeps_its_effect_whatever_its_words_mean_now() {
    let entry = parse(released(), "lpop k all");
    for row in [WITH_OPTION, CORRECTED] {
        assert_eq!(apply(&row, &entry), Some((3, OLD)));
    }
}

#[test]
fn a_build_without_the_revision_does_not_decode_its_entries() {
    let op = parse(&WITH_OPTION, "lpop k all");
    assert_eq!(decode::<Op>(&encode(&op)), None);
}

#[test]
fn each_try_carries_the_level_where_the_release_expects_0_1_or_2() {
    let op = parse(&CORRECTED, "lpop k").corrected(4);
    for (attempt, stamp) in [
        (Attempt::First, 16),
        (Attempt::Again, 17),
        (Attempt::Probe, 18),
    ] {
        let words = op.words().expect("words").in_attempt(attempt);
        let bytes = [b"\x02\x04lpop\x01k\x01", &[stamp, 0, 0][..]].concat();
        assert_eq!(encode(&words), bytes);
        assert_eq!(decode(&bytes).as_ref(), Some(words.sent()));
    }
}
