//! Copies the keys of a cut from the members that keep it into the files of a backup.

use super::committed::Committed;
use super::groups::{Groups, LOOK};
use super::kept::CopyError;
use super::manifest::{Manifest, Part, Totals};
use super::part::{PartFile, with_file};
use super::throttle::Throttle;
use super::wire::{Request, Response};
use super::{BackupError, Progress, Report};
use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use kv_client::slot;
use kv_machine::pinned_states::LEASE;
use kv_machine::record::Record;
use std::time::Duration;
use world::Boxed;
use world::clock::sleep;
use world::disk::Disk;

/// Most groups that are read at a time. Each has one batch in memory.
const STREAMS: usize = 4;

/// Writes the files of keys of a cut that members still keep, such as the last one of an archive,
/// and leaves the cut as it is. Returns the manifest with what they hold.
pub fn copy_cut<'a>(
    ctrlers: &'a ctrler_client::Client,
    disk: &'a Disk,
    mut manifest: Manifest,
    deadline: Duration,
) -> Boxed<'a, Result<Manifest, BackupError>> {
    Box::pin(async move {
        let copying = Copying {
            groups: &Groups::find(ctrlers, deadline).await?,
            disk,
            manifest: &manifest,
            throttle: Throttle::new(None),
            report: &drop,
        };
        let totals = copying.copy_all().await?;
        (manifest.parts.iter_mut().zip(totals)).for_each(|(part, totals)| part.totals = totals);
        Ok(manifest)
    })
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
        let committed = &self.groups.committed(self.manifest).await?;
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
                            self.groups.ask_member(group, &server, &keep, LOOK).await
                        }),
                );
            }
            join_all(calls).await;
            sleep(LEASE / 10).await;
        }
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
                let batch = self.groups.fetch(part, &read, &mut source, batch).await?;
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
}
