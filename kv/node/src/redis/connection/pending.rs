//! Executes the commands of a connection that go outside a burst, and yields their results in
//! request order. [`begin`](super::begin) adds the commands, and
//! [`collect`](super::ConnectionTask::collect) drives them.
//!
//! Writes, reads and scripts accumulate here while earlier ones run, and then go to the engine
//! together. They begin only when nothing runs, so that none overtakes another.

use super::in_order::InOrder;
use crate::redis::client_state::{
    ClientState, Completion, MixedEnd, PipelinedWrite, Reads, Script, Slot,
};
use crate::redis::command_context::PriorAttempt;
use crate::redis::scripts::Pipeline;
use futures_util::FutureExt;
use kv_engine::LoadShare;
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
    /// The commands that follow `running`.
    queue: VecDeque<Slot>,
    /// What is running may give commands back, which then precede those of `queue`.
    may_give_back: bool,
    /// What these commands add to the load of the pipelines that keep changing their group.
    load: LoadShare,
}

/// The future of one command, or of several that are executed together. The last three may execute
/// only their first commands, and then return the rest.
enum RunningWork {
    One(BoxFuture<Completion>),
    Many(BoxFuture<Vec<Completion>>),
    Reads(BoxFuture<(Vec<Completion>, Option<Reads>)>),
    Scripts(BoxFuture<(Vec<Completion>, Option<Pipeline>)>),
    Mixed(BoxFuture<MixedEnd>),
}

/// The output of a [`RunningWork`].
enum FinishedWork {
    One(Completion),
    /// The commands that have ended, and the rest of their series if some are left.
    Many(Vec<Completion>, Option<Slot>),
    Mixed(MixedEnd),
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
                ended.map(|(first, rest)| FinishedWork::Many(first, rest.map(Slot::Reads)))
            }
            RunningWork::Scripts(future) => {
                let ended = future.poll_unpin(cx);
                ended.map(|(first, rest)| FinishedWork::Many(first, rest.map(Slot::Scripts)))
            }
            RunningWork::Mixed(future) => future.poll_unpin(cx).map(FinishedWork::Mixed),
        }
    }
}

impl PendingCommands {
    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty() && self.queue.is_empty()
    }

    /// Adds a command after all others. It makes no progress before [`PendingCommands::drive`].
    pub(super) fn push(&mut self, work: Work, client: &ClientState) {
        match work {
            Work::Future(future) => self.running.push_back(RunningWork::One(future)),
            Work::Read(read, prior_attempt) => match self.queue.back_mut() {
                Some(Slot::Reads(reads)) => reads.push(read),
                _ => (self.queue).push_back(Slot::Reads(client.reads(read, prior_attempt))),
            },
            Work::Script(script) => {
                if !matches!(self.queue.back(), Some(Slot::Scripts(_))) {
                    self.queue.push_back(Slot::Scripts(Pipeline::default()));
                }
                if let Some(Slot::Scripts(pipeline)) = self.queue.back_mut() {
                    pipeline.push(script.0, script.1);
                }
            }
            Work::Write(write) => self.queue.push_back(Slot::Write(write)),
            Work::Ready(completion) if self.may_give_back || !self.queue.is_empty() => {
                self.queue.push_back(Slot::Ready(completion.into()))
            }
            Work::Ready(completion) => self.push(Work::Future(Box::pin(ready(completion))), client),
        }
    }

    /// Starts the first commands of the queue, if nothing runs and no read before them has yet to
    /// be repeated. Returns whether anything has changed.
    fn start_next(
        &mut self,
        client: &ClientState,
        completed: &mut VecDeque<Completion>,
        awaits_repeat: bool,
    ) -> bool {
        if !self.running.is_empty() || self.queue.is_empty() {
            return false;
        }
        let follows_long_read = awaits_repeat || completed.iter().any(Completion::awaits_repeat);
        // Writes and scripts cannot be repeated like a read, and their replies may be long. So they
        // wait until the earlier replies are collected, or at least small.
        let may_write =
            || completed.iter().map(Completion::size).sum::<usize>() <= Threshold::RunBytes.get();
        let waits = match self.queue[0] {
            Slot::Write(_) => !may_write(),
            Slot::Scripts(_) => !completed.is_empty(),
            Slot::Reads(_) | Slot::Ready(_) => false,
        };
        if follows_long_read || waits {
            return false;
        }
        let is_keyed = matches!(self.queue[0], Slot::Write(_) | Slot::Reads(_));
        let mixed = (is_keyed && self.queue.len() > 1 && may_write())
            .then(|| client.mix_some(&mut self.queue, &mut self.load));
        let work = match mixed.flatten() {
            Some(mixed) => RunningWork::Mixed(mixed),
            None => match self.queue.pop_front() {
                Some(Slot::Write(write)) if self.queue.is_empty() => {
                    RunningWork::One(client.write_one(write))
                }
                Some(write @ Slot::Write(_)) => {
                    self.queue.push_front(write);
                    RunningWork::Many(client.write_each(&mut self.queue))
                }
                Some(Slot::Reads(reads)) => RunningWork::Reads(client.read_some(reads)),
                Some(Slot::Scripts(pipeline)) => RunningWork::Scripts(client.run_some(pipeline)),
                Some(Slot::Ready(ready)) => {
                    completed.push_back(*ready);
                    return true;
                }
                None => return false,
            },
        };
        self.may_give_back = !matches!(work, RunningWork::One(_) | RunningWork::Many(_));
        self.running.push_back(work);
        true
    }

    /// Puts the commands that the running work has not executed at the front of the queue.
    fn give_back(&mut self, rest: impl DoubleEndedIterator<Item = Slot>) {
        rest.rev().for_each(|slot| self.queue.push_front(slot));
        self.may_give_back = false;
    }

    /// Polls the commands, and moves those that have ended to `completed`. They run whether or not
    /// the client takes replies, because their time passes, and other clients may be queued after
    /// them. `awaits_repeat` says that a read which precedes them all has yet to be repeated.
    pub(super) fn drive(
        &mut self,
        client: &mut ClientState,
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
                    self.give_back(rest.into_iter());
                }
                Poll::Ready(Some(FinishedWork::Mixed(end))) => {
                    client.note_mixed(&end);
                    completed.extend(end.completions);
                    self.give_back(end.rest.into_iter());
                }
                _ if self.start_next(client, completed, awaits_repeat) => {}
                _ => break,
            }
        }
        if self.is_empty() {
            self.load = LoadShare::default();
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
