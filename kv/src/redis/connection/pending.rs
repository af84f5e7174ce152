//! The commands of a connection that are under way, in the order of their replies.

use crate::redis::session::{Done, Session};
use crate::redis::store::{Get, MAX_GETS};
use futures_util::future::Either;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt};
use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};
use world::clock::now;
use world::net::BoxFuture;

/// What a command has yet to do.
pub(super) enum Work {
    Future(BoxFuture<Done>),
    Get(Get),
}

#[derive(Default)]
pub(super) struct Pending {
    running: FuturesOrdered<Running>,
    /// GETs behind those, which will run together.
    gets: Vec<Get>,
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
        self.running.is_empty() && self.gets.is_empty()
    }

    pub(super) fn push(&mut self, work: Work, session: &Session) {
        if matches!(work, Work::Future(_)) || self.gets.len() >= MAX_GETS {
            self.start_gets(session);
        }
        match work {
            Work::Future(future) => self.running.push_back(Running::One(future)),
            Work::Get(get) => self.gets.push(get),
        }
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
        while let Poll::Ready(Some(ended)) = self.running.poll_next_unpin(cx) {
            match ended {
                Either::Left(one) => done.push_back(one),
                Either::Right(many) => done.extend(many),
            }
        }
        let at = (done.len() > before).then(now);
        done.range_mut(before..).for_each(|done| done.ready = at);
    }
}
