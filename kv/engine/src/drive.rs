//! The loop that takes work from one [route](crate::route) to the next.

use crate::failure::Failure;
use crate::route::{Next, Route, Shape, Stop, View, next, route};
use ctrler_client::config::ShardId;
use std::future::ready;

/// Work on its way.
pub(crate) trait Task {
    type Done;

    /// What its sender knows now.
    fn view(&self) -> View;

    fn attempt(&mut self, route: Route)
    -> impl Future<Output = Result<Self::Done, Failure>> + Send;

    /// [`Next::AfterTurn`], which only writes take.
    fn await_turn(&mut self, _shard: ShardId) -> impl Future<Output = Result<(), Failure>> + Send {
        ready(Ok(()))
    }
}

/// Tries routes until one has a result, or a failure that no other one overcomes.
pub(crate) async fn drive<T: Task>(shape: Shape, task: &mut T) -> Result<T::Done, Failure> {
    let (mut view, mut stops) = (task.view(), 0);
    let mut taken = route(shape, view);
    loop {
        let failure = match task.attempt(taken).await {
            Ok(done) => return Ok(done),
            Err(failure) => failure,
        };
        let Some(stop) = failure.stop() else {
            return Err(failure);
        };
        stops += usize::from(matches!(stop, Stop::Locked(_) | Stop::Changed));
        match next(taken, stop, stops, shape, view) {
            Next::Take(route) => taken = route,
            Next::AfterTurn(shard) => Box::pin(task.await_turn(shard)).await?,
            Next::Refuse => return Err(failure),
        }
        view = task.view();
    }
}
