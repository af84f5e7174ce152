//! Bugs of the runs under the overlay.

use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "P01",
        star: false,
        what: "a start believes CURRENT without syncing the directory",
        seen: "a power failure takes back a stamp that was reported as durable",
        edits: &[edit(
            "raft::find",
            "disk.sync_dir(\"\").map_err(|e| failed(disk, e))?;",
            "",
        )],
        tests: &["raft/store_walk::a_start_makes_durable"],
    },
    Mutant {
        id: "P02",
        star: false,
        what: "CURRENT is replaced before the names of its runs are durable",
        seen: "a power failure keeps the manifest and loses a run",
        edits: &[edit("raft::write", "disk.sync_dir(\"\").map_err(io)?;", "")],
        tests: &["raft/store_walk::a_crash_inside_every"],
    },
    Mutant {
        id: "P03",
        star: false,
        what: "a merge of the newest runs drops deletion markers",
        seen: "deleted rows come back",
        edits: &[edit(
            "raft::newest_runs",
            "run.add(&key, value.as_deref())?;",
            "if value.is_some() {\n run.add(&key, value.as_deref())?;\n }",
        )],
        tests: &["raft/store_merge::a_merge_of_the_newest"],
    },
    Mutant {
        id: "P04",
        star: false,
        what: "a checksum does not depend on the place of its block",
        seen: "a stale or misdirected block is served",
        edits: &[edit(
            "raft::seed",
            "id.wrapping_add(offset)",
            "id.wrapping_add(offset) & 0",
        )],
        tests: &["raft/store_lost::a_block_of_another"],
    },
    Mutant {
        id: "P05",
        star: false,
        what: "new runs are removed when the write of their manifest fails",
        seen: "that manifest may be the one that a start finds",
        edits: &[edit(
            "raft::commit",
            "self.runs().for_each(|run| run.set_listed(true));\nCurrent::V3(manifest, families).write(&directory.disk)?;",
            "Current::V3(manifest, families).write(&directory.disk)?;\n self.runs().for_each(|run| run.set_listed(true));",
        )],
        tests: &["raft/store_walk::a_start_makes_durable"],
    },
    Mutant {
        id: "P06",
        star: false,
        what: "a lookup begins with the oldest run",
        seen: "an overwritten value is read",
        edits: &[edit(
            "raft::get",
            ".skip(part.holes.hidden(key.bytes)).rev()",
            ".skip(part.holes.hidden(key.bytes))",
        )],
        tests: &["raft/store_walk::a_walk_agrees"],
    },
    Mutant {
        id: "P07",
        star: false,
        what: "the former state file is removed before its runs are current",
        seen: "a power failure during the conversion loses the state",
        edits: &[edit(
            "raft::convert",
            "drop(database);",
            "drop(database);\n remove(disk, &[former_name(generation)])?;",
        )],
        tests: &["raft/store_former::a_power_failure_inside"],
    },
    Mutant {
        id: "P08",
        star: false,
        what: "flushes never wait for merges",
        seen: "under load the runs of a part grow without bound",
        edits: &[edit(
            "raft::maybe_flush",
            "!flushes || plan::is_overdue(&shapes, policy)",
            "!flushes || plan::is_overdue(&[], policy)",
        )],
        tests: &["raft/store_merge::a_merge_of_the_newest"],
    },
    Mutant {
        id: "P09",
        star: false,
        what: "damage that a read has found is not noted",
        seen: "each start serves the damaged run again",
        edits: &[edit(
            "raft::damaged",
            "condemn(&directory.disk, id, &error.to_string());",
            "condemn(&directory.disk, !id, &error.to_string());",
        )],
        tests: &["raft/store_lost::damage_found_at_run_time"],
    },
];
