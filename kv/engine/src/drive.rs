//! The loop that takes work from one [route](crate::route) to the next.

use crate::failure::Failure;
use crate::route::{Route, Shape, View, next, route};

/// Work on its way.
pub(crate) trait Task {
    type Done;

    /// What its sender knows now.
    fn view(&self) -> View;

    fn attempt(&mut self, route: Route)
    -> impl Future<Output = Result<Self::Done, Failure>> + Send;
}

/// Tries routes until one has a result, or a failure that no other one overcomes.
pub(crate) async fn drive<T: Task>(shape: Shape, task: &mut T) -> Result<T::Done, Failure> {
    let mut taken = route(shape, task.view());
    loop {
        let failure = match task.attempt(taken).await {
            Ok(done) => return Ok(done),
            Err(failure) => failure,
        };
        let after = |stop| next(taken, stop, shape, task.view());
        taken = failure.stop().and_then(after).ok_or(failure)?;
    }
}
