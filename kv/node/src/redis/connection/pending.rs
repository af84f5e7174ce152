//! The commands of a connection that are under way, in the order of their replies.

use super::in_order::InOrder;
use crate::redis::session::{Done, Piped, Reads, Session, Slot};
use futures_util::FutureExt;
use kv_redis::Read;
use kv_thresholds::Threshold;
use kv_wire::api::{MAX_BATCH, Op};
use std::collections::VecDeque;
use std::future::ready;
use std::pin::Pin;
use std::task::{Context, Poll};
use world::clock::now;
use world::net::BoxFuture;

/// What a command has yet to do.
pub(super) enum Work {
    Future(BoxFuture<Done>),
    Read(Read),
    Write(Piped),
    /// Nothing.
    Ready(Done),
}

#[derive(Default)]
pub(super) struct Pending {
    running: InOrder<Running>,
    /// Reads behind those. They begin when nothing runs, so none overtakes another.
    reads: VecDeque<Unread>,
    /// Whether there are any reads, here or among those that run.
    is_reading: bool,
    /// Or writes, likewise.
    writes: VecDeque<Slot>,
}

/// Consecutive reads, or the reply to a command between them.
enum Unread {
    Reads(Reads),
    Ready(Box<Done>),
}

enum Running {
    One(BoxFuture<Done>),
    Many(BoxFuture<Vec<Done>>),
    Reads(BoxFuture<(Vec<Done>, Option<Reads>)>),
}

enum Ended {
    One(Done),
    /// With the reads that are left to do.
    Many(Vec<Done>, Option<Reads>),
}

impl Future for Running {
    type Output = Ended;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Ended> {
        match self.get_mut() {
            Running::One(future) => future.poll_unpin(cx).map(Ended::One),
            Running::Many(future) => future.poll_unpin(cx).map(|all| Ended::Many(all, None)),
            Running::Reads(future) => {
                let ended = future.poll_unpin(cx);
                ended.map(|(first, rest)| Ended::Many(first, rest))
            }
        }
    }
}

impl Pending {
    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty() && self.reads.is_empty() && self.writes.is_empty()
    }

    /// Whether [`Pending::drive`] has nothing to do.
    pub(super) fn is_at_rest(&self) -> bool {
        self.is_empty() && !self.is_reading
    }

    pub(super) fn push(&mut self, work: Work, session: &Session) {
        match work {
            Work::Future(future) => self.running.push_back(Running::One(future)),
            Work::Read(read) => {
                self.is_reading = true;
                match self.reads.back_mut() {
                    Some(Unread::Reads(reads)) => reads.push(read),
                    _ => self.reads.push_back(Unread::Reads(session.reads(read))),
                }
            }
            Work::Write(write) => self.writes.push_back(Slot::Write(write)),
            Work::Ready(done) if !self.writes.is_empty() => {
                self.writes.push_back(Slot::Ready(done.into()))
            }
            // Reads that run may leave some of them for later, which come before this.
            Work::Ready(done) if self.is_reading => {
                self.reads.push_back(Unread::Ready(done.into()))
            }
            Work::Ready(done) => self.push(Work::Future(Box::pin(ready(done))), session),
        }
    }

    /// Begins as many writes as one step takes, if nothing runs and no long replies wait. Returns
    /// whether it has.
    fn start_writes(&mut self, session: &Session, done: &VecDeque<Done>) -> bool {
        if !self.running.is_empty()
            || self.writes.is_empty()
            || done.iter().map(Done::size).sum::<usize>() > Threshold::RunBytes.get()
        {
            return false;
        }
        let (mut writes, mut ops, mut bytes, mut pops) = (0, 0, 0, 0);
        let fits = |slot: &&Slot| {
            let Slot::Write(write) = slot else {
                return true;
            };
            writes += 1;
            ops += write.ops.len();
            bytes += write.ops.iter().map(Op::bytes).sum::<usize>();
            pops += usize::from(
                write
                    .ops
                    .iter()
                    .filter_map(Op::words)
                    .any(kv_redis::Words::returns_elements),
            );
            writes == 1
                || pops <= Threshold::RunPops.get()
                    && writes <= Threshold::RunWrites.get()
                    && ops <= MAX_BATCH
                    && bytes <= Threshold::RunBytes.get()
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

    /// Begins the next reads, if nothing runs and no read before them has yet to be repeated.
    /// Returns whether anything has changed.
    fn start_reads(&mut self, session: &Session, done: &mut VecDeque<Done>, repeats: bool) -> bool {
        if !self.running.is_empty() || !self.is_reading {
            return false;
        }
        self.is_reading = !self.reads.is_empty();
        if repeats || done.iter().any(Done::is_unread) {
            return false;
        }
        match self.reads.pop_front() {
            Some(Unread::Reads(reads)) => {
                let future = session.read_some(reads);
                self.running.push_back(Running::Reads(future));
            }
            Some(Unread::Ready(ready)) => done.push_back(*ready),
            None => return false,
        }
        true
    }

    /// Lets the commands run, whether or not the client takes replies: their time passes, and
    /// others may queue behind them. Moves those that have ended to `done`. `repeats`: a read
    /// before all of them has yet to be repeated.
    pub(super) fn drive(
        &mut self,
        session: &Session,
        (done, repeats): (&mut VecDeque<Done>, bool),
        cx: &mut Context<'_>,
    ) {
        let before = done.len();
        loop {
            match self.running.poll_next(cx) {
                Poll::Ready(Some(Ended::One(one))) => done.push_back(one),
                Poll::Ready(Some(Ended::Many(many, rest))) => {
                    done.extend(many);
                    if let Some(rest) = rest {
                        self.reads.push_front(Unread::Reads(rest));
                    }
                }
                _ if self.start_reads(session, done, repeats) => {}
                _ if self.start_writes(session, done) => {}
                _ => break,
            }
        }
        let at = (done.len() > before).then(now);
        done.range_mut(before..).for_each(|done| done.ready = at);
    }
}
