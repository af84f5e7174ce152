//! A timer for a loop whose deadline keeps moving away.

use super::{Instant, Sleep, sleep_until};
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

/// It stays set from one wait to the next, where a new [`Sleep`] would enter and leave the
/// runtime's timers each time. So it may ring early: look at the clock.
#[derive(Default)]
pub struct Alarm(Option<(Instant, Pin<Box<Sleep>>)>);

impl Alarm {
    /// Ready at `due`, or at the time of an earlier call.
    pub fn poll_by(&mut self, due: Instant, cx: &mut Context<'_>) -> Poll<()> {
        self.0.take_if(|(set, _)| due < *set);
        let (_, sleep) = (self.0).get_or_insert_with(|| (due, Box::pin(sleep_until(due))));
        sleep.as_mut().poll(cx).map(|()| self.0 = None)
    }

    /// The same as a future, which may be dropped.
    pub fn by(&mut self, due: Instant) -> impl Future<Output = ()> {
        poll_fn(move |cx| self.poll_by(due, cx))
    }
}
