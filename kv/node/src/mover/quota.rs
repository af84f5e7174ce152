//! Keeps the [quota](kv_machine::quota) of the group in step with the disks of its voters.

use super::Mover;
use ctrler_client::level::LOWEST_SERVED;
use kv_machine::command::Command;
use kv_machine::inspect::inspect;
use kv_machine::query::Query;
use kv_machine::quota::Usage;
use raft::protocol::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;
use world::clock::sleep;

/// How often the leader compares the quota with the disks.
const POLL: Duration = Duration::from_secs(1);
/// A disk counts as changed from this fraction of its capacity on. The size of some file systems
/// varies with what they hold.
const TOLERANCE: u64 = 64;

impl Mover {
    /// Sets the quota while this member leads. Never returns.
    pub(crate) async fn follow_disks(&self) {
        loop {
            sleep(POLL).await;
            if self.replica.is_leader()
                && self.shared.level() >= LOWEST_SERVED
                && let Some(Usage { quota, .. }) = inspect(&self.replica, Query::Usage).await
            {
                let disks = disks(&quota.disks, self.replica.capacities());
                if disks != quota.disks {
                    // After an error the next poll repeats it.
                    let _ = self.propose(Command::Quota { disks }).await;
                }
            }
        }
    }
}

/// The capacities of the voters. One that is not heard keeps what is `known` of it.
fn disks(
    known: &BTreeMap<NodeId, u64>,
    heard: BTreeMap<NodeId, Option<u64>>,
) -> BTreeMap<NodeId, u64> {
    let capacity = |(node, heard): (NodeId, Option<u64>)| {
        let holds = |known: &u64| heard.is_none_or(|now| now.abs_diff(*known) <= known / TOLERANCE);
        let known = known.get(&node).copied();
        Some((node, known.filter(holds).or(heard)?))
    };
    heard.into_iter().filter_map(capacity).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absent_voter_counts_and_a_removed_one_does_not() {
        let known = [(1, 640), (2, 640), (3, 100), (4, 50)].into();
        let heard = [
            (1, Some(650)),
            (2, Some(651)),
            (3, None),
            (5, Some(7)),
            (6, None),
        ];
        let expected = [(1, 640), (2, 651), (3, 100), (5, 7)];
        assert_eq!(disks(&known, heard.into()), expected.into());
    }
}
