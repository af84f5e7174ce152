//! Log replication, from the side of the leader: proposals, appends, acknowledgements and commits
//! (§5.3, §5.4.2). `follower` has the other side.

use crate::core::Core;
use crate::input::{Fetch, Proposed, Supply};
use crate::log::Log;
use crate::message::{AppendVerdict, HeartbeatVerdict, Message, OVERTAKES};
use crate::progress::{Progress, ProgressState};
use crate::types::{Body, Entry, Index, NodeId, Payload, Term};

impl Core {
    /// Handles [`Input::Propose`](crate::Input::Propose).
    pub(crate) fn propose(&mut self, payloads: Vec<Payload>) {
        if let Some(target) = self.transfer_target() {
            why!(self, "{target} takes over -> refuse the proposal");
            let leader = Some(target);
            self.out.proposed = Some(Proposed::NotLeader { leader });
            return;
        }
        let term = self.hard.term;
        let first = self.log.last_index() + 1;
        let Some(leader_state) = &mut self.leader_state else {
            why!(self, "not leading -> refuse the proposal");
            self.out.proposed = Some(Proposed::NotLeader {
                leader: self.leader,
            });
            return;
        };
        let entry = |(payload, index)| Entry {
            term,
            index,
            body: Body::Command(payload),
        };
        let entries: Vec<Entry> = payloads.into_iter().zip(first..).map(entry).collect();
        let bytes: usize = entries.iter().map(Entry::size).sum();
        let full = leader_state.uncommitted + bytes > self.settings.max_uncommitted_bytes;
        // If nothing is uncommitted, a proposal of any size is accepted, or it could never succeed.
        if full && leader_state.uncommitted > 0 {
            why!(self, "too many uncommitted bytes -> busy");
            self.out.proposed = Some(Proposed::Busy);
            return;
        }
        leader_state.uncommitted += bytes;
        self.out.proposed = Some(Proposed::Accepted { term, first });
        self.append(entries);
        self.replicate_all();
    }

    pub(crate) fn replicate_all(&mut self) {
        let Some(leader_state) = &self.leader_state else {
            return;
        };
        let all: Vec<NodeId> = leader_state.progress.keys().copied().collect();
        all.into_iter().for_each(|to| self.replicate(to));
    }

    /// Sends the entries that `to` may receive at this point. They leave while this node's own sync
    /// still runs (thesis §10.2.1).
    pub(crate) fn replicate(&mut self, to: NodeId) {
        self.send_appends(to, Vec::new());
    }

    /// Handles [`Input::Supply`](crate::Input::Supply).
    pub(crate) fn supply(&mut self, to: NodeId, supply: Supply) {
        let Some(p) = self.progress(to) else {
            return;
        };
        p.withheld = supply != Supply::Log;
        match supply {
            Supply::Log => self.replicate(to),
            Supply::Snapshot => self.need_snapshot(to, "it has no room for the log"),
            Supply::Nothing => why!(self, "{to} has no room -> send it no entries"),
        }
    }

    /// Handles [`Input::Fetched`](crate::Input::Fetched).
    pub(crate) fn fetched(&mut self, to: NodeId, entries: Vec<Entry>) {
        let Some(p) = self.progress(to).filter(|p| p.fetching) else {
            return why!(self, "entries for {to}, which needs none -> ignore");
        };
        p.fetching = false;
        if entries.is_empty() {
            return self.need_snapshot(to, "the entries it needs cannot be read");
        }
        self.send_appends(to, entries);
    }

    /// Sends appends to `to` until nothing is left to send or its pipeline is full. `fetched` has
    /// the next entries if they were read from the disk.
    fn send_appends(&mut self, to: NodeId, mut fetched: Vec<Entry>) {
        while let Some((prev_index, space)) = self.next_append(to) {
            let Some(prev_term) = self.log.term(prev_index) else {
                return self.need_snapshot(to, "the entries it needs are compacted");
            };
            let next = prev_index + 1;
            let max_bytes = self.settings.max_append_bytes.min(space);
            let entries = if prev_index >= self.log.evicted() {
                self.log.slice(next, self.sendable(to), max_bytes).to_vec()
            } else {
                let fetched = std::mem::take(&mut fetched);
                let usable = usable(&self.log, next, fetched, max_bytes);
                if usable.is_empty() {
                    return self.fetch(to, prev_index, max_bytes);
                }
                usable
            };
            // `slice` and `usable` return at least one entry, which may be too large for the
            // pipeline.
            let bytes: usize = entries.iter().map(Entry::size).sum();
            if bytes > space {
                return;
            }
            self.send_append(to, prev_index, prev_term, entries, bytes);
        }
    }

    /// The last index that `to` may receive. What is not committed goes to voters only: nobody
    /// could win against the log of a node that has it and does not stand.
    fn sendable(&self, to: NodeId) -> Index {
        match self.log.membership().is_voter(to) {
            true => self.log.last_index(),
            false => self.commit,
        }
    }

    /// The index before the next append to `to`, and the space for it in bytes. `None` if nothing
    /// may be sent.
    fn next_append(&self, to: NodeId) -> Option<(Index, usize)> {
        let p = self.leader_state.as_ref()?.progress.get(&to)?;
        let space = match p.state {
            _ if p.withheld => return None,
            ProgressState::Snapshot => return None,
            ProgressState::Probe if p.paused => return None,
            ProgressState::Probe => usize::MAX,
            ProgressState::Replicate if p.next > self.sendable(to) => return None,
            ProgressState::Replicate => {
                let settings = &self.settings;
                p.space(settings.max_inflight, settings.max_inflight_bytes)?
            }
        };
        Some((p.next - 1, space))
    }

    fn send_append(
        &mut self,
        to: NodeId,
        prev_index: Index,
        prev_term: Term,
        entries: Vec<Entry>,
        bytes: usize,
    ) {
        let (term, commit) = (self.hard.term, self.commit);
        let Some(leader_state) = &mut self.leader_state else {
            return;
        };
        let round = leader_state.round;
        let Some(p) = leader_state.progress.get_mut(&to) else {
            return;
        };
        match p.state {
            ProgressState::Probe => p.pause(round),
            _ => p.sent(prev_index + entries.len() as u64, bytes),
        }
        p.commit_sent = commit;
        let message = Message::Append {
            term,
            prev_index,
            prev_term,
            commit,
            entries,
        };
        self.send(to, message);
    }

    /// Asks the driver to read the entries after `after`, unless it is already reading for `to`.
    fn fetch(&mut self, to: NodeId, after: Index, max_bytes: usize) {
        let Some(p) = self.progress(to).filter(|p| !p.fetching) else {
            return;
        };
        p.fetching = true;
        let terms = self.log.terms_on_disk(after, max_bytes);
        why!(
            self,
            "{to} needs what is behind {after} -> read it from the disk"
        );
        self.out.fetches.push(Fetch {
            to,
            after,
            terms,
            max_bytes,
        });
    }

    /// Asks the driver to send a snapshot, unless a transfer is under way (§7).
    fn need_snapshot(&mut self, to: NodeId, reason: &str) {
        let Some(p) = self.progress(to) else {
            return;
        };
        if p.state != ProgressState::Snapshot {
            p.snapshot();
            why!(self, "{to} needs a snapshot: {reason}");
            self.out.snapshots.push(to);
        }
    }

    /// The progress of a follower; `None` if this node does not lead, or does not replicate to
    /// `of`.
    pub(crate) fn progress(&mut self, of: NodeId) -> Option<&mut Progress> {
        self.leader_state
            .as_mut()
            .and_then(|l| l.progress.get_mut(&of))
    }

    pub(crate) fn on_append_reply(&mut self, from: NodeId, verdict: AppendVerdict) {
        let last = self.log.last_index();
        let Some(p) = self.progress(from) else {
            return;
        };
        p.silent = 0;
        match verdict {
            AppendVerdict::Matched { index } if index <= last => {
                let raised = p.raise(index);
                if p.state == ProgressState::Probe {
                    p.replicate(index + 1);
                }
                if raised {
                    self.match_raised(from);
                }
            }
            AppendVerdict::Conflict { prev_index, .. } if p.is_stale_conflict(prev_index) => {
                return why!(
                    self,
                    "{from} refused an append after {prev_index}, which is out of date -> ignore"
                );
            }
            AppendVerdict::Conflict {
                prev_index,
                hint_index,
                hint_term,
            } => {
                let next = self.back_off(hint_index, hint_term).min(prev_index);
                why!(
                    self,
                    "{from} has no ({prev_index}) as here, perhaps ({hint_index}, t{hint_term}) -> probe from {next}"
                );
                if let Some(p) = self.progress(from) {
                    p.probe(next);
                }
            }
            AppendVerdict::NeedSnapshot => self.need_snapshot(from, "its state is lost"),
            AppendVerdict::Matched { .. } | AppendVerdict::Stale => {}
        }
        self.replicate(from);
    }

    /// The next index to try with a follower that may match through (`hint_index`, `hint_term`).
    /// The hint skips whole terms of the follower's log, this function skips whole terms of the
    /// leader's (§5.3, end).
    fn back_off(&self, hint_index: Index, hint_term: Term) -> Index {
        if hint_index < self.log.base().index {
            return hint_index + 1; // It is compacted here, so the follower will need a snapshot.
        }
        self.log.hint(hint_index, hint_term).0 + 1
    }

    pub(crate) fn on_heartbeat_reply(
        &mut self,
        from: NodeId,
        round: u64,
        verdict: HeartbeatVerdict,
    ) {
        let (overtook, round) = (round & OVERTAKES != 0, round & !OVERTAKES);
        let last = self.log.last_index();
        if self.leader_state.as_ref().is_none_or(|l| round > l.round) {
            return why!(
                self,
                "{from} answers round {round}, which was not sent -> ignore"
            );
        }
        let Some(p) = self.progress(from) else {
            return;
        };
        if overtook {
            (p.silent, p.round) = (0, p.round.max(round));
            return self.finish_rounds();
        }
        p.answered(round);
        match verdict {
            HeartbeatVerdict::Matched { received, synced } if received.max(synced) <= last => {
                let raised = p.raise(synced);
                if p.received(received, round) {
                    why!(
                        self,
                        "{from} did not receive what was sent -> probe from {}",
                        received + 1
                    );
                }
                if raised {
                    self.match_raised(from);
                }
            }
            HeartbeatVerdict::Lost {
                hint_index,
                hint_term,
            } => {
                let next = self.back_off(hint_index, hint_term);
                why!(
                    self,
                    "{from} lost entries it had acknowledged -> probe from {next}"
                );
                if let Some(p) = self.progress(from) {
                    p.forget(next);
                }
            }
            HeartbeatVerdict::NeedSnapshot => self.need_snapshot(from, "its state is lost"),
            HeartbeatVerdict::Matched { .. } => {}
        }
        self.finish_rounds();
        self.replicate(from);
    }

    /// Acts on a higher match index of a follower.
    fn match_raised(&mut self, of: NodeId) {
        // A follower that passed the base without the snapshot continues with entries.
        let base = self.log.base().index;
        if let Some(p) = self.progress(of)
            && p.state == ProgressState::Snapshot
            && p.matched >= base
        {
            p.probe(p.matched + 1);
        }
        if self.transfer_target() == Some(of) {
            self.urge_target();
        }
        self.advance_commit();
        self.continue_change();
    }

    /// Raises the commit index to the highest entry of the current term that a quorum has synced.
    pub(crate) fn advance_commit(&mut self) {
        let Some(leader_state) = &self.leader_state else {
            return;
        };
        // The leader counts itself only for entries that its own disk has synced.
        let own = self.log.synced();
        let matched = leader_state.progress.values().map(|p| p.matched);
        let above = |i: &Index| *i > self.commit;
        let mut indices: Vec<Index> = matched.chain([own]).filter(above).collect();
        indices.sort_unstable_by(|a, b| b.cmp(a));
        indices.dedup();
        let quorum = |i: &Index| self.is_quorum_with(own >= *i, |p| p.matched >= *i);
        let Some(index) = indices.into_iter().find(quorum) else {
            return;
        };
        // §5.4.2: counting commits only entries of the leader's own term. See figure 8.
        if self.log.term(index) != Some(self.hard.term) {
            return why!(
                self,
                "a quorum has {index}, which is of an earlier term -> not committed by counting"
            );
        }
        let bytes = self.log.bytes_between(self.commit, index);
        let first = self.commit < leader_state.noop_index;
        why!(self, "a quorum has synced {index} -> commit");
        self.commit = index;
        if let Some(leader_state) = &mut self.leader_state {
            leader_state.uncommitted = leader_state.uncommitted.saturating_sub(bytes);
            // With the first commit of the term the leader can serve the reads that waited for it.
            if first && !leader_state.queue.is_empty() {
                self.start_round();
            }
        }
        self.replicate_to_others();
        self.continue_change();
    }

    /// Sends what has been committed to those that get nothing else.
    fn replicate_to_others(&mut self) {
        let membership = self.log.membership();
        let followers = self.leader_state.iter().flat_map(|l| l.progress.keys());
        let others = followers
            .copied()
            .filter(|node| !membership.is_voter(*node));
        let others: Vec<NodeId> = others.collect();
        others.into_iter().for_each(|to| self.replicate(to));
    }
}

/// The entries read from the disk that may be sent from `next` on: those of this log, at most
/// `max_bytes` but at least one. Empty if they were read for another index.
fn usable(log: &Log, next: Index, mut entries: Vec<Entry>, max_bytes: usize) -> Vec<Entry> {
    let mut bytes = 0usize;
    let fit = entries.iter().zip(next..).take_while(|(entry, index)| {
        bytes = bytes.saturating_add(entry.size());
        let own = entry.index == *index && log.term(*index) == Some(entry.term);
        own && (bytes <= max_bytes || *index == next)
    });
    let fit = fit.count();
    entries.truncate(fit);
    entries
}
