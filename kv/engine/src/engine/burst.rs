//! The fast path of a command: into the next shared entry or query of its group, without a future
//! of its own.
//!
//! A *burst* is the consecutive reads, writes or scripts of a connection that go to one group. A
//! burst of writes also has the few reads between and beside them, which its entry executes. A
//! burst of reads alone may go to several groups, as one snapshot (`together.rs`). The connection
//! adds commands with the `join_` methods, calls [`Context::send`], and polls for the results
//! (`sent.rs`). A command that the burst leaves without a result has had no effect. The connection
//! retries it as [`Work`](super::Work), with the
//! [retry reason](super::Caller::retry_reason) that the burst has reported.

use super::Context;
use super::port::are_spread;
use super::sent::{BurstTarget, PendingReply, SentBurst, which_read};
use super::shape::shows_version;
use super::together::SnapshotPlan;
use crate::job::Job;
use crate::route::{Kind, Route, SenderView, Span, route};
use crate::shared::Recipient;
use crate::timeouts::StepDeadline;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::level::GROUP_READS;
use kv_redis::{Read, Words};
use kv_thresholds::Threshold;
use kv_wire::api::{MAX_BATCH, Op};
use kv_wire::capacity::are_many;
use kv_wire::question::{MAX_QUESTIONS, Question};
use kv_wire::slot;
use kv_wire::step::{AtomicWrite, Share, Writes};

/// A burst that has not been sent, and so can take further commands.
#[derive(Default)]
pub struct Burst {
    /// Where the burst goes. Its first command decides that.
    target: Option<BurstTarget>,
    /// A burst has commands of one kind, so two of `reads`, `writes` and `scripts` are empty.
    reads: Vec<Question>,
    /// The reads from the first one on that needs another group than the target. They follow
    /// `reads`.
    snapshot: SnapshotPlan,
    /// The number of keys in `snapshot`. It has at most as many as a query has questions.
    snapshot_keys: usize,
    /// The burst takes no read of another group than the target.
    is_confined: bool,
    writes: Writes,
    /// The scripts, [encoded](Job::encode) for the leader.
    scripts: Vec<Bytes>,
    size: RunSize,
    /// Reads and writes do not share this burst.
    is_unmixed: bool,
    /// Some of `writes` are reads.
    is_mixed: bool,
    /// How many of `writes` are reads after the last write.
    last_reads: usize,
}

/// Whether a burst has taken a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinResult {
    /// The burst has taken the command.
    Yes,
    /// The command may begin the next burst. It would have to wait for this one on any route.
    Next,
    /// The command takes another route, perhaps together with the commands before it.
    No,
}

/// The total size of a run: consecutive writes that go to one group in one request.
#[derive(Default)]
pub struct RunSize {
    writes: usize,
    ops: usize,
    bytes: usize,
    pops: usize,
}

impl RunSize {
    /// Adds a write. Returns whether all writes so far fit into one run. The first always does.
    pub fn add(&mut self, ops: &[Op]) -> bool {
        let mut words = ops.iter().filter_map(Op::words);
        self.writes += 1;
        self.ops += ops.len();
        self.bytes += ops.iter().map(Op::bytes).sum::<usize>();
        self.pops += usize::from(words.any(Words::returns_elements));
        self.writes == 1
            || self.pops <= Threshold::RunPops.get()
                && self.writes <= Threshold::RunWrites.get()
                && self.ops <= MAX_BATCH
                && self.bytes <= Threshold::RunBytes.get()
    }
}

impl Burst {
    /// Creates a burst. With `may_mix`, reads may go along with its writes.
    pub fn new(may_mix: bool) -> Burst {
        Burst {
            is_unmixed: !may_mix,
            ..Burst::default()
        }
    }

    /// Creates a burst for reads. Unless it `may_spread`, they are all of one group.
    pub(super) fn of_reads(may_spread: bool) -> Burst {
        Burst {
            is_confined: !may_spread,
            ..Burst::default()
        }
    }

    /// Removes the reads after the last write if they are so many that they get a query. Returns
    /// how many it has removed.
    pub fn shed_reads(&mut self) -> usize {
        if self.last_reads <= Threshold::LoggedReads.get() {
            return 0;
        }
        self.writes.truncate(self.writes.len() - self.last_reads);
        std::mem::take(&mut self.last_reads)
    }

    fn len(&self) -> usize {
        self.writes.len() + self.queried_reads() + self.scripts()
    }

    /// The number of reads that go into queries.
    fn queried_reads(&self) -> usize {
        self.reads.len() + self.snapshot.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether the burst has no write and no script.
    pub fn has_only_reads(&self) -> bool {
        self.writes.is_empty() && self.scripts.is_empty()
    }

    pub fn scripts(&self) -> usize {
        self.scripts.len()
    }
}

impl Context<'_> {
    /// Offers a read to a burst. With `read_only`, a follower may answer on the cluster port.
    pub fn join_read(self, burst: &mut Burst, read: Read, read_only: bool) -> JoinResult {
        if !burst.scripts.is_empty() {
            return JoinResult::Next;
        } else if !burst.writes.is_empty() {
            return self.join_after_writes(burst, read);
        }
        let keys = read.key_list();
        let Some((first, shards)) = keys.first().zip(self.known_shards()) else {
            return JoinResult::No;
        };
        let (shard, count) = (slot::shard(first, shards), keys.len());
        let may_spread = || self.has_sessions() && self.engine.cluster.level() >= GROUP_READS;
        let is_spread = are_spread(keys.iter().copied());
        if is_spread && (count > MAX_QUESTIONS || are_many(count) || !may_spread()) {
            return JoinResult::No;
        }
        let is_of_target = burst.snapshot.is_empty()
            && self.matches_target(burst, shard, || self.shared_with(shard, read_only))
            && (!is_spread
                || self.engine.cluster.has_one_group()
                || (keys[1..].iter())
                    .all(|key| self.matches_target(burst, slot::shard(key, shards), || None)));
        drop(keys);
        if is_of_target {
            burst.reads.push(Question::Read(shard, read));
            return JoinResult::Yes;
        }
        let may_begin = || burst.target.is_some() && !burst.is_confined && may_spread();
        if burst.snapshot.is_empty() && !may_begin() {
            return JoinResult::No;
        }
        let is_full = burst.snapshot_keys + count > MAX_QUESTIONS;
        if is_full && !burst.is_empty() {
            JoinResult::Next
        } else if is_full || !burst.snapshot.add(self, read, shard, shards) {
            JoinResult::No
        } else {
            burst.snapshot_keys += count;
            JoinResult::Yes
        }
    }

    /// Offers a read to a burst of writes. It takes one more than may follow its last write, by
    /// which [`Burst::shed_reads`] knows that the series is long.
    fn join_after_writes(self, burst: &mut Burst, read: Read) -> JoinResult {
        if !self.may_mix(burst) {
            return JoinResult::Next;
        }
        let ops = vec![Op::Redis(kv_redis::Op::Read(read))];
        match self.shard_of_logged(&ops) {
            // The burst has a target, so it needs no first one.
            Some(shard) if self.matches_target(burst, shard, || None) => {}
            _ => return JoinResult::No,
        }
        if !burst.size.add(&ops) {
            return JoinResult::Next;
        }
        burst.writes.push(AtomicWrite(ops));
        (burst.is_mixed, burst.last_reads) = (true, burst.last_reads + 1);
        JoinResult::Yes
    }

    /// Whether a command of the other kind may follow the reads or writes of a burst.
    fn may_mix(self, burst: &Burst) -> bool {
        burst.queried_reads().max(burst.last_reads) <= Threshold::LoggedReads.get()
            && !burst.is_unmixed
            && self.may_log_reads()
    }

    /// The lowest shard of a read, if an entry of one group can execute it.
    fn shard_of_logged(self, ops: &[Op]) -> Option<ShardId> {
        let (shard, shape) = self.shape_of(ops, self.known_shards()?, false).ok()?;
        (shape.span != Span::Groups && !shows_version(ops)).then_some(shard)
    }

    /// The reads of a burst in the form for its entry. `None`: they do not suit one.
    fn logged_reads(self, burst: &mut Burst) -> Option<Writes> {
        let mut logged = Writes::new();
        for question in &burst.reads {
            let Question::Read(_, read) = question else {
                return None;
            };
            let ops = vec![Op::Redis(kv_redis::Op::Read(read.clone()))];
            self.shard_of_logged(&ops)?;
            burst.size.add(&ops).then_some(())?;
            logged.push(AtomicWrite(ops));
        }
        Some(logged)
    }

    /// Offers a write to a burst.
    pub fn join_write(self, burst: &mut Burst, ops: Vec<Op>) -> JoinResult {
        let follows_reads = burst.queried_reads() > 0 || burst.last_reads > 0;
        if !burst.scripts.is_empty() || follows_reads && !self.may_mix(burst) {
            return JoinResult::Next;
        } else if !burst.snapshot.is_empty() {
            return JoinResult::No;
        }
        // `false`: it is no `TentativeWrite`, which would need locks.
        let shape = |shards| self.shape_of(&ops, shards, false).ok();
        let Some((shard, shape)) = self.known_shards().and_then(shape) else {
            return JoinResult::No;
        };
        let view = SenderView {
            has_sessions: self.has_sessions(),
            may_share: true,
            may_join_batch: true,
            is_contended: self.has_leader_hint(ops.iter().flat_map(Op::key_list)),
        };
        // A burst cannot wait for earlier writes whose outcome is unknown, so it does not begin
        // while there are any. `false`: a write is not `read_only`, and needs the leader.
        let first = || self.shared_with(shard, false).filter(|_| self.is_settled());
        if shape.kind != Kind::Write
            || route(shape, view) != Route::Shared
            || !self.matches_target(burst, shard, first)
        {
            return JoinResult::No;
        }
        if !burst.reads.is_empty() {
            // The reads have chosen the target, and did not need what a write needs.
            let logged = first().and_then(|_| self.logged_reads(burst));
            let Some(logged) = logged.filter(|_| burst.size.add(&ops)) else {
                return JoinResult::Next;
            };
            (burst.reads, burst.writes, burst.is_mixed) = (Vec::new(), logged, true);
        } else if !burst.size.add(&ops) {
            return JoinResult::Next;
        }
        burst.writes.push(AtomicWrite(ops));
        burst.last_reads = 0;
        JoinResult::Yes
    }

    /// Offers a script that names `keys` to a burst, which sends it on [`Route::Leader`].
    pub fn join_script(self, burst: &mut Burst, script: &dyn Job, keys: &[Bytes]) -> JoinResult {
        if burst.scripts.len() < burst.len() {
            return JoinResult::Next;
        }
        let jobs = &self.engine.jobs;
        let Some(shards) = self
            .known_shards()
            .filter(|_| !keys.is_empty() && jobs.needs_only(script, keys))
        else {
            return JoinResult::No;
        };
        for shard in keys.iter().map(|key| slot::shard(key, shards)) {
            let may_run =
                |_: &_| self.is_settled() && self.engine.cluster.group_of(shard).is_some();
            if !self.matches_target(burst, shard, || {
                self.shared_with(shard, false).filter(may_run)
            }) {
                return JoinResult::No;
            }
        }
        burst.size.bytes += script.bytes();
        let is_full = burst.scripts.len() >= Threshold::BatchScripts.get()
            || burst.size.bytes > Threshold::RunBytes.get();
        if is_full && !burst.is_empty() {
            return JoinResult::Next;
        }
        // `false`: without its source. If the leader lacks that, the script is retried outside the
        // burst.
        burst.scripts.push(script.encode(false));
        JoinResult::Yes
    }

    /// Whether the caller has no in-doubt write.
    pub(super) fn is_settled(self) -> bool {
        self.caller.in_doubt.first().is_none()
    }

    /// Whether a command on `shard` goes where the burst does. If the burst has no target yet,
    /// `first` supplies it, or returns `None` if the command cannot share a request.
    fn matches_target(
        self,
        burst: &mut Burst,
        shard: ShardId,
        first: impl FnOnce() -> Option<(Recipient, StepDeadline)>,
    ) -> bool {
        if let Some(target) = &mut burst.target {
            let is_only = || self.engine.cluster.has_one_group();
            return *target.is_only_group.get_or_insert_with(is_only)
                || self.destination(shard) == Some(target.to);
        }
        burst.target = first().map(|(to, step_deadline)| BurstTarget {
            to,
            shard,
            is_only_group: None,
            step_deadline,
        });
        burst.target.is_some()
    }

    /// Queues a burst for its group's next shared entry or query. `None`: the burst is empty.
    pub fn send(self, burst: Burst) -> Option<SentBurst> {
        let (count, target) = (burst.len(), burst.target?);
        let (queries, address) = (&self.engine.queries, target.address());
        let is_read = match burst.is_mixed {
            true => which_read(&burst.writes),
            false => Vec::new(),
        };
        let may_be_long = (burst.reads.first()).is_some_and(|first| first.keys().count() > 1);
        let awaited = if count == 0 {
            return None;
        } else if !burst.writes.is_empty() {
            let (run, deadline) = (Share::Run(burst.writes), target.step_deadline.until());
            PendingReply::Writes(self.engine.entries.add(address, run, deadline))
        } else if !burst.scripts.is_empty() {
            PendingReply::Scripts(queries.add(address, vec![Question::Programs(burst.scripts)]))
        } else if burst.snapshot.is_empty() {
            PendingReply::Reads(queries.add(address, burst.reads), may_be_long)
        } else {
            PendingReply::Snapshot(Box::new(burst.snapshot.send(self, address, burst.reads)))
        };
        Some(SentBurst {
            target,
            awaited,
            count,
            is_read,
        })
    }
}
