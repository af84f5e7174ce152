//! Bugs that this code base had.

use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "X21",
        star: true,
        what: "a log that is full of entries that the state contains is not compacted at start",
        seen: "the power fails between a flush and the compaction that follows it",
        edits: &[edit(
            "raft::run",
            "        self.durable();
        let mut alarm",
            "        let mut alarm",
        )],
        tests: &["sim-tests/raft_scenarios::compaction::a_log_that_starts_full"],
    },
    Mutant {
        id: "X22",
        star: false,
        what: "a connection checks the identity of its peer's disk but not the disk's boot number, \
               so an older image of the disk may vote",
        seen: "only a group of five shows it",
        edits: &[edit(
            "raft::check",
            "    let judged = own.check_peer(node, peer.disk, peer.boot, peer.nonce, &peer.before);",
            "    let judged = match own.met.get(&node) {
        Some(disk) if *disk != peer.disk => PeerCheck::Refused(crate::advice::emptied(own.group, node)),
        _ => PeerCheck::Known,
    };",
        )],
        tests: &["sim-tests/raft_scenarios::disks::an_older_copy_is_not_asked"],
    },
    Mutant {
        id: "X23",
        star: false,
        what: "a run that is not completed stays on the disk, a new one at each attempt",
        seen: "unused files fill the disk",
        edits: &[
            edit(
                "raft::drop",
                "if self.file.take().is_some() {",
                "if self.file.take().is_some() && self.id == 0 {",
            ),
        ],
        tests: &["raft/store_install::an_install_without_room"],
    },
    Mutant {
        id: "X24",
        star: false,
        what: "a merge without enough disk space stops the server",
        seen: "a merge is optional, and must give way",
        edits: &[
            edit(
                "raft::start_merge",
                "world::mark!(\"store: no room for a merge\");",
                "directory.check_free(u64::MAX)?;",
            ),
        ],
        tests: &["raft/store_merge::deleting_a_tenth"],
    },
    Mutant {
        id: "X25",
        star: true,
        what: "after a failed sync, recovery syncs the last record without writing it again",
        seen: "Rebello et al., USENIX ATC 2020: the kernel considers the page clean",
        edits: &[edit(
            "raft::adopt",
            "        reader.file.write_all_at(&record, last_record.start)?;",
            "        drop(record);",
        )],
        tests: &["raft/log_kept::what_a_failed_sync_left"],
    },
    Mutant {
        id: "X26",
        star: false,
        what: "the last batch of the previous run is never proven durable, so damage to it is \
               taken for a torn tail",
        seen: "a synced batch is silently lost",
        edits: &[edit(
            "raft::run",
            "(Some(now() + IDLE), Alarm",
            "(None::<world::clock::Instant>, Alarm",
        )],
        tests: &["raft/lib::replica::log_task::tests::the_last_batch_of_an_earlier_life"],
    },
    Mutant {
        id: "X27",
        star: false,
        what: "a leader whose disk hangs keeps leading and answers nobody",
        seen: "a leader without a working disk must step down",
        edits: &[edit(
            "raft-protocol::disk_is_stalled",
            "        times >= MAX_STALLED_TIMEOUTS",
            "        times >= u32::MAX",
        )],
        tests: &["raft-protocol/reads::a_leader_whose_disk_stands_still"],
    },
    Mutant {
        id: "X28",
        star: true,
        what: "a client does not remember its cluster, so another cluster at the same addresses \
               accepts its writes",
        seen: "session ids start at 1 in every cluster",
        edits: &[edit(
            "kv-client::newest",
            "            self.cluster.get_or_init(|| cluster);",
            "            let _ = cluster;",
        )],
        tests: &["kv-client/fake::a_server_of_another_cluster"],
    },
    Mutant {
        id: "X46",
        star: false,
        what: "rows that a running flush writes do not count as unflushed, so the log in memory \
               grows beyond its limit",
        seen: "memory is bounded",
        edits: &[
            edit(
                "raft::must_wait",
                "let much = unflushed >= self.longest_unflushed()",
                "let much = self.unflushed >= 3 * self.longest_unflushed()",
            ),
            edit(
                "raft::budget",
                "let entries = self.longest_unflushed().saturating_sub(unflushed);",
                "let entries = 3 * self.longest_unflushed().max(unflushed);",
            ),
        ],
        tests: &["sim-tests/raft_scenarios::compaction::no_more_is_applied"],
    },
    Mutant {
        id: "X47",
        star: false,
        what: "a flush writes no deletion markers, although stamp and digest are correct",
        seen: "the digest is maintained row by row, and does not show what the runs contain",
        edits: &[
            edit(
                "raft::flush",
                "run.add(key, value)?;",
                "if value.is_some() {\n run.add(key, value)?;\n }",
            ),
        ],
        tests: &["raft/store_walk::a_walk_agrees"],
    },
    Mutant {
        id: "X49",
        star: true,
        what: "recovery overwrites the last record in place without keeping a copy",
        seen: "a power failure at that moment destroys the record",
        edits: &[edit(
            "raft::adopt",
            "last_record::keep(disk, place, &record)?;",
            "let _ = (place, last_record::keep);",
        )],
        tests: &["raft/log_overwrite::a_recovery_broken_off_anywhere"],
    },
    Mutant {
        id: "X50",
        star: false,
        what: "recovery removes the copy of the last record before the rewritten record is synced",
        seen: "a power failure at that moment destroys the record",
        edits: &[edit(
            "raft::adopt",
            "reader.file.write_all_at(&record, last_record.start)?;",
            "reader.file.write_all_at(&record, last_record.start)?;\n        last_record::remove(disk)?;",
        )],
        tests: &["raft/log_overwrite::a_recovery_broken_off_anywhere"],
    },
    Mutant {
        id: "X51",
        star: true,
        what: "only the reply to the newest heartbeat reveals that appends were lost",
        seen: "when replies are slower than heartbeats, a follower is sent nothing for the rest of \
               the term",
        edits: &[edit(
            "raft-protocol::ask",
            "self.heartbeat.get_or_insert((round, self.next - 1));",
            "self.heartbeat = Some((round, self.next - 1));",
        )],
        tests: &["raft-protocol/flow::a_window_that_was_lost"],
    },
    Mutant {
        id: "X52",
        star: false,
        what: "messages that wait for a hanging write accumulate without limit",
        seen: "a server whose disk hangs keeps a reply for each read",
        edits: &[edit(
            "raft-protocol::hold",
            "if waiting.len() < MAX_WAITING {",
            "if waiting.len() < usize::MAX - MAX_WAITING {",
        )],
        tests: &["raft-protocol/durability::what_waits_for_a_write"],
    },
    Mutant {
        id: "X53",
        star: false,
        what: "whether the state must wait for a flush is checked once per batch of entries, not \
               per entry",
        seen: "a batch may contain thousands of short appends to long values",
        edits: &[edit(
            "raft::entries",
            "if self.must_wait() {",
            "if bytes == entry.size() && self.must_wait() {",
        )],
        tests: &["raft/lib::replica::apply::tests::short_commands"],
    },
    Mutant {
        id: "X54",
        star: false,
        what: "the present values that a single write reads have no size limit",
        seen: "a write of 20 kB makes every member load gigabytes, and again after each restart",
        edits: &[edit(
            "kv-machine::bytes",
            "if self.bytes > MAX_FOUND_BYTES {",
            "if self.bytes > MAX_FOUND_BYTES * 1000 {",
        )],
        tests: &["kv-machine/machine::operations::a_short_write_to_many"],
    },
    Mutant {
        id: "X55",
        star: false,
        what: "the log after a snapshot may be removed as soon as the snapshot is installed",
        seen: "under steady load a follower is sent the whole state over and over",
        edits: &[edit(
            "raft::has_acknowledged",
            "        self.installed &= self.has < near && self.since.elapsed() < STALLED;\n",
            "        self.installed &= self.has < near && self.since.elapsed() < STALLED && near == 0;\n",
        )],
        tests: &["sim-tests/raft_scenarios::snapshots::snapshot_install_under_load"],
    },
    Mutant {
        id: "X56",
        star: false,
        what: "a server continues although the state requires a newer version of the program",
        seen: "it answers Malformed to commands that newer members execute",
        edits: &[edit(
            "kv-machine::raise_level",
            "        StoreError::check_level(level, 0..=LEVEL)?;\n",
            "        let _ = StoreError::check_level(level, 0..=LEVEL);\n",
        )],
        tests: &["kv-machine/machine::operations::a_level_above_this_builds"],
    },
    Mutant {
        id: "X130",
        star: false,
        what: "a client that learns new addresses goes back to servers that it has found silent",
        seen: "I18: it times out although a majority answers",
        edits: &[edit(
            "kv-client::set_servers",
            "servers.iter().min_by_key(|s| self.avoided.get(*s))",
            "servers.first()",
        )],
        tests: &["kv-client/lib::router::group::tests::new_addresses"],
    },
];
