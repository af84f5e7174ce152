//! The retry loop, which takes work from one [route](crate::route) to the next until it has a
//! result.
//!
//! Reads, writes and job sequences each implement [`RoutedTask`], and call [`follow_routes`]. The
//! choice of routes is pure, and is in `route.rs`. This file adds the attempts and the backoff.

use crate::failure::Failure;
use crate::route::{Route, SenderView, WorkShape, next, route};
use world::clock::{Duration, Instant, now, sleep_until};

/// The shortest time between the first two returns of some work to a route that it has tried.
const FIRST_INTERVAL: Duration = Duration::from_millis(1);
/// The interval between returns doubles each time, up to this limit.
const LONGEST_INTERVAL: Duration = Duration::from_millis(128);

/// A read, write or job sequence that can be attempted on any route that is chosen for it.
pub(crate) trait RoutedTask {
    type Done;

    /// What the sender knows now. The loop asks again before each choice of a route.
    fn view(&self) -> SenderView;

    /// Makes one attempt. A failure that has a retry reason may lead to another route.
    fn attempt(&mut self, route: Route)
    -> impl Future<Output = Result<Self::Done, Failure>> + Send;
}

/// Tries routes until one has a result, or a failure that no other route can overcome.
///
/// A route may refuse at once, again and again, while the sender's view of the cluster is out of
/// date. So returns to a route back off exponentially. The time that an attempt has taken counts
/// towards the interval, so a slow attempt is followed without a pause.
pub(crate) async fn follow_routes<T: RoutedTask>(
    shape: WorkShape,
    task: &mut T,
) -> Result<T::Done, Failure> {
    let (mut current, mut tried) = (route(shape, task.view()), Vec::new());
    let (mut interval, mut next_return) = (FIRST_INTERVAL, None::<Instant>);
    loop {
        let failure = match task.attempt(current).await {
            Ok(done) => return Ok(done),
            Err(failure) => failure,
        };
        tried.extend((!tried.contains(&current)).then_some(current));
        let after = |reason| next(current, reason, shape, task.view());
        current = failure.retry_reason().and_then(after).ok_or(failure)?;
        if tried.contains(&current) {
            if let Some(due) = next_return.filter(|due| now() < *due) {
                // Boxed, or the future of every command would be larger.
                Box::pin(sleep_until(due)).await;
            }
            next_return = Some(now() + interval);
            interval = LONGEST_INTERVAL.min(2 * interval);
        }
    }
}
