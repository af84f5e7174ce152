//! Changes of the members (thesis §4).

use super::mutant::{Mutant, edit};

const CHANGE: &str = "raft/protocol/src/change.rs";
const ELECTION: &str = "raft/protocol/src/election.rs";
const LEADER: &str = "raft/protocol/src/leader.rs";
const LOG: &str = "raft/protocol/src/log.rs";
const REPLICATION: &str = "raft/protocol/src/replication.rs";
const VOTING: &str = "raft/protocol/src/voting.rs";

const WALK: &str = "raft-protocol/walk::members";
const MEMBERS: &str = "raft/src/replica/members.rs";
const RECOVERY: &str = "raft/src/replica/unsafe_recovery.rs";
const REPLACED: &str =
    "sim-tests/kv_scenarios::members::all_servers_are_replaced_at_other_addresses";
const CONTACTED: &str =
    "sim-tests/kv_scenarios::members::a_server_is_contacted_once_its_admission_is_committed";
const EXPLORE: &str = "sim-tests/explore_raft::members_change";

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "M01",
        star: true,
        what: "a joint membership is ended before it is committed",
        seen: "camunda/zeebe #60086: two majorities without a common member",
        edits: &[edit(
            CHANGE,
            "if !open || !self.may_append_membership() {",
            "if !open || !membership.is_joint() && !self.may_append_membership() {",
        )],
        tests: &[WALK, EXPLORE],
    },
    Mutant {
        id: "M02",
        star: true,
        what: "a leader changes the members before the last change, and an entry of its term, are committed",
        seen: "redpanda #17675, RedisRaft: two leaders with majorities of their own",
        edits: &[edit(
            CHANGE,
            "&& self.commit >= leader_state.noop_index.max(self.log.membership_index())",
            "&& self.commit < Index::MAX",
        )],
        tests: &[EXPLORE],
    },
    Mutant {
        id: "M03",
        star: true,
        what: "in a joint membership the new voters alone elect a leader",
        seen: "thesis §4.3: the old ones elect another",
        edits: &[edit(
            ELECTION,
            "if !self.log.membership().is_quorum(&self.votes) {",
            "if !self.log.membership().after_joint().is_quorum(&self.votes) {",
        )],
        tests: &[EXPLORE],
    },
    Mutant {
        id: "M04",
        star: true,
        what: "in a joint membership the old voters alone commit",
        seen: "thesis §4.3: the new ones elect a leader without the entry",
        edits: &[edit(
            LEADER,
            "self.log.membership().is_quorum(&nodes)",
            "match self.log.membership() {\n            joint if joint.is_joint() => {\n                let mut old = joint.after_joint();\n                old.voters = joint.outgoing.clone();\n                old.is_quorum(&nodes)\n            }\n            membership => membership.is_quorum(&nodes),\n        }",
        )],
        tests: &[WALK, EXPLORE],
    },
    Mutant {
        id: "M05",
        star: true,
        what: "voters change without a joint membership",
        seen: "thesis §4.3: {1,2,3} and {1,4,5} have majorities without a common member",
        edits: &[edit(
            CHANGE,
            "body: Body::Members(Box::new(membership)),",
            "body: Body::Members(Box::new(membership.after_joint())),",
        )],
        tests: &[WALK, EXPLORE],
    },
    Mutant {
        id: "M06",
        star: true,
        what: "a new leader changes the members before it has committed an entry of its term",
        seen: "the bug of 2015 in single-server changes",
        edits: &[edit(
            CHANGE,
            "leader_state.noop_index.max(self.log.membership_index())",
            "self.log.membership_index()",
        )],
        tests: &[EXPLORE],
    },
    Mutant {
        id: "M08",
        star: true,
        what: "after a restart the membership comes from the state, not from the log",
        seen: "camunda/zeebe #57389: a voter counts by a membership that is over",
        edits: &[edit(
            LOG,
            "log.memberships = memberships_in(&log.entries);",
            "",
        )],
        tests: &[WALK, EXPLORE],
    },
    Mutant {
        id: "M09",
        star: true,
        what: "a leader that is removed ends the joint membership itself",
        seen: "etcd #10563: only it has the last entry, and it does not stand",
        edits: &[edit(
            CHANGE,
            "membership.is_joint() && !membership.voters.contains_key(&self.id)",
            "membership.is_joint() && membership.voters.is_empty()",
        )],
        tests: &[WALK, EXPLORE],
    },
    Mutant {
        id: "M10",
        star: true,
        what: "a leader that is removed ends the joint membership itself, and counts itself for it",
        seen: "the last membership is committed without a majority of its voters, and can be lost",
        edits: &[
            edit(
                CHANGE,
                "membership.is_joint() && !membership.voters.contains_key(&self.id)",
                "membership.is_joint() && membership.voters.is_empty()",
            ),
            edit(
                LEADER,
                "self.log.membership().is_quorum(&nodes)",
                "{\n            let members = self.log.membership();\n            let votes = nodes.iter().filter(|n| members.voters.contains_key(n)).count();\n            let counts_itself = own && !members.is_voter(self.id) && !members.voters.is_empty();\n            members.is_quorum(&nodes) || counts_itself && votes + 1 > members.voters.len() / 2\n        }",
            ),
        ],
        tests: &[WALK, EXPLORE],
    },
    Mutant {
        id: "M11",
        star: true,
        what: "those who leave get the last membership before it is committed",
        seen: "their logs are longer than all others, and they do not stand",
        edits: &[edit(
            REPLICATION,
            "match self.log.membership().is_voter(to) {",
            "match self.log.membership().is_voter(to) || self.log.former_members().contains(&to) {",
        )],
        tests: &[WALK, EXPLORE],
    },
    Mutant {
        id: "M12",
        star: true,
        what: "learners get entries that are not committed",
        seen: "a learner with the longest log keeps all others from winning",
        edits: &[edit(
            REPLICATION,
            "match self.log.membership().is_voter(to) {",
            "match self.log.membership().is_member(to) {",
        )],
        tests: &[EXPLORE],
    },
    Mutant {
        id: "M13",
        star: true,
        what: "learners do not vote",
        seen: "raft-rs #57: a new voter has not heard that it is one, and nobody wins",
        edits: &[edit(
            VOTING,
            "!self.log.membership().is_member(self.id)",
            "!self.log.membership().is_voter(self.id)",
        )],
        tests: &[WALK, EXPLORE],
    },
    Mutant {
        id: "M14",
        star: true,
        what: "only the leader that began a joint membership ends it",
        seen: "etcd #12136: it dies, and the group stays joint",
        edits: &[edit(
            CHANGE,
            "if !open || !self.may_append_membership() {",
            "let own = self.log.term(self.log.membership_index()) == Some(self.hard.term);\n        if !open || !self.may_append_membership() || membership.is_joint() && !own {",
        )],
        tests: &[WALK, EXPLORE],
    },
    Mutant {
        id: "M15",
        star: true,
        what: "a membership that a later leader cut off stays in force",
        seen: "§6: the newest one in the log counts",
        edits: &[edit(
            LOG,
            "self.memberships.retain(|(index, _)| *index < from);",
            "",
        )],
        tests: &[EXPLORE],
    },
    Mutant {
        id: "M16",
        star: false,
        what: "a snapshot carries the newest membership, not the one at its index",
        seen: "the receiver counts by members that a later leader may cut off",
        edits: &[edit(
            "raft/src/replica/apply.rs",
            "                let taken = Ok(Arc::new(snapshot));\n",
            "                let newest = lock(&self.shared.members).membership.clone();\n                snapshot.stamp.membership = newest;\n                let taken = Ok(Arc::new(snapshot));\n",
        )],
        tests: &["raft/lib::replica::apply::tests::a_snapshot_names"],
    },
    Mutant {
        id: "M17",
        star: false,
        what: "the flags say who is a member, also after the members have changed",
        seen: "etcd: an old --initial-cluster is ignored once a member has started",
        edits: &[edit(
            MEMBERS,
            "        if membership.voters.is_empty() {\n            return match",
            "        if true {\n            return match",
        )],
        tests: &[REPLACED],
    },
    Mutant {
        id: "M18",
        star: false,
        what: "a server becomes a member before its admission is committed",
        seen: "the next leader gives the same number to another disk",
        edits: &[edit(
            "raft/src/replica/member_change.rs",
            "    if !known.committed || !shared.is_leader() {",
            "    if !shared.is_leader() {",
        )],
        tests: &[CONTACTED],
    },
    Mutant {
        id: "M20",
        star: false,
        what: "a group that continues without its majority keeps the old voters of a joint membership",
        seen: "qdrant #10059: it still asks those who are lost",
        edits: &[edit(
            RECOVERY,
            "            outgoing: BTreeMap::new(),\n",
            "            outgoing: self.membership.outgoing.clone(),\n",
        )],
        tests: &["raft/lib::replica::unsafe_recovery::tests::only_the_survivor"],
    },
    Mutant {
        id: "M26",
        star: false,
        what: "a server that is admitted, and starts again, may still get the identity of its first start",
        seen: "seed 851693: its boot number goes back, and the others take it for a copy",
        edits: &[edit(
            "raft/src/replica/start.rs",
            "    shared.saving.close();\n",
            "",
        )],
        tests: &["raft/lib::replica::handle::tests::an_ended_replica"],
    },
    Mutant {
        id: "M27",
        star: false,
        what: "a member that the group has left behind is not told so",
        seen: "the lost members come back as a majority of the old ones, and accept writes",
        edits: &[edit(
            "raft/src/replica/handshake.rs",
            "    if own.is_none_or(|own| era <= own) {",
            "    if own.is_none_or(|own| era <= own || own < era) {",
        )],
        tests: &["sim-tests/kv_scenarios::members::a_group_continues_without_its_majority"],
    },
    Mutant {
        id: "M28",
        star: false,
        what: "a group that continued from a member that was behind serves a shard that it gave away",
        seen: "the new owner does not ask again, so nobody freezes the old copy",
        edits: &[edit(
            "kv/src/mover/plan.rs",
            "num == newest && pending_work.settled {",
            "num == newest {",
        )],
        tests: &["kv/shards::catch_up::a_shard_that_was_given_away"],
    },
    Mutant {
        id: "M29",
        star: true,
        what: "a late report puts back the addresses of members that were replaced since",
        seen: "all of them may be gone, and then nobody finds the group",
        edits: &[edit(
            "ctrler/src/change.rs",
            "if at.is_some() && at < known {",
            "if at.is_some() && at < known && known.is_none() {",
        )],
        tests: &["ctrler/changes::addresses_are_those_of_the_newest"],
    },
    Mutant {
        id: "M30",
        star: false,
        what: "a member that abstains after damage counts when a change of the members is judged",
        seen: "the change leaves a group that cannot elect a leader",
        edits: &[edit(
            "raft/protocol/src/change.rs",
            "        let enough = enough.max(leader_state.noop_index);\n",
            "",
        )],
        tests: &["raft-protocol/membership::a_member_that_lost_entries"],
    },
    Mutant {
        id: "M31",
        star: false,
        what: "members that a group has left behind hear of that only from the group",
        seen: "cut off from it, they are a majority of the old group, and accept writes",
        edits: &[edit(
            "kv/src/mover/addresses.rs",
            "self.replica.continued_in(at.era);",
            "self.replica.continued_in(at.era.min(0));",
        )],
        tests: &["sim-tests/kv_scenarios::members::a_majority_that_was_left"],
    },
    Mutant {
        id: "M32",
        star: false,
        what: "two members that were made the only one of their group have the same era",
        seen: "both go on as the group forever",
        edits: &[edit(
            "raft/src/replica/unsafe_recovery.rs",
            "after_era.max(*era).saturating_add(self.node)",
            "after_era.max(*era).saturating_add(1)",
        )],
        tests: &["sim-tests/kv_scenarios::members::of_two_survivors"],
    },
    Mutant {
        id: "M33",
        star: false,
        what: "a client asks one controller at a time who the others are",
        seen: "the answer may be old, and when all were replaced the client finds none",
        edits: &[edit(
            "ctrler/client/src/connection.rs",
            "in self.members(ATTEMPT).await {",
            "in self.members(ATTEMPT).await.into_iter().take(1) {",
        )],
        tests: &["ctrler/client::all_controllers_are_asked"],
    },
    Mutant {
        id: "M34",
        star: false,
        what: "a group that continues again does so in an era that may have passed",
        seen: "the controllers tell its last member that it was left behind",
        edits: &[edit(
            RECOVERY,
            "after_era.max(*era)",
            "(after_era.min(0) + era)",
        )],
        tests: &["sim-tests/kv_scenarios::members::a_group_continues_after_its_only"],
    },
    Mutant {
        id: "M36",
        star: false,
        what: "a member that missed the move of another answers it at its old address",
        seen: "I17: these two are a majority, and elect nobody",
        edits: &[edit(
            "raft/src/replica/handshake.rs",
            "shared.note_address(peer);",
            "",
        )],
        tests: &["sim-tests/kv_scenarios::members::a_member_that_missed_a_move"],
    },
    Mutant {
        id: "M37",
        star: true,
        what: "a member that has moved keeps the connections that it made before its log said so",
        seen: "I17: a peer that never gets that entry does not learn the address",
        edits: &[edit("raft/src/replica/peers.rs", "self.peers.clear();", "")],
        tests: &["sim-tests/kv_scenarios::members::a_member_that_missed_a_move"],
    },
    Mutant {
        id: "M38",
        star: false,
        what: "members follow any address that a hello names",
        seen: "a copy of a directory, started elsewhere, takes the place of the member",
        edits: &[edit(
            "raft/src/replica/members.rs",
            "|| peer.registered",
            "|| !peer.address.is_empty()",
        )],
        tests: &["sim-tests/kv_scenarios::members::a_server_at_another_address"],
    },
    Mutant {
        id: "M39",
        star: true,
        what: "a group names a server twice while a member is replaced at the same address",
        seen: "I17: the controllers refuse its join",
        edits: &[edit(
            "raft/src/replica/members.rs",
            "any(|known| *known == address)",
            "any(|known| known.is_empty())",
        )],
        tests: &["raft/lib::replica::handle::tests::a_member_and_its_successor"],
    },
];
