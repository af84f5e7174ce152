//! I29: no member delays its group.
//!
//! Raft recovers from most omissions with the next timeout, so a check that the cluster converges
//! does not see them. Here each member is judged by its own ticks. The rules therefore hold under
//! every fault: a paused process, or one with a slow clock, has fewer ticks.
//!
//! - A pre-candidate repeats its requests (§5.1).
//! - A leader commits what it knows a quorum to have (figure 2).
//! - A leader that hands over appends nothing, and gives up after an election timeout
//!   (thesis §3.10).
//! - A leader steps down when no quorum answers it (thesis §6.2), or its disk completes no write.

use super::Node;
use raft::protocol::Role;
use std::collections::BTreeMap;
use world::Event;

/// Election timeouts that a leader may lead with a disk that hangs: ten, counted from the first
/// whole one.
const HUNG_TIMEOUTS: u64 = 11;

/// What is known of a member since its last start. Times are numbers of its ticks.
#[derive(Default)]
pub(super) struct Duties {
    now: u64,
    /// The shortest election timeout.
    election: u64,
    pub(super) knows_leader: bool,
    /// Term and time of the newest heartbeat.
    heartbeat: Option<(u64, u64)>,
    /// The interval of heartbeats.
    interval: u64,
    /// When the connection of the leader has ended, if no heartbeat came since.
    closed: Option<u64>,
    /// Until when a lease that it has granted may last.
    withholds_until: u64,
    /// As pre-candidate: when it last sent a request, or granted one.
    asked: Option<u64>,
    /// When its role or the members last changed.
    changed: u64,
    /// When each follower last answered.
    replies: BTreeMap<u64, u64>,
    /// As leader: when the transfer under way began.
    transfer: Option<u64>,
    /// As leader: for how long writes have waited without a sync.
    hung: u64,
    /// As leader: the match indices that it has just reported.
    matched: BTreeMap<u64, u64>,
    /// The last entry that it wrote to change the members.
    membership_index: u64,
}

impl Duties {
    /// Whether a heartbeat of this term came within the shortest election timeout, and the leader
    /// has not missed one since the end of its connection.
    pub(super) fn hears_leader_of(&self, term: u64) -> bool {
        self.heartbeat
            .is_some_and(|(of, at)| of == term && self.now - at < self.election)
            && self.closed.is_none_or(|at| self.now - at <= self.interval)
    }

    /// Whether it may have granted a lease that still lasts.
    pub(super) fn may_withhold_vote(&self) -> bool {
        self.now < self.withholds_until
    }

    pub(super) fn is_pre_candidate(&self) -> bool {
        self.asked.is_some()
    }
}

impl Node {
    /// Judges an event that the rest of the ledger has taken in.
    pub(super) fn does_its_duties(&mut self, group: u64, me: u64, event: &Event) {
        let (now, duties) = (self.duties.now, &mut self.duties);
        match *event {
            Event::Start(_) => *duties = Duties::default(),
            Event::Role { role, leader, .. } => {
                duties.changed = now;
                duties.knows_leader = leader != 0;
                duties.asked = (role == Role::PreCandidate as u64).then_some(now);
            }
            Event::Heartbeat { term } if Some((term, now)) >= duties.heartbeat => {
                (duties.heartbeat, duties.closed) = (Some((term, now)), None);
            }
            Event::Closed { .. } => duties.closed = duties.closed.or(Some(now)),
            Event::Withhold { ticks } => duties.withholds_until = now + ticks,
            Event::Members { .. } => duties.changed = now,
            Event::Reply { from } => drop(duties.replies.insert(from, now)),
            Event::PreVote { .. } => duties.asked = duties.asked.and(Some(now)),
            Event::VoteRequest(request) if request.granted => {
                duties.asked = duties.asked.and(Some(now))
            }
            Event::Transfer { to: 0 } => duties.transfer = None,
            Event::Transfer { .. } => duties.transfer = duties.transfer.or(Some(now)),
            Event::Append { first, .. } => assert!(
                duties.transfer.is_none(),
                "I29: {group}/{me} appends entry {first} while it hands over"
            ),
            Event::Membership { index, .. } => duties.membership_index = index,
            Event::Synced { .. } => duties.hung = 0,
            Event::Match { follower, index } => drop(duties.matched.insert(follower, index)),
            Event::Commit { .. } => self.has_counted(group, me),
            Event::Tick {
                election,
                heartbeat,
            } => {
                (duties.election, duties.interval) = (election, heartbeat);
                self.has_counted(group, me);
                self.hears_quorum(group, me);
                self.tick(group, me, heartbeat);
            }
            _ => {}
        }
    }

    fn tick(&mut self, group: u64, me: u64, heartbeat: u64) {
        let duties = &mut self.duties;
        let since = |time: Option<u64>| time.map_or(0, |time| duties.now - time);
        assert!(
            since(duties.asked) <= 2 * heartbeat,
            "I29: {group}/{me} has not repeated its pre-vote for {} ticks",
            since(duties.asked)
        );
        // A leader that leaves the group begins the next transfer at once.
        assert!(
            since(duties.transfer) <= duties.election || !self.members.stays_voter(me),
            "I29: {group}/{me} hands over for longer than an election timeout"
        );
        assert!(
            duties.hung <= HUNG_TIMEOUTS * duties.election,
            "I29: {group}/{me} leads, and its disk has completed no write for {} ticks",
            duties.hung
        );
        duties.now += 1;
        duties.hung = match self.leads && !self.pending.is_empty() {
            true => duties.hung + 1,
            false => 0,
        };
    }

    /// Once per election timeout a leader looks back by one, so it may lead unheard for two.
    fn hears_quorum(&self, group: u64, me: u64) {
        let duties = &self.duties;
        let is_recent = |time: u64| duties.now - time <= 2 * duties.election;
        if !self.leads || is_recent(duties.changed) {
            return;
        }
        let heard = duties.replies.iter().filter(|(_, time)| is_recent(**time));
        let heard = heard.map(|(node, _)| *node).chain([me]).collect();
        assert!(
            self.is_quorum(&heard),
            "I29: {group}/{me} leads, and has heard only {heard:?} for two election timeouts"
        );
    }

    /// By its own match indices, no quorum has an entry of its term that is not committed.
    fn has_counted(&mut self, group: u64, me: u64) {
        let mut matched = std::mem::take(&mut self.duties.matched);
        // It counts by new members at the latest when it has synced them.
        if !self.leads || self.duties.membership_index > self.synced.last() {
            return;
        }
        matched.insert(me, self.synced.last());
        for index in matched.values().filter(|index| **index > self.commit) {
            let holders = matched.iter().filter(|(_, other)| *other >= index);
            let holders = holders.map(|(node, _)| *node).collect();
            assert!(
                self.memory.term_at(*index) != Some(self.term) || !self.is_quorum(&holders),
                "I29: {group}/{me} knows that {holders:?} have entry {index}, and commits only {}",
                self.commit
            );
        }
    }
}
