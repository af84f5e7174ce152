//! Writes to groups of feature level 2, which has no steps. Each is an entry of its own.

use super::writes::Writing;
use crate::failure::Failure;
use crate::route::Route;
use futures_util::future::join_all;
use kv_wire::step::Batch;

impl Writing<'_> {
    /// [`Route::Older`] for the first writes. They are sent at once, so that they share a sync.
    pub(super) async fn write_older(&mut self) -> Result<(), Failure> {
        let (context, mut homes) = (self.context, Vec::new());
        for Batch(ops) in &self.rest {
            let Ok((home, work)) = self.shape_of(ops) else {
                break;
            };
            // With sessions, only the writes of one keep their order: one shard's.
            let is_along = |first| !context.has_sessions() || first == &home;
            if homes
                .first()
                .is_some_and(|first| work.needs_steps || !is_along(first))
            {
                break;
            }
            homes.push(home);
            if work.needs_steps {
                break;
            }
        }
        // One that is refused is not sent again: it would take effect after those behind it.
        let is_alone = homes.len() == 1;
        context.settle().await?;
        let each = homes.chunks(1).zip(&self.rest);
        let each = each.map(|(home, Batch(ops))| {
            context.write_alone(Route::Older, home, ops.clone(), is_alone)
        });
        for result in join_all(Vec::from_iter(each)).await {
            match result {
                Err(failure) if is_alone => return Err(failure),
                result => self.end_first(result),
            }
        }
        Ok(())
    }
}
