//! The migration task that fetches a shard, in copy passes or in chunks of a frozen copy.

use super::fetcher::{Fetcher, Source};
use super::window::{Place, Stage};
use super::work::{Pause, Work};
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesOrdered;
use kv_machine::chunk::CHUNK_BYTES;
use kv_machine::command::{Ack, Command};
use kv_machine::copy_passes::Position;
use kv_machine::inspect::inspect;
use kv_machine::plan;
use kv_machine::query::Query;
use kv_machine::quota::Usage;
use kv_machine::wire::moves::{MoveReply, MoveRequest};
use std::sync::Arc;
use tracing::{debug, info};
use world::Boxed;

/// The answers that are being committed. Their commands are proposed in this order.
type Commits = FuturesOrdered<Boxed<'static, Result<(), String>>>;

impl Work {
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

    /// Fetches and commits rows until the shard is served.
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
        let source = Source {
            work: self.clone(),
            shard,
            num,
            from,
        };
        let (fetcher, mut commits) = (Fetcher::new(source, position), Commits::new());
        let notice = self.commit_all(shard, fetcher, &mut commits).await;
        let work = self.clone();
        // In a Tokio task of its own: after the last rows the mover aborts this migration task, and
        // the old owner must still be notified.
        let finishing = world::sync::spawn(async move {
            while let Some(committed) = commits.next().await {
                committed?;
            }
            if let Some(request) = notice? {
                let _ = work.mover.peers.ask(work.me(), from, num, request).await;
            }
            Ok::<(), String>(())
        });
        finishing.await.map_err(|error| error.to_string())?
    }

    /// Adds each answer to `commits` as soon as the window has a place for it. Returns after the
    /// last one, with the notification for the old owner.
    async fn commit_all(
        self: &Arc<Work>,
        shard: ShardId,
        mut fetcher: Fetcher,
        commits: &mut Commits,
    ) -> Result<Option<MoveRequest>, String> {
        loop {
            while fetcher.has_answer()
                && let Some(place) = self.windows.enter(Stage::Commit, commits.is_empty())
                && let Some(commands) = fetcher.take_answer()
            {
                let next = commands.last().and_then(plan::next_position);
                let notice = commands.last().and_then(plan::arrival_notice);
                let is_full = next.as_ref().is_some_and(plan::may_ask_early);
                if is_full {
                    self.check_space(shard, 0)?;
                }
                commits.push_back(Box::pin(self.clone().commit(commands, place, is_full)));
                if next.is_none() {
                    return Ok(notice);
                }
            }
            fetcher.request(commits.is_empty(), || self.check_space(shard, 0))?;
            tokio::select! {
                biased;
                Some(committed) = commits.next() => committed?,
                received = fetcher.receive() => received?,
            }
        }
    }

    /// Commits the commands of one answer. The last of a copy pass is not `is_full`, so its time
    /// says nothing about the window.
    async fn commit(
        self: Arc<Work>,
        commands: Vec<Command>,
        mut place: Place,
        is_full: bool,
    ) -> Result<(), String> {
        // A command that overtakes another is refused, and so are all after it. The pull then
        // starts again at the position of the shard.
        let proposed = commands.into_iter().map(|one| self.mover.propose(one));
        for ack in join_all(proposed).await {
            if let Ack::Refused(reason) = ack? {
                return Err(reason);
            }
        }
        place.finish(is_full);
        Ok(())
    }
}
