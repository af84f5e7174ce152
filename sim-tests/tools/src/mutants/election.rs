//! Bugs of elections.

use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "E01",
        star: true,
        what: "a vote reply is sent before term and vote are synced",
        seen: "NodeDB #161; Raft §5",
        edits: &[edit(
            "raft-protocol::on_vote",
            "self.send_durable(from, Message::VoteReply { term, granted });",
            "self.send(from, Message::VoteReply { term, granted });",
        )],
        tests: &[
            "raft-protocol/durability::a_vote_waits",
            "sim-tests/raft_scenarios::known_bugs::a_vote_is_synced_before_it_is_given",
        ],
    },
    Mutant {
        id: "E02",
        star: false,
        what: "vote and term are persisted by two separate syncs",
        seen: "hashicorp/raft #661",
        edits: &[edit(
            "raft::append",
            "            log.write(batch.hard_state, None, &runs)?;",
            "            let (old, new) = (log.hard_state, batch.hard_state);
            if new.term > old.term && new.vote.is_some() {
                let half = HardState { term: old.term, ..new };
                log.write(half, None, &[])?;
            }
            log.write(batch.hard_state, None, &runs)?;",
        )],
        tests: &[
            "raft/log_walk::",
            "sim-tests/raft_scenarios::disks::power_fails_inside",
        ],
    },
    Mutant {
        id: "E03",
        star: false,
        what: "a node that steps down forgets its vote within the same term",
        seen: "redpanda #19",
        edits: &[edit(
            "raft-protocol::become_follower",
            "        self.role = Role::Follower;",
            "        if self.role != Role::Follower && self.hard.vote.take().is_some() {
            self.hard_state_changed();
        }
        self.role = Role::Follower;",
        )],
        tests: &["raft-protocol/paper::a_candidate_that_hears"],
    },
    Mutant {
        id: "E04",
        star: false,
        what: "a vote is granted without checking that the candidate's log is up to date",
        seen: "Raft §5.4.1",
        edits: &[edit(
            "raft-protocol::is_up_to_date",
            "(last_term, last_index) >= (self.log.last_term(), self.log.last_index())",
            "(last_term, last_index) >= (0, 0)",
        )],
        tests: &["raft-protocol/paper::a_vote_is_denied"],
    },
    Mutant {
        id: "E05",
        star: false,
        what: "the up-to-date check compares only the index",
        seen: "openraft change log",
        edits: &[edit(
            "raft-protocol::is_up_to_date",
            "(last_term, last_index) >= (self.log.last_term(), self.log.last_index())",
            "(last_term, last_index) >= (0, 0) && last_index >= self.log.last_index()",
        )],
        tests: &["raft-protocol/paper::a_vote_is_denied"],
    },
    Mutant {
        id: "E06",
        star: false,
        what: "a vote reply of an older term is counted",
        seen: "xraft #33",
        edits: &[edit(
            "raft-protocol::receive_in_term",
            "            _ if !current => why!(",
            "            Message::VoteReply { granted, .. } if !current => {
                self.on_vote_reply(from, granted);
            }
            _ if !current => why!(",
        )],
        tests: &["raft-protocol/paper::a_repeated_vote_counts_once"],
    },
    Mutant {
        id: "E08",
        star: false,
        what: "a repeated vote request of the same candidate is refused",
        seen: "nebula #2419",
        edits: &[edit(
            "raft-protocol::on_vote",
            "Some(other) if other != from => Some(\"the vote is given\"),",
            "Some(_) => Some(\"the vote is given\"),",
        )],
        tests: &[
            "raft-protocol/paper::a_server_votes_for_one",
            "raft-protocol/paper::a_vote_is_remembered",
        ],
    },
    Mutant {
        id: "E09",
        star: true,
        what: "pre-vote requests of a lower term are ignored, so that no node can ever win",
        seen: "etcd #8501",
        edits: &[edit(
            "raft-protocol::on_pre_vote",
            "        let own = self.hard.term;
        let refusal = if term <= own {",
            "        let own = self.hard.term;
        if term <= own {
            return;
        }
        let refusal = if term <= own {",
        )],
        tests: &["raft-protocol/reads::a_pre_vote_of_a_lower_term"],
    },
    Mutant {
        id: "E12",
        star: false,
        what: "a leader that receives nothing keeps leading, because it does not check its quorum",
        seen: "TigerBeetle blog 2023",
        edits: &[edit(
            "raft-protocol::must_step_down",
            "if !self.is_quorum_with(true, |p| p.silent <= within) {",
            "if !self.is_quorum_with(true, |p| p.silent <= within || p.commit_sent < u64::MAX) {",
        )],
        tests: &[
            "raft-protocol/reads::a_leader_without_a_quorum",
            "sim-tests/raft_scenarios::deaf::",
        ],
    },
    Mutant {
        id: "E13",
        star: false,
        what: "a repeated vote request is sent before the candidate's term and vote are synced",
        seen: "repeated messages must wait for the sync, too",
        edits: &[edit(
            "raft-protocol::resend_requests",
            "Role::Candidate if self.votes.contains(&self.id) => self.vote_request(),",
            "Role::Candidate => self.vote_request(),",
        )],
        tests: &["raft-protocol/paper::requests_for_votes_are_repeated"],
    },
    Mutant {
        id: "E14",
        star: false,
        what: "a lost pre-vote or vote request is not repeated before the next timeout",
        seen: "both survivors of a killed leader lose their first requests, and the election takes \
               longer",
        edits: &[edit(
            "raft-protocol::tick",
            "            if self.elapsed.is_multiple_of(heartbeat) {",
            "            if self.elapsed.is_multiple_of(heartbeat) && self.elapsed > self.timeout {",
        )],
        tests: &["raft-protocol/paper::requests_for_votes_are_repeated"],
    },
    Mutant {
        id: "E15",
        star: false,
        what: "a node still follows a leader that was silent for a whole timeout",
        seen: "one that does not campaign refuses its vote for half of the time",
        edits: &[edit(
            "raft-protocol::election_timeout",
            "        self.leader = None;
        if let Some(reason)",
            "        if let Some(reason)",
        )],
        tests: &[
            "raft-protocol/reads::a_pre_candidate_follows_nobody",
            "raft-protocol/durability::a_silent_leader",
        ],
    },
    Mutant {
        id: "X117",
        star: false,
        what: "a follower keeps its election timeout from term to term",
        seen: "§5.2: long timeouts stay, and a failover takes 0.2 s longer",
        edits: &[edit(
            "raft-protocol::become_follower",
            "if term > self.hard.term || self.role != Role::Follower {",
            "if self.role != Role::Follower {",
        )],
        tests: &["raft-protocol/paper::a_follower_draws"],
    },
];
