//! The members of the group: who they are, and where they are reached.

use super::identity_file::IdentityFile;
use crate::advice;
use crate::replica::options::Options;
use raft_api::{Goal, Member, MemberKind};
use raft_protocol::{Core, DiskId, Index, Membership, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::net::Hello;
use world::sync::lock;

/// The status of a member that continued alone.
pub(crate) const CATCHING_UP: &str = "the group continued without a majority, and has not caught up with \
                                      what it had settled with others";
/// Most later members that a member knows only from their hellos.
const MAX_LATER: usize = 64;

/// The members by the newest entry of the log that names them.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Known {
    pub(crate) membership: Membership,
    /// The index of that entry; 0 for the initial members.
    pub(crate) index: Index,
    /// Whether it is committed.
    pub(crate) committed: bool,
    /// The commit index.
    pub(crate) commit: Index,
    /// From a leader, for each other member: the entries that it lacks, and the time since its last
    /// answer.
    pub(crate) progress: BTreeMap<NodeId, (u64, Option<Duration>)>,
}

impl Known {
    /// The members as a core knows them. `tick` is the length of its ticks.
    pub(crate) fn of(core: &Core, tick: Duration) -> Known {
        let status = core.status();
        let progress = |(node, matched): &(u64, u64)| {
            let silent = core.silent(*node).map(|ticks| tick * ticks);
            (*node, (status.last_index - matched, silent))
        };
        Known {
            membership: core.membership().clone(),
            index: core.membership_index(),
            committed: status.commit >= core.membership_index(),
            commit: status.commit,
            progress: status.matched.iter().map(progress).collect(),
        }
    }

    /// Whether this number was given to a member that was removed since, for certain.
    pub(crate) fn has_left(&self, node: NodeId) -> bool {
        let changed = self.membership.next > 0 && self.committed;
        changed && node < self.membership.next && !self.membership.is_member(node)
    }
}

/// Who the members are and where, from the log, the flags, the identity and their own hellos.
pub(crate) struct Roster {
    options: Arc<Options>,
    identity: Arc<IdentityFile>,
    own_address: String,
    known: Mutex<Known>,
    /// The highest feature levels that the other members' builds can read, as they said when they
    /// were last reached.
    levels: Mutex<BTreeMap<NodeId, u32>>,
    /// The addresses of members whose hellos say that their own logs name them.
    registered: Mutex<BTreeMap<NodeId, String>>,
    /// If this member was removed: the latest that its log or others have said of the group.
    successors: Mutex<Option<Successors>>,
}

/// The voters of a group that has removed this member, and an index at which they were in force.
type Successors = (Index, BTreeMap<NodeId, String>);

/// How the refusal of a member whose removal is committed begins. The index of an entry follows.
fn removed_by_entry(group: u64, node: NodeId) -> String {
    format!(
        "node {node} can be stopped, and its directory deleted; it was removed from group {group} \
         by entry "
    )
}

impl Roster {
    pub(crate) fn new(options: Arc<Options>, identity: Arc<IdentityFile>, core: &Core) -> Roster {
        let own_address = options.peers.get(&identity.read().id()).cloned();
        Roster {
            own_address: own_address.unwrap_or_default(),
            known: Mutex::new(Known::of(core, options.tick)),
            levels: Mutex::default(),
            registered: Mutex::default(),
            successors: Mutex::default(),
            options,
            identity,
        }
    }

    /// The members by the log. They are locked until the result is dropped.
    pub(crate) fn known(&self) -> impl Deref<Target = Known> {
        lock(&self.known)
    }

    /// Takes in what the log says now.
    pub(crate) fn publish(&self, known: Known) {
        let was_removed = self.is_removed();
        let left_at = known.has_left(self.options.node).then_some(known.index);
        *lock(&self.known) = known;
        // Its log may still get the next change, and never hear that this one is committed too.
        if let Some(index) = left_at {
            self.note_successors(index, self.voters());
        }
        self.log_removal(was_removed);
    }

    /// Takes in who was a member at a committed index. One that is away when it is removed never
    /// gets that entry. Numbers do not return, so it is enough that later members lack its own.
    pub(crate) fn heard_of(
        &self,
        era: u64,
        index: Index,
        members: &BTreeSet<NodeId>,
        voters: BTreeMap<NodeId, String>,
    ) {
        let (node, was_removed) = (self.options.node, self.is_removed());
        let is_later = {
            let known = lock(&self.known);
            let is_news = match known.membership.is_member(node) {
                true => known.index < index,
                // Its log may end with its removal, and not say that this is committed.
                false => was_removed || node < known.membership.next && known.index <= index,
            };
            is_news && known.membership.era == era
        };
        if is_later && !members.contains(&node) {
            self.note_successors(index, voters);
            self.log_removal(was_removed);
        }
    }

    /// Takes in why a peer refuses this member. A learner may have too little of the log to know
    /// its cluster or its own admission, and so cannot conclude its removal from a list of members.
    pub(super) fn heard_refusal(&self, why: &str) {
        let node = self.options.node;
        let has_vote = {
            let membership = &lock(&self.known).membership;
            membership.voters.contains_key(&node) || membership.outgoing.contains_key(&node)
        };
        let said = why.split_once(&removed_by_entry(self.options.group, node));
        let digits = said.and_then(|(_, rest)| rest.split(|c: char| !c.is_ascii_digit()).next());
        if let Some(index) = digits.and_then(|digits| digits.parse().ok())
            && !has_vote
            && !self.is_removed()
        {
            self.note_successors(index, self.voters());
            self.log_removal(false);
        }
    }

    /// Takes in voters who are in force at a committed index, unless it knows later ones.
    fn note_successors(&self, index: Index, voters: BTreeMap<NodeId, String>) {
        let mut known = lock(&self.successors);
        if known.as_ref().is_none_or(|(at, _)| *at <= index) {
            *known = Some((index, voters));
        }
    }

    fn is_removed(&self) -> bool {
        let has_left = lock(&self.known).has_left(self.options.node);
        has_left || lock(&self.successors).is_some()
    }

    fn log_removal(&self, was_removed: bool) {
        if !was_removed && let Some(why) = self.removal() {
            tracing::warn!(
                group = self.options.group,
                node = self.options.node,
                "{why}"
            );
        }
    }

    /// `None` unless the removal of this member is committed.
    pub(crate) fn successors(&self) -> Option<Successors> {
        let told = lock(&self.successors).clone();
        let index = lock(&self.known).index;
        told.or_else(|| self.is_removed().then(|| (index, self.voters())))
    }

    /// That, in words.
    pub(crate) fn removal(&self) -> Option<String> {
        let (index, voters) = self.successors()?;
        Some(format!(
            "this server can be stopped, and its directory deleted; it was removed from the group by \
             entry {index}, and the group is now at {}",
            Vec::from_iter(voters.into_values()).join(", ")
        ))
    }

    /// Where the others reach this member.
    pub(super) fn own_address(&self) -> &str {
        &self.own_address
    }

    /// Where a member is reached, as far as this node knows. The log knows best; then come the
    /// flags, then what members have said themselves.
    pub(crate) fn address(&self, node: NodeId) -> Option<String> {
        let (disk, logged) = {
            let Known {
                membership,
                committed,
                ..
            } = &*lock(&self.known);
            let disk = membership.disk(node).filter(|_| !committed);
            (disk, membership.addresses.get(&node).cloned())
        };
        // An entry that is not committed may name another server than the one that got this number.
        let is_other = |met: &DiskId| disk.is_some_and(|disk| disk != *met);
        let is_other = self.identity.read().met.get(&node).is_some_and(is_other);
        if logged.is_some() && !is_other {
            return logged;
        }
        if node == self.options.node {
            return Some(self.own_address.clone());
        }
        let said = || self.identity.read().later.addresses.get(&node).cloned();
        self.options.peers.get(&node).cloned().or_else(said)
    }

    /// Whether this node runs at the address that its log names for it.
    pub(crate) fn is_registered(&self) -> bool {
        let known = lock(&self.known);
        known.membership.addresses.get(&self.options.node) == Some(&self.own_address)
    }

    /// Takes in where a member says that it is. This node's log may lack the entry by which it has
    /// moved, and could not get that from a leader or candidate which it cannot answer.
    pub(crate) fn note_address(&self, peer: &Hello) {
        let members = lock(&self.known).membership.members();
        let mut registered = lock(&self.registered);
        registered.insert(peer.node, peer.address.clone());
        registered
            .retain(|node, _| members.contains(node) && (*node != peer.node || peer.registered));
    }

    /// Era, and an index at which the membership in force was committed. `None` unless this node
    /// has committed the first entry of its leadership, at `leads_from`, and that membership.
    ///
    /// It is the commit index, which the first entry of a leader's term puts above that of every
    /// earlier leader. The index of the membership's entry would not do: once that is compacted,
    /// members know it differently.
    pub(crate) fn committed_membership(&self, leads_from: Index) -> Option<(u64, Index)> {
        let known = lock(&self.known);
        let is_settled = known.committed && known.commit >= leads_from;
        is_settled.then_some((known.membership.era, known.commit))
    }

    /// The highest feature level that the builds of all members can read; 0 if one of them was not
    /// reached yet.
    pub(crate) fn common_level(&self) -> u32 {
        self.lowest_level(0)
    }

    /// The lowest of the feature levels that the members' builds can read. A member that was not
    /// reached yet counts as `unreached`.
    pub(crate) fn lowest_level(&self, unreached: u32) -> u32 {
        let members = lock(&self.known).membership.members();
        let levels = lock(&self.levels);
        let level = |node: &NodeId| match *node == self.options.node {
            true => self.options.level,
            false => levels.get(node).copied().unwrap_or(unreached),
        };
        members.iter().map(level).min().unwrap_or(0)
    }

    /// Takes in the highest feature level that a member's build can read.
    pub(super) fn note_level(&self, node: NodeId, level: u32) {
        lock(&self.levels).insert(node, level);
    }

    /// The addresses of the voters, each once. Before the bootstrap those of the flags.
    pub(crate) fn voters(&self) -> BTreeMap<NodeId, String> {
        let membership = lock(&self.known).membership.clone();
        if membership.voters.is_empty() {
            return self.options.peers.clone();
        }
        let reached = |node| Some((node, self.address(node)?));
        let mut all: BTreeMap<_, _> = membership.voters.into_keys().filter_map(reached).collect();
        for (node, address) in membership.outgoing.into_keys().filter_map(reached) {
            // A member that is being replaced may have the address of its successor.
            if !all.values().any(|known| *known == address) {
                all.insert(node, address);
            }
        }
        all
    }

    /// The members with which this node keeps a connection, and their addresses: all that the log
    /// names, and those that lead or may lead although it does not name them: not yet, or not any
    /// more by an entry that may still be cut.
    pub(crate) fn others(&self) -> BTreeMap<NodeId, String> {
        let (membership, committed) = {
            let known = lock(&self.known);
            (known.membership.clone(), known.committed)
        };
        let next = membership.next_number();
        let mut nodes = membership.members();
        if membership.voters.is_empty() || !committed {
            nodes.extend(self.options.peers.keys());
        }
        let later = self.identity.read().later.addresses.clone();
        nodes.extend(later.into_keys().filter(|node| *node >= next || !committed));
        nodes.remove(&self.options.node);
        nodes.remove(&0);
        // The member that this one replaces was at the same address.
        let reached = |node| {
            let said = lock(&self.registered).get(&node).cloned();
            let address = said.or_else(|| self.address(node))?;
            (address != self.own_address).then_some((node, address))
        };
        nodes.into_iter().filter_map(reached).collect()
    }

    /// The era of the group, as far as this member knows. It rises each time that the group
    /// continues without a majority.
    pub(crate) fn era(&self) -> u64 {
        let in_log = lock(&self.known).membership.era;
        in_log.max(self.identity.read().later.era)
    }

    /// See [`Replica::is_catching_up`](crate::replica::Replica::is_catching_up).
    pub(crate) fn is_catching_up(&self) -> bool {
        let in_log = lock(&self.known).membership.era;
        in_log > self.identity.read().later.era
    }

    /// Whether a caller may take part in the consensus of this group: a member by the newest
    /// configuration here, with the disk that was admitted, or a later one. A node that lags must
    /// hear leaders that it does not know.
    pub(crate) fn judge_member(&self, peer: &Hello) -> Result<(), String> {
        let group = self.options.group;
        let known = lock(&self.known);
        let membership = &known.membership;
        let stranger = || {
            Err(format!(
                "node {} is not another member of group {group}",
                peer.node
            ))
        };
        if peer.node == self.options.node {
            return stranger();
        }
        if membership.voters.is_empty() {
            return match self.options.peers.contains_key(&peer.node) {
                true => Ok(()),
                false => stranger(),
            };
        }
        match membership.disk(peer.node) {
            Some(disk) if disk != peer.disk && known.committed => {
                Err(advice::emptied(group, peer.node))
            }
            Some(_) => Ok(()),
            None if known.has_left(peer.node) => {
                let copy = known.clone();
                drop(known);
                Err(self.former_member(peer, &copy))
            }
            // Its group gives numbers and has given this one, so it is no server with wrong flags.
            None if peer.node >= peer.next => stranger(),
            None => match self.has_room_for(peer.node) {
                true => Ok(()),
                false => Err(format!(
                    "too many members of group {group} are not known here yet"
                )),
            },
        }
    }

    /// What to do about a caller that has the number of a member that has left. It is that member,
    /// or a server that has the number from its flags because its directory was emptied.
    fn former_member(&self, peer: &Hello, known: &Known) -> String {
        let group = self.options.group;
        let first_disk = self.identity.read().initial.get(&peer.node).copied();
        if first_disk.is_none_or(|disk| disk == peer.disk) {
            return format!("{}{}", removed_by_entry(group, peer.node), known.index);
        }
        // The operator may have spelled the address in another way than the server's flags do.
        let said = self.identity.read().later.addresses.clone();
        let is_there = |node: &NodeId| {
            said.get(node) == Some(&peer.address)
                || self.address(*node).as_ref() == Some(&peer.address)
        };
        let successor = known.membership.voters.keys().copied().find(is_there);
        advice::emptied_again(group, peer.node, &peer.address, successor)
    }

    fn has_room_for(&self, node: NodeId) -> bool {
        let addresses = &self.identity.read().later.addresses;
        addresses.contains_key(&node) || addresses.len() < MAX_LATER
    }

    /// The members as [`Replica::members`](crate::replica::Replica::members) shows them.
    pub(crate) fn list(&self, leader: Option<NodeId>) -> raft_api::Members {
        let known = lock(&self.known).clone();
        let Known { membership, .. } = &known;
        let member = |node: NodeId| {
            let kind = if membership.voters.contains_key(&node) {
                MemberKind::Voter
            } else if membership.outgoing.contains_key(&node) {
                MemberKind::Leaving
            } else {
                // Clients of every release decode the list, to find the controllers.
                MemberKind::Learner(match membership.goals.get(&node).copied() {
                    Some(Goal::Complete(_)) => Some(Goal::Vote),
                    goal => goal,
                })
            };
            let progress = known.progress.get(&node);
            Member {
                node,
                disk: membership.disk(node).unwrap_or_default(),
                address: self.address(node),
                kind,
                behind: progress.map(|(behind, _)| *behind),
                silent_ms: progress
                    .and_then(|(_, silent)| Some(silent.as_ref()?.as_millis() as u64)),
            }
        };
        raft_api::Members {
            node: self.options.node,
            leader,
            index: known.index,
            committed: known.committed,
            members: membership.members().into_iter().map(member).collect(),
        }
    }

    /// Why this node does not vote, if its place in the group is the reason.
    pub(crate) fn not_voting(&self) -> Option<String> {
        let known = lock(&self.known);
        let node = self.options.node;
        let learns = known.membership.learners.contains_key(&node);
        learns.then(|| "a learner: it receives the log and has no vote".to_owned())
    }
}

#[cfg(test)]
#[path = "roster_tests.rs"]
mod tests;
