//! Transfers of leadership (thesis §3.10), and early elections.

use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "M19",
        star: true,
        what: "a leader appends commands while it hands over",
        seen: "hashicorp/raft #581; redpanda #2606: the target loses the election",
        edits: &[edit(
            "raft-protocol::propose",
            "if let Some(target) = self.transfer_target() {",
            "if let Some(target) = self.transfer_target().filter(|_| false) {",
        )],
        tests: &[
            "raft-protocol/transfer::a_leader",
            "raft-protocol/walk::random",
        ],
    },
    Mutant {
        id: "M21",
        star: false,
        what: "the target is told to take over before it has the whole log",
        seen: "thesis §3.10: the target loses the election",
        edits: &[edit(
            "raft-protocol::urge_target",
            "p.matched == last",
            "p.matched <= last",
        )],
        tests: &["raft-protocol/transfer::the_target"],
    },
    Mutant {
        id: "M22",
        star: false,
        what: "members refuse their vote to the target because its leader is live",
        seen: "thesis §4.2.3: the leader itself has asked for this election",
        edits: &[edit(
            "raft-protocol::on_vote",
            "if self.leader_is_live() && !transfer {",
            "if self.leader_is_live() && (!transfer || term > 0) {",
        )],
        tests: &["raft-protocol/transfer::all_members"],
    },
    Mutant {
        id: "M23",
        star: false,
        what: "the outcome of commands under way is unknown after a transfer",
        seen: "a planned stop is not felt",
        edits: &[edit(
            "raft::deposed",
            "if let Some(target) = self.step_aside.target.take() {",
            "if let Some(target) = self.step_aside.target.take().filter(|_| false) {",
        )],
        tests: &["sim-tests/raft_scenarios::stops"],
    },
    Mutant {
        id: "M24",
        star: false,
        what: "a leader never gives up a target that does not answer",
        seen: "openraft #2088: no command is accepted until the target returns",
        edits: &[edit(
            "raft-protocol::transfer_tick",
            "if transfer.ticks_left == 0 {",
            "if transfer.ticks_left == u32::MAX {",
        )],
        tests: &["raft-protocol/transfer::a_target"],
    },
    Mutant {
        id: "M25",
        star: false,
        what: "a leader whose disk is short leads on",
        seen: "it soon refuses writes that another leader would accept",
        edits: &[edit(
            "raft::give_way",
            "if leads && self.shared.space.is_short() && may {",
            "if leads && self.shared.space.is_short() && !may {",
        )],
        tests: &["sim-tests/raft_scenarios::stops"],
    },
    Mutant {
        id: "M35",
        star: false,
        what: "a leader that can apply nothing leads on",
        seen: "its state file hangs, and the group accepts no write",
        edits: &[edit("raft::step_aside_tick", "self.watch_apply();", "")],
        tests: &["sim-tests/raft_scenarios::stops::a_leader_whose_state"],
    },
    Mutant {
        id: "M40",
        star: false,
        what: "a leader is given up as soon as its connection ends",
        seen: "a firewall deposes a healthy leader",
        edits: &[edit(
            "raft-protocol::has_given_up",
            "self.suspicion > Some(self.settings.heartbeat_ticks)",
            "self.suspicion.is_some()",
        )],
        tests: &["raft-protocol/failover::nobody_helps"],
    },
    Mutant {
        id: "M41",
        star: false,
        what: "all voters ask at the same tick after the death of the leader",
        seen: "they split the vote",
        edits: &[edit(
            "raft-protocol::has_its_turn",
            "before.count() as u32",
            "before.count().min(0) as u32",
        )],
        tests: &["raft-protocol/failover::each_lower"],
    },
    Mutant {
        id: "M42",
        star: false,
        what: "a word of the leader does not end the suspicion",
        seen: "a firewall deposes a healthy leader",
        edits: &[edit(
            "raft-protocol::on_leader_contact",
            "(self.elapsed, self.suspicion) = (0, None);",
            "self.elapsed = 0;",
        )],
        tests: &["raft-protocol/failover::a_leader_that_is_heard"],
    },
    Mutant {
        id: "M43",
        star: false,
        what: "the end of an older connection makes the leader a suspect",
        seen: "a healthy leader is deposed",
        edits: &[edit(
            "raft::closed",
            "self.latest == *connection",
            "self.latest == *connection || true",
        )],
        tests: &["raft/lib::replica::net::incoming"],
    },
    Mutant {
        id: "M44",
        star: false,
        what: "the late removal of a learner removes a voter",
        seen: "a group of three has two voters",
        edits: &[edit(
            "raft-protocol::after",
            "Change::RemoveLearner(node) if self.voters.contains_key(node)",
            "Change::RemoveLearner(node) if false && self.voters.contains_key(node)",
        )],
        tests: &["raft-protocol/membership::the_removal_of_a_learner"],
    },
    Mutant {
        id: "M45",
        star: false,
        what: "the voters choose another leader as soon as its connections end",
        seen: "a firewall deposes a healthy leader",
        edits: &[edit(
            "raft-protocol::closed",
            "self.suspicion.get_or_insert(0);",
            "self.suspicion.get_or_insert(self.settings.heartbeat_ticks + 2);",
        )],
        tests: &["raft-protocol/failover::nobody_helps"],
    },
    Mutant {
        id: "M46",
        star: false,
        what: "the end of the connection of the leader leaves no suspicion",
        seen: "writes wait for an election timeout",
        edits: &[edit(
            "raft-protocol::closed",
            "self.suspicion.get_or_insert(0);",
            "self.suspicion = None;",
        )],
        tests: &["raft-protocol/failover::each_lower"],
    },
];
