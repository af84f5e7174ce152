//! Cuts the keys and the changes of a large transaction into slices, so that no log entry holds up
//! its group for long.
//!
//! The coordinator locks the slices of [`of_claim`] one by one. After the execution it cuts each
//! shard's changes with [`of_part`], and stages them in [`steps`]. Once the transaction has
//! committed, each shard applies its slices. They are sorted by key, so a shard can unlock each key
//! as soon as it is past it.
//!
//! To *stage* a slice is to store it in its shard, where no reader sees it before the commit.
//! Slices are measured by *weight*: an estimate, in bytes, of what they cost a member.
//!
//! A *note* is a pub/sub message, a keyspace notification or another event in a write set.
//! *Ordered* messages are those of `PUBLISH`. Their channels get the prefix [`ORDERED`], whose hash
//! tag puts them all into one shard. A *run* is a changed byte range of a string.

use super::{Change, Claim, Overwrite, Part};
use crate::op::{MAX_BATCH, MAX_BATCH_BYTES, MAX_VALUE};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::Patch;
use kv_redis::channels::{Note, ORDERED};
use kv_redis::collection::CUT_PAGE;
use kv_thresholds::Threshold;
use serde::{Deserialize, Serialize};
use std::mem::take;

/// How many slices of one transaction a group reads or applies at a time. Commands on other keys
/// wait for them.
pub const IN_FLIGHT: usize = 2;
/// How many slices' weight one entry may have, if it is a commit or a step that stages.
pub const AT_ONCE: usize = 4;

/// Changes of a shard that one log entry stages, and a later one applies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slice {
    pub part: Part,
    /// Whether the last change continues in the next slice. Watchers are notified only of its last
    /// fragment.
    pub is_cut: bool,
}

/// The weight of a key without its value. The fixed addend lets one limit on weight bound both the
/// number of keys and their bytes.
fn key_weight(key: &Bytes) -> usize {
    key.len() + Threshold::SliceBytes.get() / Threshold::SliceKeys.get()
}

/// What it costs to lock or to read the keys of a claim.
pub fn claim_weight(claim: &Claim) -> usize {
    claim.keys.keys().map(key_weight).sum()
}

/// Whether a claim weighs at most a quarter of a slice. Such a claim shares its requests with the
/// claims of other shards.
pub fn is_light(claim: &Claim) -> bool {
    4 * claim.keys.len() <= Threshold::SliceKeys.get()
        && 4 * claim_weight(claim) <= Threshold::SliceBytes.get()
}

/// Divides work for the shards of one group into requests, each of about a slice's weight and with
/// at most [`MAX_BATCH`] items.
pub fn packs<T>(items: impl IntoIterator<Item = T>, weigh: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let least = Threshold::SliceBytes.get().div_ceil(MAX_BATCH);
    let mut packs = split_by_weight(items, |item| weigh(item).max(least));
    packs.retain(|pack| !pack.is_empty());
    packs
}

/// Cuts a claim into claims of about a slice's weight each, in the order of the keys.
pub fn of_claim(claim: &Claim) -> impl Iterator<Item = Claim> {
    let mut keys = claim.keys.iter().peekable();
    std::iter::from_fn(move || {
        keys.peek()?;
        let (mut slice_keys, mut weight) = (Vec::new(), 0);
        while let Some((key, needed)) = keys.next_if(|_| weight < Threshold::SliceBytes.get()) {
            weight += key_weight(key);
            slice_keys.push((key.clone(), *needed));
        }
        Some(Claim {
            keys: slice_keys.into_iter().collect(),
            ..*claim
        })
    })
}

/// What a change costs a member, in bytes. The member reads the string of `stored_len` bytes that
/// it replaces, writes the zeros by which a string grows, and writes a whole block for each run.
fn weight(key: &Bytes, change: &Change, stored_len: usize) -> usize {
    // A string above `MAX_VALUE` is stored in pages, and is neither read nor filled as a whole.
    let unpaged = |len| if len > MAX_VALUE { 0 } else { len };
    key_weight(key)
        + match change {
            Change::Write(Overwrite { fresh, len, runs }, _) => {
                let (old, new) = (unpaged(stored_len), unpaged(*len as usize));
                let filled = if *fresh { old + new } else { new.abs_diff(old) };
                filled + runs.iter().map(|(_, run)| run_weight(run)).sum::<usize>()
            }
            Change::Patch(patch, _) if !patch.fresh => change.bytes(),
            _ => change.bytes() + unpaged(stored_len),
        }
}

/// What it costs to write a run of bytes into a string: at least one block.
fn run_weight(run: &Bytes) -> usize {
    run.len().max(Threshold::StringBlock.get())
}

/// The weight of all changes and notes of a part. `stored_len` returns the length of a key's stored
/// value.
pub fn weight_of(part: &Part, stored_len: impl Fn(&Bytes) -> usize) -> usize {
    let changes = part.changes.iter();
    let notes = part.notes.iter().map(note_weight);
    (changes.map(|(key, change)| weight(key, change, stored_len(key))))
        .chain(notes)
        .sum()
}

fn note_weight(note: &Note) -> usize {
    note.bytes() + key_weight(note.subject()) / 2
}

/// Divides items into lists of a slice's weight. There is at least one list.
fn split_by_weight<T>(
    items: impl IntoIterator<Item = T>,
    weigh: impl Fn(&T) -> usize,
) -> Vec<Vec<T>> {
    let (mut full_lists, mut list, mut sum) = (Vec::new(), Vec::new(), 0);
    for item in items {
        if sum >= Threshold::SliceBytes.get() {
            full_lists.push(take(&mut list));
            sum = 0;
        }
        sum += weigh(&item);
        list.push(item);
    }
    full_lists.push(list);
    full_lists
}

/// Cuts a change into fragments of about a slice's weight, which together have the same effect.
/// Only the last has the TTL, because the key must not expire between two of them.
fn fragments(change: Change) -> Vec<Change> {
    let (most, expires) = (Threshold::SliceBytes.get(), change.expires());
    let mut pieces: Vec<Change> = match change {
        Change::Set(value, _) if value.len() > most => {
            let run = |at| (at as u64, value.slice(at..value.len().min(at + most)));
            let runs = (0..value.len()).step_by(most).map(run).collect();
            let (fresh, len) = (true, value.len() as u64);
            return fragments(Change::Write(Overwrite { fresh, len, runs }, expires));
        }
        Change::Write(
            Overwrite {
                mut fresh,
                len,
                runs,
            },
            _,
        ) => {
            let write = |runs| {
                // Only the first fragment may discard what the key held.
                let fresh = take(&mut fresh);
                Change::Write(Overwrite { fresh, len, runs }, None)
            };
            let run_lists = split_by_weight(runs, |(_, run)| run_weight(run));
            run_lists.into_iter().map(write).collect()
        }
        Change::Patch(mut whole, _) => {
            let page = |(_, page): &(u64, Option<Bytes>)| {
                page.as_ref()
                    .map_or(super::DELETED_PAGE, |page| 128 + page.len())
            };
            let pages = split_by_weight(take(&mut whole.pages), page);
            let patch = |pages: Vec<_>| Patch {
                fresh: take(&mut whole.fresh),
                pages: pages.into_iter().collect(),
                ..whole.clone()
            };
            let patches = pages.into_iter().map(patch);
            patches.map(|patch| Change::Patch(patch, None)).collect()
        }
        Change::Delete | Change::Set(..) | Change::Delta(..) => return vec![change],
    };
    if let Some(Change::Patch(_, last) | Change::Write(_, last)) = pieces.last_mut() {
        *last = expires;
    }
    pieces
}

/// Collects changes and notes, and ends a slice whenever the next item would make it too heavy.
#[derive(Default)]
struct Cutter {
    done: Vec<Slice>,
    /// The slice that is being filled.
    part: Part,
    /// The weight of `part`.
    weight: usize,
    /// The total weight of the ordered messages, until the first of them is added. Then 0.
    messages: usize,
}

impl Cutter {
    /// Ends the current slice. `is_cut` says that its last change continues in the next one.
    fn end(&mut self, is_cut: bool) {
        let part = take(&mut self.part);
        self.done.push(Slice { part, is_cut });
        self.weight = 0;
    }

    /// Accounts for an item of this weight, and returns the part to add it to. Begins a new slice
    /// if the current one has no room for it.
    fn room_for(&mut self, weight: usize) -> &mut Part {
        if self.weight > 0 && self.weight + weight > Threshold::SliceBytes.get() {
            self.end(false);
        }
        self.weight += weight;
        &mut self.part
    }

    fn note(&mut self, note: Note) {
        if sort_key(&note) == ORDERED {
            // Before the first ordered message, begin a new slice unless all of them fit into this
            // one. Each is counted by itself below, so the total is taken off again.
            let total = take(&mut self.messages);
            self.room_for(total);
            self.weight -= total;
        }
        self.room_for(note_weight(&note)).notes.push(note);
    }
}

/// Whether a part must be staged even if it is small. That is so if it changes parts of a string,
/// or detaches subtrees of a collection to be freed later, which [`CUT_PAGE`] marks. Both need
/// feature level 4, whereas a commit record must suit a group of level 3.
pub fn needs_staging(part: &Part) -> bool {
    let cuts = |change: &Change| matches!(change, Change::Patch(patch, _) if patch.pages.contains_key(&CUT_PAGE));
    part.each()
        .any(|change| change.is_partial() || cuts(change))
}

/// The key under which a note is sorted among the changes. All messages of ordered channels have
/// the same one, so a stable sort keeps them together and in their order.
fn sort_key(note: &Note) -> &[u8] {
    match note {
        Note::Published(message) if is_ordered(&message.channel) => ORDERED,
        _ => note.subject(),
    }
}

fn is_ordered(name: &[u8]) -> bool {
    name.starts_with(ORDERED)
}

fn messages_weight(part: &Part) -> usize {
    let messages = part.notes.iter().filter(|note| sort_key(note) == ORDERED);
    messages.map(note_weight).sum()
}

fn sorted(mut part: Part) -> Part {
    part.changes.sort_by(|a, b| a.0.cmp(&b.0));
    part.notes.sort_by(|a, b| sort_key(a).cmp(sort_key(b)));
    part
}

/// Whether the slices that [`of_part`] makes of this part need feature level 5. Below that level, a
/// shard unlocks all keys and channels that sort before a message, and drops what comes for them
/// later.
pub fn needs_level_5(part: &Part) -> bool {
    let weight = messages_weight(part);
    weight > Threshold::SliceBytes.get()
        || weight > 0 && part.changes.iter().any(|(key, _)| is_ordered(key))
}

/// Like [`of_part`], for a group below feature level 5. Messages are sorted by the names of their
/// channels, so they keep their order only within a channel.
pub fn of_part_by_channel(mut part: Part, stored_len: impl Fn(&Bytes) -> usize) -> Vec<Slice> {
    part.changes.sort_by(|a, b| a.0.cmp(&b.0));
    part.notes.sort_by(|a, b| a.subject().cmp(b.subject()));
    // 0: no room is set aside to keep the messages in one slice.
    cut(part, |note| note.subject(), 0, stored_len)
}

/// Makes one slice of a whole part, or none if the part is empty.
pub fn whole(part: Part) -> Vec<Slice> {
    let slice = Slice {
        part: sorted(part),
        is_cut: false,
    };
    Vec::from_iter(Some(slice).filter(|slice| slice.part.subjects().next().is_some()))
}

/// Cuts a part into slices. Each key keeps the order of its changes, and its notes follow them.
/// Messages keep their order, and share a slice if they fit into one. `stored_len` returns the
/// length of a key's stored value.
pub fn of_part(part: Part, stored_len: impl Fn(&Bytes) -> usize) -> Vec<Slice> {
    let messages = messages_weight(&part);
    cut(sorted(part), sort_key, messages, stored_len)
}

/// Merges the sorted changes and notes of a part into slices. The notes are sorted by `note_key`.
/// `messages_weight` is the room to find before the first ordered message.
fn cut(
    part: Part,
    note_key: fn(&Note) -> &[u8],
    messages_weight: usize,
    stored_len: impl Fn(&Bytes) -> usize,
) -> Vec<Slice> {
    let (mut cutter, mut notes) = (
        Cutter {
            messages: messages_weight,
            ..Cutter::default()
        },
        part.notes.into_iter().peekable(),
    );
    for (key, change) in part.changes {
        while let Some(note) = notes.next_if(|note| note_key(note) < &key[..]) {
            cutter.note(note);
        }
        for (number, fragment) in fragments(change).into_iter().enumerate() {
            if number > 0 {
                // The change continues in the next slice.
                cutter.end(true);
            }
            let part = cutter.room_for(weight(&key, &fragment, stored_len(&key)));
            part.changes.push((key.clone(), fragment));
        }
    }
    notes.for_each(|note| cutter.note(note));
    if cutter.weight > 0 {
        cutter.end(false);
    }
    cutter.done
}

/// What it costs to stage a slice. A member only stores it, so the values that it will replace do
/// not count.
fn staged_weight(Slice { part, .. }: &Slice) -> usize {
    part.bytes().max(part.subjects().map(key_weight).sum())
}

/// Joins the slices of a group's shards into one list.
///
/// If a shard's only slice is *light*, at most a quarter of the usual weight, the entry that brings
/// the transaction's outcome applies it at once. When such slices together exceed what one entry
/// may change, each further shard gets an empty slice in front, which leaves its changes to later
/// entries.
pub fn of_group(shards: Vec<(ShardId, Vec<Slice>)>) -> Vec<(ShardId, Slice)> {
    let (mut joined, mut at_once) = (Vec::new(), 0);
    for (shard, slices) in shards {
        if let [only] = &slices[..]
            && 4 * staged_weight(only) <= Threshold::SliceBytes.get()
        {
            at_once += staged_weight(only);
            joined.extend((at_once > MAX_BATCH_BYTES).then(|| (shard, Slice::default())));
        }
        joined.extend(slices.into_iter().map(|slice| (shard, slice)));
    }
    joined
}

/// Divides the slices for a group into the steps that stage them.
pub fn steps(slices: Vec<(ShardId, Slice)>) -> Vec<Vec<(ShardId, Slice)>> {
    let (mut steps, mut sum) = (Vec::<Vec<_>>::new(), 0);
    for placed in slices {
        let weight = staged_weight(&placed.1);
        sum += weight;
        match steps.last_mut() {
            Some(step)
                if sum <= AT_ONCE * Threshold::SliceBytes.get() && step.len() < MAX_BATCH =>
            {
                step.push(placed);
            }
            _ => {
                steps.push(vec![placed]);
                sum = weight;
            }
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::txn::RemainingTtl;
    use kv_redis::Kind;

    #[test]
    fn a_change_that_is_cut_is_fresh_first_and_has_its_deadline_last() {
        let expires = Some(RemainingTtl {
            ms: 0,
            unix_ms: None,
        });
        let patch = Patch {
            kind: Kind::List,
            fresh: true,
            head: "h".into(),
            pages: (0..2000).map(|n| (n, Some(vec![7; 1000].into()))).collect(),
            ..Patch::default()
        };
        let changes = vec![
            (
                "string".into(),
                Change::Set(vec![1; 3 << 20].into(), expires),
            ),
            ("list".into(), Change::Patch(patch, expires)),
        ];
        let notes = vec![Note::Happened(
            Default::default(),
            "e".into(),
            "list".into(),
        )];
        let changes = changes.into();
        let slices = of_part(Part { changes, notes }, |_| 0);
        assert!(slices.iter().all(|slice| slice.part.bytes() < 600 << 10));
        let subjects = slices.iter().flat_map(|slice| slice.part.subjects());
        assert!(subjects.is_sorted());
        for key in ["list", "string"] {
            let flags = slices.iter().flat_map(|slice| {
                let changes = slice.part.changes.iter().filter(|(name, _)| name == key);
                changes.map(|(_, change)| match change {
                    Change::Patch(Patch { fresh, .. }, at)
                    | Change::Write(Overwrite { fresh, .. }, at) => {
                        (*fresh, slice.is_cut, at.is_some())
                    }
                    other => panic!("{other:?} is not cut"),
                })
            });
            let mut flags = Vec::from_iter(flags);
            flags.dedup();
            let [first, middle] = [true, false].map(|fresh| (fresh, true, false));
            assert_eq!(flags, [first, middle, (false, false, true)], "{key}");
        }
    }

    #[test]
    fn messages_keep_their_order_and_share_a_slice_if_they_fit() {
        let message = |n: usize| {
            Note::Published(kv_redis::channels::Message {
                channel: kv_redis::channels::ordered(&[9 - (n % 7) as u8]).expect("a short name"),
                payload: n.to_string().into(),
                sharded: false,
            })
        };
        for (count, are_many) in [(1000, false), (10_000, true)] {
            let value = || Change::Set(vec![7; 1000].into(), None);
            let changes = (0..1000u16).map(|n| (n.to_le_bytes().to_vec().into(), value()));
            let notes = Vec::from_iter((0..count).map(message));
            let part = Part {
                changes: changes.collect(),
                notes: notes.clone(),
            };
            assert_eq!(needs_level_5(&part), are_many);
            let mut slices = of_part(part.clone(), |_| 0);
            slices.retain(|slice| !slice.part.notes.is_empty());
            assert_eq!(slices.len() > 1, are_many);
            assert!(slices.iter().flat_map(|slice| &slice.part.notes).eq(&notes));
            let older = of_part_by_channel(part, |_| 0);
            assert!(
                older
                    .iter()
                    .flat_map(|slice| &slice.part.notes)
                    .is_sorted_by_key(Note::subject)
            );
        }
    }

    #[test]
    fn the_strings_that_are_replaced_count() {
        let changes = (0..64u8).map(|n| (vec![n].into(), Change::Delete));
        let part = Part {
            changes: changes.collect(),
            notes: Vec::new(),
        };
        let slices = |stored| of_part(part.clone(), |_| stored).len();
        assert_eq!([0, MAX_VALUE, MAX_VALUE + 1].map(slices), [1, 64, 1]);
    }

    #[test]
    fn one_entry_applies_the_light_slices_of_only_so_many_shards() {
        let part = Part {
            changes: [("k".into(), Change::Set(vec![7; 100 << 10].into(), None))].into(),
            ..Part::default()
        };
        let slices = of_group((0..500).map(|shard| (shard, whole(part.clone()))).collect());
        let alone = slices
            .chunk_by(|a, b| a.0 == b.0)
            .filter(|in_shard| in_shard.len() == 1);
        assert_eq!(alone.count(), MAX_BATCH_BYTES / part.bytes());
    }

    #[test]
    fn a_step_stages_several_fragments_of_a_value() {
        let value = Bytes::from(vec![7; 12 * Threshold::SliceBytes.get()]);
        let part = Part {
            changes: [("key".into(), Change::Set(value, None))].into(),
            ..Part::default()
        };
        let slices = Vec::from_iter(of_part(part, |_| 0).into_iter().map(|slice| (0, slice)));
        assert_eq!((slices.len(), steps(slices).len()), (12, 4));
    }
}
