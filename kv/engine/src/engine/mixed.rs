//! Executes the reads and writes of a pipeline together, outside a burst, where taking them kind by
//! kind and group by group would cost more round trips.
//!
//! A *run* is the consecutive commands of one group. A run with both reads and writes goes into its
//! group's shared entry. Many runs go into a [shared transaction](super::spread). Runs never go
//! side by side: of `SET a; SET b`, another client could see `b`, and then no `a`.

use super::burst::RunSize;
use super::port::Port;
use super::sent::{failures, which_read};
use super::shape::shows_version;
use super::spread::load::LoadShare;
use super::{Context, Work};
use crate::failure::Failure;
use crate::in_doubt::InDoubtWrite;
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

/// The requests, one after the other, of a read or a write whose keys are in several groups, and at
/// most those of consecutive reads.
const REQUESTS_ACROSS: usize = 2;

/// The first commands of a pipeline, which [`Context::plan_mixed`] has found to go together.
pub struct Mixed {
    commands: Vec<AtomicWrite>,
    /// The group whose entry takes them. `None`: a transaction does.
    address: Option<ShardAddress>,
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
    /// one operation. Without `may_transact`, only an entry is considered. The caller keeps `share`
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
        let in_transaction = may_transact.then(|| self.for_transaction(&located, shards, share));
        let (count, address, step_deadline) = match in_transaction.flatten() {
            Some((count, step_deadline)) => (count, None, step_deadline),
            None => {
                let shard = located.first()?.shard;
                let (to, step_deadline) = self.shared_with(shard, false)?;
                // A DEL that exceeds a limit is retried shard by shard, so nothing may follow it.
                let is_along =
                    |command: &&Located<'c>| command.to == Some(to) && command.kind != Kind::Delete;
                let run = &located[..located.iter().take_while(is_along).count()];
                let has = |kind: Kind| run.iter().any(|command| command.kind == kind);
                (has(Kind::Read) && has(Kind::Write)).then_some(())?;
                (run.len(), Some(ShardAddress { to, shard }), step_deadline)
            }
        };
        let owned = located
            .drain(..count)
            .map(|command| AtomicWrite(command.ops.into_owned()));
        Some(Mixed {
            commands: owned.collect(),
            address,
            step_deadline,
        })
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
            && load.favours_transaction(requests, self.engine.cluster.least_commit_time());
        let step_deadline = gains
            .then(|| self.step_deadline(WaitTarget::AllGroups))?
            .ok()?;
        let has_time = step_deadline.left() > self.caller.time.timeout() / 2;
        has_time.then_some((commands.len(), step_deadline))
    }

    async fn mix_in_entry(
        self,
        address: ShardAddress,
        commands: Vec<AtomicWrite>,
        step_deadline: &StepDeadline,
    ) -> Result<Progress, Failure> {
        let (run, deadline) = (
            Share::Run(commands.into_iter().collect()),
            step_deadline.until(),
        );
        let (written, retry) = self.engine.entries.execute(address, run, deadline).await?;
        Ok(Progress {
            results: written.into_iter().map(outcomes_of).collect(),
            retry_reason: retry.map(|(reason, _)| reason),
        })
    }

    async fn mix_in_transaction(
        self,
        commands: Vec<AtomicWrite>,
        step_deadline: &StepDeadline,
    ) -> Result<Progress, Failure> {
        world::mark!("write: a pipeline becomes a transaction");
        let priority = self.engine.cluster.priority_of(&self.caller.time);
        let ended = self
            .engine
            .spread
            .add(commands, step_deadline.until(), priority);
        let executed = ended
            .await
            .unwrap_or_else(|_| Err(Failure::server_stops()))?;
        for (shard, channel) in executed.unsent {
            self.caller
                .in_doubt
                .add(InDoubtWrite::Messages(shard, channel));
        }
        Ok(Progress {
            results: executed.outcomes.into_iter().map(Ok).collect(),
            retry_reason: executed.retry_reason,
        })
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
            address,
            step_deadline,
        } = self;
        let is_read = which_read(&commands);
        let progress = match address {
            Some(address) => {
                context
                    .mix_in_entry(address, commands, &step_deadline)
                    .await
            }
            None => context.mix_in_transaction(commands, &step_deadline).await,
        };
        progress.unwrap_or_else(|failure| {
            context.note_failed_entry(&step_deadline, &failure);
            Progress {
                results: failures(&failure, &is_read).into_iter().map(Err).collect(),
                retry_reason: None,
            }
        })
    }
}
