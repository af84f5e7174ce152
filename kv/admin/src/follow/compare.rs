//! Whether a key is the same on both sides. Pure.

use super::plain;
use crate::foreign::MAX_CONTENT;
use bytes::Bytes;
use kv_client::api::MAX_STRING;
use kv_redis::collection::Content;
use kv_redis::hyperloglog::Registers;
use kv_redis::{Reply, dump};

/// How a key of the cluster differs from that of the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Difference {
    /// Only the source has it.
    Missing,
    /// Only the cluster has it.
    Extra,
    /// It holds something else.
    Value,
    /// It expires at another time.
    Deadline,
    /// Only the source has it, and Holdfast cannot hold it.
    LeftOut,
}

/// A key that exists: what `DUMP` returns, and its deadline.
pub(super) type Dumped = (Bytes, Option<u64>);

enum Value {
    String(Vec<u8>),
    Collection(Content),
    Foreign,
    /// Ordinary commands show something else.
    Misread,
}

/// What is left of a key at a time of day. A replica keeps an expired one until its master says.
/// `shown`: the key as an ordinary command has read it.
fn living(
    key: Option<&Dumped>,
    shown: Option<&Reply>,
    unix_ms: u64,
) -> Option<(Value, Option<u64>)> {
    let (payload, deadline) = key.filter(|(_, deadline)| deadline.is_none_or(|at| at > unix_ms))?;
    let shown = shown.filter(|reply| !plain::is_void(reply));
    let value = match dump::is_collection(payload) {
        false => match (dump::read(payload, MAX_STRING), shown) {
            (Err(_), _) => Value::Foreign,
            (Ok(value), Some(reply)) if !matches!(reply, Reply::Bulk(own) if *own == value) => {
                Value::Misread
            }
            (Ok(value), _) => Value::String(value),
        },
        true => match (dump::read_collection(payload, MAX_CONTENT), shown) {
            (Err(_), _) => Value::Foreign,
            (Ok(content), Some(reply)) if !plain::agrees(&content, reply, unix_ms) => {
                Value::Misread
            }
            (Ok(content), _) => Value::Collection(content.replicated(unix_ms)?),
        },
    };
    Some((value, *deadline))
}

/// Redis also stores the last count in a HyperLogLog, and may choose another encoding.
fn are_one_set(strings: [Vec<u8>; 2]) -> bool {
    let [one, other] = strings.map(|string| Registers::read(Some(string.into())));
    one.zip(other)
        .is_some_and(|(one, other)| one.is_same(&other))
}

/// `unix_ms` is the time of the source, just after its key was dumped, and `shown` by an
/// [ordinary command](plain::question).
pub(super) fn compare(
    source: Option<&Dumped>,
    shown: Option<&Reply>,
    cluster: Option<&Dumped>,
    unix_ms: u64,
) -> Option<Difference> {
    let ((theirs, their_end), (ours, our_end)) = match (
        living(source, shown, unix_ms),
        living(cluster, None, unix_ms),
    ) {
        (Some(theirs), Some(ours)) => (theirs, ours),
        (Some((Value::Foreign, _)), None) => return Some(Difference::LeftOut),
        (Some(_), None) => return Some(Difference::Missing),
        (None, ours) => return ours.map(|_| Difference::Extra),
    };
    let is_same = match (theirs, ours) {
        (Value::String(one), Value::String(other)) => one == other || are_one_set([one, other]),
        // Redis parses a float of JSON inexactly, by its last bits.
        (Value::Collection(one), Value::Collection(other)) => one.resembles(&other, 1e-15),
        _ => false,
    };
    match is_same {
        true => (their_end != our_end).then_some(Difference::Deadline),
        false => Some(Difference::Value),
    }
}

#[cfg(test)]
mod tests {
    use super::Difference::*;
    use super::*;

    #[test]
    fn equal_payloads_differ_if_an_ordinary_command_shows_something_else() {
        let words = |line: &'static str| Reply::Array(line.split(' ').map(Reply::bulk).collect());
        let [a, b] = ["a", "b"].map(Bytes::from);
        let pairs = vec![(a.clone(), b.clone()), (b.clone(), a.clone())];
        for (content, right, wrong) in [
            (Content::List(vec![a.clone(), b.clone()]), "a b", "b a"),
            (Content::Set(vec![a.clone(), b.clone()]), "b a", "a"),
            (Content::Hash(pairs.clone()), "b a a b", "a b b b"),
            (Content::TimedHash(pairs, vec![(b, 10)]), "a b", "b a"),
            (
                Content::SortedSet(vec![(a, 0.1)]),
                "a 0.10000000000000001",
                "a 1",
            ),
        ] {
            let key = (dump::write_collection(&content), None);
            let with = |line| compare(Some(&key), Some(&words(line)), Some(&key), 10);
            assert_eq!([with(right), with(wrong)], [None, Some(Value)], "{right}");
        }
    }

    #[test]
    fn a_document_may_be_shown_with_fewer_digits() {
        let key = (
            dump::write_collection(&Content::Json("[300.75]".into())),
            None,
        );
        let with = |text| compare(Some(&key), Some(&Reply::bulk(text)), Some(&key), 10);
        assert_eq!([with("[300.8]"), with("[310.8]")], [None, Some(Value)]);
    }

    #[test]
    fn only_what_a_client_could_tell_apart_differs() {
        let string = |value: &[u8], deadline| Some((dump::write(value), deadline));
        let of = |content| Some((dump::write_collection(&content), None));
        let json = |text: &'static str| of(Content::Json(text.into()));
        let [a, b] = ["a", "b"].map(Bytes::from);
        let (pair, other) = ((a.clone(), a.clone()), (b.clone(), b.clone()));
        let timed = |at| {
            of(Content::TimedHash(
                vec![other.clone(), pair.clone()],
                vec![(b.clone(), at)],
            ))
        };
        let mut counted = Registers::default().to_bytes().to_vec();
        counted[15] = 0;
        for (source, cluster, expected) in [
            (string(b"1", None), string(b"1", None), None),
            (string(b"1", None), string(b"2", None), Some(Value)),
            (json(r#"[{"a":1,"b":2}]"#), json(r#"[{"b":2,"a":1}]"#), None),
            (
                json("0.043483368260993124"),
                json("0.04348336826099312"),
                None,
            ),
            (json("0.6"), json("0.60009765625"), Some(Value)),
            (json("1"), json("1.0"), Some(Value)),
            (json("[1,2]"), json("[2,1]"), Some(Value)),
            (
                string(b"1", Some(11)),
                string(b"1", Some(12)),
                Some(Deadline),
            ),
            (string(b"1", Some(11)), None, Some(Missing)),
            (None, string(b"1", Some(11)), Some(Extra)),
            (None, string(b"1", Some(10)), None),
            (
                string(&counted, None),
                string(&Registers::default().to_bytes(), None),
                None,
            ),
            (
                of(Content::Set(vec![a.clone(), b.clone()])),
                of(Content::Set(vec![b.clone(), a.clone()])),
                None,
            ),
            (
                of(Content::List(vec![a.clone(), b.clone()])),
                of(Content::List(vec![b.clone(), a.clone()])),
                Some(Value),
            ),
            (of(Content::Hash(vec![pair.clone()])), timed(10), None),
            (timed(12), timed(11), Some(Value)),
            (Some(("\x07 of a module".into(), None)), None, Some(LeftOut)),
        ] {
            assert_eq!(
                compare(source.as_ref(), None, cluster.as_ref(), 10),
                expected,
                "{source:?}, {cluster:?}"
            );
        }
    }
}
