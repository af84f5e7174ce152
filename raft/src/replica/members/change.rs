//! Changes of the members, and how a server becomes one.
//!
//! ```text
//!  operator          leader                              new server, with an empty directory
//!     │── Add ────────▶│── Describe ─────────────────────────▶│
//!     │                │◀──────────────────────── its disk ───│
//!     │                │ commits the admission: disk → number │
//!     │◀── number ─────│                                      │
//!     │                │── Admit ────────────────────────────▶│ records it durably, starts again
//!     │                │── log, snapshot ────────────────────▶│
//! ```
//!
//! A server is contacted only after its admission is committed. Otherwise another leader could give
//! the same number to another disk.

use super::handshake::{check_cluster, check_release, hello, name};
use super::roster::CATCHING_UP;
use crate::identity::Later;
use crate::replica::CHANNEL;
use crate::replica::consensus::events::Event;
use crate::replica::error::{ChangeError, Fatal};
use crate::replica::net::wire::{Admission, Answer, Call, decode, encode};
use crate::replica::shared::Shared;
use bytes::Bytes;
use raft_api::phrases::MEMBER_COMMAND;
use raft_api::{Goal, MemberChange};
use raft_protocol::{Change, ChangeRefusal, DiskId, Membership, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use world::Boxed;
use world::clock::Retry;
use world::net::{CallError, Hello, Link};

/// Longest address of a member, in bytes. The addresses of all members have to fit into the header
/// of a log segment.
const MAX_ADDRESS: usize = 128;
/// Time for a server to say who it is. An operator's request waits for it.
const DESCRIBE: Duration = Duration::from_millis(700);
/// Time for the first lookup of its name, before that.
const LOOKUP: Duration = Duration::from_secs(6);
/// Time for a new server to begin to listen.
const STARTING: Duration = Duration::from_secs(1);
/// Pause between two attempts to reach one.
const STARTING_PAUSE: Duration = Duration::from_millis(100);
/// Time for a server to record its admission.
const ADMIT: Duration = Duration::from_secs(2);

/// Changes the members on behalf of an operator. Returns the member that the change concerns, once
/// the change is committed. `seen`: the disk to add, and the index of the members, as its author
/// has seen them.
pub(crate) fn change(
    shared: &Arc<Shared>,
    change: MemberChange,
    seen: Option<(DiskId, (u64, u64))>,
) -> Boxed<'_, Result<NodeId, ChangeError>> {
    Box::pin(async move {
        let (leader, _) = shared.raft.leader();
        if leader != Some(shared.options.node) {
            return Err(ChangeError::NotLeader { leader });
        }
        if shared.members.is_catching_up() {
            return Err(ChangeError::Refused(CATCHING_UP.to_owned()));
        }
        let change = match change {
            MemberChange::Add { address, goal } => addition(shared, address, goal)
                .await
                .map_err(ChangeError::Refused)?,
            MemberChange::Promote(learner) => Change::SetGoal {
                learner,
                goal: Some(Goal::Vote),
            },
            MemberChange::Remove(node) => Change::Remove(node),
            MemberChange::RemoveLearner(node) => Change::RemoveLearner(node),
        };
        let change = match (seen, &change) {
            (Some((expected, _)), Change::Add { disk, address, .. }) if *disk != expected => {
                return Err(ChangeError::Refused(format!("{address} has another disk")));
            }
            // A forced recovery may have cut the log, so its indexes say nothing.
            (Some((_, (era, _))), _) if era != shared.members.era() => {
                return Err(ChangeError::Refused("the group was recovered since".into()));
            }
            (Some((_, (_, index))), _) => Change::Since(index, Box::new(change)),
            (None, _) => change,
        };
        let (done, result) = oneshot::channel();
        match shared.raft.ask(Event::Change { change, done }).await {
            true => result.await.unwrap_or(Err(ChangeError::Stopped)),
            false => Err(ChangeError::Stopped),
        }
    })
}

/// Asks the server at an address for its disk, and checks that it can become a member.
async fn addition(
    shared: &Arc<Shared>,
    address: Option<String>,
    goal: Option<Goal>,
) -> Result<Change, String> {
    let address = match (address, goal) {
        (Some(address), _) => address,
        (None, Some(Goal::Replace(old))) => shared.members.address(old).ok_or_else(|| {
            let known = shared.members.known().membership.members();
            let members: Vec<String> = known.iter().map(NodeId::to_string).collect();
            match known.contains(&old) {
                true => {
                    format!("the address of node {old} is not known: name that of the new server")
                }
                false => format!(
                    "node {old} is no member of the group; expected one of {}",
                    members.join(", ")
                ),
            }
        })?,
        (None, _) => return Err("expected the address of the new server".to_owned()),
    };
    world::net::address::check_address(&address)?;
    if address.len() > MAX_ADDRESS {
        return Err(format!(
            "the address of a member has {} bytes: at most {MAX_ADDRESS} are allowed",
            address.len()
        ));
    }
    let disk = match address == shared.members.own_address() {
        // A repeated command can meet the new member as the leader.
        true => shared.identity.read().disk,
        false => disk_at(shared, &address).await?,
    };
    if let Some(Goal::Replace(old)) = goal {
        let membership = shared.members.known().membership.clone();
        check_replacement(shared, &membership, old, disk, &address)?;
    }
    Ok(Change::Add {
        disk,
        address,
        goal,
    })
}

/// Checks that the server with this disk, at this address, takes the place of `old`, or has taken
/// it: to repeat the request is safe. The log would confirm any voter's disk, and replace nobody.
fn check_replacement(
    shared: &Shared,
    membership: &Membership,
    old: NodeId,
    disk: DiskId,
    address: &str,
) -> Result<(), String> {
    let group = shared.options.group;
    let votes = |node: NodeId| membership.voters.contains_key(&node);
    let has_left = !votes(old) && old < membership.next_number();
    let is_initial = |node: NodeId| shared.identity.read().initial.contains_key(&node);
    match membership.with_disk(disk) {
        Some(node) if node == old => Err(format!(
            "node {old} runs at {address} with its data, so nothing was replaced: name a new server \
             with --with, or start this one with an empty directory first"
        )),
        Some(node) if votes(node) && (!has_left || is_initial(node)) => Err(format!(
            "{address} is node {node} of group {group} already, so nothing was replaced: expected a \
             server with an empty directory"
        )),
        None if has_left && !membership.is_member(old) => {
            let is_there =
                |node: &&NodeId| shared.members.address(**node).as_deref() == Some(address);
            let command = match membership.voters.keys().find(is_there) {
                Some(node) => format!("replace {group} {node}"),
                None => format!("add {group} {address}"),
            };
            Err(format!(
                "run `{MEMBER_COMMAND} {command}`: node {old} is no member of group {group} \
                 any more"
            ))
        }
        _ => Ok(()),
    }
}

/// The disk of the server at an address, if that is a member's or an empty one.
async fn disk_at(shared: &Arc<Shared>, address: &str) -> Result<DiskId, String> {
    let answer = ask_for_disk(shared, address).await;
    let answer = answer.map_err(|error| error.to_string())?;
    let Ok(Answer::Described { disk, member }) = decode(&answer) else {
        return Err(format!("{address} runs a version that cannot join a group"));
    };
    let known = shared.members.known().membership.with_disk(disk);
    if let Some(member) = member
        && known.is_none()
    {
        return Err(format!(
            "{address} has the data of node {member}: a new member starts with an empty directory"
        ));
    }
    Ok(disk)
}

/// Asks the server at an address who it is. An operator may have started it a moment ago.
async fn ask_for_disk(shared: &Arc<Shared>, address: &str) -> Result<Bytes, CallError> {
    let retry = Retry::every(STARTING_PAUSE).within(STARTING);
    loop {
        let link = link_to_disk(shared, address, None);
        link.look_up(LOOKUP).await;
        let answer = link.call(CHANNEL, encode(&Call::Describe), DESCRIBE).await;
        match answer {
            Err(CallError::NotSent { .. }) if retry.again().await => {}
            answer => return answer,
        }
    }
}

/// A link to a server that may have no number yet. It accepts only this disk, if one is given.
fn link_to_disk(shared: &Arc<Shared>, address: &str, disk: Option<DiskId>) -> Link {
    let (introduce, judge) = (shared.clone(), shared.clone());
    let group = shared.options.group;
    let check = move |peer: &Hello| {
        check_cluster(&judge.identity.read(), peer)?;
        match disk {
            _ if peer.group != Some(group) => Err(format!(
                "expected a server that is started for group {group}, found {}",
                name(peer)
            )),
            Some(disk) if disk != peer.disk => Err("another disk is there".to_owned()),
            _ => check_build(&judge, peer),
        }
    };
    Link::new(
        address,
        shared.options.limits.clone(),
        Arc::new(move || hello(&introduce, None)),
        Arc::new(check),
    )
}

/// Refuses a server whose build is too old for the group. It could store the log, and so get a vote
/// and take the place of a sound member, before it stops at an entry that it cannot apply.
fn check_build(shared: &Shared, peer: &Hello) -> Result<(), String> {
    check_release(shared, peer)?;
    let level = shared.apply.level();
    match peer.level >= level {
        true => Ok(()),
        false => Err(format!(
            "the server runs an older build, which reads feature levels up to {}: expected a build \
             that reads level {level}",
            peer.level
        )),
    }
}

/// Tells a learner that it is one, if this node leads and the admission is committed.
pub(crate) async fn admit(shared: &Arc<Shared>, node: NodeId) {
    let known = shared.members.known().clone();
    let Some(disk) = known.membership.learners.get(&node) else {
        return;
    };
    let Some(address) = shared.members.address(node) else {
        return;
    };
    if !known.committed || !shared.is_leader() {
        return;
    }
    let mut addresses = shared.members.others();
    addresses.insert(shared.options.node, shared.members.own_address().to_owned());
    let admission = Admission {
        disk: *disk,
        node,
        initial: shared.identity.read().initial.clone(),
        addresses,
        era: known.membership.era,
    };
    world::observe(shared.site, world::Event::Admit { node });
    let link = link_to_disk(shared, &address, Some(*disk));
    let answer = link.call(CHANNEL, encode(&Call::Admit(admission)), ADMIT);
    match answer.await {
        Ok(_) => tracing::info!(group = shared.options.group, node, address, "admitted"),
        Err(error) => tracing::debug!(node, %error, "not admitted yet"),
    }
}

/// Answers [`Call::Describe`].
pub(crate) fn describe(shared: &Shared) -> Answer {
    let own = shared.identity.read();
    Answer::Described {
        disk: own.disk,
        member: own.bootstrapped.then_some(own.node),
    }
}

/// Answers [`Call::Admit`]: becomes a member. From then on this server votes and acknowledges under
/// its new number, so that is durable first. The replica ends, to start again.
pub(crate) async fn admitted(shared: &Arc<Shared>, admission: Admission) -> Answer {
    let node = admission.node;
    let recorded = shared.identity.update(|own| {
        if own.disk != admission.disk || own.bootstrapped {
            return;
        }
        own.later = Later {
            id: Some(own.id()),
            changed: true,
            era: admission.era,
            addresses: admission.addresses,
            controllers: std::mem::take(&mut own.later.controllers),
        };
        own.node = node;
        own.initial = admission.initial;
        own.bootstrapped = true;
    });
    if let Err(error) = recorded.await {
        return Answer::Refused(error.to_string());
    }
    let own = shared.identity.read().clone();
    if (own.disk, own.node) != (admission.disk, node) {
        return Answer::Refused(format!(
            "this is node {} with disk {:032x}",
            own.node, own.disk
        ));
    }
    if shared.options.node != node {
        world::mark!("members: a new member starts");
        shared.lifecycle.stop_with(Fatal::Admitted(node));
    }
    Answer::Admitted
}

/// Says why a change was refused.
pub(crate) fn explain(
    refusal: ChangeRefusal,
    group: u64,
    progress: &BTreeMap<NodeId, (u64, Option<Duration>)>,
) -> ChangeError {
    let silent = |nodes: BTreeSet<NodeId>| {
        let nodes = nodes.into_iter().map(|node| match progress.get(&node) {
            Some((behind, Some(silent))) if *silent < Duration::from_secs(1) => {
                format!("node {node} lacks {behind} entries")
            }
            Some((_, Some(silent))) => {
                format!("node {node} was last heard {} s ago", silent.as_secs())
            }
            _ => format!("node {node} has not been heard by this leader"),
        });
        nodes.collect::<Vec<_>>().join(", ")
    };
    ChangeError::Refused(match refusal {
        ChangeRefusal::NotLeader(leader) => return ChangeError::NotLeader { leader },
        ChangeRefusal::Busy => return ChangeError::Busy,
        ChangeRefusal::NoMember(node) => format!("group {group} has no such member: node {node}"),
        ChangeRefusal::LastVoter => "it is the only member with a vote".to_owned(),
        ChangeRefusal::Votes(node) => format!(
            "node {node} has got a vote meanwhile: repeat the command to remove it all the same"
        ),
        ChangeRefusal::Outdated => format!("the members of group {group} have changed meanwhile"),
        ChangeRefusal::TooMany => format!(
            "group {group} has {} members already, the most that are allowed",
            raft_protocol::MAX_MEMBERS
        ),
        ChangeRefusal::ReplacedBy(node) => format!("node {node} replaces it already"),
        ChangeRefusal::NoMajority(nodes) => format!(
            "start or replace the members that do not answer first: those that remain would not be a \
             majority that answers: {}",
            silent(nodes)
        ),
    })
}
