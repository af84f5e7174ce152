//! The commands of a connection that are under way, in the order of their replies.

use super::in_order::InOrder;
use crate::redis::client_state::{ClientState, Completion, PipelinedWrite, Reads, Script, Slot};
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

/// What a command has yet to do.
pub(super) enum Work {
    Future(BoxFuture<Completion>),
    Read(Read, Option<PriorAttempt>),
    Write(PipelinedWrite),
    Script(Box<Script>),
    /// Nothing.
    Ready(Completion),
}

#[derive(Default)]
pub(super) struct Pending {
    running: InOrder<Running>,
    /// Reads or scripts behind those. They begin when nothing runs, so none overtakes another.
    series: VecDeque<Series>,
    /// Whether there are any, here or among those that run.
    has_series: bool,
    /// Or writes, likewise.
    writes: VecDeque<Slot>,
}

/// Consecutive reads or scripts, or the reply to a command between them.
enum Series {
    Reads(Reads),
    Scripts(Pipeline),
    Ready(Box<Completion>),
}

enum Running {
    One(BoxFuture<Completion>),
    Many(BoxFuture<Vec<Completion>>),
    Reads(BoxFuture<(Vec<Completion>, Option<Reads>)>),
    Scripts(BoxFuture<(Vec<Completion>, Option<Pipeline>)>),
}

enum Ended {
    One(Completion),
    /// With those that are left to do.
    Many(Vec<Completion>, Option<Series>),
}

impl Future for Running {
    type Output = Ended;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Ended> {
        match self.get_mut() {
            Running::One(future) => future.poll_unpin(cx).map(Ended::One),
            Running::Many(future) => future.poll_unpin(cx).map(|all| Ended::Many(all, None)),
            Running::Reads(future) => {
                let ended = future.poll_unpin(cx);
                ended.map(|(first, rest)| Ended::Many(first, rest.map(Series::Reads)))
            }
            Running::Scripts(future) => {
                let ended = future.poll_unpin(cx);
                ended.map(|(first, rest)| Ended::Many(first, rest.map(Series::Scripts)))
            }
        }
    }
}

impl Pending {
    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty() && self.series.is_empty() && self.writes.is_empty()
    }

    /// Whether [`Pending::drive`] has nothing to do.
    pub(super) fn is_at_rest(&self) -> bool {
        self.is_empty() && !self.has_series
    }

    pub(super) fn push(&mut self, work: Work, session: &ClientState) {
        match work {
            Work::Future(future) => self.running.push_back(Running::One(future)),
            Work::Read(read, tried) => {
                self.has_series = true;
                match self.series.back_mut() {
                    Some(Series::Reads(reads)) => reads.push(read),
                    _ => self
                        .series
                        .push_back(Series::Reads(session.reads(read, tried))),
                }
            }
            Work::Script(script) => {
                self.has_series = true;
                if !matches!(self.series.back(), Some(Series::Scripts(_))) {
                    self.series.push_back(Series::Scripts(Pipeline::default()));
                }
                if let Some(Series::Scripts(all)) = self.series.back_mut() {
                    all.push(script.0, script.1);
                }
            }
            Work::Write(write) => self.writes.push_back(Slot::Write(write)),
            Work::Ready(done) if !self.writes.is_empty() => {
                self.writes.push_back(Slot::Ready(done.into()))
            }
            // Those that run may leave some of them for later, which come before this.
            Work::Ready(done) if self.has_series => {
                self.series.push_back(Series::Ready(done.into()))
            }
            Work::Ready(done) => self.push(Work::Future(Box::pin(ready(done))), session),
        }
    }

    /// Begins as many writes as one step takes, if nothing runs and no long replies wait. Returns
    /// whether it has.
    fn start_writes(&mut self, session: &ClientState, done: &VecDeque<Completion>) -> bool {
        if !self.running.is_empty()
            || self.writes.is_empty()
            || done.iter().map(Completion::size).sum::<usize>() > Threshold::RunBytes.get()
        {
            return false;
        }
        let mut run = RunSize::default();
        let fits = |slot: &&Slot| match slot {
            Slot::Write(write) => run.add(&write.ops),
            Slot::Ready(_) => true,
        };
        let count = self.writes.iter().take_while(fits).count();
        let mut slots = self.writes.drain(..count).peekable();
        let alone = slots.next_if(|slot| count == 1 && matches!(slot, Slot::Write(_)));
        self.running.push_back(match alone {
            Some(Slot::Write(write)) => Running::One(session.write_one(write)),
            _ => Running::Many(session.write_each(slots)),
        });
        true
    }

    /// Begins the next reads or scripts, if nothing runs and no read before them has yet to be
    /// repeated. Returns whether anything has changed.
    fn start_series(
        &mut self,
        session: &ClientState,
        done: &mut VecDeque<Completion>,
        repeats: bool,
    ) -> bool {
        if !self.running.is_empty() || !self.has_series {
            return false;
        }
        self.has_series = !self.series.is_empty();
        if repeats || done.iter().any(Completion::is_unread) {
            return false;
        }
        match self.series.pop_front() {
            Some(Series::Reads(reads)) => {
                let future = session.read_some(reads);
                self.running.push_back(Running::Reads(future));
            }
            // Their replies may be long, and cannot be repeated.
            Some(scripts @ Series::Scripts(_)) if !done.is_empty() => {
                self.series.push_front(scripts);
                return false;
            }
            Some(Series::Scripts(all)) => self
                .running
                .push_back(Running::Scripts(session.run_some(all))),
            Some(Series::Ready(ready)) => done.push_back(*ready),
            None => return false,
        }
        true
    }

    /// Lets the commands run, whether or not the client takes replies: their time passes, and
    /// others may queue behind them. Moves those that have ended to `done`. `repeats`: a read
    /// before all of them has yet to be repeated.
    pub(super) fn drive(
        &mut self,
        session: &ClientState,
        done: &mut VecDeque<Completion>,
        repeats: bool,
        cx: &mut Context<'_>,
    ) {
        let before = done.len();
        loop {
            match self.running.poll_next(cx) {
                Poll::Ready(Some(Ended::One(one))) => done.push_back(one),
                Poll::Ready(Some(Ended::Many(many, rest))) => {
                    done.extend(many);
                    if let Some(rest) = rest {
                        self.series.push_front(rest);
                    }
                }
                _ if self.start_series(session, done, repeats) => {}
                _ if self.start_writes(session, done) => {}
                _ => break,
            }
        }
        let at = (done.len() > before).then(now);
        for done in done.range_mut(before..) {
            done.ready = at;
            done.charge(session.account());
        }
    }
}
