//! Collections in payloads. The plain types are written. Those of Redis 4.0 to 8.8, and Valkey's
//! hashes with deadlines, are read.

use super::modules;
use super::packed::BackLength;
use super::rdb::{Input, Reading, put_length, put_string};
use super::streams;
use crate::collection::Content;
use crate::{double, number};
use bytes::Bytes;
use std::collections::BTreeMap;

const LIST: u8 = 1;
const SET: u8 = 2;
const ZSET_OF_TEXTS: u8 = 3;
const HASH: u8 = 4;
const ZSET: u8 = 5;
const HASH_ZIPMAP: u8 = 9;
const LIST_ZIPLIST: u8 = 10;
const SET_INTSET: u8 = 11;
const ZSET_ZIPLIST: u8 = 12;
const HASH_ZIPLIST: u8 = 13;
const LIST_ZIPLISTS: u8 = 14;
const STREAM_1: u8 = 15;
const HASH_LISTPACK: u8 = 16;
const ZSET_LISTPACK: u8 = 17;
const LIST_LISTPACKS: u8 = 18;
const STREAM_2: u8 = 19;
const SET_LISTPACK: u8 = 20;
const STREAM_3: u8 = 21;
const TIMED_HASH_OF_VALKEY: u8 = 22;
/// The release candidates of Redis 7.4 wrote these two, without the earliest deadline.
const EARLY_TIMED_HASH: u8 = 22;
pub(super) const EARLY_TIMED_HASH_LISTPACK: u8 = 23;
const TIMED_HASH: u8 = 24;
const TIMED_HASH_LISTPACK: u8 = 25;
pub(super) const STREAM_4: u8 = 26;
pub(super) const STREAM_5: u8 = 27;

/// Whether it is the type of a hash whose fields have deadlines.
pub(super) fn is_timed(kind: u8) -> bool {
    matches!(kind, EARLY_TIMED_HASH..=TIMED_HASH_LISTPACK)
}

/// Whether [`Reading::Logged`] can misread a value of this type.
pub(super) fn needs_check(kind: u8) -> bool {
    matches!(kind, STREAM_1..=EARLY_TIMED_HASH_LISTPACK | TIMED_HASH_LISTPACK..=STREAM_5)
}

/// Each deadline is written as its distance from the earliest, plus one.
fn write_timed(pairs: &[(Bytes, Bytes)], deadlines: &[(Bytes, u64)]) -> Vec<u8> {
    let deadlines = BTreeMap::from_iter(deadlines.iter().cloned());
    let first = deadlines.values().min().copied().unwrap_or(0);
    let mut out = [&[TIMED_HASH][..], &first.to_le_bytes()].concat();
    put_length(&mut out, pairs.len() as u64);
    for (field, value) in pairs {
        put_length(
            &mut out,
            deadlines.get(field).map_or(0, |at| at - first + 1),
        );
        put_string(&mut out, field);
        put_string(&mut out, value);
    }
    out
}

fn read_timed(kind: u8, input: &mut Input<'_>) -> Option<Content> {
    let is_logged = input.reading == Reading::Logged;
    let is_of_valkey = kind == TIMED_HASH_OF_VALKEY && (input.is_of_valkey || is_logged);
    let is_early = kind < TIMED_HASH && !is_of_valkey;
    input.met.unreleased |= is_early;
    let first = match kind {
        EARLY_TIMED_HASH_LISTPACK if is_logged => return None,
        // Their deadlines are absolute.
        ..TIMED_HASH => 1,
        _ => i64::from_le_bytes(input.array()?),
    };
    // Without a deadline the third is 0 or less.
    let all: Vec<(Bytes, Bytes, i64)> = match kind {
        _ if is_of_valkey => input.list(|input| {
            Some((
                input.string()?,
                input.string()?,
                i64::from_le_bytes(input.array()?),
            ))
        })?,
        EARLY_TIMED_HASH | TIMED_HASH => input.list(|input| {
            let at = match i64::try_from(input.length()?).ok()? {
                0 => 0,
                behind => first.checked_add(behind - 1)?,
            };
            Some((input.string()?, input.string()?, at))
        })?,
        _ => {
            let triple = |words: &[Bytes]| match words {
                [field, value, at] => Some((field.clone(), value.clone(), number::integer(at)?)),
                _ => None,
            };
            input
                .listpack()?
                .chunks(3)
                .map(triple)
                .collect::<Option<_>>()?
        }
    };
    let timed = all.iter().filter(|one| one.2 > 0);
    let deadlines = timed
        .map(|(field, _, at)| (field.clone(), *at as u64))
        .collect();
    let pairs = all.into_iter().map(|(field, value, _)| (field, value));
    Some(Content::hash(pairs.collect(), deadlines))
}

/// The type and the value.
pub(super) fn write(content: &Content, form: BackLength) -> Vec<u8> {
    fn plain<T>(kind: u8, all: &[T], put: fn(&mut Vec<u8>, &T)) -> Vec<u8> {
        let mut out = vec![kind];
        put_length(&mut out, all.len() as u64);
        all.iter().for_each(|one| put(&mut out, one));
        out
    }
    match content {
        Content::List(all) => plain(LIST, all, |out, element| put_string(out, element)),
        Content::Set(all) => plain(SET, all, |out, member| put_string(out, member)),
        Content::Hash(all) => plain(HASH, all, |out, (field, value)| {
            put_string(out, field);
            put_string(out, value);
        }),
        Content::SortedSet(all) => plain(ZSET, all, |out, (member, score)| {
            put_string(out, member);
            out.extend(score.to_le_bytes());
        }),
        Content::Stream(history) => streams::write(vec![STREAM_2], history, form),
        Content::TimedHash(pairs, deadlines) => write_timed(pairs, deadlines),
        Content::Json(text) => modules::write_json(text),
    }
}

/// The type and the value, as Valkey writes them.
pub(super) fn write_timed_for_valkey(
    pairs: &[(Bytes, Bytes)],
    deadlines: &[(Bytes, u64)],
) -> Vec<u8> {
    let (deadlines, mut out) = (
        BTreeMap::from_iter(deadlines.iter().cloned()),
        vec![TIMED_HASH_OF_VALKEY],
    );
    put_length(&mut out, pairs.len() as u64);
    for (field, value) in pairs {
        put_string(&mut out, field);
        put_string(&mut out, value);
        out.extend(
            deadlines
                .get(field)
                .map_or(-1, |at| *at as i64)
                .to_le_bytes(),
        );
    }
    out
}

fn pairs<T>(words: Vec<Bytes>, value: fn(&Bytes) -> Option<T>) -> Option<Vec<(Bytes, T)>> {
    words
        .chunks(2)
        .map(|pair| Some((pair[0].clone(), value(pair.get(1)?)?)))
        .collect()
}

/// Whether [`read_in_file`] knows a type.
pub(super) fn is_known(kind: u8) -> bool {
    matches!(kind, LIST..=ZSET | HASH_ZIPMAP..=STREAM_5)
}

/// Like [`read`], with the types from before Redis 4. A released `RESTORE` refuses those.
pub(super) fn read_in_file(kind: u8, input: &mut Input<'_>) -> Option<Content> {
    let score = |input: &mut Input| match input.byte()? {
        253 => None,
        254 => Some(f64::INFINITY),
        255 => Some(f64::NEG_INFINITY),
        len => double::parse(input.take(len.into())?),
    };
    Some(match kind {
        ZSET_OF_TEXTS => {
            Content::SortedSet(input.list(|input| Some((input.string()?, score(input)?)))?)
        }
        HASH_ZIPMAP => Content::Hash(pairs(input.zipmap()?, |value| Some(value.clone()))?),
        LIST_ZIPLIST => Content::List(input.ziplist()?),
        _ => read(kind, input)?,
    })
}

pub(super) fn read(kind: u8, input: &mut Input<'_>) -> Option<Content> {
    let hash = |words| pairs(words, |value| Some(value.clone())).map(Content::Hash);
    let zset = |words| pairs(words, |score| double::parse(score)).map(Content::SortedSet);
    let scored = |input: &mut Input| Some((input.string()?, f64::from_le_bytes(input.array()?)));
    let node = |input: &mut Input| match input.length()? {
        1 => Some(vec![input.string()?]),
        2 => input.listpack(),
        _ => None,
    };
    Some(match kind {
        LIST => Content::List(input.list(Input::string)?),
        LIST_ZIPLISTS => Content::List(input.list(Input::ziplist)?.concat()),
        LIST_LISTPACKS => Content::List(input.list(node)?.concat()),
        SET => Content::Set(input.list(Input::string)?),
        SET_INTSET => Content::Set(input.intset()?),
        SET_LISTPACK => Content::Set(input.listpack()?),
        HASH => Content::Hash(input.list(|input| Some((input.string()?, input.string()?)))?),
        HASH_ZIPLIST => hash(input.ziplist()?)?,
        HASH_LISTPACK => hash(input.listpack()?)?,
        ZSET => Content::SortedSet(input.list(scored)?),
        ZSET_ZIPLIST => zset(input.ziplist()?)?,
        ZSET_LISTPACK => zset(input.listpack()?)?,
        STREAM_1 => Content::Stream(streams::read(input, 1)?),
        STREAM_2 => Content::Stream(streams::read(input, 2)?),
        STREAM_3 => Content::Stream(streams::read(input, 3)?),
        STREAM_4 => Content::Stream(streams::read(input, 4)?),
        STREAM_5 => Content::Stream(streams::read(input, 5)?),
        modules::MODULE => modules::read(input)?.1?,
        _ if is_timed(kind) => read_timed(kind, input)?,
        _ => return None,
    })
}
