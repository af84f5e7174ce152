//! Sends the keys of a backup to the groups that serve their shards, each batch exactly once.

use super::BackupError;
use super::groups::{Groups, LOOK};
use ctrler_client::config::{GroupId, ShardId};
use kv_machine::backup::{BackupStepReply, Load, Loaded, Step};
use kv_machine::record::Record;
use raft::session::Seq;
use std::sync::Mutex;
use std::time::Duration;
use world::sync::lock;

/// The shards of the cluster that is restored.
pub(super) struct Loader<'a> {
    groups: &'a Groups<'a>,
    /// See [`Step::Prepare`].
    floor: u64,
    renumber: bool,
    keep_existing: bool,
    /// The presumed owner of each shard.
    owners: Mutex<Vec<GroupId>>,
    /// The session of each shard, with the number of its next write. Locked during a write.
    sessions: Vec<tokio::sync::Mutex<Option<Seq>>>,
}

impl<'a> Loader<'a> {
    pub(super) fn new(
        groups: &'a Groups<'a>,
        owners: Vec<GroupId>,
        floor: u64,
        renumber: bool,
        keep_existing: bool,
    ) -> Loader<'a> {
        Loader {
            groups,
            floor,
            renumber,
            keep_existing,
            sessions: owners.iter().map(|_| Default::default()).collect(),
            owners: Mutex::new(owners),
        }
    }

    /// Commits a step in the group that serves a shard.
    async fn step_at(&self, shard: ShardId, step: &Step) -> Result<BackupStepReply, BackupError> {
        let attempt = |limit: Duration| async move {
            let group = lock(&self.owners)[shard as usize];
            let failed = match self.groups.try_step(group, step, limit).await {
                Ok(BackupStepReply::Elsewhere) => {
                    BackupError::Unavailable(format!("group {group} does not serve shard {shard}"))
                }
                Err(error @ BackupError::Unavailable(_)) => error,
                result => return result,
            };
            if let Ok(config) = self.groups.ctrlers.query(None, LOOK).await
                && let Some(Some(owner)) = config.shards.get(shard as usize)
            {
                lock(&self.owners)[shard as usize] = *owner;
            }
            Err(failed)
        };
        self.groups.patiently(attempt).await
    }

    async fn open_session(&self, shard: ShardId) -> Result<Seq, BackupError> {
        let prepare = Step::Prepare {
            shard,
            floor: self.floor,
            renumber: self.renumber,
        };
        match self.step_at(shard, &prepare).await? {
            BackupStepReply::Session(session) => Ok(Seq {
                session,
                seq: 1,
                acked: 0,
            }),
            other => Err(unexpected(&other)),
        }
    }

    /// Raises the versions of a shard, whether it gets keys or not.
    pub(super) async fn prepare_shard(&self, shard: ShardId) -> Result<(), BackupError> {
        let seq = self.open_session(shard).await?;
        *self.sessions[shard as usize].lock().await = Some(seq);
        Ok(())
    }

    /// Stores keys of a shard: at most those of one block.
    pub(super) async fn store_all(
        &self,
        shard: ShardId,
        mut records: &[Record],
    ) -> Result<Loaded, BackupError> {
        let mut session = self.sessions[shard as usize].lock().await;
        let mut all = Loaded::default();
        while !records.is_empty() {
            let seq = match session.take() {
                Some(seq) => seq,
                None => self.open_session(shard).await?,
            };
            let load = Step::Load(Load {
                shard,
                seq,
                unix_ms: 0,
                keep_existing: self.keep_existing,
                records: records.to_vec(),
            });
            match self.step_at(shard, &load).await? {
                BackupStepReply::Loaded(loaded) => {
                    let done = loaded.stored + loaded.expired + loaded.kept + loaded.pages;
                    records = records.get(done as usize..).unwrap_or_default();
                    all += loaded;
                    let (acked, next) = (seq.seq, seq.seq + 1);
                    *session = Some(Seq {
                        seq: next,
                        acked,
                        ..seq
                    });
                }
                // No copy of this load can come any more, so another session may repeat it.
                BackupStepReply::NoSession => {}
                other => return Err(unexpected(&other)),
            }
        }
        Ok(all)
    }
}

fn unexpected(stepped: &BackupStepReply) -> BackupError {
    BackupError::Refused(format!("an answer to another request: {stepped:?}"))
}
