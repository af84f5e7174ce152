//! Bugs of snapshots and of installing them.

use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "S02",
        star: false,
        what: "a snapshot is merged into the state instead of replacing it",
        seen: "jgroups-raft #301",
        edits: &[edit(
            "raft::take_over",
            "self.clean((replaced, old));",
            "self.rows.overlay = old.overlay.copy();\n self.clean((replaced, old));",
        )],
        tests: &["raft/store_install::an_install_replaces"],
    },
    Mutant {
        id: "S03",
        star: true,
        what: "sessions are missing from the snapshot",
        seen: "6.824 lab 3B",
        edits: &[edit(
            "raft::add",
            "self.filling.add(key, value)?;",
            "if key.first() != Some(&0x10) || key.get(13) != Some(&b's') {\n self.filling.add(key, value)?;\n }",
        )],
        tests: &["sim-tests/kv_scenarios::one_group::snapshot"],
    },
    Mutant {
        id: "S05",
        star: false,
        what: "the snapshot's index is read after its rows while entries are still being applied",
        seen: "openraft",
        edits: &[edit(
            "raft::done",
            "            Done::SnapshotTaken(mut snapshot) => {",
            "            Done::SnapshotTaken(mut snapshot) => {
                let late = self.store.stamp();
                (snapshot.stamp.index, snapshot.stamp.term) = (late.index, late.term);
                snapshot.stamp.time_ms = late.time_ms;",
        )],
        tests: &[
            "sim-tests/raft_scenarios::churn::churn_with_snapshots",
            "sim-tests/raft_scenarios::compaction::no_more_is_applied",
        ],
    },
    Mutant {
        id: "S07",
        star: false,
        what: "an install discards the whole log although a suffix matches",
        seen: "etcd #1763",
        edits: &[edit(
            "raft-protocol::reset",
            "let keep = meta.index >= self.evicted && self.term(meta.index) == Some(meta.term);",
            "let keep = self.term(meta.index) == Some(meta.term) && meta.index == self.last_index();",
        )],
        tests: &["raft-protocol/snapshots::a_snapshot_keeps_a_suffix"],
    },
    Mutant {
        id: "X111",
        star: false,
        what: "a leader hands over because the snapshot that it sends takes much of its disk",
        seen: "the next one does the same, and no member gets a whole snapshot",
        edits: &[edit(
            "raft::give_way",
            "!self.step_aside.gave_way && !self.snapshots.is_sending()",
            "!self.step_aside.gave_way",
        )],
        tests: &["sim-tests/kv_scenarios::disks::a_leader_whose_disk"],
    },
    Mutant {
        id: "X112",
        star: false,
        what: "a flush ends each snapshot on a nearly full disk",
        seen: "one write per transfer, and a member that is behind never returns",
        edits: &[edit(
            "raft::pin_yields",
            "free < floor && kept > floor / 8",
            "free < floor",
        )],
        tests: &["raft/store_pin::a_snapshot_needs_no_space"],
    },
    Mutant {
        id: "X113",
        star: false,
        what: "a lost state keeps its space until another one is current",
        seen: "on a disk that holds the state once, there never is another one",
        edits: &[edit(
            "raft::install",
            "(self.lost.clone(), self.rows",
            "(None::<Vec<String>>, self.rows",
        )],
        tests: &["raft/store_lost::a_lost_state_makes_way"],
    },
    Mutant {
        id: "X115",
        star: false,
        what: "a changed row that moves within the hash table is not sorted",
        seen: "a range lacks it, so a shard moves without it",
        edits: &[edit(
            "raft::remove_slot",
            "sorted.extend(self.map.get_index(position).map(|(moved, _)| moved.clone()));",
            "",
        )],
        tests: &["raft/lib::store::layer::tests::a_range"],
    },
    Mutant {
        id: "X116",
        star: false,
        what: "a row that is overwritten keeps the hash of its first value",
        seen: "the digest depends on when a member flushed",
        edits: &[edit(
            "raft::set",
            "self.layer.map[position].hash = hash;",
            "if self.position.is_none() { self.layer.map[position].hash = hash; }",
        )],
        tests: &["raft/store_walk::"],
    },
    Mutant {
        id: "X118",
        star: false,
        what: "a flush does not write the hot rows back",
        seen: "after a restart sessions are older than the keys",
        edits: &[edit(
            "raft::freeze",
            "        self.write_back_all();
        let frozen",
            "        let frozen",
        )],
        tests: &["raft/lib::store::rows::tests::nothing_shows"],
    },
    Mutant {
        id: "X119",
        star: false,
        what: "a range lacks the hot rows",
        seen: "a shard moves without its newest sessions and replies",
        edits: &[edit(
            "raft::rows_of",
            "self.hot.range(span.from, span.to)",
            "self.hot.range(span.from, span.to).filter(|_| false)",
        )],
        tests: &["raft/lib::store::rows::tests::nothing_shows"],
    },
    Mutant {
        id: "X120",
        star: false,
        what: "a row that becomes hot forgets that it is also stored",
        seen: "when it is removed, its stored value comes back",
        edits: &[edit(
            "raft::vacate",
            "unwrap_or(hides)",
            "unwrap_or(hides.and(None))",
        )],
        tests: &["raft/lib::store::rows::tests::nothing_shows"],
    },
];
