//! Reads from the members that keep the state of a cut.

use super::BackupError;
use super::committed::Committed;
use super::groups::{ATTEMPT, Groups, LOOK, PAUSE};
use super::manifest::{Manifest, Part};
use super::wire::{Request, Response};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kv_machine::txn::Unfinished;
use std::collections::BTreeSet;
use world::clock::{Retry, now};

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

impl From<CopyError> for BackupError {
    fn from(error: CopyError) -> BackupError {
        match error {
            CopyError::Lost(reason) => BackupError::Unavailable(reason),
            CopyError::Failed(error) => error,
        }
    }
}

impl Groups<'_> {
    /// Whether a member says that it has the state of a part of the cut `id`.
    pub(super) async fn keeps(&self, id: u128, &Part { group, index, .. }: &Part) -> bool {
        let ask = |server: String| async move {
            let keep = Request::Keep { id, index };
            self.ask_member(group, &server, &keep, LOOK).await
        };
        let answers: FuturesUnordered<_> = self.members(group).into_iter().map(ask).collect();
        let is_kept = |answer| std::future::ready(answer == Ok(Response::Kept));
        answers.any(is_kept).await
    }

    /// Reads the transactions of the copies that the cut takes.
    pub(super) async fn committed(&self, manifest: &Manifest) -> Result<Committed, CopyError> {
        let mut all = Vec::new();
        for part in &manifest.parts {
            let (id, index, mut from, mut source) = (manifest.id, part.index, 0, 0);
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
                    Unfinished::Committed(of, _) => part.shards.contains(&of.0.primary),
                }));
            }
        }
        Ok(Committed::new(&all))
    }

    /// Reads from the member whose turn it is, or else from the next ones.
    pub(super) async fn fetch<T>(
        &self,
        part: &Part,
        read: &Request,
        source: &mut usize,
        content: fn(Response) -> Option<T>,
    ) -> Result<T, CopyError> {
        let (group, retry) = (part.group, Retry::every(PAUSE).within(self.deadline));
        let (mut gone, mut limit) = (BTreeSet::new(), ATTEMPT);
        loop {
            let members = self.members(group);
            let mut reason = "none of its members keeps the state of the cut".to_owned();
            for _ in 0..members.len() {
                let server = &members[*source % members.len()];
                let begun = now();
                match self.ask_member(group, server, read, limit).await {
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
                    limit = (limit * 2).min(self.deadline.max(ATTEMPT));
                }
                *source += 1;
            }
            let all_gone = members.iter().all(|server| gone.contains(server));
            if all_gone || !retry.again().await {
                return Err(CopyError::Lost(format!("group {group}: {reason}")));
            }
            let _ = self.refresh(LOOK).await;
        }
    }
}
