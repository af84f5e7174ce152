//! Executes the commands of a connection that go outside a burst, and yields their results in
//! request order. [`begin`](super::begin) adds the commands, and
//! [`collect`](super::ConnectionTask::collect) drives them.
//!
//! Consecutive writes, reads or scripts accumulate here while earlier ones run, and then go to the
//! engine together. The connection's phase ensures that only one of these kinds is present at a
//! time.

use super::in_order::InOrder;
use crate::redis::client_state::{
    ClientState, Completion, PipelinedWrite, Reads, Script, WriteSlot,
};
use crate::redis::command_context::PriorAttempt;
use crate::redis::scripts::Pipeline;
use futures_util::FutureExt;
use kv_engine::RunSize;
use kv_redis::Read;
use kv_thresholds::Threshold;
use std::collections::VecDeque;
use std::future::ready;
use std::pin::Pin;
use std::task::{Context, Poll};
use world::clock::now;
use world::net::BoxFuture;

/// What remains to be done for a dispatched command.
pub(super) enum Work {
    Future(BoxFuture<Completion>),
    Read(Read, Option<PriorAttempt>),
    Write(PipelinedWrite),
    Script(Box<Script>),
    /// The reply is known, and only has to keep its place in the order.
    Ready(Completion),
}

/// The commands of a connection that are running or wait to run, in request order.
#[derive(Default)]
pub(super) struct PendingCommands {
    running: InOrder<RunningWork>,
    /// Reads or scripts that follow `running`. They begin only when nothing runs, so that none
    /// overtakes another.
    series: VecDeque<Series>,
    /// Whether there may be reads or scripts in `series` or in `running`.
    has_series: bool,
    /// Writes that follow `running`. They too begin only when nothing runs.
    writes: VecDeque<WriteSlot>,
}

/// Consecutive reads or scripts, or the reply to a command between them.
enum Series {
    Reads(Reads),
    Scripts(Pipeline),
    Ready(Box<Completion>),
}

/// The future of one command, or of several that are executed together. Reads and scripts may
/// execute only their first commands, and then return the rest.
enum RunningWork {
    One(BoxFuture<Completion>),
    Many(BoxFuture<Vec<Completion>>),
    Reads(BoxFuture<(Vec<Completion>, Option<Reads>)>),
    Scripts(BoxFuture<(Vec<Completion>, Option<Pipeline>)>),
}

/// The output of a [`RunningWork`].
enum FinishedWork {
    One(Completion),
    /// The commands that have ended, and the rest of their series if some are left.
    Many(Vec<Completion>, Option<Series>),
}

impl Future for RunningWork {
    type Output = FinishedWork;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<FinishedWork> {
        match self.get_mut() {
            RunningWork::One(future) => future.poll_unpin(cx).map(FinishedWork::One),
            RunningWork::Many(future) => future
                .poll_unpin(cx)
                .map(|completions| FinishedWork::Many(completions, None)),
            RunningWork::Reads(future) => {
                let ended = future.poll_unpin(cx);
                ended.map(|(first, rest)| FinishedWork::Many(first, rest.map(Series::Reads)))
            }
            RunningWork::Scripts(future) => {
                let ended = future.poll_unpin(cx);
                ended.map(|(first, rest)| FinishedWork::Many(first, rest.map(Series::Scripts)))
            }
        }
    }
}

impl PendingCommands {
    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty() && self.series.is_empty() && self.writes.is_empty()
    }

    /// Whether [`PendingCommands::drive`] has nothing to do.
    pub(super) fn is_at_rest(&self) -> bool {
        self.is_empty() && !self.has_series
    }

    /// Adds a command after all others. It makes no progress before [`PendingCommands::drive`].
    pub(super) fn push(&mut self, work: Work, client: &ClientState) {
        match work {
            Work::Future(future) => self.running.push_back(RunningWork::One(future)),
            Work::Read(read, prior_attempt) => {
                self.has_series = true;
                match self.series.back_mut() {
                    Some(Series::Reads(reads)) => reads.push(read),
                    _ => self
                        .series
                        .push_back(Series::Reads(client.reads(read, prior_attempt))),
                }
            }
            Work::Script(script) => {
                self.has_series = true;
                if !matches!(self.series.back(), Some(Series::Scripts(_))) {
                    self.series.push_back(Series::Scripts(Pipeline::default()));
                }
                if let Some(Series::Scripts(pipeline)) = self.series.back_mut() {
                    pipeline.push(script.0, script.1);
                }
            }
            Work::Write(write) => self.writes.push_back(WriteSlot::Write(write)),
            Work::Ready(completion) if !self.writes.is_empty() => {
                self.writes.push_back(WriteSlot::Ready(completion.into()))
            }
            // The running reads or scripts may give some back, which must precede this reply.
            Work::Ready(completion) if self.has_series => {
                self.series.push_back(Series::Ready(completion.into()))
            }
            Work::Ready(completion) => self.push(Work::Future(Box::pin(ready(completion))), client),
        }
    }

    /// Starts as many writes as fit into one log entry, unless something runs or the replies in
    /// `completed` are large. Returns whether it has started any.
    fn start_writes(&mut self, client: &ClientState, completed: &VecDeque<Completion>) -> bool {
        if !self.running.is_empty()
            || self.writes.is_empty()
            || completed.iter().map(Completion::size).sum::<usize>() > Threshold::RunBytes.get()
        {
            return false;
        }
        // `add` sums up the writes, and returns false for the first that does not fit.
        let mut run = RunSize::default();
        let fits = |slot: &&WriteSlot| match slot {
            WriteSlot::Write(write) => run.add(&write.ops),
            WriteSlot::Ready(_) => true,
        };
        let count = self.writes.iter().take_while(fits).count();
        let mut slots = self.writes.drain(..count).peekable();
        let alone = slots.next_if(|slot| count == 1 && matches!(slot, WriteSlot::Write(_)));
        self.running.push_back(match alone {
            Some(WriteSlot::Write(write)) => RunningWork::One(client.write_one(write)),
            _ => RunningWork::Many(client.write_each(slots)),
        });
        true
    }

    /// Begins the next reads or scripts, if nothing runs and no read before them has yet to be
    /// repeated. Returns whether anything has changed.
    fn start_series(
        &mut self,
        client: &ClientState,
        completed: &mut VecDeque<Completion>,
        awaits_repeat: bool,
    ) -> bool {
        if !self.running.is_empty() || !self.has_series {
            return false;
        }
        self.has_series = !self.series.is_empty();
        if awaits_repeat || completed.iter().any(Completion::awaits_repeat) {
            return false;
        }
        match self.series.pop_front() {
            Some(Series::Reads(reads)) => {
                let future = client.read_some(reads);
                self.running.push_back(RunningWork::Reads(future));
            }
            // A script's reply may be long, and the script cannot be repeated like a read. So
            // further scripts wait until the earlier replies are collected.
            Some(scripts @ Series::Scripts(_)) if !completed.is_empty() => {
                self.series.push_front(scripts);
                return false;
            }
            Some(Series::Scripts(pipeline)) => self
                .running
                .push_back(RunningWork::Scripts(client.run_some(pipeline))),
            Some(Series::Ready(ready)) => completed.push_back(*ready),
            None => return false,
        }
        true
    }

    /// Polls the commands, and moves those that have ended to `completed`. They run whether or not
    /// the client takes replies, because their time passes, and other clients may be queued after
    /// them. `awaits_repeat` says that a read which precedes them all has yet to be repeated.
    pub(super) fn drive(
        &mut self,
        client: &ClientState,
        completed: &mut VecDeque<Completion>,
        awaits_repeat: bool,
        cx: &mut Context<'_>,
    ) {
        let before = completed.len();
        loop {
            match self.running.poll_next(cx) {
                Poll::Ready(Some(FinishedWork::One(completion))) => completed.push_back(completion),
                Poll::Ready(Some(FinishedWork::Many(completions, rest))) => {
                    completed.extend(completions);
                    if let Some(rest) = rest {
                        self.series.push_front(rest);
                    }
                }
                _ if self.start_series(client, completed, awaits_repeat) => {}
                _ if self.start_writes(client, completed) => {}
                _ => break,
            }
        }
        // These replies may have to wait for a slow client. Record when they were ready, so that
        // this wait does not count as latency, and charge their memory.
        let at = (completed.len() > before).then(now);
        for completion in completed.range_mut(before..) {
            completion.ready = at;
            completion.charge(client.account());
        }
    }
}
