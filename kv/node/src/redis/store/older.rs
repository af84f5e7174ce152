//! Writes to groups of feature level 2, which has no steps. Each is an entry of its own.

use super::writes::{Stopped, Writes};
use super::{Kind, Store};
use futures_util::future::join_all;
use kv_client::route::Route;
use kv_client::step::Batch;

impl Store {
    /// [`Route::Older`] for the first writes. They are sent at once, so that they share a sync.
    pub(super) async fn write_older(&self, writes: &mut Writes) -> Option<Stopped> {
        let (shards, mut homes) = (writes.shards, Vec::new());
        for Batch(ops) in &writes.rest {
            let Ok((home, work)) = self.work_of(ops, shards) else {
                break;
            };
            // On the proxy port only the writes of one session keep their order: one shard's.
            let is_along = |first| self.port.kind == Kind::Cluster || first == &home;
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
        if let Err(refusal) = self.any_group().settle().await {
            self.end_first(writes, Err(refusal));
            return None;
        }
        let each = homes.into_iter().zip(&writes.rest);
        let each = each.map(|(home, Batch(ops))| {
            self.write_alone(Route::Older, home, ops.clone(), (shards, is_alone))
        });
        for result in join_all(each).await {
            match self.judge(result, writes) {
                None => {}
                stopped if is_alone => return stopped,
                Some((_, Some(refusal))) => self.end_first(writes, Err(refusal)),
                Some((_, None)) => self.end_first(writes, Err(super::Refusal::Heavy)),
            }
        }
        None
    }
}
