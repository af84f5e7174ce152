//! Log replication, from the side of the follower (§5.3). `replication` has the other side.

use crate::core::Core;
use crate::message::{AppendVerdict, HeartbeatVerdict, Message};
use crate::types::{Entry, Index, NodeId, Role, Term};

/// Whether the log contains the entry before an append.
enum Prev {
    /// It does, or the entry is compacted, and therefore committed and in every leader's log.
    Held,
    /// It does not. The logs may match through this index and term.
    Missing(Index, Term),
}

impl Core {
    /// Handles the sign of life of a node that claims to lead `term`. Returns true if it leads the
    /// current term; the election timeout then starts again.
    ///
    /// A leader of an earlier term gets the current term in reply, or it would try to lead forever.
    pub(crate) fn on_leader_contact(&mut self, from: NodeId, term: Term) -> bool {
        let own = self.hard.term;
        if term < own {
            why!(self, "{from} leads term {term}, below {own} -> say so");
            let verdict = AppendVerdict::Stale;
            self.send_durable(from, Message::AppendReply { term: own, verdict });
            return false;
        }
        let current = term == own;
        let other = self.leader.is_some_and(|l| l != from);
        if current && (self.role == Role::Leader || other) {
            why!(
                self,
                "{from} claims to lead term {term}, which has another leader -> ignore"
            );
            return false;
        }
        if !current || self.role != Role::Follower || self.leader != Some(from) {
            why!(self, "{from} leads term {term} -> follow it");
            self.become_follower(term, Some(from));
        }
        (self.elapsed, self.suspicion) = (0, None);
        true
    }

    fn prev(&self, index: Index, term: Term) -> Prev {
        if index < self.log.base().index || self.log.term(index) == Some(term) {
            return Prev::Held;
        }
        let (hint_index, hint_term) = self.log.hint(index, term);
        Prev::Missing(hint_index, hint_term)
    }

    /// Handles an append of the current leader: `entries` follow the entry `prev`.
    pub(crate) fn on_append(
        &mut self,
        from: NodeId,
        prev: (Index, Term),
        commit: Index,
        entries: Vec<Entry>,
    ) {
        let term = self.hard.term;
        if self.state_lost {
            why!(
                self,
                "append after {}: the state is lost -> ask for a snapshot",
                prev.0
            );
            let verdict = AppendVerdict::NeedSnapshot;
            return self.send_durable(from, Message::AppendReply { term, verdict });
        }
        if !is_consecutive(prev, &entries, term) {
            return self.malformed(from, "entries that do not follow one another");
        }
        if let Prev::Missing(hint_index, hint_term) = self.prev(prev.0, prev.1) {
            why!(
                self,
                "append after ({}, t{}): not in the log -> refuse, hint ({hint_index}, t{hint_term})",
                prev.0,
                prev.1
            );
            let verdict = AppendVerdict::Conflict {
                prev_index: prev.0,
                hint_index,
                hint_term,
            };
            return self.send_durable(from, Message::AppendReply { term, verdict });
        }
        let last = prev.0 + entries.len() as u64;
        if self.take_in(from, entries, last) {
            self.verified = self.verified.max(last);
            self.learn_commit(commit);
            self.acknowledge(from, last);
        }
    }

    /// Appends the entries that the log does not have yet; they end at `last`. Returns false, and
    /// changes nothing, if they contradict the log in a way that no correct leader causes.
    fn take_in(&mut self, from: NodeId, entries: Vec<Entry>, last: Index) -> bool {
        // Entries that the log has are left alone: a late append must not remove the ones after
        // them.
        let base = self.log.base().index;
        let held = |e: &Entry| e.index <= base || self.log.term(e.index) == Some(e.term);
        let known = entries.iter().take_while(|e| held(e)).count();
        let Some((first, first_term)) = entries.get(known).map(|e| (e.index, e.term)) else {
            return true;
        };
        if first <= self.commit {
            why!(
                self,
                "append contradicts the committed entry {first} -> ignore"
            );
            return false;
        }
        // `prev` compares no term when the entry before the append is compacted, so this check is
        // needed.
        if first_term < self.log.term(first - 1).unwrap_or(0) {
            self.malformed(from, "entries of a lower term than what they follow");
            return false;
        }
        if first <= self.log.last_index() {
            why!(
                self,
                "entries from {first} conflict -> replace them through {last}"
            );
        } else {
            why!(self, "append {first} through {last}");
        }
        self.append(entries.into_iter().skip(known));
        self.verified = self.verified.min(first - 1);
        true
    }

    /// Acknowledges the log through `last`, once the write that contains these entries is durable
    /// (§5.3).
    fn acknowledge(&mut self, from: NodeId, last: Index) {
        if !self.bootstrapped {
            return why!(
                self,
                "the initial members have not met -> do not acknowledge {last}"
            );
        }
        let term = self.hard.term;
        let write = self.log.write_of(last);
        let verdict = AppendVerdict::Matched { index: last };
        self.send_after(write, from, Message::AppendReply { term, verdict });
    }

    /// Handles a heartbeat of the current leader. `prev` is an entry that this node acknowledged.
    pub(crate) fn on_heartbeat(
        &mut self,
        from: NodeId,
        round: u64,
        prev: (Index, Term),
        commit: Index,
    ) {
        let term = self.hard.term;
        let verdict = if self.state_lost {
            HeartbeatVerdict::NeedSnapshot
        } else if let Prev::Missing(hint_index, hint_term) = self.prev(prev.0, prev.1) {
            why!(
                self,
                "heartbeat: ({}, t{}) was acknowledged and is not here",
                prev.0,
                prev.1
            );
            HeartbeatVerdict::Lost {
                hint_index,
                hint_term,
            }
        } else {
            self.verified = self.verified.max(prev.0);
            self.learn_commit(commit);
            let received = self.verified;
            // Before the group is bootstrapped, this node must count for no quorum. If it lost its
            // log, nobody would notice: only a bootstrapped node refuses to start without one.
            let synced = if self.bootstrapped {
                self.log.synced()
            } else {
                0
            };
            HeartbeatVerdict::Matched {
                received,
                synced: received.min(synced),
            }
        };
        let message = Message::HeartbeatReply {
            term,
            round,
            verdict,
        };
        self.send_durable(from, message);
    }

    /// Adopts the leader's commit index, as far as this log is known to equal the leader's.
    pub(crate) fn learn_commit(&mut self, commit: Index) {
        let commit = commit.min(self.verified);
        if commit > self.commit {
            why!(self, "commit {commit}");
            self.commit = commit;
        }
    }
}

/// Whether a leader of `term` could have sent these entries after `prev`.
fn is_consecutive(prev: (Index, Term), entries: &[Entry], term: Term) -> bool {
    let (mut index, mut before) = prev;
    entries.iter().all(|e| {
        let fits = e.index.checked_sub(1) == Some(index) && e.term >= before && e.term <= term;
        (index, before) = (e.index, e.term);
        fits
    })
}
