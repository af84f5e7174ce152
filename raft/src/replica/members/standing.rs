//! Why this member's votes and acknowledgements may not count.

use crate::advice::has_remedy;
use raft_protocol::NodeId;
use std::collections::BTreeMap;
use std::sync::Mutex;
use world::sync::lock;

/// What the bootstrap and the other members have to say against this member, for its status.
#[derive(Default)]
pub(crate) struct Standing {
    not_voting: Mutex<Option<String>>,
    /// Peers that refuse this start of this disk, and why.
    refusals: Mutex<BTreeMap<NodeId, String>>,
}

impl Standing {
    /// Why this node may not vote yet.
    pub(crate) fn not_voting(&self) -> Option<String> {
        lock(&self.not_voting).clone()
    }

    pub(super) fn set_not_voting(&self, reason: Option<String>) {
        *lock(&self.not_voting) = reason;
    }

    pub(super) fn note_refusal(&self, node: NodeId, why: String) {
        lock(&self.refusals).insert(node, why);
    }

    pub(super) fn forget_refusal(&self, node: NodeId) {
        lock(&self.refusals).remove(&node);
    }

    /// The reasons of the peers that refuse this start, if too few of the `members` are left for a
    /// majority. The votes and acknowledgements of this replica can then never count.
    pub(crate) fn refused(&self, members: usize) -> Option<String> {
        let refusals = lock(&self.refusals);
        let left = members.saturating_sub(refusals.len());
        let said: Vec<&str> = refusals.values().map(String::as_str).collect();
        (left <= members / 2).then(|| match said.iter().find(|why| has_remedy(why)) {
            Some(why) => format!("{why}; it is not heard"),
            None => format!("it is not heard: {}", said.join("; ")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If one peer of three refuses this start, the other two members are still a majority.
    #[test]
    fn refusals_are_reported_when_no_majority_is_left() {
        let heard = |refusing: &[u64], members| {
            let standing = Standing::default();
            for node in refusing {
                standing.note_refusal(*node, format!("by {node}"));
            }
            standing.refused(members)
        };
        assert_eq!(heard(&[], 1), None);
        assert_eq!(heard(&[2], 3), None);
        assert_eq!(heard(&[2, 3], 5), None);
        assert_eq!(heard(&[2, 3], 3).unwrap(), "it is not heard: by 2; by 3");
        assert!(heard(&[1, 2, 4], 5).is_some() && heard(&[2], 2).is_some());
    }
}
