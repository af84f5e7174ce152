//! The commands of a connection that are under way, in the order of their replies.

use crate::redis::session::{Done, Piped, Session, Slot};
use crate::redis::store::{Get, MAX_GETS};
use futures_util::future::Either;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt};
use kv_client::api::{MAX_BATCH, Op};
use kv_client::step::MAX_RUN;
use std::collections::VecDeque;
use std::future::ready;
use std::pin::Pin;
use std::task::{Context, Poll};
use world::clock::now;
use world::net::BoxFuture;

/// Writes go together while they have at most this many bytes.
const RUN_BYTES: usize = 1 << 20;
/// And while at most so many of them return elements, which may be long.
const RUN_POPS: usize = 16;

/// What a command has yet to do.
pub(super) enum Work {
    Future(BoxFuture<Done>),
    Get(Get),
    Write(Piped),
    /// Nothing.
    Ready(Done),
}

#[derive(Default)]
pub(super) struct Pending {
    running: FuturesOrdered<Running>,
    /// GETs behind those, which will run together.
    gets: Vec<Get>,
    /// Or writes behind those. They begin when nothing runs, so none overtakes another.
    writes: VecDeque<Slot>,
}

enum Running {
    One(BoxFuture<Done>),
    Many(BoxFuture<Vec<Done>>),
}

impl Future for Running {
    type Output = Either<Done, Vec<Done>>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match self.get_mut() {
            Running::One(future) => future.poll_unpin(cx).map(Either::Left),
            Running::Many(future) => future.poll_unpin(cx).map(Either::Right),
        }
    }
}

impl Pending {
    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty() && self.gets.is_empty() && self.writes.is_empty()
    }

    pub(super) fn push(&mut self, work: Work, session: &Session) {
        if !matches!(work, Work::Get(_)) || self.gets.len() >= MAX_GETS {
            self.start_gets(session);
        }
        match work {
            Work::Future(future) => self.running.push_back(Running::One(future)),
            Work::Get(get) => self.gets.push(get),
            Work::Write(write) => self.writes.push_back(Slot::Write(write)),
            Work::Ready(done) if !self.writes.is_empty() => {
                self.writes.push_back(Slot::Ready(done.into()))
            }
            Work::Ready(done) => self.push(Work::Future(Box::pin(ready(done))), session),
        }
    }

    /// Begins as many writes as one step takes, if nothing runs and no long replies wait. Returns
    /// whether it has.
    fn start_writes(&mut self, session: &Session, done: &VecDeque<Done>) -> bool {
        if !self.running.is_empty()
            || self.writes.is_empty()
            || done.iter().map(Done::size).sum::<usize>() > RUN_BYTES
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
                || pops <= RUN_POPS && writes <= MAX_RUN && ops <= MAX_BATCH && bytes <= RUN_BYTES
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

    fn start_gets(&mut self, session: &Session) {
        if !self.gets.is_empty() {
            let future = session.get_each(std::mem::take(&mut self.gets));
            self.running.push_back(Running::Many(future));
        }
    }

    /// Lets the commands run, whether or not the client takes replies: their time passes, and
    /// others may queue behind them. Moves those that have ended to `done`.
    pub(super) fn drive(
        &mut self,
        session: &Session,
        done: &mut VecDeque<Done>,
        cx: &mut Context<'_>,
    ) {
        self.start_gets(session);
        let before = done.len();
        loop {
            match self.running.poll_next_unpin(cx) {
                Poll::Ready(Some(Either::Left(one))) => done.push_back(one),
                Poll::Ready(Some(Either::Right(many))) => done.extend(many),
                _ if self.start_writes(session, done) => {}
                _ => break,
            }
        }
        let at = (done.len() > before).then(now);
        done.range_mut(before..).for_each(|done| done.ready = at);
    }
}
