//! Whether the first release began a group's log, which the entries do not say.
//!
//! A member that applies the log from its beginning has to know
//! ([`Machine::first_release`](crate::Machine::first_release)). It finds out at its first start on
//! a directory of that release, or from the hello of another member, and marks its identity. A
//! marked member works only with marked ones.

use crate::identity::{self, Identity, IdentityError};
use crate::log::Recovered;
use crate::machine::Machine;
use crate::replica::net::wire::unwrap;
use crate::replica::shared::Shared;
use bytes::Bytes;
use raft_protocol::Body;
use std::sync::Arc;
use world::disk::Disk;
use world::net::Hello;

/// The commands of a log if the first release has written all of it, and otherwise none. That
/// release recorded no commit index. Later ones record one with every entry that a leader proposes
/// after its first is committed.
pub(crate) fn commands(log: &Recovered) -> Vec<Bytes> {
    let entries = log.entries.iter().filter(|_| log.commit == 0);
    let commands = entries.filter_map(|entry| match &entry.body {
        Body::Command(payload) => {
            let payload = Bytes::from_owner(payload.0.clone());
            Some(payload.slice_ref(unwrap(&payload)?.1))
        }
        _ => None,
    });
    commands.collect()
}

/// Marks the identity of a directory of the first release, before anything is added to its log.
pub(crate) async fn detect(
    own: &mut Identity,
    disk: &Disk,
    machine: &mut impl Machine,
    commands: Vec<Bytes>,
) -> Result<(), IdentityError> {
    if own.first_release || !machine.is_of_first_release(&commands) {
        return Ok(());
    }
    own.first_release = true;
    let (saved, to) = (own.clone(), disk.clone());
    disk.job(move || identity::save(&to, &saved)).await
}

/// Takes the mark of a member that calls, if this one has applied nothing without it and has
/// nothing to apply. The caller refuses this member until the mark is durable.
pub(super) fn learn(shared: &Arc<Shared>, peer: &Hello) {
    if !peer.first_release || shared.identity.read().first_release {
        return;
    }
    let log = shared.raft.status();
    if shared.apply.digest() != 0 || log.commit > shared.apply.applied().max(log.base_index) {
        return;
    }
    world::mark!("upgrade: a member learns that the first release began its log");
    let shared = shared.clone();
    // A failing disk ends the replica by itself.
    world::sync::spawn(async move { shared.identity.update(|own| own.first_release = true).await });
}

/// Checks that another member of the group reads the log as this one does.
pub(super) fn check(shared: &Shared, peer: &Hello) -> Result<(), String> {
    let (group, node) = (shared.options.group, peer.node);
    if shared.identity.read().first_release && !peer.first_release {
        return Err(format!(
            "if this lasts, replace node {node}; the first release began group {group}, and node \
             {node} does not know that"
        ));
    }
    Ok(())
}
