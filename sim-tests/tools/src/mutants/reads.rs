//! Bugs of linearizable reads.

use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "Q01",
        star: true,
        what: "a read index is confirmed before an entry of the leader's own term is committed",
        seen: "etcd #7331; RedisRaft #22",
        edits: &[
            edit(
                "raft-protocol::start_round",
                "if commit >= leader_state.noop_index && !leader_state.queue.is_empty() {",
                "if !leader_state.queue.is_empty() {",
            ),
            edit(
                "raft-protocol::queue_read",
                "if commit < leader_state.noop_index {",
                "if leader_state.noop_index == 0 {",
            ),
        ],
        tests: &[
            "raft-protocol/reads::before_an_entry_of_its_term",
            "sim-tests/raft_scenarios::known_bugs::a_read_right_after",
        ],
    },
    Mutant {
        id: "Q03",
        star: false,
        what: "a leader answers reads without a quorum",
        seen: "etcd and Consul, Jepsen 2014",
        edits: &[edit(
            "raft-protocol::finish_rounds",
            "if !self.is_quorum_with(true, |p| p.round >= number) {",
            "if !self.is_quorum_with(true, |p| p.round <= number.max(p.round)) {",
        )],
        tests: &[
            "raft-protocol/reads::a_leader_answers_only",
            "sim-tests/raft_scenarios::known_bugs::no_read_from_a_deposed",
        ],
    },
    Mutant {
        id: "Q04",
        star: false,
        what: "a read is answered before its read index is applied",
        seen: "thesis §6.4",
        edits: &[edit(
            "raft::event",
            "Apply::Reads { index, queries } if index <= self.store.applied_index() => {",
            "Apply::Reads { index, queries } if index < u64::MAX => {",
        )],
        tests: &["sim-tests/kv_scenarios::one_group::unreliable_one_key"],
    },
];
