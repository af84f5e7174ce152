//! The clock of a leader: heartbeat rounds, the check of its quorum, and the check of its own disk.

use crate::core::Core;
use crate::leader_state::Round;
use crate::message::Message;
use crate::progress::Progress;
use crate::types::{NodeId, Role};
use std::collections::BTreeSet;

/// A leader whose disk completes no write for this many election timeouts steps down. The number is
/// high because the check is for a disk that may never answer, not for a slow one.
const MAX_STALLED_TIMEOUTS: u32 = 10;
/// A node that does not belong to the group any more hears from the leader for this many election
/// timeouts. It learns in this time that it was removed.
const FAREWELL_TIMEOUTS: u32 = 8;
/// After this many it tries to hand over. Nothing is lost if its disk was only slow.
const STALLED_TIMEOUTS: u32 = 2;

impl Core {
    /// Whether the followers that satisfy `holds`, and this node if `own`, are a quorum.
    pub(crate) fn is_quorum_with(&self, own: bool, holds: impl Fn(&Progress) -> bool) -> bool {
        let Some(leader_state) = &self.leader_state else {
            return false;
        };
        let followers = leader_state.progress.iter();
        let followers = followers.filter(|(_, p)| holds(p)).map(|(n, _)| *n);
        let nodes: BTreeSet<NodeId> = followers.chain(own.then_some(self.id)).collect();
        self.log.membership().is_quorum(&nodes)
    }

    /// Handles a tick while this node leads.
    pub(crate) fn leader_tick(&mut self) {
        let Some(leader_state) = &mut self.leader_state else {
            return;
        };
        leader_state.heartbeat_elapsed += 1;
        leader_state.quorum_elapsed += 1;
        for p in leader_state.progress.values_mut() {
            p.silent = p.silent.saturating_add(1);
        }
        let heartbeat = leader_state.heartbeat_elapsed >= self.settings.heartbeat_ticks;
        if leader_state.quorum_elapsed >= self.settings.election_ticks {
            leader_state.quorum_elapsed = 0;
            if self.must_step_down() {
                return self.become_follower(self.hard.term, None);
            }
        }
        self.transfer_tick();
        self.forget_former_members();
        self.continue_change();
        if heartbeat {
            self.start_round();
            self.urge_target();
        } else {
            self.announce_commit();
        }
    }

    /// Replicates to the members in force, and for some time to those that were members until then.
    /// Voters start at the end of the log, all others with what is committed.
    pub(crate) fn track_members(&mut self) {
        let (last, commit) = (self.log.last_index(), self.commit);
        let (membership, former) = (self.log.membership(), self.log.former_members());
        let Some(leader_state) = &mut self.leader_state else {
            return;
        };
        for node in membership.members().union(&former) {
            if *node == self.id {
                continue;
            }
            let next = match membership.is_voter(*node) {
                true => last + 1,
                false => commit + 1,
            };
            let p = leader_state.progress.entry(*node);
            let p = p.or_insert_with(|| Progress::new(next));
            if former.contains(node) {
                p.leaves = Some(FAREWELL_TIMEOUTS * self.settings.election_ticks);
            }
        }
    }

    /// Counts a tick for the nodes that do not belong to the group any more, once that is
    /// committed.
    fn forget_former_members(&mut self) {
        let certain = self.commit >= self.log.membership_index();
        let Some(leader_state) = self.leader_state.as_mut().filter(|_| certain) else {
            return;
        };
        leader_state.progress.retain(|_, p| {
            p.leaves = p.leaves.map(|ticks| ticks.saturating_sub(1));
            p.leaves != Some(0)
        });
    }

    /// Checks the quorum and the disk, once per election timeout.
    fn must_step_down(&mut self) -> bool {
        let within = self.settings.election_ticks;
        if !self.is_quorum_with(true, |p| p.silent <= within) {
            // Thesis §6.2: otherwise its clients would wait for it forever.
            why!(
                self,
                "no quorum heard within an election timeout -> step down"
            );
            return true;
        }
        if self.disk_is_stalled() {
            // The followers' disks may still commit entries, but this node applies only what it has
            // synced itself, so it answers nobody. It also cannot send a snapshot. And as long as
            // its heartbeats arrive, no other node campaigns.
            why!(
                self,
                "own disk completed no write for {MAX_STALLED_TIMEOUTS} election timeouts -> step down"
            );
            return true;
        }
        false
    }

    /// Handles [`Input::StepDown`](crate::Input::StepDown).
    pub(crate) fn step_down(&mut self) {
        if self.role == Role::Leader {
            why!(self, "the driver ends the term -> step down");
            self.become_follower(self.hard.term, None);
        }
    }

    /// Handles [`Input::CheckDisk`](crate::Input::CheckDisk).
    pub(crate) fn check_disk(&mut self) {
        let (issued, persisted) = self.outbox.numbers();
        if self.role == Role::Leader && issued == persisted {
            // No message waits for this write, because it contains nothing new.
            self.outbox.put_entries(self.log.last_index() + 1);
        }
    }

    /// Whether the disk had writes to do, and completed none, for [`MAX_STALLED_TIMEOUTS`] checks
    /// in a row.
    fn disk_is_stalled(&mut self) -> bool {
        let (issued, persisted) = self.outbox.numbers();
        let Some(leader_state) = &mut self.leader_state else {
            return false;
        };
        let (before, times) = leader_state.disk_stall;
        let times = if issued > persisted && before == persisted {
            times + 1
        } else {
            0
        };
        leader_state.disk_stall = (persisted, times);
        if times == STALLED_TIMEOUTS {
            why!(self, "own disk completes no write -> hand over");
            self.transfer(None);
        }
        times >= MAX_STALLED_TIMEOUTS
    }

    /// Sends the commit index to followers that have new committed entries and do not know it. So a
    /// follower learns of a commit with the next append or the next tick, whichever is first.
    fn announce_commit(&mut self) {
        let Some(leader_state) = &self.leader_state else {
            return;
        };
        let commit = self.commit;
        let behind = |p: &Progress| p.commit_sent < commit && p.commit_sent < p.matched;
        let followers = leader_state.progress.iter();
        let late: Vec<NodeId> = followers
            .filter(|(_, p)| behind(p))
            .map(|(n, _)| *n)
            .collect();
        late.into_iter().for_each(|to| self.heartbeat(to));
    }

    /// Begins a heartbeat round. It serves the reads that are queued.
    pub(crate) fn start_round(&mut self) {
        let (commit, role) = (self.commit, self.role);
        let Some(leader_state) = &mut self.leader_state else {
            return;
        };
        debug_assert_eq!(role, Role::Leader);
        leader_state.heartbeat_elapsed = 0;
        leader_state.round += 1;
        // Thesis §6.4, step 1: a leader does not know what is committed before it has committed an
        // entry of its own term. Until then reads stay in the queue.
        if commit >= leader_state.noop_index && !leader_state.queue.is_empty() {
            leader_state.rounds.push_back(Round {
                number: leader_state.round,
                index: commit,
                reads: std::mem::take(&mut leader_state.queue),
            });
        }
        let all: Vec<NodeId> = leader_state.progress.keys().copied().collect();
        for p in leader_state.progress.values_mut() {
            p.ask(leader_state.round, commit);
        }
        all.into_iter().for_each(|to| self.heartbeat(to));
        self.request_lease();
        // A group of one has its quorum already.
        self.finish_rounds();
    }

    /// Sends a heartbeat of the newest round. It names an index that the follower acknowledged, so
    /// the leader finds out if the follower's disk lost it.
    fn heartbeat(&mut self, to: NodeId) {
        let (term, commit) = (self.hard.term, self.commit);
        let Some(leader_state) = &mut self.leader_state else {
            return;
        };
        let round = leader_state.round;
        let Some(p) = leader_state.progress.get_mut(&to) else {
            return;
        };
        let known = self.log.term(p.matched).map(|t| (p.matched, t));
        let (prev_index, prev_term) = known.unwrap_or((0, 0));
        p.commit_sent = commit;
        let message = Message::Heartbeat {
            term,
            round,
            prev_index,
            prev_term,
            commit,
        };
        self.send(to, message);
    }
}
