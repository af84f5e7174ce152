//! Introduces this start of this member to the other members, and gives a new member its vote.
//!
//! A new initial member votes only after every initial peer has recorded durably that it met this
//! node with this disk. Otherwise a member could acknowledge an entry, lose its volume, start again
//! with the same flags and an empty directory, and elect a leader without that entry.
//!
//! Until then the member acknowledges no entries either. Its log could still get lost without a
//! trace, because only [`Identity::bootstrapped`](crate::identity::Identity) distinguishes an
//! unused directory from one whose log is missing.

use super::change;
use super::handshake::link;
use crate::advice::{self, has_remedy};
use crate::identity::{Identity, IdentityError};
use crate::replica::CHANNEL;
use crate::replica::apply::events::Apply;
use crate::replica::consensus::events::Internal;
use crate::replica::net::wire::{Answer, Call, decode, encode};
use crate::replica::shared::Shared;
use raft_api::phrases::MEMBER_COMMAND;
use raft_protocol::{DiskId, Membership, NodeId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use world::clock::{now, sleep};
use world::log_backoff::LogBackoff;
use world::net::{CallError, Link};

/// Pause between two rounds of calls to the initial members that are still missing.
const MEET_PAUSE: Duration = Duration::from_millis(200);
/// Pause before a peer is asked again that has not recorded this start.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Pause before a peer is asked again that has recorded this start.
const RECHECK_PAUSE: Duration = Duration::from_secs(5);
/// A refusal is reported only after this many failed calls. The first refusals usually mean that
/// the record is not durable yet.
const QUIET_FAILURES: u32 = 2;
/// How often the list of members is looked at.
const MEMBERS_PAUSE: Duration = Duration::from_millis(250);
/// Deadline of one call.
const DEADLINE: Duration = Duration::from_secs(2);
/// The status of a member that has not met all others.
const NOT_BOOTSTRAPPED: &str = "start all members in --peers; not a voter yet: every initial member must be met once before the first vote";

/// The first membership of a group: all initial members, with the disks they had when they met.
pub(crate) fn initial_membership(own: &Identity) -> Membership {
    Membership {
        voters: own.initial.clone(),
        ..Membership::default()
    }
}

/// A link to every other initial member.
fn links(shared: &Arc<Shared>) -> impl Iterator<Item = (NodeId, Link)> {
    let own = shared.options.node;
    let others = shared.options.peers.iter();
    let others = others.filter(move |(node, _)| **node != own);
    others.map(|(node, address)| (*node, link(shared, *node, address)))
}

/// The tasks that announce this start, one for each other member, with the address. Dropping this
/// aborts them.
#[derive(Default)]
struct Announcing(BTreeMap<NodeId, (String, JoinHandle<()>)>);

impl Announcing {
    /// Begins with these members, and ends with all others.
    fn follow(&mut self, shared: &Arc<Shared>, members: BTreeMap<NodeId, String>) {
        self.0.retain(|node, (address, task)| {
            let stays = members.get(node) == Some(address);
            if !stays {
                task.abort();
                shared.standing.forget_refusal(*node);
            }
            stays
        });
        for (node, address) in members {
            self.0.entry(node).or_insert_with(|| {
                let link = link(shared, node, &address);
                let task = world::sync::spawn(announce_to(shared.clone(), node, link));
                (address, task)
            });
        }
    }
}

impl Drop for Announcing {
    fn drop(&mut self) {
        self.0.values().for_each(|(_, task)| task.abort());
    }
}

/// Why a peer has not recorded this start.
struct NotMet {
    why: String,
    /// The peer was reached and refused.
    refused: bool,
}

/// Asks a peer to record this start of this disk. Returns the peer's disk.
async fn meet(link: &Link, node: NodeId, disk: DiskId) -> Result<DiskId, NotMet> {
    let body = encode(&Call::Meet { disk });
    let body = match link.call(CHANNEL, body, DEADLINE).await {
        Ok(body) => body,
        Err(CallError::Refused { reason: why, .. }) if has_remedy(&why) => {
            return Err(NotMet { why, refused: true });
        }
        Err(error) => {
            return Err(NotMet {
                refused: matches!(error, CallError::Refused { .. }),
                why: error.to_string(),
            });
        }
    };
    let (why, refused) = match decode::<Answer>(&body) {
        Ok(Answer::Met { disk }) => return Ok(disk),
        Ok(Answer::Refused(reason)) => (reason, true),
        Ok(_) => ("an answer to another request".to_owned(), false),
        Err(reason) => (reason, false),
    };
    let why = match has_remedy(&why) {
        true => why,
        false => format!("node {node}: {why}"),
    };
    Err(NotMet { why, refused })
}

/// Makes every peer record this start, as soon as it can be reached. Only peers that know of a
/// later start can recognise an older image of this disk, so this does not wait for other messages
/// to a peer.
///
/// Continues to ask. If a copy of this disk is started elsewhere, the peers refuse this replica
/// from then on, and its status has to say so. A leader also tells new members that they are
/// members.
pub(crate) async fn announce(shared: Arc<Shared>) {
    // Until then, `meet_all` calls the peers.
    while !shared.identity.read().bootstrapped {
        sleep(RETRY_PAUSE).await;
    }
    let mut announcing = Announcing::default();
    loop {
        announcing.follow(&shared, shared.members.others());
        sleep(MEMBERS_PAUSE).await;
    }
}

async fn announce_to(shared: Arc<Shared>, node: NodeId, link: Link) {
    let disk = shared.identity.read().disk;
    let mut warnings = LogBackoff::default();
    let mut failures = 0u32;
    loop {
        let Err(NotMet { why, refused }) = meet(&link, node, disk).await else {
            shared.standing.forget_refusal(node);
            warnings.over();
            failures = 0;
            sleep(RECHECK_PAUSE).await;
            continue;
        };
        if !refused {
            // A peer that cannot be reached does not refuse anything.
            shared.standing.forget_refusal(node);
            failures = 0;
        }
        failures += 1;
        shared.members.heard_refusal(&why);
        change::admit(&shared, node).await;
        if refused && failures > QUIET_FAILURES {
            if warnings.is_due(now()) {
                tracing::warn!(
                    group = shared.options.group,
                    node = shared.options.node,
                    "a peer refuses this server: {why}"
                );
            }
            shared.standing.note_refusal(node, why);
        } else {
            tracing::debug!(node, why, "a peer has not recorded this start");
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Meets every initial member, then gives this node its vote.
pub(crate) fn bootstrap(
    shared: Arc<Shared>,
) -> impl Future<Output = Result<(), IdentityError>> + Send + 'static {
    // At once, and not when the future is first polled: the status must never claim that this node
    // votes.
    let joins = shared.options.node == 0;
    let in_flags = shared.identity.read().id();
    let reason = match (joins, in_flags) {
        (false, _) => NOT_BOOTSTRAPPED.to_owned(),
        (true, 0) => {
            format!("admit it with `{MEMBER_COMMAND} add` or `replace`; it is no member yet")
        }
        (true, founder) => advice::emptied(shared.options.group, founder),
    };
    shared.standing.set_not_voting(Some(reason));
    async move {
        if joins {
            return std::future::pending().await;
        }
        let members = meet_all(&shared).await;
        shared
            .identity
            .update(|identity| {
                if identity.bootstrapped {
                    return; // The group has admitted this server meanwhile.
                }
                for (node, disk) in &members {
                    if *node != identity.node {
                        identity.met.insert(*node, *disk);
                    }
                }
                identity.initial = members;
                identity.bootstrapped = true;
            })
            .await?;
        shared.standing.set_not_voting(None);
        tracing::info!(
            group = shared.options.group,
            node = shared.options.node,
            "met all initial members: may vote"
        );
        let membership = initial_membership(&shared.identity.read());
        shared.apply.send(Apply::Membership(membership.clone()));
        shared.raft.notify(Internal::Bootstrapped(membership));
        Ok(())
    }
}

/// Calls all initial members until each has recorded this node. Returns the disks of all, this one
/// included.
async fn meet_all(shared: &Arc<Shared>) -> BTreeMap<NodeId, DiskId> {
    let own = shared.identity.read().clone();
    let mut members = BTreeMap::from([(own.node, own.disk)]);
    let links: BTreeMap<NodeId, _> = links(shared).collect();
    // Logged when the missing members change, and otherwise after twice as many rounds each time.
    let (mut round, mut next_report, mut reported) = (0u64, 0u64, Vec::new());
    loop {
        round += 1;
        let mut missing = BTreeMap::new();
        for (node, link) in &links {
            if members.contains_key(node) {
                continue;
            }
            match meet(link, *node, own.disk).await {
                Ok(disk) => {
                    members.insert(*node, disk);
                }
                Err(NotMet { why, .. }) => {
                    missing.insert(*node, why);
                }
            }
        }
        if missing.is_empty() {
            return members;
        }
        let (waits_for, why): (Vec<NodeId>, Vec<String>) = missing.into_iter().unzip();
        let remedy = why.iter().find(|why| has_remedy(why)).cloned();
        let why = remedy.clone().unwrap_or_else(|| why.join("; "));
        // All members start at about the same time, so the first round is not worth a message.
        if round > 1 && (waits_for != reported || round >= next_report) {
            tracing::info!(
                group = own.group,
                node = own.node,
                ?waits_for,
                "not born yet: {why}"
            );
            (reported, next_report) = (waits_for, round * 2);
        }
        world::mark!("birth: it waits for a member");
        shared
            .standing
            .set_not_voting(remedy.or(Some(format!("{NOT_BOOTSTRAPPED}; {why}"))));
        sleep(MEET_PAUSE).await;
    }
}
