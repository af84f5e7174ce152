//! Reads the edits of one shard from the members that keep a cut.

use super::pending::{Pending, again};
use crate::backup::BackupError;
use crate::backup::committed::Committed;
use crate::backup::groups::Groups;
use crate::backup::manifest::{Manifest, Part};
use crate::backup::throttle::Throttle;
use crate::backup::wire::{Request, Response};
use crate::backup::{Progress, Report};
use ctrler_client::config::{GroupId, ShardId};
use kv_machine::archive::{Again, Compared, Edit, Edits, Spot, Wanted, Within};
use kv_machine::record::{BATCH_BYTES, Record};
use kv_thresholds::Threshold;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Included, Unbounded};
use std::sync::Mutex;
use world::sync::lock;

/// A cut whose states members keep.
pub(super) struct Kept {
    pub(super) manifest: Manifest,
    committed: Committed,
    /// The place of each shard's part in the manifest.
    parts: BTreeMap<ShardId, usize>,
}

impl Kept {
    /// Asks for its transactions.
    pub(super) async fn read(groups: &Groups<'_>, manifest: Manifest) -> Result<Kept, BackupError> {
        let parts = manifest.parts.iter().enumerate();
        let parts = parts.flat_map(|(at, part)| part.shards.iter().map(move |shard| (*shard, at)));
        Ok(Kept {
            parts: parts.collect(),
            committed: groups.committed(&manifest).await?,
            manifest,
        })
    }

    /// The part with the copy that the cut has taken.
    pub(super) fn part(&self, shard: ShardId) -> Option<&Part> {
        Some(&self.manifest.parts[*self.parts.get(&shard)?])
    }
}

/// What the readers of all shards share.
pub(super) struct Source<'a> {
    pub(super) groups: &'a Groups<'a>,
    /// For reads of whole shards.
    pub(super) throttle: &'a Throttle,
    pub(super) report: Report<'a>,
    /// For each group, the member whose turn it is.
    pub(super) turns: Mutex<BTreeMap<GroupId, usize>>,
}

/// Why a group has no difference of a shard.
pub(super) enum Unrelated {
    Flushed,
    Moved,
}

/// The edits that lead to a shard of a cut, with its transactions completed.
pub(super) struct ShardReader<'a> {
    source: &'a Source<'a>,
    part: &'a Part,
    /// The next request, without `again`. `None`: all are read.
    wanted: Option<Wanted>,
    again: BTreeMap<Spot, Again>,
    pending: Pending<'a>,
    read: VecDeque<Edit>,
}

impl<'a> ShardReader<'a> {
    /// Reads it whole, or since an earlier cut that has taken it from the same group.
    pub(super) fn new(
        source: &'a Source<'a>,
        cut: &'a Kept,
        part: &'a Part,
        since: Option<(&Kept, &Part)>,
        shard: ShardId,
    ) -> ShardReader<'a> {
        let wanted = Wanted {
            state: (cut.manifest.id, part.index),
            since: since.map(|(old, part)| (old.manifest.id, part.index)),
            shard,
            after: None,
            again: Vec::new(),
        };
        let again = since.map(|(old, _)| again(shard, &old.committed, &cut.committed));
        ShardReader {
            source,
            part,
            wanted: Some(wanted),
            again: again.unwrap_or_default(),
            pending: Pending::new(&cut.committed, shard),
            read: VecDeque::new(),
        }
    }

    /// Reads until it has about `bytes`, and at least once.
    pub(super) async fn read_ahead(
        &mut self,
        bytes: usize,
    ) -> Result<Option<Unrelated>, BackupError> {
        let mut read = 0;
        while read <= bytes
            && let Some(wanted) = self.wanted.take()
        {
            let found = match self.ask(wanted.clone()).await? {
                Compared::Edits(found) => found,
                Compared::Flushed => return Ok(Some(Unrelated::Flushed)),
                Compared::Moved => return Ok(Some(Unrelated::Moved)),
            };
            let bytes: usize = found.edits.iter().map(Edit::bytes).sum();
            read += bytes + found.edits.len() * size_of::<Edit>() + 1;
            if wanted.since.is_none() {
                let put = found
                    .edits
                    .iter()
                    .filter(|edit| matches!(edit, Edit::Put(_)));
                let bytes = put.map(Edit::bytes).sum::<usize>() as u64;
                (self.source.report)(Progress::Bytes(bytes));
                self.source.throttle.pace(bytes).await;
            }
            let after = found.next.clone();
            self.wanted = after.is_some().then_some(Wanted { after, ..wanted });
            self.read.extend(self.pending.complete(found));
        }
        Ok(None)
    }

    async fn ask(&self, mut wanted: Wanted) -> Result<Compared, BackupError> {
        let from = wanted.after.as_ref().map_or(Unbounded, Included);
        let (mut bytes, mut end) = (0, None);
        for (spot, what) in self.again.range((from, Unbounded)) {
            if wanted.after.as_ref() == Some(spot) {
                continue;
            }
            if wanted.again.len() == Threshold::BackupRecords.get() || bytes >= BATCH_BYTES {
                end = (wanted.again.last()).map(|(key, _)| Spot(key.clone(), Within::End));
                break;
            }
            bytes += spot.0.len()
                + if let Again::Pages(all) = what {
                    8 * all.len()
                } else {
                    0
                };
            wanted.again.push((spot.0.clone(), what.clone()));
        }
        let Source { groups, turns, .. } = self.source;
        let mut turn = lock(turns).get(&self.part.group).copied().unwrap_or(0);
        let content = |response| match response {
            Response::Compared(compared) => Some(compared),
            _ => None,
        };
        let request = Request::Edits(wanted.into());
        let mut compared = groups
            .fetch(self.part, &request, &mut turn, content)
            .await?;
        lock(turns).insert(self.part.group, turn);
        // The member has not heard of the keys behind `end`.
        if let (Compared::Edits(Edits { edits, next }), Some(end)) = (&mut compared, end)
            && next.as_ref().is_none_or(|next| *next > end)
        {
            edits.truncate(edits.partition_point(|edit| edit.spot() <= end));
            *next = Some(end);
        }
        Ok(compared)
    }

    pub(super) async fn next(&mut self) -> Result<Option<Edit>, BackupError> {
        while self.read.is_empty() && self.wanted.is_some() {
            if Box::pin(self.read_ahead(0)).await?.is_some() {
                let reason = "the members of a group disagree about a shard";
                return Err(BackupError::Unavailable(reason.to_owned()));
            }
        }
        Ok(self.read.pop_front())
    }

    /// The next record of a shard that is read whole.
    pub(super) async fn next_record(&mut self) -> Result<Option<Record>, BackupError> {
        loop {
            match self.next().await? {
                Some(Edit::Put(record)) => return Ok(Some(record)),
                Some(_) => {}
                None => return Ok(None),
            }
        }
    }
}
