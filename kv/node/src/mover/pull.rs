//! The migration task that fetches a shard, in copy passes or in chunks of a frozen copy.

use super::work::{Pause, Work};
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use futures_util::future::join_all;
use kv_machine::chunk::CHUNK_BYTES;
use kv_machine::command::{Ack, Command};
use kv_machine::copy_passes::Position;
use kv_machine::inspect::inspect;
use kv_machine::plan;
use kv_machine::query::Query;
use kv_machine::quota::Usage;
use kv_machine::wire::moves::{MoveReply, MoveRequest};
use std::sync::Arc;
use tracing::{debug, info, warn};

impl Work {
    /// Fetches the rows at a position. Returns the commands that store them: one or more.
    async fn fetch(
        &self,
        shard: ShardId,
        num: ConfigNum,
        from: GroupId,
        position: Position,
    ) -> Result<Vec<Command>, String> {
        let asked = plan::request(shard, position.clone(), self.mover.shared.level());
        let request = asked.clone();
        let answer = self.mover.peers.ask(self.me(), from, num, request).await;
        if self.mover.is_lost(&answer, shard, from, num).await {
            warn!(
                group = self.mover.group,
                shard, from, "its rows had arrived, and were lost with the majority of this group"
            );
            return Ok(vec![plan::salvage(shard, num, position)]);
        }
        let answer = answer?;
        let said = match &answer {
            MoveReply::Malformed => "its owner has not risen from feature level 2",
            MoveReply::NotYet => "its owner has not entered the configuration",
            MoveReply::Gone => "its owner does not have it",
            MoveReply::Refused(why) => return Err(why.clone()),
            _ => "its owner cannot send it now",
        };
        let commands = Some(plan::answered(&asked, num, answer));
        commands
            .filter(|all| !all.is_empty())
            .ok_or_else(|| said.to_owned())
    }

    /// Fetches a shard, and starts again at its position after each error.
    pub(super) async fn pull(self, shard: ShardId, num: ConfigNum, from: GroupId) {
        let work = Arc::new(self);
        let mut pause = Pause::new();
        loop {
            let Some(pending_work) = work.mover.pending_work().await else {
                return;
            };
            let Some(position) = plan::position(&pending_work, shard, num) else {
                return;
            };
            match work.pull_from(shard, num, from, position).await {
                Ok(()) => {
                    info!(group = work.mover.group, shard, num, from, "shard arrived");
                    return;
                }
                Err(reason) => {
                    debug!(
                        group = work.mover.group,
                        shard, num, from, reason, "shard not fetched yet"
                    );
                    pause.wait().await;
                }
            }
        }
    }

    /// Fails unless the disks of this group have space for the whole shard. Checked before the
    /// first rows are requested, because that request may make the old owner stop serving it.
    async fn check_space_for_all(
        &self,
        shard: ShardId,
        num: ConfigNum,
        from: GroupId,
    ) -> Result<(), String> {
        let request = MoveRequest::Size { shard };
        match self.mover.peers.ask(self.me(), from, num, request).await? {
            MoveReply::Size(bytes) => {
                self.check_space(shard, bytes)?;
                self.reserve(shard, num, bytes).await
            }
            // The request for rows gets the same refusal, and reports it.
            _ => Ok(()),
        }
    }

    /// Fails unless `bytes` of the quota are set aside for the shard, or there is no quota.
    async fn reserve(&self, shard: ShardId, num: ConfigNum, bytes: u64) -> Result<(), String> {
        let usage: Option<Usage> = inspect(&self.mover.replica, Query::Usage).await;
        if bytes == 0 || usage.ok_or("this member is busy")?.quota.disks.is_empty() {
            return Ok(());
        }
        let reserve = Command::Reserve { shard, num, bytes };
        match self.mover.propose(reserve).await? {
            Ack::Done => Ok(()),
            Ack::Refused(reason) => Err(reason),
        }
    }

    /// Fails if a disk of this group is nearly full, or would be after `bytes` more bytes of rows.
    /// The shard then waits at its old owner.
    fn check_space(&self, shard: ShardId, bytes: u64) -> Result<(), String> {
        let bytes = bytes.max(CHUNK_BYTES as u64);
        let Some(disk) = self.mover.replica.full_disk_for_rows(bytes) else {
            return Ok(());
        };
        world::mark!("mover: a shard waits, the disk is nearly full");
        Err(format!(
            "the disk of node {} is nearly full ({} bytes are free): shard {shard} stays where it is",
            disk.node, disk.free
        ))
    }

    /// Fetches rows until the shard is served, the next ones while the last ones are being
    /// committed.
    async fn pull_from(
        self: &Arc<Work>,
        shard: ShardId,
        num: ConfigNum,
        from: GroupId,
        position: Position,
    ) -> Result<(), String> {
        if position == Position::default() {
            self.check_space_for_all(shard, num, from).await?;
        }
        let fetch = |position| async move {
            self.check_space(shard, 0)?;
            self.fetch(shard, num, from, position).await
        };
        let mut commands = fetch(position).await?;
        loop {
            let next = commands.last().and_then(plan::next_position);
            let notification = commands.last().and_then(plan::arrival_notice);
            let work = self.clone();
            // In a Tokio task of its own: after the last rows the mover aborts this migration task,
            // and the old owner must still be notified.
            let installing = world::sync::spawn(async move {
                // A command that overtakes another is refused, and so are all after it.
                let proposed = commands.into_iter().map(|one| work.mover.propose(one));
                let mut acks = join_all(proposed).await.into_iter();
                let ack = acks
                    .find(|ack| *ack != Ok(Ack::Done))
                    .unwrap_or(Ok(Ack::Done))?;
                if let Some(request) = notification.filter(|_| ack == Ack::Done) {
                    let _ = work.mover.peers.ask(work.me(), from, num, request).await;
                }
                Ok::<Ack, String>(ack)
            });
            let fetched = match next.clone().filter(plan::may_ask_early) {
                Some(next) => Some(fetch(next).await),
                None => None,
            };
            match installing.await.map_err(|error| error.to_string())?? {
                Ack::Done => {}
                // The caller starts again at the present position.
                Ack::Refused(reason) => return Err(reason),
            }
            commands = match (fetched, next) {
                (Some(fetched), _) => fetched?,
                (None, Some(next)) => fetch(next).await?,
                (None, None) => return Ok(()),
            };
        }
    }
}
