//! Answers the requests of backups, restores and the archiver.

use bytes::Bytes;
use ctrler_client::level::LOWEST_SERVED;
use kv_machine::KvMachine;
use kv_machine::archive::Wanted;
use kv_machine::backup::{BackupStepReply, Load, MAX_HOLD_MS, Step};
use kv_machine::command::Command;
use kv_machine::inspect::inspect;
use kv_machine::member_shared::MemberShared;
use kv_machine::pinned_states::PinnedState;
use kv_machine::query::{PendingWork, Query};
use kv_machine::reply::Reply;
use kv_machine::wire::backups::{MemberStatus, Request, Response};
use raft::Replica;
use raft::replica::{Class, ProposeError};
use raft::store::StoreError;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tracing::{info, warn};
use world::disk::Disk;

/// Most batches that a member reads at a time. Other requests wait.
const MAX_READS: usize = 2;
/// The backup pause lasts for this much longer than the hold lasts: log time counts whole
/// milliseconds.
const MARGIN: Duration = Duration::from_millis(2);

/// What a member needs for backups and restores.
pub(super) struct BackupService {
    replica: Replica<KvMachine>,
    shared: Arc<MemberShared>,
    disk: Disk,
    reads: Semaphore,
}

impl BackupService {
    pub(super) fn new(replica: Replica<KvMachine>, shared: Arc<MemberShared>, disk: Disk) -> Self {
        BackupService {
            replica,
            shared,
            disk,
            reads: Semaphore::new(MAX_READS),
        }
    }

    /// Answers an encoded [`Request`].
    pub(super) async fn respond(&self, body: Bytes, deadline: Duration) -> Bytes {
        let request = Request::from_bytes(&body);
        drop(body);
        let response = match request {
            None => Response::Failed("a request that this version does not know".to_owned()),
            Some(Request::Status) => self.describe().await.unwrap_or(Response::NotNow),
            Some(Request::Step(step)) => self.take_step(step, deadline).await,
            Some(Request::Keep { id, index }) => match self.shared.pinned_states().get(id, index) {
                Some(_) => Response::Kept,
                None => self.not_pinned(id, index),
            },
            Some(Request::Unfinished { id, index, from }) => {
                let read = move |state: &PinnedState| state.unfinished(from);
                self.read_pinned(id, index, read, Response::Unfinished)
                    .await
            }
            Some(Request::Read {
                id,
                index,
                shard,
                after,
            }) => {
                let read = move |state: &PinnedState| state.batch(shard, after.as_ref());
                self.read_pinned(id, index, read, Response::Batch).await
            }
            Some(Request::Edits(wanted)) => self.compare(wanted).await,
        };
        response.to_bytes()
    }

    async fn compare(&self, wanted: Box<Wanted>) -> Response {
        let older = match wanted.since {
            None => None,
            // Two readers must lock two states in the same order.
            Some((_, index)) if index >= wanted.state.1 => {
                return Response::Failed("expected an earlier state to compare with".to_owned());
            }
            Some((id, index)) => match self.shared.pinned_states().get(id, index) {
                None => return self.not_pinned(id, index),
                older => older,
            },
        };
        let (id, index) = wanted.state;
        let read = move |state: &PinnedState| state.compare(older.as_deref(), &wanted);
        self.read_pinned(id, index, read, Response::Compared).await
    }

    async fn describe(&self) -> Option<Response> {
        let leads = self.replica.is_leader();
        let work: PendingWork = inspect(&self.replica, Query::PendingWork).await?;
        Some(Response::Status(MemberStatus {
            uid: work.uid,
            leads,
            history: inspect(&self.replica, Query::Backups).await?,
        }))
    }

    async fn take_step(&self, mut step: Step, deadline: Duration) -> Response {
        let backup_pause = self.shared.backup_pause();
        if !self.replica.is_leader() || self.replica.is_catching_up() {
            return Response::NotNow;
        }
        if self.shared.level() < step.level().max(LOWEST_SERVED) {
            return Response::Level(self.shared.level());
        }
        if let Step::Hold { unix_ms, .. }
        | Step::Cut { unix_ms, .. }
        | Step::Load(Load { unix_ms, .. }) = &mut step
        {
            let Some(majority) = self.replica.time_of_day() else {
                return Response::NotNow;
            };
            *unix_ms = majority;
        }
        match step {
            Step::Hold { id, limit_ms, .. } | Step::Cut { id, limit_ms, .. } => {
                let limit = Duration::from_millis(limit_ms.min(MAX_HOLD_MS)) + MARGIN;
                if !backup_pause.begin(id, limit).await || !backup_pause.extend(id, limit) {
                    return Response::StepReply(BackupStepReply::Busy);
                }
                let response = self.commit(step, Class::Own, deadline).await;
                match response {
                    Response::StepReply(BackupStepReply::Held(_)) => {
                        backup_pause.extend(id, limit);
                    }
                    // The hold may still come, and then lasts for its time.
                    Response::NotNow => {}
                    _ => backup_pause.end(id),
                }
                response
            }
            Step::Resume { id, .. } | Step::End { id, .. } => {
                if let Step::End {
                    finished_ms: Some(_),
                    ..
                } = step
                {
                    info!(backup = format_args!("{id:032x}"), "backup finished");
                }
                let response = self.commit(step, Class::Own, deadline).await;
                if matches!(response, Response::StepReply(_)) {
                    backup_pause.end(id);
                }
                response
            }
            Step::Restoring(_) | Step::Archived { .. } => {
                self.commit(step, Class::Own, deadline).await
            }
            Step::Prepare { .. } | Step::Load(_) => {
                let Some((_pause_guard, left)) = backup_pause.enter(deadline).await else {
                    return Response::StepReply(BackupStepReply::Busy);
                };
                self.commit(step, Class::Growing, left).await
            }
        }
    }

    async fn commit(&self, step: Step, class: Class, deadline: Duration) -> Response {
        let command = Command::Backup(step).to_bytes();
        match self.replica.propose_typed(command, class, deadline).await {
            Ok(Reply::Backup(step_reply)) => Response::StepReply(step_reply),
            Ok(_) => Response::Level(self.shared.level()),
            Err(ProposeError::Full(disk)) => Response::Failed(format!(
                "the disk of node {} is nearly full: {} bytes are free",
                disk.node, disk.free
            )),
            Err(error @ ProposeError::TooLarge { .. }) => Response::Failed(error.to_string()),
            Err(_) => Response::NotNow,
        }
    }

    /// The answer about a state that was not found.
    fn not_pinned(&self, id: u128, index: u64) -> Response {
        // In this order: the hold may be applied between the two checks.
        let is_past = self.replica.status().applied >= index;
        match is_past && self.shared.pinned_states().get(id, index).is_none() {
            true => Response::Gone,
            false => Response::NotNow,
        }
    }

    async fn read_pinned<T: Send + 'static>(
        &self,
        id: u128,
        index: u64,
        read: impl FnOnce(&PinnedState) -> Option<Result<T, StoreError>> + Send + 'static,
        respond: fn(T) -> Response,
    ) -> Response {
        let Some(state) = self.shared.pinned_states().get(id, index) else {
            return self.not_pinned(id, index);
        };
        let _turn = self.reads.acquire().await;
        match self.disk.job(move || read(&state)).await {
            Some(Ok(found)) => respond(found),
            Some(Err(error)) => {
                warn!(%error, "the state that is kept for a backup cannot be read");
                Response::Gone
            }
            None => Response::Gone,
        }
    }
}
