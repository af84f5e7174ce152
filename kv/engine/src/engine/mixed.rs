//! Executes the reads and writes of a pipeline together, outside a burst, where taking them kind by
//! kind and group by group would cost more round trips.
//!
//! A *run* is the consecutive commands of one group. A run with both reads and writes goes into its
//! group's shared entry. Many runs go into a [shared transaction](super::spread), or in a crowd
//! into [rounds](super::spread::lockstep). The runs of one pipeline never go side by side: of
//! `SET a; SET b`, another client could see `b`, and then no `a`.

use super::burst::RunSize;
use super::port::Port;
use super::sent::{failures, which_read};
use super::shape::shows_version;
use super::spread::load::LoadShare;
use super::spread::lockstep::Run;
use super::{Context, Work};
use crate::failure::Failure;
use crate::route::{Kind, RetryReason, Span};
use crate::shared::{Recipient, ShardAddress};
use crate::timeouts::{StepDeadline, WaitTarget};
use ctrler_client::config::ShardId;
use kv_redis::Reply;
use kv_redis::level::COUNTED_COPIES;
use kv_wire::api::{Op, Outcome};
use kv_wire::slot;
use kv_wire::step::{AtomicWrite, Share, WriteResult, lone_read};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::ops::Range;
use world::clock::now;

/// The requests, one after the other, of a read or a write whose keys are in several groups, and at
/// most those of consecutive reads.
const REQUESTS_ACROSS: usize = 2;

/// The first commands of a pipeline, which [`Context::plan_mixed`] has found to go together.
pub struct Mixed {
    commands: Vec<AtomicWrite>,
    way: Way,
    /// The number of commands with which their pipeline counts in the load of spread pipelines.
    counted: usize,
}

/// How [`Mixed`] commands are executed.
enum Way {
    /// In the shared entries of their groups, one run after the other. There is at least one.
    Entries(Vec<PlannedRun>),
    /// In a shared transaction, with this deadline.
    Transaction(StepDeadline),
}

/// One run of [`Mixed`] commands.
struct PlannedRun {
    /// The indexes of its commands.
    commands: Range<usize>,
    address: ShardAddress,
    step_deadline: StepDeadline,
}

/// How far [`Mixed`] commands have got. Those without a result have had no effect.
pub struct Progress {
    /// The results of the first commands.
    pub results: Vec<Result<Vec<Outcome>, Failure>>,
    /// Why the next command was not executed, if it was tried.
    pub retry_reason: Option<RetryReason>,
}

/// A command of a pipeline, and where it goes.
struct Located<'c> {
    ops: Cow<'c, [Op]>,
    /// The lowest shard of its keys.
    shard: ShardId,
    /// `None`: its keys are in several groups, or in no known one.
    to: Option<Recipient>,
    /// [`Kind::Read`], [`Kind::Write`] or [`Kind::Delete`].
    kind: Kind,
}

/// The result of a write in an entry. There a plain `SET` that succeeds has no outcomes.
pub(super) fn outcomes_of(written: WriteResult) -> Result<Vec<Outcome>, Failure> {
    match written {
        Ok(none) if none.is_empty() => Ok(vec![Outcome::Reply(Reply::ok())]),
        written => written.map_err(Failure::Full),
    }
}

/// About how many requests the commands would make one after the other, without a shared
/// transaction.
fn count_requests(commands: &[Located<'_>]) -> usize {
    let (mut requests, mut of_reads, mut last) = (0, 0, None);
    for command in commands {
        let mut more = match command.to {
            None => REQUESTS_ACROSS,
            to => usize::from(to != last),
        };
        if command.kind == Kind::Read {
            // Consecutive reads become a snapshot.
            more = more.min(REQUESTS_ACROSS - of_reads);
            of_reads += more;
        } else {
            of_reads = 0;
        }
        (requests, last) = (requests + more, command.to);
    }
    requests
}

impl Context<'_> {
    /// Whether reads may go along with writes. At a lower level, nothing limits the long values
    /// that the reads of one entry make every member load.
    pub fn may_log_reads(self) -> bool {
        self.engine.cluster.level() >= COUNTED_COPIES
    }

    /// Finds the first of consecutive commands that gain by going together. A read is given as its
    /// one operation. Without `may_transact`, only entries are considered. The caller keeps `share`
    /// until all its commands have ended.
    ///
    /// `None`: the first command has to take its usual route, as do those on hot keys.
    pub fn plan_mixed<'c>(
        self,
        commands: impl Iterator<Item = Cow<'c, [Op]>>,
        may_transact: bool,
        share: &mut LoadShare,
    ) -> Option<Mixed> {
        // The commands would overtake an earlier write whose outcome is unknown.
        let shards = self.known_shards().filter(|_| self.is_settled())?;
        let mut size = RunSize::default();
        let locate = |ops: Cow<'c, [Op]>| {
            let (shard, shape) = self.shape_of(&ops, shards, false).ok()?;
            let kind = lone_read(&ops).map_or(shape.kind, |_| Kind::Read);
            let is_hot = self.has_leader_hint(ops.iter().flat_map(Op::key_list));
            let suits = kind != Kind::WriteWithValue && !shape.is_large && !is_hot;
            let to = self
                .destination(shard)
                .filter(|_| shape.span != Span::Groups);
            (suits && !shows_version(&ops) && size.add(&ops)).then_some(Located {
                ops,
                shard,
                to,
                kind,
            })
        };
        let mut located: Vec<Located<'c>> = commands.map_while(locate).collect();
        // `perhaps!` injects a fault in the simulation, and is false in production.
        let feigns_crowd = world::perhaps!("write: its pipeline counts as one of a crowd");
        let in_transaction =
            (may_transact && !feigns_crowd).then(|| self.for_transaction(&located, shards, share));
        let (count, way) = match in_transaction.flatten() {
            Some((count, step_deadline)) => (count, Way::Transaction(step_deadline)),
            None => {
                let commit_time = self.engine.cluster.least_commit_time();
                let is_crowded = (self.engine.spread.load).is_crowded(share, commit_time, now());
                let runs = self.for_entries(&located, is_crowded || feigns_crowd);
                let count = runs.last()?.commands.end;
                (count, Way::Entries(runs))
            }
        };
        let owned = located
            .drain(..count)
            .map(|command| AtomicWrite(command.ops.into_owned()));
        Some(Mixed {
            commands: owned.collect(),
            way,
            counted: share.commands(),
        })
    }

    /// The first runs, as far as they gain by going together. Outside a crowd, that is at most one.
    fn for_entries(self, commands: &[Located<'_>], is_crowded: bool) -> Vec<PlannedRun> {
        let has = |run: &[Located<'_>], kind: Kind| run.iter().any(|command| command.kind == kind);
        // A DEL that exceeds a limit is retried shard by shard, so nothing may follow it.
        let is_along = |command: &&Located<'_>| command.kind != Kind::Delete;
        let commands = &commands[..commands.iter().take_while(is_along).count()];
        let (mut runs, mut until_last_write, mut start) = (Vec::new(), 0, 0);
        for run in commands.chunk_by(|a, b| a.to == b.to) {
            let (shard, has_write) = (run[0].shard, has(run, Kind::Write));
            // Consecutive reads of several groups become a snapshot, which takes fewer requests.
            if !has_write && until_last_write < runs.len() {
                break;
            }
            let (to, step_deadline) = match self.shared_with(shard, false) {
                Some((to, step_deadline)) if run[0].to == Some(to) => (to, step_deadline),
                _ => break,
            };
            runs.push(PlannedRun {
                commands: start..start + run.len(),
                address: ShardAddress { to, shard },
                step_deadline,
            });
            start += run.len();
            if has_write {
                until_last_write = runs.len();
            }
            if !is_crowded {
                break;
            }
        }
        // A last run of reads needs only a query, and one run of writes shares its entry anyway.
        runs.truncate(until_last_write);
        if runs.len() == 1 && !has(&commands[..runs[0].commands.end], Kind::Read) {
            runs.clear();
        }
        runs
    }

    /// How many of the first commands go into a shared transaction, and their deadline. `None`:
    /// that would save nothing, or would leave too little time for another route.
    fn for_transaction(
        self,
        commands: &[Located<'_>],
        shards: u32,
        share: &mut LoadShare,
    ) -> Option<(usize, StepDeadline)> {
        let silent = self.engine.spread.silent_groups();
        let is_silent = |key: &bytes::Bytes| {
            let group = self.engine.cluster.group_of(slot::shard(key, shards));
            group.is_some_and(|group| silent.contains(&group))
        };
        let is_reachable = |command: &&Located<'_>| {
            silent.is_empty() || !command.ops.iter().flat_map(Op::key_list).any(is_silent)
        };
        let commands = &commands[..commands.iter().take_while(is_reachable).count()];
        let (requests, load) = (count_requests(commands), &self.engine.spread.load);
        if requests > 1 {
            load.count(share, commands.len());
        }
        let gains = self.caller.port == Port::Proxy
            && commands.iter().any(|command| command.kind != Kind::Read)
            && (load.favours_transaction(requests, self.engine.cluster.least_commit_time(), now())
                || requests > 1 && world::perhaps!("write: a short pipeline counts as spread"));
        let step_deadline = gains
            .then(|| self.step_deadline(WaitTarget::AllGroups))?
            .ok()?;
        let has_time = step_deadline.left() > self.caller.time.timeout() / 2;
        has_time.then_some((commands.len(), step_deadline))
    }

    async fn mix_in_entries(self, commands: Vec<AtomicWrite>, planned: &[PlannedRun]) -> Progress {
        let (is_read, mut commands) = (which_read(&commands), commands.into_iter());
        let mut runs = VecDeque::with_capacity(planned.len());
        for run in planned {
            runs.push_back(Run {
                address: run.address,
                share: Share::Run(commands.by_ref().take(run.commands.len()).collect()),
                deadline: run.step_deadline.until(),
            });
        }
        let ended = match self.engine.lockstep.execute(runs).await {
            Ok(ended) => ended,
            Err(failure) => return self.fail_all(failure, &is_read, &planned[0].step_deadline),
        };
        let mut results = Vec::from_iter(ended.written.into_iter().map(outcomes_of));
        let next = (planned.iter()).find(|run| run.commands.contains(&results.len()));
        if let Some((failure, run)) = ended.failure.zip(next) {
            let is_read = &is_read[run.commands.clone()];
            results.extend(self.fail_all(failure, is_read, &run.step_deadline).results);
        }
        Progress {
            results,
            retry_reason: ended.retry_reason,
        }
    }

    async fn mix_in_transaction(
        self,
        commands: Vec<AtomicWrite>,
        step_deadline: &StepDeadline,
    ) -> Progress {
        let (is_read, deadline) = (which_read(&commands), step_deadline.until());
        match self.share_transaction(commands, deadline).await {
            Ok(executed) => Progress {
                results: executed.outcomes.into_iter().map(Ok).collect(),
                retry_reason: executed.retry_reason,
            },
            Err(failure) => self.fail_all(failure, &is_read, step_deadline),
        }
    }

    /// Records the failure of the request that these commands have shared, and gives it to them.
    fn fail_all(self, failure: Failure, is_read: &[bool], deadline: &StepDeadline) -> Progress {
        // A run of reads leaves nothing in doubt for which later writes would have to wait.
        let (failure, each) = if is_read.contains(&false) {
            let each = failures(&failure, is_read);
            (failure, each)
        } else {
            let failure = failure.of_a_read();
            (failure.clone(), vec![failure; is_read.len()])
        };
        self.note_failed_entry(deadline, &failure);
        Progress {
            results: each.into_iter().map(Err).collect(),
            retry_reason: None,
        }
    }
}

impl Mixed {
    /// The commands that go together. There is at least one.
    pub fn commands(&self) -> &[AtomicWrite] {
        &self.commands
    }
}

impl Work for Mixed {
    type Done = Progress;

    async fn execute(self, context: Context<'_>) -> Progress {
        let Mixed {
            commands,
            way,
            counted,
        } = self;
        let progress = match way {
            Way::Entries(runs) => context.mix_in_entries(commands, &runs).await,
            Way::Transaction(deadline) => context.mix_in_transaction(commands, &deadline).await,
        };
        context.engine.spread.load.note_end(counted, now());
        progress
    }
}
