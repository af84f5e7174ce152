//! Cuts the keys and the changes of a large transaction into slices, one for each log entry. Pure.
//!
//! A shard's slices have its keys in their order, so it frees each key when it is past that.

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

/// Slices of a transaction that a group reads or applies at a time. Its other keys wait for them.
pub const IN_FLIGHT: usize = 2;
/// The weight of so many slices may be in one entry: that of a commit, or of a step that stages.
pub const AT_ONCE: usize = 4;

/// Changes of a shard that one log entry stages, and a later one applies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slice {
    /// The changes and notes.
    pub part: Part,
    /// Its last change goes on in the next slice. Watchers hear of it only at its end.
    pub is_cut: bool,
}

/// The least weight of a key, so that one limit stands for keys and bytes.
fn key_weight(key: &Bytes) -> usize {
    key.len() + Threshold::SliceBytes.get() / Threshold::SliceKeys.get()
}

/// What it costs to lock the keys of a claim, or to look at them.
pub fn claim_weight(claim: &Claim) -> usize {
    claim.keys.keys().map(key_weight).sum()
}

/// Whether a claim weighs at most a quarter of a slice. It then shares its requests with those of
/// other shards.
pub fn is_light(claim: &Claim) -> bool {
    4 * claim.keys.len() <= Threshold::SliceKeys.get()
        && 4 * claim_weight(claim) <= Threshold::SliceBytes.get()
}

/// Divides what the shards of a group have to do into requests, each of about a slice's weight and
/// for at most [`MAX_BATCH`] shards.
pub fn packs<T>(items: impl IntoIterator<Item = T>, weigh: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let least = Threshold::SliceBytes.get().div_ceil(MAX_BATCH);
    let mut all = lists(items, |item| weigh(item).max(least));
    all.retain(|pack| !pack.is_empty());
    all
}

/// Claims that together have the keys of this one, in their order.
pub fn of_claim(claim: &Claim) -> impl Iterator<Item = Claim> {
    let mut keys = claim.keys.iter().peekable();
    std::iter::from_fn(move || {
        keys.peek()?;
        let (mut own, mut weight) = (Vec::new(), 0);
        while let Some((key, needed)) = keys.next_if(|_| weight < Threshold::SliceBytes.get()) {
            weight += key_weight(key);
            own.push((key.clone(), *needed));
        }
        Some(Claim {
            keys: own.into_iter().collect(),
            ..*claim
        })
    })
}

/// What a change costs a member, in bytes. It reads the `stored` string that it replaces, writes
/// the zeros by which one grows, and a whole block for each run.
fn weight(key: &Bytes, change: &Change, stored: usize) -> usize {
    let unpaged = |len| if len > MAX_VALUE { 0 } else { len };
    key_weight(key)
        + match change {
            Change::Write(Overwrite { fresh, len, runs }, _) => {
                let (old, new) = (unpaged(stored), unpaged(*len as usize));
                let filled = if *fresh { old + new } else { new.abs_diff(old) };
                filled + runs.iter().map(run_weight).sum::<usize>()
            }
            Change::Patch(patch, _) if !patch.fresh => change.bytes(),
            _ => change.bytes() + unpaged(stored),
        }
}

fn run_weight((_, run): &(u64, Bytes)) -> usize {
    run.len().max(Threshold::StringBlock.get())
}

/// That of all changes of a part. `stored` is the length of a key's stored value.
pub fn weight_of(part: &Part, stored: impl Fn(&Bytes) -> usize) -> usize {
    let changes = part.changes.iter();
    let notes = part.notes.iter().map(note_weight);
    (changes.map(|(key, change)| weight(key, change, stored(key))))
        .chain(notes)
        .sum()
}

fn note_weight(note: &Note) -> usize {
    note.bytes() + key_weight(note.subject()) / 2
}

/// Divides items into lists of a slice's weight. There is at least one list.
fn lists<T>(items: impl IntoIterator<Item = T>, weigh: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let (mut all, mut list, mut sum) = (Vec::new(), Vec::new(), 0);
    for item in items {
        if sum >= Threshold::SliceBytes.get() {
            all.push(take(&mut list));
            sum = 0;
        }
        sum += weigh(&item);
        list.push(item);
    }
    all.push(list);
    all
}

/// Changes that together do what this one does. Only the last has the deadline: the key must not
/// expire between two of them.
fn fragments(change: Change) -> Vec<Change> {
    let (most, expires) = (Threshold::SliceBytes.get(), change.expires());
    let mut all: Vec<Change> = match change {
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
                let fresh = take(&mut fresh);
                Change::Write(Overwrite { fresh, len, runs }, None)
            };
            lists(runs, run_weight).into_iter().map(write).collect()
        }
        Change::Patch(mut whole, _) => {
            let page = |(_, page): &(u64, Option<Bytes>)| {
                page.as_ref()
                    .map_or(super::DELETED_PAGE, |page| 128 + page.len())
            };
            let pages = lists(take(&mut whole.pages), page);
            let patch = |pages: Vec<_>| Patch {
                fresh: take(&mut whole.fresh),
                pages: pages.into_iter().collect(),
                ..whole.clone()
            };
            let patches = pages.into_iter().map(patch);
            patches.map(|patch| Change::Patch(patch, None)).collect()
        }
        Change::Delete | Change::Set(..) => return vec![change],
    };
    if let Some(Change::Patch(_, last) | Change::Write(_, last)) = all.last_mut() {
        *last = expires;
    }
    all
}

#[derive(Default)]
struct Cutter {
    done: Vec<Slice>,
    part: Part,
    weight: usize,
    /// That of all messages, until the first has come.
    messages: usize,
}

impl Cutter {
    fn end(&mut self, is_cut: bool) {
        let part = take(&mut self.part);
        self.done.push(Slice { part, is_cut });
        self.weight = 0;
    }

    /// The part that takes something of this weight.
    fn room_for(&mut self, weight: usize) -> &mut Part {
        if self.weight > 0 && self.weight + weight > Threshold::SliceBytes.get() {
            self.end(false);
        }
        self.weight += weight;
        &mut self.part
    }

    fn note(&mut self, note: Note) {
        if place(&note) == ORDERED {
            let all = take(&mut self.messages);
            self.room_for(all);
            self.weight -= all;
        }
        self.room_for(note_weight(&note)).notes.push(note);
    }
}

/// Whether only a slice can have one of its changes: of parts of a string, or one that cuts pages
/// off, which only a group that takes slices frees.
pub fn needs_one(part: &Part) -> bool {
    let cuts = |change: &Change| matches!(change, Change::Patch(patch, _) if patch.pages.contains_key(&CUT_PAGE));
    part.each()
        .any(|change| change.is_partial() || cuts(change))
}

/// Where a note stands among the keys. The messages that have one order stand together.
fn place(note: &Note) -> &[u8] {
    match note {
        Note::Published(message) if is_ordered(&message.channel) => ORDERED,
        _ => note.subject(),
    }
}

fn is_ordered(name: &[u8]) -> bool {
    name.starts_with(ORDERED)
}

fn messages_weight(part: &Part) -> usize {
    let messages = part.notes.iter().filter(|note| place(note) == ORDERED);
    messages.map(note_weight).sum()
}

fn sorted(mut part: Part) -> Part {
    part.changes.sort_by(|a, b| a.0.cmp(&b.0));
    part.notes.sort_by(|a, b| place(a).cmp(place(b)));
    part
}

/// Whether [`of_part`] needs feature level 5 for a part. Below that, a shard frees all keys and
/// channels that sort before a message, and drops what comes for them later.
pub fn needs_level_5(part: &Part) -> bool {
    let weight = messages_weight(part);
    weight > Threshold::SliceBytes.get()
        || weight > 0 && part.changes.iter().any(|(key, _)| is_ordered(key))
}

/// Its slices for a group below that level. Messages then go by the names of their channels.
pub fn of_part_by_channel(mut part: Part, stored: impl Fn(&Bytes) -> usize) -> Vec<Slice> {
    part.changes.sort_by(|a, b| a.0.cmp(&b.0));
    part.notes.sort_by(|a, b| a.subject().cmp(b.subject()));
    cut(part, |note| note.subject(), 0, stored)
}

/// All of a part as one slice, unless it is empty.
pub fn whole(part: Part) -> Vec<Slice> {
    let slice = Slice {
        part: sorted(part),
        is_cut: false,
    };
    Vec::from_iter(Some(slice).filter(|slice| slice.part.subjects().next().is_some()))
}

/// The slices of a part. Each key keeps the order of its changes, and behind them of its notes.
/// Messages keep theirs, and share a slice if they fit into one.
pub fn of_part(part: Part, stored: impl Fn(&Bytes) -> usize) -> Vec<Slice> {
    let messages = messages_weight(&part);
    cut(sorted(part), place, messages, stored)
}

/// `messages`: the weight of those that are to begin in a slice with room for all.
fn cut(
    part: Part,
    place: fn(&Note) -> &[u8],
    messages: usize,
    stored: impl Fn(&Bytes) -> usize,
) -> Vec<Slice> {
    let (mut cutter, mut notes) = (
        Cutter {
            messages,
            ..Cutter::default()
        },
        part.notes.into_iter().peekable(),
    );
    for (key, change) in part.changes {
        while let Some(note) = notes.next_if(|note| place(note) < &key[..]) {
            cutter.note(note);
        }
        for (number, fragment) in fragments(change).into_iter().enumerate() {
            if number > 0 {
                cutter.end(true);
            }
            let part = cutter.room_for(weight(&key, &fragment, stored(&key)));
            part.changes.push((key.clone(), fragment));
        }
    }
    notes.for_each(|note| cutter.note(note));
    if cutter.weight > 0 {
        cutter.end(false);
    }
    cutter.done
}

/// A member only keeps a slice, so it weighs what it brings, and not what it changes.
fn staged_weight(Slice { part, .. }: &Slice) -> usize {
    part.bytes().max(part.subjects().map(key_weight).sum())
}

/// The slices of a group, from those of each of its shards. The entry that brings the outcome
/// applies every light slice that is alone in its shard. Beyond what one entry may change, an empty
/// slice goes first, and so leaves that to later entries.
pub fn of_group(shards: Vec<(ShardId, Vec<Slice>)>) -> Vec<(ShardId, Slice)> {
    let (mut all, mut at_once) = (Vec::new(), 0);
    for (shard, slices) in shards {
        if let [only] = &slices[..]
            && 4 * staged_weight(only) <= Threshold::SliceBytes.get()
        {
            at_once += staged_weight(only);
            all.extend((at_once > MAX_BATCH_BYTES).then(|| (shard, Slice::default())));
        }
        all.extend(slices.into_iter().map(|slice| (shard, slice)));
    }
    all
}

/// Divides the slices for a group into the steps that stage them.
pub fn steps(slices: Vec<(ShardId, Slice)>) -> Vec<Vec<(ShardId, Slice)>> {
    let (mut all, mut sum) = (Vec::<Vec<_>>::new(), 0);
    for placed in slices {
        let weight = staged_weight(&placed.1);
        sum += weight;
        match all.last_mut() {
            Some(step)
                if sum <= AT_ONCE * Threshold::SliceBytes.get() && step.len() < MAX_BATCH =>
            {
                step.push(placed);
            }
            _ => {
                all.push(vec![placed]);
                sum = weight;
            }
        }
    }
    all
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
            let own = slices.iter().flat_map(|slice| {
                let changes = slice.part.changes.iter().filter(|(name, _)| name == key);
                changes.map(|(_, change)| match change {
                    Change::Patch(Patch { fresh, .. }, at)
                    | Change::Write(Overwrite { fresh, .. }, at) => {
                        (*fresh, slice.is_cut, at.is_some())
                    }
                    other => panic!("{other:?} is not cut"),
                })
            });
            let mut own = Vec::from_iter(own);
            own.dedup();
            let [first, middle] = [true, false].map(|fresh| (fresh, true, false));
            assert_eq!(own, [first, middle, (false, false, true)], "{key}");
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
        let all = of_group((0..500).map(|shard| (shard, whole(part.clone()))).collect());
        let alone = all.chunk_by(|a, b| a.0 == b.0).filter(|own| own.len() == 1);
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
