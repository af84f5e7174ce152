//! What each member's log and disk are known to hold, and the promises that must rest on it.
//!
//! The ledger is kept from outside, from the numbered writes and syncs that servers report, and
//! covers crashed members too.
//!
//! - I1: a new leader was promised the votes of a quorum in its term, and no member denies a vote
//!   that it gave.
//! - I2: the logs of all members match, in memory and on disk, after every write and sync.
//! - I3: a new leader has every entry ever seen committed, no candidate gets the vote of a member
//!   whose log is more up to date, and a follower refuses no entry that it has applied.
//! - I5: a committed entry is on the disks of a quorum, and a leader's match index tells the truth
//!   about a follower's disk. A follower that is told to take over has the leader's whole log.
//!   When a member removes its state, a quorum of others has all that it had.
//! - I6: term, vote, commit index, applied index, durable index, base, and the terms that messages
//!   speak of never go back. Term and vote survive restarts.
//! - I7: each batch holds what the core wrote, a restart finds what was synced, and the log
//!   begins at or below what the state holds durably.
//! - I16: votes, acknowledgements, candidacies and every other message that reveals a term rest on
//!   synced data.
//! - I19: a member whose disk was damaged reports it or has lost nothing, and gives no vote while
//!   it lacks committed entries that it once acknowledged.
//! - I23: a server gets its number only when that is committed.
//! - I24: members change one step at a time, and each node acts by the newest ones in its log.
//! - I25: what is not committed is sent to voters only.
//! - I29: no member delays its group. `duties` and `voting` have the rules.
//!
//! A disk that the harness replaced or damaged excuses its node from I6 once; the harness says so
//! with [`replaced`] and [`damaged`]. Without [`strict`] a node that reports damage itself, or that
//! starts with an unknown boot number, is believed.

mod disk;
mod duties;
mod leading;
mod members;
mod promises;
mod voting;

use super::trace::{self, leads};
use crate::log_model::LogModel;
use duties::Duties;
use members::Members;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use world::{Event, Site};

/// Checksums of entries remembered per group.
const SUMS: usize = 4096;

/// A numbered write to a log: hard state, perhaps a new base, and entries.
#[derive(Clone, Default)]
struct Write {
    number: u64,
    term: u64,
    vote: u64,
    reset: Option<(u64, u64)>,
    /// (term, first, last) of each run of entries.
    runs: Vec<(u64, u64, u64)>,
}

impl Write {
    /// Applies the write to a log. True when it replaced entries.
    fn put(&self, held: &mut LogModel) -> bool {
        (held.term, held.vote) = (self.term, self.vote);
        if let Some(base) = self.reset {
            held.reset(base);
        }
        let mut replaced = false;
        for (term, first, last) in &self.runs {
            replaced |= held.append(*term, *first, *last);
        }
        replaced
    }
}

/// Whether the log that a start finds may differ from what was synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Excuse {
    /// It may not differ.
    None,
    /// The harness damaged the disk and the node does not report it: the log must be whole, since
    /// the damage may have hit nothing.
    Unsaid,
    /// It may differ: the node reports the damage, or the disk is another one.
    Full,
}

#[derive(Default)]
struct Node {
    boot: u64,
    synced: LogModel,
    /// The highest index that counted towards a commit: acknowledged to a leader, or synced while
    /// leading.
    counted: u64,
    /// For each damage to the disk: what was synced before it, and the highest index that had
    /// counted.
    lost: Vec<(LogModel, u64)>,
    /// For each replaced suffix: what was synced before it was replaced, and the term that replaced
    /// it.
    replaced: Vec<(LogModel, u64)>,
    /// The log including the writes that are not synced yet.
    memory: LogModel,
    pending: Vec<Write>,
    /// The log that recovery reports, and whether it may differ from what is known.
    found: Option<(LogModel, Excuse)>,
    /// The highest index known committed, and the highest applied, since the last start.
    commit: u64,
    applied: u64,
    /// The term of the last role it reported since the last start, and whether it leads that term.
    term: u64,
    leads: bool,
    /// The highest index that its durable state was seen to cover.
    durable: u64,
    /// It has removed its state, and has no other yet.
    stateless: bool,
    /// The members in force at this node, and those before them.
    members: Members,
    former_members: Members,
    /// Index and term of a change of the members that it has just appended as leader.
    authored: Option<(u64, u64)>,
    duties: Duties,
}

impl Node {
    /// Whether these nodes are a quorum by this node's own log (§6).
    fn is_quorum(&self, nodes: &BTreeSet<u64>) -> bool {
        self.members.is_quorum(nodes)
    }

    /// The entry is on its disk, or was until the disk was damaged.
    fn held(&self, index: u64, term: u64) -> bool {
        let lost = self.lost.iter().map(|(held, _)| held);
        let mut all = lost.chain([&self.synced]);
        all.any(|held| held.holds(index, term))
    }

    /// The entry was on its disk until an entry of a term after `leading` replaced it. An
    /// acknowledgement may have been under way since then, and only leaders of older terms still
    /// believe it.
    fn held_before(&self, leading: u64, index: u64, term: u64) -> bool {
        let older = |(held, by): &&(LogModel, u64)| leading < *by && held.holds(index, term);
        self.replaced.iter().any(|replaced| older(&replaced))
    }
}

#[derive(Default)]
struct Group {
    nodes: BTreeMap<u64, Node>,
    /// Every entry seen committed.
    committed: LogModel,
    /// Term -> the last index that was seen committed in that term.
    committed_in: BTreeMap<u64, u64>,
    /// (node, term) -> the candidate that it promised its vote. Never forgotten.
    votes: BTreeMap<(u64, u64), u64>,
    /// (candidate, member) -> the first term in which the member was asked for its vote, and
    /// whether it was asked in no other.
    asked: BTreeMap<(u64, u64), (u64, bool)>,
    /// Terms that had a leader.
    led: BTreeSet<u64>,
    /// (index, term) -> checksum of the entry.
    sums: BTreeMap<(u64, u64), u64>,
    /// (index, term) -> the members that the entry names.
    memberships: BTreeMap<(u64, u64), Members>,
}

thread_local! {
    static GROUPS: RefCell<BTreeMap<u64, Group>> = RefCell::default();
    /// Nodes whose next start finds another disk (true) or a damaged one (false).
    static REPLACED: RefCell<BTreeMap<(u64, u64), bool>> = RefCell::default();
    /// Nodes whose disk was ever replaced or damaged. When the power fails before recovery has
    /// recorded a damage, the next start finds it again.
    static TOUCHED: RefCell<BTreeSet<(u64, u64)>> = RefCell::default();
    static STRICT: RefCell<bool> = const { RefCell::new(false) };
}

/// Notes that the harness gave this node another disk or emptied its own. Its next start is
/// believed.
pub fn replaced(group: u64, node: u64) {
    touched(group, node, true);
}

/// Notes that the harness damaged this node's disk. Its next start reports that, or has lost
/// nothing.
pub fn damaged(group: u64, node: u64) {
    touched(group, node, false);
}

fn touched(group: u64, node: u64, whole: bool) {
    REPLACED.with(|r| *r.borrow_mut().entry((group, node)).or_default() |= whole);
    TOUCHED.with(|t| t.borrow_mut().insert((group, node)));
}

/// From now on only [`replaced`] and [`damaged`] excuse a node: one that reports damage that the
/// harness did not do has lost what it synced. The next run undoes this.
pub fn strict() {
    STRICT.with(|s| *s.borrow_mut() = true);
}

/// Whether this node has removed its state to make space for a snapshot, as I5 allows, and has not
/// installed one yet.
pub fn awaits_snapshot(group: u64, node: u64) -> bool {
    GROUPS.with_borrow(|groups| {
        let node = groups.get(&group).and_then(|group| group.nodes.get(&node));
        node.is_some_and(|node| node.stateless)
    })
}

/// Installs the checks with an empty ledger.
pub(super) fn install() {
    REPLACED.with(|r| r.borrow_mut().clear());
    TOUCHED.with(|t| t.borrow_mut().clear());
    STRICT.with(|s| *s.borrow_mut() = false);
    GROUPS.with_borrow_mut(BTreeMap::clear);
    trace::check(|site, event| {
        GROUPS.with_borrow_mut(|groups| {
            let group = groups.entry(site.group).or_default();
            group.event(site, event);
        });
    });
}

impl Group {
    fn event(&mut self, site: Site, event: &Event) {
        let Site { group, node: me } = site;
        if let Event::Stand { term, .. }
        | Event::Vote { term, .. }
        | Event::Deny { term, .. }
        | Event::Ack { term, .. }
        | Event::Say { term, .. } = *event
        {
            self.said(group, me, term);
            self.follows_its_log(group, me);
        }
        match *event {
            Event::Refuse { previous, hint } => self.refused(group, me, previous, hint),
            Event::Start(start) => self.start(group, me, start),
            Event::Started => self.recovered(group, me),
            Event::Append { .. } | Event::Reset { .. } | Event::Write { .. } => {
                self.write(group, me, event)
            }
            Event::Synced { write } => self.sync(group, me, write),
            Event::Logged {
                write,
                term,
                vote,
                last,
                last_term,
            } => self.logged(group, me, write, [term, vote, last, last_term]),
            Event::VoteRequest(request) => self.nodes[&me].decided(group, me, request),
            Event::Abstained { term, index } => self.abstained(group, me, term, index),
            Event::Membership {
                index,
                term,
                ref members,
                ..
            } => self.membership(me, (index, term), Members::of(members)),
            Event::Members { ref members } => self.in_force(group, me, Members::of(members)),
            Event::ToNonVoter { to, index } => self.sent_to_non_voter(group, me, to, index),
            Event::Admit { node } => self.admitted(group, me, node),
            Event::TimeoutNow { to, .. } => {
                self.believed(group, me, to, self.nodes[&me].memory.last())
            }
            Event::Counted { commit } => self.commit(group, me, commit),
            Event::Stand { to, term, .. } => {
                let asked = self.asked.entry((me, to)).or_insert((term, true));
                asked.1 &= asked.0 == term;
                self.promised(group, me, term, me);
            }
            Event::Deny { to, term, .. } => {
                self.revealed(group, me, term);
                self.denied(group, me, term, to);
            }
            Event::Vote { to, term, .. } => self.promised(group, me, term, to),
            Event::Ack { to, term, index } => self.acknowledged(group, me, term, to, index),
            Event::Say { term, .. } => self.revealed(group, me, term),
            Event::Role { term, commit, .. } => {
                // The commit index that it had before it led does not come from its own counting.
                self.commit(group, me, commit);
                let leads = leads(event).is_some();
                if leads {
                    self.led.insert(term);
                }
                self.role(group, me, term, leads);
            }
            Event::Match { follower, index } => self.believed(group, me, follower, index),
            Event::Remove { index } => self.removed(group, me, index),
            Event::Compact { index } | Event::Purge { index } => self.compacted(group, me, index),
            Event::Durable { index } => {
                let node = self.nodes.entry(me).or_default();
                node.durable = node.durable.max(index);
            }
            Event::Commit {
                index,
                term,
                commit,
            } => {
                self.handed(group, me, index, term);
                self.commit(group, me, commit);
            }
            Event::Apply { index, durable, .. } => {
                let node = self.nodes.entry(me).or_default();
                assert!(
                    durable >= node.durable && index >= node.applied,
                    "I6: {group}/{me}: applied and durable went from {} and {} back to {index} and \
                     {durable}",
                    node.applied,
                    node.durable
                );
                (node.applied, node.durable) = (index, durable);
            }
            _ => {}
        }
        if let Some(node) = self.nodes.get_mut(&me) {
            node.does_its_duties(group, me, event);
        }
    }
}
