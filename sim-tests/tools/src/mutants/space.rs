//! Bugs of the quota, of dropped families, and of reads that step aside for the disk.

use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "D01",
        star: false,
        what: "the quota refuses deletions too",
        seen: "I20: a group above its quota can never shrink",
        edits: &[edit(
            "kv-machine::lacks_space_for",
            ".filter(|op| op.stores())",
            "",
        )],
        tests: &["kv-machine/shards::quota::a_first_quota"],
    },
    Mutant {
        id: "D02",
        star: false,
        what: "the quota forgets a member that is not heard",
        seen: "the group outgrows the disk of a member that is away",
        edits: &[edit(
            "kv-node::disks",
            "heard.is_none_or(",
            "heard.is_some_and(",
        )],
        tests: &["sim-tests/kv_scenarios::quota::a_group_does_not_outgrow"],
    },
    Mutant {
        id: "D03",
        star: false,
        what: "a first quota may be below the data",
        seen: "after an upgrade deletions do not let writes in",
        edits: &[edit(
            "kv-machine::set_quota",
            "true => rows.bytes(),",
            "true => 0,",
        )],
        tests: &["kv-machine/shards::quota::a_first_quota"],
    },
    Mutant {
        id: "D04",
        star: false,
        what: "a reservation stays when the rows arrive",
        seen: "a shard counts twice, forever",
        edits: &[edit(
            "kv-machine::arrived",
            "self.set_aside(rows, shard, left)?;",
            "let _ = left;",
        )],
        tests: &["kv-machine/shards::quota::an_arriving_shard"],
    },
    Mutant {
        id: "D05",
        star: false,
        what: "a flush leaves a dropped family in the parts at its ends",
        seen: "deleted rows come back",
        edits: &[edit(
            "raft::take_out",
            "part.holes.insert(family, part.runs.len());",
            "",
        )],
        tests: &["raft/store_family::a_family_is_dropped"],
    },
    Mutant {
        id: "D06",
        star: false,
        what: "a hole also hides the runs that are written after it",
        seen: "rows that were written after a drop are lost",
        edits: &[edit("raft::take_out", "part.runs.len()", "usize::MAX")],
        tests: &["raft/store_family::a_family_is_hidden"],
    },
    Mutant {
        id: "D07",
        star: false,
        what: "a query waits for the disk on the task that applies entries",
        seen: "one cold read holds up the whole group",
        edits: &[edit(
            "raft::without_waiting",
            "self.rows.reach = Reach::Cache;",
            "",
        )],
        tests: &["raft/lib::replica::apply::tests::cold::a_read_that_waits_for_the_disk"],
    },
    Mutant {
        id: "D08",
        star: false,
        what: "the quota is judged before the session",
        seen: "a write that was stored is answered as refused",
        edits: &[edit(
            "kv-machine::write",
            "if let Some(instead) = self.sessions.judge_number(",
            "if let Some(reason) = self.space.lacks_space_for(rows, self.shards.level(), ops) {
            return Ok(Response::Full(reason).into());
        }
        if let Some(instead) = self.sessions.judge_number(",
        )],
        tests: &["kv-machine/shards::quota::a_repeat_gets_its_reply"],
    },
];
