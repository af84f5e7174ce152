//! The hellos with which members introduce themselves to each other.
//!
//! A hello names a member, the disk that holds its data, and the current start of that disk. A
//! member that shows up with an emptied, copied or older disk may have forgotten its votes and
//! acknowledgements, so it is refused. For that, each member records the starts of the others
//! durably, and ignores a peer until then.

use super::{first_release, founder};
use crate::advice;
use crate::identity::{self, Identity, PeerCheck};
use crate::replica::error::Fatal;
use crate::replica::net::wire::Answer;
use crate::replica::shared::Shared;
use raft_protocol::{DiskId, NodeId};
use std::sync::Arc;
use world::net::{Hello, Link, TOO_OLD};

/// A link to another member of the group.
pub(crate) fn link(shared: &Arc<Shared>, to: NodeId, address: &str) -> Link {
    let group = shared.options.group;
    let (introduce, judge) = (shared.clone(), shared.clone());
    Link::new(
        address,
        shared.options.limits.clone(),
        Arc::new(move || hello(&introduce, Some((group, to)))),
        Arc::new(move |hello: &Hello| check(&judge, to, hello)),
    )
}

/// This member's hello. `to` is the group and node that the caller expects at the other end, if
/// any.
pub(crate) fn hello(shared: &Shared, to: Option<(u64, u64)>) -> Hello {
    let next = shared.members.known().membership.next;
    let (era, registered) = (shared.members.era(), shared.members.is_registered());
    let identity = shared.identity.read();
    Hello {
        cluster: identity.cluster,
        group: Some(identity.group),
        node: identity.node,
        disk: identity.disk,
        boot: identity.boot,
        nonce: identity.nonce,
        to,
        before: identity.before.clone(),
        level: shared.options.level,
        address: shared.members.own_address().to_owned(),
        era,
        next,
        registered,
        first_release: identity.first_release,
        ..Hello::client()
    }
}

pub(crate) fn check_cluster(own: &Identity, peer: &Hello) -> Result<(), String> {
    match (own.cluster, peer.cluster) {
        (Some(ours), Some(theirs)) if ours != theirs => Err(format!(
            "this server belongs to cluster {ours:032x}, the caller to cluster {theirs:032x}"
        )),
        _ => Ok(()),
    }
}

/// Refuses a member whose program is older than the previous release. Only the programs count: a
/// member whose own state is at a low level needs a leader of that release all the same.
pub(super) fn check_release(shared: &Shared, peer: &Hello) -> Result<(), String> {
    let least = shared.options.least_peer_level();
    match peer.level >= least {
        true => Ok(()),
        false => Err(format!(
            "{} runs a program that reads feature levels up to {}, and {} needs one that reads \
             level {least}: {TOO_OLD}",
            name(peer),
            peer.level,
            identity::name_of(shared.options.group, shared.options.node)
        )),
    }
}

/// Who has sent a hello, in words.
pub(crate) fn name(peer: &Hello) -> String {
    match peer.group {
        Some(group) => identity::name_of(group, peer.node),
        None => "a client".to_owned(),
    }
}

/// Takes in that the group has come to this era. If that is later than this member's, it ends, with
/// the reason. A member that waits to be admitted has no era.
pub(crate) fn continued_in(shared: &Shared, era: u64) -> Result<(), String> {
    let own = shared.members.era();
    let own = shared.identity.read().bootstrapped.then_some(own);
    if own.is_none_or(|own| era <= own) {
        return Ok(());
    }
    world::mark!("members: the group has continued without this one");
    let group = shared.options.group;
    let error = Fatal::LeftBehind { group, era };
    let reason = error.to_string();
    shared.lifecycle.fail(error);
    Err(reason)
}

/// Checks the hello that comes back on a link to member `node`. Records nothing: [`welcome`] does
/// that, when the peer connects to this member.
pub(crate) fn check(shared: &Shared, node: NodeId, peer: &Hello) -> Result<(), String> {
    check_cluster(&shared.identity.read(), peer)?;
    if peer.group == Some(shared.options.group) {
        continued_in(shared, peer.era)?;
    }
    let mut own = shared.identity.read().clone();
    if (peer.group, peer.node) != (Some(own.group), node) {
        return Err(format!(
            "expected node {node} of group {}, found {} there",
            own.group,
            name(peer)
        ));
    }
    let judged = own.check_peer(node, peer.disk, peer.boot, peer.nonce, &peer.before);
    match judged {
        PeerCheck::Refused(reason) => Err(reason),
        PeerCheck::Known | PeerCheck::Updated => {
            check_release(shared, peer)?;
            shared.members.note_level(node, peer.level);
            first_release::check(shared, peer)
        }
    }
}

/// Checks the hello of a connection to this server. The answer is this member's own hello.
///
/// If the caller is a member of the same group, its start is recorded in the background. Until that
/// is durable, [`on_record`] keeps its messages out.
pub(crate) fn welcome(shared: &Arc<Shared>, peer: &Hello) -> Result<Hello, String> {
    let own_group = shared.options.group;
    let own_node = shared.options.node;
    founder::check(shared, peer)?;
    check_cluster(&shared.identity.read(), peer)?;
    check_certificate(shared, peer)?;
    if is_left_behind(shared, peer) {
        // The hello tells it, and it ends.
        return Ok(hello(shared, None));
    }
    if let Some((group, node)) = peer.to
        && (group, node) != (own_group, own_node)
    {
        // The flags of an emptied server name the first members, who may all have been replaced.
        let is_successor = group == own_group && shared.members.known().has_left(node);
        if is_successor && peer.group == Some(own_group) && peer.node != 0 {
            shared.members.judge_member(peer)?;
        }
        return Err(format!(
            "the caller looks for node {node} of group {group}; this is node {own_node} of \
             group {own_group}"
        ));
    }
    // A leader that admits this server does not look for a number, and is not recorded.
    let admits = peer.to.is_none() && !shared.identity.read().bootstrapped;
    if peer.group == Some(own_group) && peer.node != 0 && !admits && !asks_itself(shared, peer) {
        check_release(shared, peer)?;
        shared.members.judge_member(peer)?;
        // Checked on a copy, because only what is durable may be in the identity.
        let mut judged = shared.identity.read().clone();
        match judged.check_peer(peer.node, peer.disk, peer.boot, peer.nonce, &peer.before) {
            PeerCheck::Known => {}
            PeerCheck::Refused(reason) => return Err(reason),
            PeerCheck::Updated => record(shared, peer),
        }
        first_release::learn(shared, peer);
        first_release::check(shared, peer)?;
        shared.members.note_address(peer);
    }
    Ok(hello(shared, None))
}

/// Checks that a member's certificate is that of the server at the address which is known for its
/// number. The address in the hello is only what the member says of itself.
fn check_certificate(shared: &Shared, peer: &Hello) -> Result<(), String> {
    let is_member = peer.group == Some(shared.options.group) && peer.node != 0;
    let Some(certificate) = peer.origin.certificate.as_ref().filter(|_| is_member) else {
        return Ok(());
    };
    let known = shared.members.address(peer.node);
    let checked = certificate.check_server(peer.group, known.as_deref());
    checked.map_err(|why| {
        format!(
            "the caller says that it is {}, but {why}. A member that moves needs a certificate for \
             its old address and its new one",
            name(peer)
        )
    })
}

/// Whether this server asks who is at an address, which is another spelling of its own.
fn asks_itself(shared: &Shared, peer: &Hello) -> bool {
    let own = shared.identity.read();
    peer.to.is_none() && (peer.disk, peer.boot, peer.nonce) == (own.disk, own.boot, own.nonce)
}

/// Records a new start of a peer in the background.
fn record(shared: &Arc<Shared>, peer: &Hello) {
    if shared.identity.read().boots.contains_key(&peer.disk) {
        tracing::info!(
            group = shared.options.group,
            node = shared.options.node,
            boot = peer.boot,
            "node {} has started again, or a copy of its directory has",
            peer.node
        );
    }
    let (shared, peer) = (shared.clone(), peer.clone());
    let membership = shared.members.known().membership.clone();
    let in_flags = shared.options.peers.contains_key(&peer.node);
    world::sync::spawn(async move {
        let saved = shared.identity.update(|own| {
            own.check_peer(peer.node, peer.disk, peer.boot, peer.nonce, &peer.before);
            if !in_flags && !peer.address.is_empty() {
                let next = membership.next_number();
                let addresses = &mut own.later.addresses;
                addresses.retain(|node, _| *node >= next || membership.is_member(*node));
                addresses.insert(peer.node, peer.address);
            }
        });
        if let Err(error) = saved.await {
            // A failing disk ends the replica by itself.
            tracing::debug!(%error, "cannot record a peer");
        }
    });
}

/// Whether the caller is a member of an earlier era: see
/// [`unsafe_recovery`](crate::replica::unsafe_recovery).
fn is_left_behind(shared: &Shared, peer: &Hello) -> bool {
    peer.group == Some(shared.options.group) && peer.node != 0 && peer.era < shared.members.era()
}

/// Whether this start of a member's disk is recorded durably. Messages of others are ignored.
pub(crate) fn on_record(shared: &Shared, peer: &Hello) -> bool {
    if is_left_behind(shared, peer) {
        return false;
    }
    let own = shared.identity.read();
    peer.group == Some(own.group)
        && own.met.get(&peer.node) == Some(&peer.disk)
        && own.boots.get(&peer.disk) == Some(&(peer.boot, peer.nonce))
}

/// Answers [`Call::Meet`](crate::replica::net::wire::Call::Meet): yes once this start of the
/// caller's disk is recorded durably. It is not enough that the disk is known from an earlier
/// start. The caller would stop asking, and if this member then lost power, nobody would know of
/// the new start.
pub(crate) fn met(shared: &Shared, peer: &Hello, disk: DiskId) -> Answer {
    if is_left_behind(shared, peer) {
        let (group, era) = (shared.options.group, shared.members.era());
        return Answer::Refused(Fatal::LeftBehind { group, era }.to_string());
    }
    let recorded = on_record(shared, peer);
    let own = shared.identity.read();
    match own.met.get(&peer.node) {
        Some(known) if *known != disk => Answer::Refused(advice::emptied(own.group, peer.node)),
        // This connection is older than a later start of the same disk.
        Some(_) if is_past(&own, peer) => Answer::Refused(shut_out(own.group, peer)),
        Some(_) if recorded => Answer::Met { disk: own.disk },
        _ => Answer::Refused("not recorded yet: call again".into()),
    }
}

/// Whether a later start of the caller's disk is recorded.
fn is_past(own: &Identity, peer: &Hello) -> bool {
    let known = own.boots.get(&peer.disk);
    known.is_some_and(|(boot, _)| *boot > peer.boot)
}

fn shut_out(group: u64, peer: &Hello) -> String {
    let reason = format!(
        "node {} was met in a later start of its disk than its boot {}; a copy of its directory was started, \
         or this is one",
        peer.node, peer.boot
    );
    advice::outdated(group, peer.node, &reason)
}
