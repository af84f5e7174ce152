//! Removes this member's old state when the disk has no space for a snapshot beside it.
//!
//! A received snapshot gets runs of its own, and the old ones are removed afterwards. If the
//! disk cannot hold both, a group whose other members are lost could never commit again. So the
//! member ends, removes its old state, and starts again without one, as after damage: it asks for a
//! snapshot, and does not stand for election until it has one.
//!
//! Nothing depends on the old state. The snapshot covers an entry that this member's log does not
//! have. That entry is committed, so a quorum without this member has it on disk, and with it
//! everything before. Any minority of the members may still be lost.

use crate::replica::error::Fatal;
use crate::replica::shared::Shared;
use crate::space::Claim;
use crate::store::{self, StoreError};
use raft_protocol::Index;
use std::sync::Arc;
use world::{Event, observe};

/// Ends this replica if removing its old state makes space for a snapshot at `index` with `bytes`
/// bytes.
pub(crate) async fn make_way(shared: &Arc<Shared>, index: Index, bytes: u64) {
    let state = shared.apply.state_bytes();
    let Ok(free) = shared.space.ledger.refresh().await else {
        return;
    };
    let reserve = Claim::Install.leaves(shared.options.store.reserve_bytes, free);
    let helps = state > 0 && free.saturating_add(state) >= bytes.saturating_add(reserve);
    if !helps || !is_dispensable(shared, index) || shared.lifecycle.is_stopping() {
        return;
    }
    shared.lifecycle.stop_with(Fatal::OldState { index });
}

/// Whether a snapshot at `index` shows that no promise depends on this member's state.
///
/// A member with a damaged log keeps its state: it may have had that entry, and lost it. So does
/// one whose log reaches back to the first entry: from that, the next start would build the state
/// again.
fn is_dispensable(shared: &Shared, index: Index) -> bool {
    let status = shared.raft.status();
    status.last_index < index && status.abstain.is_none() && status.base_index > 0
}

/// Removes the state, when all tasks have ended: the log may have grown until then.
pub(crate) async fn remove(shared: &Arc<Shared>, index: Index) -> Result<(), StoreError> {
    if !is_dispensable(shared, index) {
        return Ok(());
    }
    world::mark!("snapshot: the old state makes way for it");
    observe(shared.site, Event::Remove { index });
    let disk = shared.disk.clone();
    shared.disk.job(move || store::remove_state(&disk)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::test_fixtures::{disk, options, shared};
    use raft_protocol::{Abstain, Status};
    use std::collections::BTreeMap;
    use world::disk::SimDiskOptions;
    use world::testing::block_on_test;

    /// Bytes of the old state, and of the snapshot.
    const STATE: u64 = 50 << 20;

    /// Changes the status that the Raft task has published.
    fn show(shared: &Shared, change: impl FnOnce(&mut Status)) {
        let mut status = shared.raft.status();
        change(&mut status);
        shared.raft.publish(status, None);
    }

    /// Whether a member whose log ends at 9 gives up its state for a snapshot at `index`.
    async fn gives_way(index: Index, free: u64, change: impl FnOnce(&Shared)) -> bool {
        let disk = disk("a");
        disk.set_options(SimDiskOptions {
            capacity: free,
            ..disk.options()
        });
        let (shared, _ends) = shared(&disk, options(BTreeMap::new()), &Default::default());
        shared.apply.publish_durable(0, STATE);
        show(&shared, |status| {
            (status.base_index, status.last_index) = (4, 9)
        });
        change(&shared);
        make_way(&shared, index, STATE).await;
        let end = shared.lifecycle.take_end();
        assert_eq!(
            matches!(end, Some(Fatal::OldState { .. })),
            shared.lifecycle.is_stopping()
        );
        shared.lifecycle.is_stopping()
    }

    /// A snapshot beyond the end of the log shows that a quorum of others has everything.
    #[test]
    fn a_state_makes_way_only_if_no_promise_depends_on_it() {
        block_on_test(async {
            let small = 10 << 20;
            assert!(gives_way(10, small, |_| {}).await);
            assert!(
                !gives_way(9, small, |_| {}).await,
                "it may have committed 9"
            );
            let damaged = |shared: &Shared| {
                let abstain = Abstain { term: 1, index: 20 };
                show(shared, |status| status.abstain = Some(abstain));
            };
            assert!(!gives_way(10, small, damaged).await, "it may have had 10");
            let whole = |shared: &Shared| show(shared, |status| status.base_index = 0);
            assert!(!gives_way(10, small, whole).await, "it would come back");
            assert!(
                !gives_way(10, 1 << 20, |_| {}).await,
                "it would not suffice"
            );
            let gone = |shared: &Shared| shared.apply.publish_durable(0, 0);
            assert!(!gives_way(10, 1 << 30, gone).await, "there is none");
        });
    }
}
