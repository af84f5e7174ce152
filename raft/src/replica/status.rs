//! The status of a replica, for operators.

use super::handle::Replica;
use super::members;
use super::space::FullDisk;
use crate::advice::has_remedy;
use crate::machine::Machine;
use raft_api::ReplicaStatus;
use raft_protocol::NodeId;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use world::sync::lock;

/// `ReplicaStatus::writes_limited` also reports when writes of this many bytes are refused and
/// shorter ones are not.
const LONG_WRITE: usize = 1 << 20;

impl<M: Machine> Replica<M> {
    /// The present status, for operators.
    pub fn status(&self) -> ReplicaStatus {
        let shared = &self.shared;
        let view = lock(&shared.view).clone();
        let status = view.status;
        let not_voting = match status.abstain {
            Some(abstain) => Some(format!(
                "damage has destroyed synced log entries; it abstains until its log matches a \
                 leader's through term {} index {}",
                abstain.term, abstain.index
            )),
            None => lock(&shared.not_voting_reason)
                .clone()
                .or_else(|| members::not_voting(shared))
                .or_else(|| refused(&shared.refusals, shared.voters().len())),
        };
        ReplicaStatus {
            group: shared.options.group,
            node: shared.options.node,
            role: status.role,
            term: status.term,
            leader: status.leader,
            last: status.last_index,
            commit: status.commit,
            applied: shared.applied.load(Ordering::Relaxed),
            durable: shared.durable.load(Ordering::Relaxed),
            base: status.base_index,
            disk_bytes: shared.state_bytes.load(Ordering::Relaxed)
                + shared.log_bytes.load(Ordering::Relaxed),
            not_voting,
            digest: shared.digest.load(Ordering::Relaxed),
            matched: status.matched,
            free_bytes: shared.space.free(),
            disk_short: shared.space.is_short(),
            writes_limited: self.writes_limited(),
        }
    }

    /// Why this node refuses or slows down clients' writes if it leads, else why it stores none.
    fn writes_limited(&self) -> Option<String> {
        if !self.is_leader() {
            let applied = self.shared.applied.load(Ordering::Relaxed);
            let advice = lock(&self.shared.outgrown).advice(applied)?;
            let node = self.shared.options.node;
            return Some(format!("not stored by node {node}: {advice}"));
        }
        let free = |full: FullDisk| {
            let FullDisk { node, free } = full;
            format!("{free} bytes are free on the disk of node {node}")
        };
        if self.is_catching_up() {
            return Some(format!("refused: {}", members::CATCHING_UP));
        }
        if let Some(full) = self.full_disk(0) {
            return Some(format!("refused: {}", free(full)));
        }
        if let Some(full) = self.full_disk(LONG_WRITE) {
            return Some(format!("refused when they are long: {}", free(full)));
        }
        let slowed = self.shared.slowed.load(Ordering::Relaxed);
        slowed.then(|| "slowed down until a member has caught up".to_owned())
    }
}

/// The reasons of the peers that refuse this start, if too few others are left for a majority. The
/// votes and acknowledgements of this replica can then never count.
fn refused(refusals: &Mutex<BTreeMap<NodeId, String>>, members: usize) -> Option<String> {
    let refusals = lock(refusals);
    let left = members.saturating_sub(refusals.len());
    let said: Vec<&str> = refusals.values().map(String::as_str).collect();
    (left <= members / 2).then(|| match said.iter().find(|why| has_remedy(why)) {
        Some(why) => format!("{why}; it is not heard"),
        None => format!("it is not heard: {}", said.join("; ")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If one peer of three refuses this start, the other two members are still a majority.
    #[test]
    fn refusals_are_reported_when_no_majority_is_left() {
        let heard = |refusing: &[u64], members| {
            let said = refusing.iter().map(|node| (*node, format!("by {node}")));
            refused(&Mutex::new(said.collect()), members)
        };
        assert_eq!(heard(&[], 1), None);
        assert_eq!(heard(&[2], 3), None);
        assert_eq!(heard(&[2, 3], 5), None);
        assert_eq!(heard(&[2, 3], 3).unwrap(), "it is not heard: by 2; by 3");
        assert!(heard(&[1, 2, 4], 5).is_some() && heard(&[2], 2).is_some());
    }
}
