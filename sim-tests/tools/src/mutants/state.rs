//! Bugs of snapshots and of installing them.

use super::mutant::{Edit, Mutant, edit};

/// Leaves rows out of a snapshot and adapts its checksums to the rest.
const SUMS: Edit = edit(
    "raft::write_spool",
    "    if totals != expected {
        return Err",
    "    let mut stamp = stamp;
    (stamp.digest, stamp.rows) = (totals.digest, totals.rows);
    if totals.rows > expected.rows {
        return Err",
);

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "S02",
        star: false,
        what: "a snapshot is merged into the state instead of replacing it",
        seen: "jgroups-raft #301",
        edits: &[edit(
            "raft::take_over",
            "                self.clean(old.base, Some(old.overlay));",
            "                self.rows.overlay = old.overlay;
                self.clean(old.base, None);",
        )],
        tests: &["raft/store_install::an_install_replaces"],
    },
    Mutant {
        id: "S03",
        star: true,
        what: "sessions are missing from the snapshot",
        seen: "6.824 lab 3B",
        edits: &[
            edit(
                "raft::write_spool",
                "        if let Some((key, value)) = row {",
                "        let session = |k: &[u8]| k.first() == Some(&0x10) && k.get(13) == Some(&b's');
        if let Some((key, value)) = row.filter(|(key, _)| !session(key)) {",
            ),
            SUMS,
        ],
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
        what: "a flush ends each snapshot that is read from the state file of a nearly full disk",
        seen: "one write per transfer, and a member that is behind never returns",
        edits: &[edit(
            "raft::make_way",
            "free < reserve.max(reader.free / 2)",
            "free < reserve.max(reader.free)",
        )],
        tests: &["raft/store_direct::a_snapshot_without_a_file_outlives"],
    },
    Mutant {
        id: "X113",
        star: false,
        what: "a lost state keeps its space until another one is current",
        seen: "on a disk that holds the state once, there never is another one",
        edits: &[edit(
            "raft::install",
            "let (leftover, disk) = (self.leftover.clone(), self.disk.clone());",
            "let (leftover, disk) = (Vec::new(), self.disk.clone());",
        )],
        tests: &["raft/store_lost::a_lost_state_makes_way"],
    },
    Mutant {
        id: "X114",
        star: true,
        what: "an install removes the present state as the lost one, while a flush replaces that",
        seen: "a member that rebuilt its state from its log loses it again",
        edits: &[edit(
            "raft::remove_lost",
            "leftover.iter().find(|place| place.number == generation)",
            "leftover.first().map(|_| Place::new(disk, generation)).as_ref()",
        )],
        tests: &["raft/store_lost::a_state_rebuilt"],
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
        edits: &[edit("raft::freeze", "        self.write_back_all();
        let frozen", "        let frozen")],
        tests: &["raft/lib::store::rows::tests::nothing_shows"],
    },
    Mutant {
        id: "X119",
        star: false,
        what: "a range lacks the hot rows",
        seen: "a shard moves without its newest sessions and replies",
        edits: &[edit("raft::range", "self.hot.range(from, to).peekable()", "self.hot.range(from, to).take(0).peekable()")],
        tests: &["raft/lib::store::rows::tests::nothing_shows"],
    },
    Mutant {
        id: "X120",
        star: false,
        what: "a row that becomes hot forgets that it is also stored",
        seen: "when it is removed, its stored value comes back",
        edits: &[edit("raft::vacate", "unwrap_or(self.below.is_none())", "unwrap_or(true)")],
        tests: &["raft/lib::store::rows::tests::nothing_shows"],
    },
    Mutant {
        id: "X121",
        star: false,
        what: "a sync of the state file leaves out the pages that are held back",
        seen: "after a crash the state refers to pages that were never written",
        edits: &[edit("raft::sync_data", "        self.write_held(&mut unsynced)?;
        *unsynced = 0;", "        *unsynced = 0;")],
        tests: &["raft/lib::store::throttled_file::tests::a_read_sees"],
    },
    Mutant {
        id: "X122",
        star: false,
        what: "a page that is held back is written after a newer, longer one at its place",
        seen: "the state file has an old page with a valid checksum",
        edits: &[edit("raft::write", "if self.holds(offset..offset + data.len() as u64) {", "if false {")],
        tests: &["raft/lib::store::throttled_file::tests::a_read_sees"],
    },
    Mutant {
        id: "X125",
        star: false,
        what: "a copy of the state checks the free space without the pages that wait in its cache",
        seen: "I20: a rewrite takes the last bytes of the disk, and the server stops",
        edits: &[edit(
            "raft::write_batch",
            "if meta.is_some() || self.is_tight {",
            "if meta.is_some() {",
        )],
        tests: &["raft/lib::store::filling::tests::a_copy_leaves"],
    },
];
