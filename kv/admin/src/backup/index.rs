//! The index of a cut or a base in an archive: the object that makes it count. It is JSON. Pure.

use crate::backup::manifest::{Manifest, hexadecimal};
use ctrler_client::config::ShardId;
use kv_machine::archive::Stamp;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// The cuts whose numbers have the same quotient by this are a *block*. The last index of a block
/// tells what is notable in it.
pub(super) const BLOCK: u64 = 256;
/// Most falls, and most gaps, that an index has.
const NOTABLE: usize = 10;
/// Two cuts that are further apart have a gap between them, unless their interval is nearly that.
const GAP_MS: u64 = 300_000;
/// A cut that is at most so much earlier than the last is dated after it: clocks differ a little.
const SKEW_MS: u64 = 5_000;

/// A cut of the cluster, and the edits that lead to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    /// It counts the cuts of the archive, from 1.
    pub number: u64,
    /// The id of the cut before it; 0 if it does not follow one.
    #[serde(with = "hexadecimal")]
    pub parent: u128,
    /// That of a backup of the cut, with the empty shards, and with the counts at the cut.
    pub manifest: Manifest,
    /// The shards that keep nothing of the cut before it. In a base: all.
    pub emptied: Vec<ShardId>,
    /// Its edits.
    pub data: Data,
    /// The bytes of the edits of all cuts up to this one.
    pub chain_bytes: u64,
    /// The interval of its archiver, milliseconds.
    pub every_ms: u64,
    /// The largest falls of the number of keys in its block so far.
    pub falls: Vec<Stride>,
    /// The longest gaps there, and where the clocks went back.
    pub gaps: Vec<Stride>,
    /// The retention of the archive, milliseconds. Release 0.5.0 stores none of these fields.
    #[serde(default)]
    pub keep_ms: Option<u64>,
    /// See [`Index::run_ms`].
    #[serde(default)]
    pub run_ms: Option<u64>,
    /// The number of the first cut since the cluster's clocks last went back, or 0.
    #[serde(default)]
    pub rising_since: u64,
    /// The stamp of its hold. `None`: that was a backup's.
    #[serde(default)]
    pub stamp: Option<SavedStamp>,
}

/// A [`Stamp`] in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedStamp {
    /// See [`Stamp::archiver`].
    #[serde(with = "hexadecimal")]
    pub archiver: u128,
    /// See [`Stamp::step`].
    pub step: u64,
}

impl From<Stamp> for SavedStamp {
    fn from(Stamp { archiver, step }: Stamp) -> SavedStamp {
        SavedStamp { archiver, step }
    }
}

impl From<SavedStamp> for Stamp {
    fn from(SavedStamp { archiver, step }: SavedStamp) -> Stamp {
        Stamp { archiver, step }
    }
}

/// The objects with some edits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Data {
    /// The number of their cut.
    pub number: u64,
    /// A random number in their names.
    #[serde(with = "hexadecimal")]
    pub id: u128,
    /// How many there are.
    pub objects: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// A cut as lists show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// Its number.
    pub number: u64,
    /// Its time of day, milliseconds since 1970.
    pub time_ms: u64,
    /// Its keys, with those that had expired and were not deleted yet.
    pub keys: u64,
}

/// Two cuts, one after the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stride {
    /// The first.
    pub before: Point,
    /// The second.
    pub after: Point,
    /// A shard was flushed between them.
    pub flushed: bool,
}

impl Stride {
    /// Greater for a worse fall. `None`: it is none.
    pub fn fall(&self) -> Option<(bool, u64)> {
        let lost = self.before.keys.saturating_sub(self.after.keys);
        (self.flushed || lost > 0).then_some((self.flushed, lost))
    }

    fn length_ms(&self) -> u64 {
        self.after.time_ms.abs_diff(self.before.time_ms)
    }
}

impl Index {
    /// Its time of day, milliseconds since 1970. It rises from cut to cut, unless the cluster's
    /// clocks have gone back.
    pub fn time_ms(&self) -> u64 {
        self.manifest.time_ms
    }

    /// The time for which archivers had run when it was made, milliseconds. Where that is not
    /// stored, it is what the cuts so far have taken at least.
    pub fn run_ms(&self) -> u64 {
        (self.run_ms).unwrap_or(self.number.saturating_mul(self.every_ms))
    }

    /// Its time of day less [`Index::run_ms`]. That changes when the clocks jump, and rises while
    /// no archiver runs.
    pub(super) fn offset_ms(&self) -> i64 {
        self.time_ms() as i64 - self.run_ms() as i64
    }

    /// Whether a later time is at most a few intervals after it.
    pub(super) fn is_close_to(&self, time_ms: u64) -> bool {
        time_ms.saturating_sub(self.time_ms()) <= 3 * self.every_ms
    }

    /// What lists show of it.
    pub fn point(&self) -> Point {
        Point {
            number: self.number,
            time_ms: self.time_ms(),
            keys: self.manifest.totals().keys,
        }
    }

    /// Whether it needs no earlier cut.
    pub fn is_whole(&self) -> bool {
        self.emptied.len() == self.manifest.settings.shards as usize
    }

    /// Whether it stands for a later time, before which no other cut was made.
    pub(super) fn covers(&self, time_ms: u64) -> bool {
        time_ms.saturating_sub(self.time_ms()) <= GAP_MS || self.is_close_to(time_ms)
    }

    /// Takes in what is notable up to `last`, and from there to this cut.
    pub(super) fn follow(&mut self, last: &Index, flushed: bool) {
        let has_gone_back = self.time_ms() + SKEW_MS < last.time_ms();
        (self.rising_since, self.manifest.time_ms) = match has_gone_back {
            true => (self.number, self.time_ms()),
            false => (last.rising_since, self.time_ms().max(last.time_ms() + 1)),
        };
        self.chain_bytes += last.chain_bytes;
        if last.number / BLOCK == self.number / BLOCK {
            (self.falls, self.gaps) = (last.falls.clone(), last.gaps.clone());
        }
        let stride = Stride {
            before: last.point(),
            after: self.point(),
            flushed,
        };
        // Of equal falls, the newest stay.
        self.falls.splice(..0, stride.fall().map(|_| stride));
        self.falls.sort_by_key(|stride| Reverse(stride.fall()));
        self.falls.truncate(NOTABLE);
        self.gaps
            .extend((has_gone_back || !last.covers(self.time_ms())).then_some(stride));
        self.gaps.sort_by_key(|stride| Reverse(stride.length_ms()));
        self.gaps.truncate(NOTABLE);
    }
}
