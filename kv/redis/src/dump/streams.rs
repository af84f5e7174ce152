//! Streams in payloads: listpacks of entries, the totals, and the groups. A listpack begins with
//! field names that its entries may share, and their ids are relative to its own.

use super::packed::{BackLength, listpack};
use super::rdb::{Input, Reading, put_length, put_string};
use crate::collection::stream::{Entry, Group, Id, Pending, halves, id};
use crate::collection::{History, Readers};
use crate::number;
use bytes::Bytes;
use std::collections::BTreeMap;

/// Entries in one listpack.
const NODE: usize = 100;
/// Flags of an entry.
const DELETED: u64 = 1;
const SAME_FIELDS: u64 = 2;

fn put_lengths(out: &mut Vec<u8>, numbers: &[u64]) {
    numbers.iter().for_each(|number| put_length(out, *number));
}

/// Appends the second version of the form.
pub(super) fn write(
    mut out: Vec<u8>,
    History {
        entries,
        totals,
        groups,
    }: &History,
    form: BackLength,
) -> Vec<u8> {
    put_length(&mut out, entries.chunks(NODE).len() as u64);
    for node in entries.chunks(NODE) {
        put_string(&mut out, &node[0].0.to_be_bytes());
        put_string(&mut out, &listpack(&node_words(node), form));
    }
    put_length(&mut out, entries.len() as u64);
    let first = entries.first().map_or(0, |entry| entry.0);
    put_lengths(
        &mut out,
        [totals.last, first, totals.deleted]
            .map(halves)
            .as_flattened(),
    );
    put_lengths(&mut out, &[totals.added, groups.len() as u64]);
    for Readers {
        group,
        consumers,
        pending,
        ..
    } in groups
    {
        put_string(&mut out, &group.name);
        put_lengths(&mut out, &halves(group.last));
        put_lengths(
            &mut out,
            &[group.read.unwrap_or(u64::MAX), pending.len() as u64],
        );
        let mut owned = BTreeMap::<_, Vec<_>>::new();
        for one in pending {
            out.extend(one.id.to_be_bytes());
            out.extend(one.delivered_ms.to_le_bytes());
            put_length(&mut out, one.deliveries);
            owned
                .entry(&one.consumer)
                .or_default()
                .push(one.id.to_be_bytes());
        }
        put_length(&mut out, consumers.len() as u64);
        for (name, seen_ms) in consumers {
            let ids = owned.remove(name).unwrap_or_default();
            put_string(&mut out, name);
            out.extend(seen_ms.to_le_bytes());
            put_length(&mut out, ids.len() as u64);
            out.extend(ids.as_flattened());
        }
    }
    out
}

fn node_words(node: &[Entry]) -> Vec<Bytes> {
    let text = |number: u64| Bytes::from((number as i64).to_string());
    let (base, mut all) = (
        halves(node[0].0),
        [node.len() as u64, 0, 0, 0].map(text).to_vec(),
    );
    for (id, words) in node {
        let ([ms, sequence], count) = (halves(*id), words.len() as u64);
        all.extend(
            [
                0,
                ms.wrapping_sub(base[0]),
                sequence.wrapping_sub(base[1]),
                count / 2,
            ]
            .map(text),
        );
        all.extend_from_slice(words);
        all.push(text(count + 4));
    }
    all
}

fn read_id(input: &mut Input<'_>) -> Option<Id> {
    Some(id(input.length()?, input.length()?))
}

pub(super) fn read(input: &mut Input<'_>, version: u8) -> Option<History> {
    let entries = input.list(read_node)?.into_iter().flatten().collect();
    let mut history = History {
        entries,
        ..History::default()
    };
    let totals = &mut history.totals;
    (totals.added, totals.last) = (input.length()?, read_id(input)?);
    if version >= 2 {
        (_, totals.deleted, totals.added) = (read_id(input)?, read_id(input)?, input.length()?);
    }
    history.groups = input.list(|input| read_group(input, version))?;
    if version >= 4 {
        skip_producers(input)?;
    }
    // Before Redis 7 no group counted what it has read. At both ends that follows from its id.
    for Readers { group, .. } in history.groups.iter_mut().filter(|_| version < 2) {
        let read = history
            .entries
            .partition_point(|entry| entry.0 <= group.last);
        group.read = (read <= 1 || group.last == history.totals.last).then_some(read as u64);
    }
    Some(history)
}

/// What Redis remembers for `XADD … IDMP`: two settings, the messages of each producer, and two
/// counts.
fn skip_producers(input: &mut Input<'_>) -> Option<()> {
    let message = |input: &mut Input<'_>| input.string().and_then(|_| read_id(input)).map(drop);
    read_id(input)?;
    let all = input.list(|input| input.string().and_then(|_| input.list(message)).map(drop))?;
    input.met.producers |= !all.is_empty();
    read_id(input).map(drop)
}

fn read_node(input: &mut Input<'_>) -> Option<Vec<Entry>> {
    fn next(words: &mut &[Bytes]) -> Option<u64> {
        Some(number::integer(words.split_off_first()?)? as u64)
    }
    let base = halves(Id::from_be_bytes(input.string()?[..].try_into().ok()?));
    let (all, mut entries) = (input.listpack()?, Vec::new());
    if input.reading == Reading::Skim {
        return Some(entries);
    }
    let rest = &mut all.get(2..)?;
    let shared = next(rest).and_then(|count| rest.split_off(..count as usize))?;
    next(rest)?;
    while !rest.is_empty() {
        let flags = next(rest)?;
        let id = id(
            base[0].wrapping_add(next(rest)?),
            base[1].wrapping_add(next(rest)?),
        );
        let words = if flags & SAME_FIELDS == 0 {
            let count = next(rest)?.checked_mul(2)?;
            rest.split_off(..count as usize)?.to_vec()
        } else {
            let pairs = shared.iter().zip(rest.split_off(..shared.len())?);
            pairs.flat_map(<[_; 2]>::from).cloned().collect()
        };
        next(rest)?;
        entries.extend((flags & DELETED == 0).then_some((id, words)));
    }
    Some(entries)
}

fn read_group(input: &mut Input<'_>, version: u8) -> Option<Readers> {
    let (name, last) = (input.string()?, read_id(input)?);
    let read = if version >= 2 {
        input.length()?
    } else {
        u64::MAX
    };
    let group = Group {
        name,
        last,
        read: (read < u64::MAX).then_some(read),
    };
    let delivered = input.list(|input| {
        Some((
            input.array()?,
            (u64::from_le_bytes(input.array()?), input.length()?),
        ))
    })?;
    let (mut unowned, mut pending) = (BTreeMap::from_iter(delivered), Vec::new());
    let mut take = |input: &mut Input<'_>, name: &Bytes| {
        let ids = input.list(Input::array)?;
        for id in &ids {
            let (delivered_ms, deliveries) = unowned.remove(id)?;
            let (id, consumer) = (Id::from_be_bytes(*id), name.clone());
            pending.push(Pending {
                id,
                delivered_ms,
                deliveries,
                consumer,
            });
        }
        Some(ids.len())
    };
    let mut active = BTreeMap::new();
    let mut consumers = input.list(|input| {
        let (name, seen_ms) = (input.string()?, u64::from_le_bytes(input.array()?));
        if version >= 3 {
            let active_ms = i64::from_le_bytes(input.array()?);
            active.insert(name.clone(), active_ms.try_into().ok());
        }
        take(input, &name).map(|_| (name, seen_ms))
    })?;
    // Those that `XNACK` has given back belong to the consumer without a name.
    if version >= 5
        && take(input, &Bytes::new())? > 0
        && consumers.iter().all(|(name, _)| !name.is_empty())
    {
        consumers.insert(0, (Bytes::new(), 0));
    }
    pending.sort_by_key(|one| one.id);
    unowned.is_empty().then_some(Readers {
        group,
        consumers,
        active,
        pending,
    })
}
