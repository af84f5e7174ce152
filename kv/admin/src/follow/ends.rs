//! What many commands will take from the ends of lists, sorted sets and streams. Pure.
//!
//! A transaction runs again whenever it lacks a page, and pops find theirs one by one. A read of
//! the whole range finds them together.

use crate::foreign::commands;
use bytes::Bytes;
use kv_client::Op;
use kv_redis::number::integer;
use std::collections::BTreeMap;

/// An end from which fewer elements go is not worth a read.
const MIN_ELEMENTS: i64 = 32;
/// Most elements that are read from an end.
const MAX_ELEMENTS: i64 = 100_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Left,
    Right,
    Lowest,
    Highest,
    Oldest,
}

/// The end that a command shortens, and about by how many elements.
fn taken(words: &[Bytes]) -> Option<(End, i64)> {
    let is = |at: usize, text: &str| {
        words
            .get(at)
            .is_some_and(|word| word.eq_ignore_ascii_case(text.as_bytes()))
    };
    let count = words.get(2).and_then(|word| integer(word)).unwrap_or(1);
    Some(match &words.first()?[..] {
        b"lpop" => (End::Left, count),
        b"rpop" => (End::Right, count),
        b"lmove" if is(3, "left") => (End::Left, 1),
        b"lmove" | b"rpoplpush" => (End::Right, 1),
        b"ltrim" if count != 0 => (End::Left, 1),
        b"ltrim" => (End::Right, 1),
        b"zpopmin" => (End::Lowest, count),
        b"zpopmax" => (End::Highest, count),
        b"xadd" | b"xtrim" if is(2, "maxlen") || is(2, "minid") => (End::Oldest, 1),
        _ => return None,
    })
}

/// The reads of what these will take.
pub(super) fn reads(ops: &[Op]) -> Vec<kv_redis::Op> {
    let mut all = BTreeMap::<_, i64>::new();
    for op in ops {
        if let Op::Redis(op) = op
            && let Some(words) = op.words().map(|words| words.request())
            && let Some((end, count)) = taken(words)
        {
            let sum = all.entry((&words[1], end)).or_default();
            *sum = sum.saturating_add(count).min(MAX_ELEMENTS);
        }
    }
    let read = |((key, end), count): ((&Bytes, End), i64)| {
        let (name, rest) = match end {
            End::Left => ("lrange", format!("0 {count}")),
            End::Right => ("lrange", format!("-{count} -1")),
            End::Lowest => ("zrange", format!("0 {count}")),
            End::Highest => ("zrange", format!("-{count} -1")),
            End::Oldest => ("xrange", format!("- + count {count}")),
        };
        let rest = rest.split(' ').map(|word| word.to_owned().into());
        commands::op(
            &Vec::from_iter([name.into(), key.clone()].into_iter().chain(rest)),
            0,
            0,
        )
        .ok()
    };
    all.into_iter()
        .filter(|(_, count)| *count >= MIN_ELEMENTS)
        .filter_map(read)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_pops_of_one_end_become_one_read() {
        let op = |line: &'static str| {
            commands::op(&Vec::from_iter(line.split(' ').map(Bytes::from)), 3, 0).expect("valid")
        };
        let lines = [
            "LPOP a 30",
            "RPUSH a 1",
            "LMOVE a b LEFT RIGHT",
            "LPOP a",
            "RPOP a",
            "ZPOPMAX z 40",
        ];
        assert_eq!(
            reads(&lines.map(op).map(Op::Redis)),
            ["LRANGE a 0 32", "ZRANGE z -40 -1"].map(op)
        );
    }
}
