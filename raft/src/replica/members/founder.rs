//! Stops a sole initial member that has founded its group a second time.
//!
//! A member whose flags name only itself has nobody to ask at its first start. If its group has
//! grown since, and its directory is emptied, it begins another group at the same address. The
//! members of the first group keep calling that address, and their hellos reveal the mistake.
//!
//! The member then ends. It starts again as a server that waits to be admitted if its state
//! [is unused](crate::Machine::is_unused). Otherwise its directory is kept for the operator.

use crate::advice;
use crate::identity::{Identity, IdentityError, second_group};
use crate::replica::error::Fatal;
use crate::replica::shared::Shared;
use raft_protocol::Membership;
use world::net::Hello;

/// Ends this replica if the caller shows that its group exists already. The caller has passed the
/// checks of its certificate or its secret. Its cluster says nothing: a second one has another id.
pub(super) fn check(shared: &Shared, peer: &Hello) -> Result<(), String> {
    let options = &shared.options;
    if options.peers.len() > 1 || !misses_a_member(options.group, peer) {
        return Ok(());
    }
    let membership = shared.members.known().membership.clone();
    // A damaged log may have lost the entry that admitted the caller.
    let is_damaged = shared.raft.status().abstain.is_some();
    if is_damaged || !has_always_been_alone(&shared.identity.read(), &membership) {
        return Ok(());
    }
    let file = shared.disk.path(second_group::FILE);
    let reason = advice::second_group(options.group, peer, &file.display().to_string());
    if !shared.lifecycle.is_stopping() {
        let end = IdentityError::SecondGroup(reason);
        shared.lifecycle.stop_with(end.into());
    }
    Err("this server was emptied and has founded the group a second time: it stops".to_owned())
}

/// Whether the caller is a member of a group with this number whose members have changed, and
/// expects another of them here. A group that never changed has not grown from one member, and a
/// server with wrong flags has no such log.
fn misses_a_member(group: u64, peer: &Hello) -> bool {
    let is_member = peer.group == Some(group) && (1..peer.next).contains(&peer.node);
    is_member && peer.to.is_some_and(|(to, _)| to == group)
}

/// Whether this member has founded its group alone, and has never given a number to another server.
/// A forced recovery skips numbers, so it counts as that.
fn has_always_been_alone(own: &Identity, membership: &Membership) -> bool {
    let is_founder = own.node != 0 && own.later.id.is_none() && own.initial.len() <= 1;
    is_founder && own.met.is_empty() && membership.next_number() - 1 <= own.node
}

/// Records why the replica has stopped, when all its tasks have ended. Returns how it ends.
pub(crate) async fn record(shared: &Shared, reason: String) -> Fatal {
    let (disk, own) = (shared.disk.clone(), shared.identity.read().clone());
    // An earlier start may have acknowledged entries that this one has not applied yet.
    let is_complete = own.boot == 1 || shared.apply.applied() >= shared.raft.status().last_index;
    let is_unused = is_complete && shared.apply.is_unused();
    let write = move || -> Result<Fatal, IdentityError> {
        second_group::retain(&disk, &reason)?;
        if !is_unused {
            return Err(IdentityError::SecondGroup(reason));
        }
        second_group::give_up(&disk, &own)?;
        Ok(Fatal::Emptied)
    };
    shared.disk.job(write).await.unwrap_or_else(Fatal::from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn only_a_member_of_a_changed_group_that_looks_for_a_peer_is_evidence() {
        let counts = |change: fn(&mut Hello)| {
            let mut peer = Hello::client();
            (peer.group, peer.node, peer.next, peer.to) = (Some(1), 2, 4, Some((1, 1)));
            change(&mut peer);
            misses_a_member(1, &peer)
        };
        assert!(counts(|_| {}));
        assert!(counts(|peer| peer.to = Some((1, 3))), "emptied twice");
        assert!(!counts(|peer| peer.next = 0), "it has only flags");
        assert!(!counts(|peer| peer.node = 0), "it waits to be admitted");
        assert!(!counts(|peer| peer.to = None), "a mistyped `member add`");
        assert!(!counts(|peer| peer.group = Some(2)), "it moves a shard");
        assert!(!counts(|peer| peer.to = Some((2, 1))));
    }

    #[test]
    fn a_member_that_has_had_peers_is_not_stopped() {
        let founder = crate::identity::fresh(1, 1, 5);
        let is_alone = |change: fn(&mut Identity, &mut Membership)| {
            let (mut own, mut membership) = (founder.clone(), Membership::default());
            own.initial = BTreeMap::from([(1, own.disk)]);
            membership.voters = own.initial.clone();
            change(&mut own, &mut membership);
            has_always_been_alone(&own, &membership)
        };
        assert!(is_alone(|_, _| {}));
        assert!(is_alone(|_, members| members.next = 2), "it has moved");
        assert!(!is_alone(|_, members| members.next = 3), "it has shrunk");
        assert!(!is_alone(|_, members| members.learners = [(2, 7)].into()));
        assert!(!is_alone(|own, _| own.met = [(2, 7)].into()));
        assert!(!is_alone(|own, _| own.initial = [(1, 6), (2, 7)].into()));
        assert!(!is_alone(|own, _| own.later.id = Some(0)));
    }
}
