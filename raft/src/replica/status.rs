//! The status of a replica, for operators.

use super::handle::Replica;
use super::members::roster::CATCHING_UP;
use super::space::FullDisk;
use crate::machine::Machine;
use raft_api::ReplicaStatus;
use raft_api::phrases::{ARE_FREE, NOT_STORED, REFUSED};

/// `ReplicaStatus::writes_limited` also reports when writes of this many bytes are refused and
/// shorter ones are not.
const LONG_WRITE: usize = 1 << 20;

impl<M: Machine> Replica<M> {
    /// The present status, for operators.
    pub fn status(&self) -> ReplicaStatus {
        let shared = &self.shared;
        let status = shared.raft.status();
        let removal = shared.members.removal();
        let leader = status.leader.filter(|_| removal.is_none());
        let not_voting = match status.abstain {
            _ if removal.is_some() => removal,
            Some(abstain) => Some(format!(
                "damage has destroyed synced log entries; it abstains until its log matches a \
                 leader's through term {} index {}",
                abstain.term, abstain.index
            )),
            None => shared
                .standing
                .not_voting()
                .or_else(|| shared.members.not_voting())
                .or_else(|| shared.standing.refused(shared.members.voters().len())),
        };
        ReplicaStatus {
            group: shared.options.group,
            node: shared.options.node,
            role: status.role,
            term: status.term,
            leader,
            last: status.last_index,
            commit: status.commit,
            applied: shared.apply.applied(),
            durable: shared.apply.durable(),
            base: status.base_index,
            disk_bytes: shared.apply.state_bytes() + shared.log.bytes(),
            not_voting,
            digest: shared.apply.digest(),
            matched: status.matched,
            free_bytes: shared.space.free(),
            disk_short: shared.space.is_short(),
            writes_limited: self.writes_limited(),
        }
    }

    /// Why this node refuses or slows down clients' writes if it leads, else why it stores none.
    fn writes_limited(&self) -> Option<String> {
        if !self.is_leader() {
            let applied = self.shared.apply.applied();
            let advice = self.shared.transfers.outgrown(applied)?;
            let node = self.shared.options.node;
            return Some(format!("{NOT_STORED} by node {node}: {advice}"));
        }
        let free = |full: FullDisk| {
            let FullDisk { node, free } = full;
            format!("{free} bytes {ARE_FREE} on the disk of node {node}")
        };
        if self.is_catching_up() {
            return Some(format!("{REFUSED} {CATCHING_UP}"));
        }
        if let Some(full) = self.full_disk(0) {
            return Some(format!("{REFUSED} {}", free(full)));
        }
        if let Some(full) = self.full_disk(LONG_WRITE) {
            return Some(format!("refused when they are long: {}", free(full)));
        }
        let slowed = self.shared.flow.is_throttled();
        slowed.then(|| "slowed down until a member has caught up".to_owned())
    }
}
