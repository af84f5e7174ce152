//! A queue of futures that run concurrently and yield their outputs in order, for a connection's
//! [pending commands](super::pending). Unlike with `FuturesOrdered`, the usual case of a single
//! future needs neither an allocation nor a separate waker.

use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt};
use std::task::{Context, Poll, ready};

#[derive(Default)]
pub(super) enum InOrder<F: Future> {
    #[default]
    None,
    One(F),
    Many(Box<FuturesOrdered<F>>),
}

impl<F: Future + Unpin> InOrder<F> {
    pub(super) fn is_empty(&self) -> bool {
        matches!(self, InOrder::None)
    }

    pub(super) fn push_back(&mut self, future: F) {
        *self = match std::mem::take(self) {
            InOrder::None => InOrder::One(future),
            InOrder::One(first) => InOrder::Many(Box::new([first, future].into_iter().collect())),
            InOrder::Many(mut futures) => {
                futures.push_back(future);
                InOrder::Many(futures)
            }
        };
    }

    /// Polls for the output of the oldest future. It is ready with `None` if the queue is empty.
    pub(super) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<F::Output>> {
        let (output, is_last) = match self {
            InOrder::None => return Poll::Ready(None),
            InOrder::One(future) => (Some(ready!(future.poll_unpin(cx))), true),
            InOrder::Many(futures) => (ready!(futures.poll_next_unpin(cx)), futures.is_empty()),
        };
        if is_last {
            *self = InOrder::None;
        }
        Poll::Ready(output)
    }
}
