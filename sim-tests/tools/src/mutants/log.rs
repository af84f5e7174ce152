//! Bugs of the log on disk, and of disks without free space.

use super::mutant::{Mutant, edit};

const WRITE: &str = "        active.file.write_all_at(&self.buffer, active.end)?;
        active.file.sync_data()?;";

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "L01",
        star: false,
        what: "replay stops at a torn tail and leaves it in place, and the next append is written \
               after it",
        seen: "etcd #5230",
        edits: &[edit(
            "raft::adopt",
            "            segment::zero(&file, at, to - at)?;
            at
        }",
            "            to.max(at)
        }",
        )],
        tests: &[
            "raft/log_walk::",
            "sim-tests/raft_scenarios::disks::power_fails_inside",
        ],
    },
    Mutant {
        id: "L02",
        star: false,
        what: "every checksum error is taken for the end of the log",
        seen: "PAR, FAST'18; NATS 2.12.1",
        edits: &[edit(
            "raft::judge_tail",
            "let later = later.iter().find(|(o, h)| *o != at || h.number != expected);",
            "let later = later.iter().find(|(o, h)| *o < at && h.number != expected);",
        )],
        tests: &["raft/log_damage::", "sim-tests/raft_scenarios::damage"],
    },
    Mutant {
        id: "L03",
        star: false,
        what: "a failed sync is repeated, and its success is believed",
        seen: "ATC'20",
        edits: &[edit(
            "raft::write",
            WRITE,
            "        active.file.write_all_at(&self.buffer, active.end)?;
        if active.file.sync_data().is_err() {
            active.file.sync_data()?;
        }",
        )],
        tests: &[
            "raft/log_walk::",
            "sim-tests/raft_scenarios::disks::failed_sync",
        ],
    },
    Mutant {
        id: "L04",
        star: false,
        what: "the directory is not synced after a segment is created and renamed",
        seen: "ALICE, OSDI'14",
        edits: &[edit(
            "raft::publish",
            "        disk.sync_dir(DIR)?;
        Ok(self.active)",
            "        Ok(self.active)",
        )],
        tests: &["raft/log_walk::", "raft/log_damage::a_reset_survives"],
    },
    Mutant {
        id: "L06",
        star: false,
        what: "a truncation and the append that follows it reach the disk in the wrong order",
        seen: "openraft",
        edits: &[edit(
            "raft::push",
            "_ => batch.runs.push(write.entries),",
            "_ => batch.runs.insert(0, write.entries),",
        )],
        tests: &["raft/lib::replica::log_task::tests::what_replaces"],
    },
    Mutant {
        id: "L07",
        star: false,
        what: "the log is compacted before the snapshot is durable",
        seen: "RedisRaft #43",
        edits: &[edit(
            "raft::durable",
            "            .notify(Internal::Durable(self.store.durable().meta()));",
            "            .notify(Internal::Durable(self.store.stamp().meta()));",
        )],
        tests: &["sim-tests/raft_scenarios::compaction::"],
    },
    Mutant {
        id: "L10",
        star: false,
        what: "a full disk during an append is ignored after a partial write",
        seen: "acknowledged entries are lost",
        edits: &[edit(
            "raft::write",
            WRITE,
            "        match active.file.write_all_at(&self.buffer, active.end) {
            Err(e) if e.kind() != io::ErrorKind::StorageFull => return Err(e.into()),
            _ => {}
        }
        active.file.sync_data()?;",
        )],
        tests: &[
            "raft/log_walk::",
            "sim-tests/raft_scenarios::disks::full_disk",
        ],
    },
    Mutant {
        id: "L11",
        star: false,
        what: "a batch of several writes records the hard state of its first write instead of its \
               last one",
        seen: "a vote that shares a sync with other writes is sent, and lost in a power failure",
        edits: &[edit(
            "raft::gather",
            "                            batch.hard_state = write.hard_state;
",
            "",
        )],
        tests: &["raft/lib::replica::log_task::tests::a_shared_sync_holds"],
    },
    Mutant {
        id: "X70",
        star: false,
        what: "a spare segment takes the last bytes of a disk",
        seen: "at every start the spare file fills the disk again",
        edits: &[edit(
            "raft::fill",
            "    if options.is_short(ledger.measure()?.saturating_sub(missing)) {",
            "    if options.is_short(ledger.measure()?.saturating_add(options.reserve_bytes + missing)) {",
        )],
        tests: &["raft/log_room::the_spare_gives_way"],
    },
    Mutant {
        id: "X71",
        star: false,
        what: "leftover files are removed only after the identity file is written",
        seen: "leftovers fill the disk, and every start fails at that write",
        edits: &[edit(
            "raft::open",
            "    clear(disk).map_err(&failed)?;
    save(disk, &identity)?;",
            "    save(disk, &identity)?;
    clear(disk).map_err(&failed)?;",
        )],
        tests: &["raft/identity::leftovers_are_removed"],
    },
    Mutant {
        id: "X72",
        star: false,
        what: "segments have their full length on a small disk, too",
        seen: "48 MiB of log for 1 MB of rows stop the server",
        edits: &[edit(
            "raft::usual_length",
            "            true => (free / SHARE).max(LEAST).min(self.segment_bytes),",
            "            true => self.segment_bytes,",
        )],
        tests: &["raft/log_room::a_small_disk_is_enough"],
    },
    Mutant {
        id: "X73",
        star: false,
        what: "writes are accepted until the disk is full",
        seen: "the server stops at a flush and cannot start again",
        edits: &[edit(
            "kv-node::serve",
            "let grows = ops.iter().any(Op::stores);",
            "let grows = ops.is_empty();",
        )],
        tests: &["sim-tests/kv_scenarios::disks::a_full_disk"],
    },
    Mutant {
        id: "X74",
        star: false,
        what: "a full disk refuses deletions, too",
        seen: "only an operator can free space then",
        edits: &[edit(
            "kv-node::serve",
            "let grows = ops.iter().any(Op::stores);",
            "let grows = !ops.is_empty();",
        )],
        tests: &["sim-tests/kv_scenarios::disks::a_full_disk"],
    },
    Mutant {
        id: "X75",
        star: false,
        what: "a group accepts the rows of a shard although its disk is full",
        seen: "the mover must check the free space",
        edits: &[edit(
            "kv-node::check_space",
            "        let Some(disk) = self.mover.replica.full_disk_for_rows(bytes) else {",
            "        let Some(disk) = self.mover.replica.full_disk_for_rows(bytes).filter(|_| shard > 1 << 20) else {",
        )],
        tests: &["sim-tests/kv_scenarios::disks::a_shard_waits"],
    },
    Mutant {
        id: "X104",
        star: false,
        what: "a group asks for the first rows of a shard although its disk has no space for the \
               rest",
        seen: "the old owner no longer serves the shard, and the new owner has half of it",
        edits: &[edit(
            "kv-node::pull_from",
            "            self.check_space_for_all(shard, num, from).await?;",
            "            let _ = self.check_space_for_all(shard, num, from).await;",
        )],
        tests: &["sim-tests/kv_scenarios::disks::a_shard_is_served_where"],
    },
    Mutant {
        id: "X76",
        star: false,
        what: "a merge must leave the whole reserve, so deletions free no space on a full disk",
        seen: "a full disk stays full",
        edits: &[edit("raft::leaves", "(floor / 4).min(free / 2)", "floor")],
        tests: &["raft/store_merge::deleting_a_tenth"],
    },
    Mutant {
        id: "X78",
        star: false,
        what: "old state files are removed only after the start has written its boot number",
        seen: "two state files fill the disk, and the start fails",
        edits: &[edit(
            "raft::clear",
            "let leftovers = crate::store::leftovers(disk)?;",
            "let leftovers = Vec::<String>::new();",
        )],
        tests: &["raft/identity::an_unfinished_state_file"],
    },
    Mutant {
        id: "X79",
        star: false,
        what: "a leader checks only the free space of its own disk, while a follower's disk may be \
               full",
        seen: "the copy-on-write files of members differ in size by more than the reserve",
        edits: &[edit(
            "raft::send",
            "short: shared.short_disk(now()),",
            "short: shared.short_disk(now()).filter(|_| count > 1 << 20),",
        )],
        tests: &["sim-tests/kv_scenarios::disks::a_follower"],
    },
    Mutant {
        id: "X99",
        star: false,
        what: "a command is admitted if it fits into the free space now, without the commands that \
               are already on their way to the disk",
        seen: "one long value, or many waiting commands, use up the reserve",
        edits: &[edit(
            "raft::propose_in",
            "shared.full_disk(shared.flow.in_flight()) {",
            "shared.full_disk(0) {",
        )],
        tests: &["sim-tests/kv_scenarios::disks::long_values"],
    },
    Mutant {
        id: "X100",
        star: false,
        what: "a full disk refuses a snapshot that would free space",
        seen: "I17: a full follower stays behind, and the group accepts no more writes",
        edits: &[edit(
            "raft::leaves",
            "Claim::Install => floor / 4,",
            "Claim::Install => floor,",
        )],
        tests: &["raft/store_install::a_small_snapshot"],
    },
    Mutant {
        id: "X102",
        star: false,
        what: "a short disk keeps as many dead bytes as any other",
        seen: "I17: a small disk stays full after deletions",
        edits: &[edit(
            "raft::policy",
            "Shortage::Short => (8,",
            "Shortage::Short => (3,",
        )],
        tests: &["raft/store_merge::the_less_room"],
    },
    Mutant {
        id: "X103",
        star: false,
        what: "a nearly full disk keeps an eighth of dead bytes",
        seen: "I17: deleting a tenth of the data frees nothing",
        edits: &[edit(
            "raft::policy",
            "Shortage::NearlyFull => (64,",
            "Shortage::NearlyFull => (8,",
        )],
        tests: &["raft/store_merge::the_less_room"],
    },
    Mutant {
        id: "X82",
        star: true,
        what: "old state files are removed before the renamed CURRENT is durable",
        seen: "a process is killed after renaming CURRENT, and the power fails during the next \
               start",
        edits: &[edit(
            "raft::clear",
            "        disk.sync_dir(\"\")?;
    }
    for leftover in leftovers {",
            "    }
    for leftover in leftovers {",
        )],
        tests: &["raft/identity::what_current_may"],
    },
    Mutant {
        id: "X105",
        star: false,
        what: "a batch is written to the log although a copy of the state has left it no space",
        seen: "a rewrite leaves less of a small disk than a follower that catches up writes at once",
        edits: &[edit(
            "raft::make_room",
            "free.map_err(LogError::from)? >= needed {",
            "free.map_err(LogError::from)? >= needed || needed > 0 {",
        )],
        tests: &["raft/lib::replica::log_task::tests::a_batch_waits"],
    },
    Mutant {
        id: "X107",
        star: false,
        what: "a pin keeps its runs, however little space is left",
        seen: "replaced runs fill the disk",
        edits: &[edit(
            "raft::pin_yields",
            "kept > free ||",
            "kept == u64::MAX ||",
        )],
        tests: &["raft/store_pin::a_pin_keeps_its_runs"],
    },
    Mutant {
        id: "X108",
        star: false,
        what: "a member keeps its old state although the disk has no space for a snapshot beside it",
        seen: "I17: a group that needs this member accepts nothing any more, not even deletions",
        edits: &[edit(
            "raft::refused",
            "    if error.is_full() {
        old_state",
            "    if error.is_full() && index == 0 {
        old_state",
        )],
        tests: &["sim-tests/kv_scenarios::disks::a_member_far_behind"],
    },
    Mutant {
        id: "X109",
        star: false,
        what: "a member removes its state for a snapshot of entries that it may have committed",
        seen: "I5: fewer members than a quorum have a committed entry",
        edits: &[edit(
            "raft::is_dispensable",
            "    status.last_index < index && status.abstain.is_none()",
            "    index > 0 && status.abstain.is_none()",
        )],
        tests: &["raft/lib::replica::snapshot::old_state"],
    },
    Mutant {
        id: "X110",
        star: false,
        what: "a member without its state gives no vote",
        seen: "I17: the only other member with a whole log is never elected",
        edits: &[edit(
            "raft-protocol::not_voting_reason",
            "        } else if self.hard.abstain",
            "        } else if self.state_lost {
            Some(\"the state is lost\")
        } else if self.hard.abstain",
        )],
        tests: &["raft-protocol/durability::a_node_that_lost_its_state"],
    },
    Mutant {
        id: "X123",
        star: false,
        what: "on a nearly full disk each entry puts off the flush of an idle server",
        seen: "I17: a client that retries a refused write keeps deletions from freeing space",
        edits: &[edit(
            "raft::entries",
            " && !self.shared.space.is_short()",
            "",
        )],
        tests: &["raft/lib::replica::apply::tests::a_trickle"],
    },
    Mutant {
        id: "X124",
        star: false,
        what: "on a nearly full disk a tiny entry counts with its length, not with its sector",
        seen: "refused writes fill the disk with their entries, and the server stops",
        edits: &[edit(
            "raft::records_fill_the_disk",
            "entries() * SECTOR >=",
            "entries() * SECTOR / 16 >=",
        )],
        tests: &["sim-tests/kv_scenarios::disks::refused_writes"],
    },
    Mutant {
        id: "X126",
        star: false,
        what: "a merge insists on its part of the reserve although less than that is free",
        seen: "I17: the disk stays full after everything was deleted",
        edits: &[edit(
            "raft::leaves",
            "(floor / 4).min(free / 2)",
            "(floor / 4).min(free.max(floor))",
        )],
        tests: &["raft/store_merge::deleting_a_tenth"],
    },
    Mutant {
        id: "X127",
        star: false,
        what: "a segment of the log has 1 MiB, also on a disk that has less free space",
        seen: "I20: compacted entries keep their space, and the server stops",
        edits: &[edit(
            "raft::usual_length",
            "(free / SHARE).max(LEAST)",
            "(free / SHARE).max(16 * LEAST)",
        )],
        tests: &["raft/log_room::compacted_entries"],
    },
    Mutant {
        id: "X128",
        star: false,
        what: "a leader continues after a read of its state file for a snapshot has failed",
        seen: "I17: no later transfer succeeds, and a group that needs one stands still",
        edits: &[edit(
            "raft::chunk",
            "shared.lifecycle.fail(error.into());",
            "drop((shared, error));",
        )],
        tests: &["raft/lib::replica::snapshot::send::tests::a_state_file_that_cannot"],
    },
    Mutant {
        id: "X129",
        star: false,
        what: "a member whose disk is too small for the state does not say so",
        seen: "I17: it looks healthy, so nobody enlarges the disk when the group needs it",
        edits: &[edit(
            "raft::note_outgrown",
            "    if shared.lifecycle.is_stopping() {",
            "    if shared.lifecycle.is_stopping() || snapshot.0 > 0 {",
        )],
        tests: &["sim-tests/kv_scenarios::disks::a_member_that_its_group_has_outgrown"],
    },
];
