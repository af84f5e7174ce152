//! The loop that takes work from one [route](crate::route) to the next.

use crate::failure::Failure;
use crate::route::{Route, SenderView, WorkShape, next, route};
use world::clock::{Duration, Instant, now, sleep_until};

/// The least time between the first two returns of some work to a route that it has tried.
const FIRST_INTERVAL: Duration = Duration::from_millis(1);
/// The interval doubles with each return, up to this.
const LONGEST_INTERVAL: Duration = Duration::from_millis(128);

/// Work on its way.
pub(crate) trait Task {
    type Done;

    /// What its sender knows now.
    fn view(&self) -> SenderView;

    fn attempt(&mut self, route: Route)
    -> impl Future<Output = Result<Self::Done, Failure>> + Send;
}

/// Tries routes until one has a result, or a failure that no other one overcomes.
///
/// A route may refuse at once, again and again, while what it goes by is out of date. So returns to
/// a route keep an interval. An attempt that has waited by itself is followed without a pause.
pub(crate) async fn drive<T: Task>(shape: WorkShape, task: &mut T) -> Result<T::Done, Failure> {
    let (mut taken, mut tried) = (route(shape, task.view()), Vec::new());
    let (mut interval, mut next_return) = (FIRST_INTERVAL, None::<Instant>);
    loop {
        let failure = match task.attempt(taken).await {
            Ok(done) => return Ok(done),
            Err(failure) => failure,
        };
        tried.extend((!tried.contains(&taken)).then_some(taken));
        let after = |stop| next(taken, stop, shape, task.view());
        taken = failure.stop().and_then(after).ok_or(failure)?;
        if tried.contains(&taken) {
            if let Some(due) = next_return.filter(|due| now() < *due) {
                // Boxed, or the future of every command would be larger.
                Box::pin(sleep_until(due)).await;
            }
            next_return = Some(now() + interval);
            interval = LONGEST_INTERVAL.min(2 * interval);
        }
    }
}
