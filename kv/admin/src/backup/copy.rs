//! Copies the keys of a cut from the members that keep it into the files of a backup.

use super::committed::Committed;
use super::groups::{ATTEMPT, Groups, LOOK, PAUSE};
use super::manifest::{Manifest, Part, Totals};
use super::part::{PartFile, with_file};
use super::throttle::Throttle;
use super::wire::{Request, Response};
use super::{BackupError, Progress, Report};
use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use kv_client::slot;
use kv_machine::kept::LEASE;
use kv_machine::record::Record;
use kv_machine::txn::Unfinished;
use std::collections::BTreeSet;
use world::clock::{Retry, now, sleep};
use world::disk::Disk;

/// Most groups that are read at a time. Each has one batch in memory.
const STREAMS: usize = 4;

/// Why the keys of a cut were not copied.
pub(super) enum CopyError {
    /// No member of a group that answers has its state. Another cut may work.
    Lost(String),
    /// The files cannot be written.
    Failed(BackupError),
}

impl From<BackupError> for CopyError {
    fn from(error: BackupError) -> CopyError {
        CopyError::Failed(error)
    }
}

/// The copying of one cut.
pub(super) struct Copying<'a> {
    pub(super) groups: &'a Groups<'a>,
    pub(super) disk: &'a Disk,
    pub(super) manifest: &'a Manifest,
    pub(super) throttle: Throttle,
    pub(super) report: Report<'a>,
}

impl Copying<'_> {
    /// Completes all files, and syncs them. Returns what each holds.
    pub(super) async fn copy_all(&self) -> Result<Vec<Totals>, CopyError> {
        (self.report)(Progress::Stage("copying", self.manifest.totals().bytes));
        let committed = &self.committed().await?;
        let parts = self.manifest.parts.iter().enumerate();
        let parts: Vec<_> = parts
            .map(|(n, part)| self.copy_part(n, part, committed))
            .collect();
        let copied = stream::iter(parts).buffer_unordered(STREAMS);
        let mut copied: Vec<(usize, Totals)> = tokio::select! {
            biased;
            copied = copied.try_collect() => copied?,
            never = self.renew_leases() => match never {},
        };
        copied.sort_by_key(|(number, _)| *number);
        Ok(copied.into_iter().map(|(_, totals)| totals).collect())
    }

    /// Lets all members go on keeping their states, so that any of them can take over.
    async fn renew_leases(&self) -> std::convert::Infallible {
        loop {
            let mut calls = Vec::new();
            for &Part { group, index, .. } in &self.manifest.parts {
                let id = self.manifest.id;
                calls.extend(
                    self.groups
                        .members(group)
                        .into_iter()
                        .map(|server| async move {
                            let keep = Request::Keep { id, index };
                            self.groups.ask_member((group, &server), &keep, LOOK).await
                        }),
                );
            }
            join_all(calls).await;
            sleep(LEASE / 10).await;
        }
    }

    /// Reads the transactions of the copies that the cut takes.
    async fn committed(&self) -> Result<Committed, CopyError> {
        let mut all = Vec::new();
        for part in &self.manifest.parts {
            let (id, index, mut from, mut source) = (self.manifest.id, part.index, 0, 0);
            let items = |response| match response {
                Response::Unfinished(items) => Some(items),
                _ => None,
            };
            loop {
                let read = Request::Unfinished { id, index, from };
                let items = self.fetch(part, &read, &mut source, items).await?;
                if items.is_empty() {
                    break;
                }
                from += items.len();
                all.extend(items.into_iter().filter(|item| match item {
                    Unfinished::Locks { of, .. } | Unfinished::Staged { of, .. } => {
                        part.shards.contains(&of.1)
                    }
                    Unfinished::Committed(of, _) => part.shards.contains(&of.0.home),
                }));
            }
        }
        Ok(Committed::new(&all))
    }

    async fn copy_part(
        &self,
        number: usize,
        part: &Part,
        committed: &Committed,
    ) -> Result<(usize, Totals), CopyError> {
        let (disk, id, own) = (self.disk.clone(), self.manifest.id, part.clone());
        let open = move || PartFile::continued(&disk, id, &own);
        let (mut file, mut after) = self.disk.job(open).await?;
        (self.report)(Progress::Bytes(file.totals().bytes));
        let shards = self.manifest.settings.shards;
        let first = after
            .as_ref()
            .map_or(0, |(key, _)| slot::shard(key, shards));
        // Followers come first: the leader has more to do.
        let mut source = 0;
        for &shard in part.shards.iter().filter(|shard| **shard >= first) {
            loop {
                let read = Request::Read {
                    id,
                    index: part.index,
                    shard,
                    after: after.clone(),
                };
                let batch = |response| match response {
                    Response::Batch(batch) => Some(batch),
                    _ => None,
                };
                let batch = self.fetch(part, &read, &mut source, batch).await?;
                let bytes = batch.records.iter().map(Record::bytes).sum::<usize>() as u64;
                let next = batch.next.clone();
                let mut lists = committed.complete(shard, after.as_ref(), batch);
                lists.retain(|records| !records.is_empty());
                for records in lists {
                    let append = move |file: &mut PartFile| file.append(&records);
                    (file, ()) = with_file(self.disk, file, append).await?;
                }
                (self.report)(Progress::Bytes(bytes));
                self.throttle.pace(bytes).await;
                after = next;
                if after.is_none() {
                    break;
                }
            }
        }
        let (file, ()) = with_file(self.disk, file, PartFile::sync).await?;
        Ok((number, file.totals()))
    }

    /// Reads from the member whose turn it is, or else from the next ones.
    async fn fetch<T>(
        &self,
        part: &Part,
        read: &Request,
        source: &mut usize,
        content: fn(Response) -> Option<T>,
    ) -> Result<T, CopyError> {
        let (group, retry) = (part.group, Retry::every(PAUSE).within(self.groups.deadline));
        let (mut gone, mut limit) = (BTreeSet::new(), ATTEMPT);
        loop {
            let members = self.groups.members(group);
            let mut reason = "none of its members keeps the state of the cut".to_owned();
            for _ in 0..members.len() {
                let server = &members[*source % members.len()];
                let begun = now();
                match self.groups.ask_member((group, server), read, limit).await {
                    Ok(Response::Gone) => {
                        gone.insert(server.clone());
                    }
                    Ok(Response::Failed(why)) | Err(why) => reason = why,
                    Ok(other) => match content(other) {
                        Some(content) => return Ok(content),
                        None => reason = format!("{server} has not reached the cut"),
                    },
                }
                world::mark!("backup: another member is asked for the keys");
                if begun.elapsed() >= limit {
                    limit = (limit * 2).min(self.groups.deadline.max(ATTEMPT));
                }
                *source += 1;
            }
            let all_gone = members.iter().all(|server| gone.contains(server));
            if all_gone || !retry.again().await {
                return Err(CopyError::Lost(format!("group {group}: {reason}")));
            }
            let _ = self.groups.refresh(LOOK).await;
        }
    }
}
