//! A key as ordinary commands show it. Copies and comparisons read what `DUMP` returns with the
//! same code, so only this would show a mistake of that code. Pure.

use super::words::{command, elements};
use bytes::Bytes;
use kv_redis::collection::Content;
use kv_redis::{Reply, double};
use std::collections::BTreeSet;

/// The command that reads all of a key, by its reply to `TYPE`.
pub(super) fn question(name: &Bytes, kind: &str) -> Vec<Bytes> {
    let (words, options): (_, &[&'static str]) = match kind {
        "string" => ("GET", &[]),
        "hash" => ("HGETALL", &[]),
        "list" => ("LRANGE", &["0", "-1"]),
        "set" => ("SMEMBERS", &[]),
        "zset" => ("ZRANGE", &["0", "-1", "WITHSCORES"]),
        "stream" => ("XRANGE", &["-", "+"]),
        "ReJSON-RL" => ("JSON.GET", &[]),
        _ => ("EXISTS", &[]),
    };
    let options = options.iter().copied().map(Bytes::from);
    command(words, [name.clone()].into_iter().chain(options))
}

/// Whether a reply tells nothing, because the key has changed its type since `TYPE`.
pub(super) fn is_void(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(_) | Reply::Integer(_))
}

fn bulk(reply: &Reply) -> &[u8] {
    match reply {
        Reply::Bulk(bytes) => bytes,
        _ => &[],
    }
}

fn is_same<T: Ord>(one: impl Iterator<Item = T>, other: impl Iterator<Item = T>) -> bool {
    BTreeSet::from_iter(one) == BTreeSet::from_iter(other)
}

/// Whether the reply to its question has the elements of a collection, at a time of day.
pub(super) fn agrees(content: &Content, reply: &Reply, unix_ms: u64) -> bool {
    let all = elements(reply);
    let (pairs, _) = all.as_chunks();
    let pairs = pairs
        .iter()
        .map(|[field, value]| (bulk(field), bulk(value)));
    match content {
        Content::List(own) => own.iter().map(|one| &one[..]).eq(all.iter().map(bulk)),
        Content::Set(own) => is_same(own.iter().map(|member| &member[..]), all.iter().map(bulk)),
        Content::Hash(own) => is_same(
            own.iter().map(|(field, value)| (&field[..], &value[..])),
            pairs,
        ),
        Content::TimedHash(own, deadlines) => {
            let expired = deadlines.iter().filter(|(_, at)| *at <= unix_ms);
            let expired = BTreeSet::from_iter(expired.map(|(field, _)| &field[..]));
            let lives = |pair: &(&[u8], &[u8])| !expired.contains(pair.0);
            let own = own.iter().map(|(field, value)| (&field[..], &value[..]));
            is_same(own.filter(lives), pairs.filter(lives))
        }
        Content::SortedSet(own) => {
            // The sum makes 0 of -0.
            let bits = |score: f64| (score + 0.0).to_bits();
            let own = own
                .iter()
                .map(|(member, score)| (&member[..], Some(bits(*score))));
            is_same(
                own,
                pairs.map(|(member, score)| (member, double::parse(score).map(bits))),
            )
        }
        // Redis 8.8 keeps an array of floats in as few as 8 bits of precision if none is lost, and
        // then prints only the digits that those need.
        Content::Json(_) => {
            let shown = Content::Json(Bytes::copy_from_slice(bulk(reply)));
            content.resembles(&shown, 1.0 / 128.0)
        }
        Content::Stream(history) => {
            let is_entry = |((id, words), entry): ((Bytes, &[Bytes]), &Reply)| matches!(elements(entry), [own, fields] if id == bulk(own) && words.iter().map(|word| &word[..]).eq(elements(fields).iter().map(bulk)));
            history.entries().len() == all.len() && history.entries().zip(all).all(is_entry)
        }
    }
}
