//! Bugs of replication and commit.

use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "R01",
        star: true,
        what: "an entry of an older term is committed by counting (figure 8)",
        seen: "LogCabin #44; CCF #4472; Raft §5.4.2",
        edits: &[edit(
            "raft-protocol::advance_commit",
            "if self.log.term(index) != Some(self.hard.term) {",
            "if self.log.term(index).is_none() {",
        )],
        tests: &[
            "raft-protocol/paper::entries_of_earlier_terms",
            "sim-tests/raft_scenarios::figure8::figure_8_chain",
        ],
    },
    Mutant {
        id: "R02",
        star: true,
        what: "a stale append truncates the log although the entries match",
        seen: "willemt/raft #37; raftos #26",
        edits: &[edit(
            "raft-protocol::take_in",
            "take_while(|e| held(e)).count();",
            "take_while(|e| held(e) && e.index <= self.commit).count();",
        )],
        tests: &["raft-protocol/paper::entries_that_match_are_left_alone"],
    },
    Mutant {
        id: "R03",
        star: false,
        what: "a conflicting entry is overwritten, and the suffix after it is kept",
        seen: "mofa #1151",
        edits: &[edit(
            "raft-protocol::append",
            "        self.truncate(first);
        for entry in entries {",
            "        let old: Vec<Entry> = self.entries[self.offset(first)..].to_vec();
        self.truncate(first);
        let new: Vec<Entry> = entries.collect();
        let suffix = old.into_iter().skip(new.len());
        for entry in new.into_iter().chain(suffix) {",
        )],
        tests: &["raft-protocol/paper::conflicting_entries_are_deleted"],
    },
    Mutant {
        id: "R05",
        star: false,
        what: "the match index is taken from the reply instead of raised to it",
        seen: "raft.tla #18",
        edits: &[edit(
            "raft-protocol::raise",
            "        if index <= self.matched {
            return false;
        }",
            "        if index == self.matched {
            return false;
        }",
        )],
        tests: &["raft-protocol/paper::match_indices_are_raised"],
    },
    Mutant {
        id: "R06",
        star: false,
        what: "a follower commits up to the leader's commit index, beyond the entries that this \
               append verified",
        seen: "copycat #265",
        edits: &[edit(
            "raft-protocol::learn_commit",
            "let commit = commit.min(self.verified);",
            "let commit = commit.min(self.log.last_index());",
        )],
        tests: &["raft-protocol/paper::a_follower_commits_no_further"],
    },
    Mutant {
        id: "R08",
        star: false,
        what: "the commit index is set instead of raised",
        seen: "PySyncObj #166",
        edits: &[edit(
            "raft-protocol::learn_commit",
            "if commit > self.commit {",
            "if commit != self.commit {",
        )],
        tests: &["raft-protocol/paper::a_commit_index_is_only_raised"],
    },
    Mutant {
        id: "R09",
        star: false,
        what: "an append is acknowledged before the sync",
        seen: "NATS 2.12.1",
        edits: &[edit(
            "raft-protocol::acknowledge",
            "self.send_after(write, from, Message::AppendReply { term, verdict });",
            "let _ = write;
        self.send(from, Message::AppendReply { term, verdict });",
        )],
        tests: &["raft-protocol/durability::an_acknowledgement_waits"],
    },
    Mutant {
        id: "R10",
        star: false,
        what: "a leader counts itself before its own sync",
        seen: "etcd #14370",
        edits: &[edit(
            "raft-protocol::advance_commit",
            "let own = self.log.synced();",
            "let own = self.log.last_index();",
        )],
        tests: &[
            "raft-protocol/durability::a_leader_counts_itself",
            "sim-tests/raft_scenarios::disks::a_slow_leader",
        ],
    },
    Mutant {
        id: "R13",
        star: false,
        what: "a quorum is n/2",
        seen: "openraft",
        edits: &[edit(
            "raft-protocol::is_quorum",
            "nodes.contains(n)).count() > members.len() / 2",
            "nodes.contains(n)).count() >= members.len() / 2",
        )],
        tests: &["raft-protocol/paper::a_candidate_wins_with_votes"],
    },
    Mutant {
        id: "R14",
        star: false,
        what: "a compacted previous index is treated as a conflict",
        seen: "openraft #511",
        edits: &[edit(
            "raft-protocol::prev",
            "if index < self.log.base().index || self.log.term(index) == Some(term) {",
            "if self.log.term(index) == Some(term) {",
        )],
        tests: &["raft-protocol/paper::a_compacted_previous_entry"],
    },
    Mutant {
        id: "R16",
        star: false,
        what: "an append reply of an earlier term is counted",
        seen: "CCF #5927",
        edits: &[edit(
            "raft-protocol::receive_in_term",
            "            _ if !current => why!(",
            "            Message::AppendReply { verdict, .. } if !current => {
                self.on_append_reply(from, verdict);
            }
            _ if !current => why!(",
        )],
        tests: &["raft-protocol/paper::answers_of_an_earlier_term"],
    },
    Mutant {
        id: "R22",
        star: false,
        what: "the applied index is raised when entries are scheduled, not when they are applied",
        seen: "openraft",
        edits: &[
            edit(
                "raft::entries",
                "        let before = self.store.pressure();
        let mut turn",
                "        let before = self.store.pressure();
        let covered = self.store.applied_index();
        if let Some(Committed { entry, .. }) = batch.last()
            && entry.index > covered
        {
            self.store.applied(entry.index, entry.term, self.time_ms);
            let force = self.unflushed >= self.shared.options.flush_log_bytes;
            self.flush(force);
        }
        let mut turn",
            ),
            edit(
                "raft::entries",
                "if entry.index <= self.store.applied_index() {",
                "if entry.index <= covered {",
            ),
            edit(
                "raft::entries",
                "            self.store.applied(entry.index, entry.term, self.time_ms);
            self.unflushed += entry.size();",
                "            self.unflushed += entry.size();",
            ),
            edit(
                "raft::entries",
                "        self.flush(force);
        self.waiting_reads()?;",
                "        let _ = force;
        self.waiting_reads()?;",
            ),
        ],
        tests: &["sim-tests/raft_scenarios::snapshots::snapshot_all_crash"],
    },
    Mutant {
        id: "R23",
        star: false,
        what: "the leader's search for a new commit index stops at an entry of an older term",
        seen: "a follower that failed within older entries blocks the commit index forever",
        edits: &[edit(
            "raft-protocol::advance_commit",
            "let Some(index) = indices.into_iter().find(quorum) else {",
            "let own_term = |i: &Index| self.log.term(*i) == Some(self.hard.term);
        let upwards = indices.into_iter().rev().take_while(own_term);
        let Some(index) = upwards.filter(quorum).last() else {",
        )],
        tests: &[
            "raft-protocol/paper::a_follower_that_died_within_an_old_tail",
            "raft-protocol/paper::what_is_committed_is_what_a_quorum_has",
        ],
    },
    Mutant {
        id: "R24",
        star: false,
        what: "the leader examines match indices unsorted to find a new commit index",
        seen: "the search ends at a failed follower's index, whose entry is of an older term",
        edits: &[edit(
            "raft-protocol::advance_commit",
            "        indices.sort_unstable_by(|a, b| b.cmp(a));
",
            "",
        )],
        tests: &[
            "raft-protocol/paper::a_follower_that_died_within_an_old_tail",
            "raft-protocol/paper::what_is_committed_is_what_a_quorum_has",
        ],
    },
];
