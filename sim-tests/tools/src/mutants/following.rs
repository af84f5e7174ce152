//! Family A, continued: the rules of following a Redis.

use super::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "A16",
        star: false,
        what: "a follower repeats a transaction without looking at its position",
        seen: "a command counts twice",
        edits: &[edit(
            "kv-admin::run",
            "step.after.0 > position.stage &&",
            "",
        )],
        tests: &["sim-tests/follow::each_command_of_a_master"],
    },
    Mutant {
        id: "A17",
        star: false,
        what: "a position lacks the selected database",
        seen: "commands go to database 0 after a restart",
        edits: &[edit(
            "kv-admin::run",
            "= last.after;",
            "= (last.after.0, 0);",
        )],
        tests: &["sim-tests/follow::each_command_of_a_master"],
    },
    Mutant {
        id: "A18",
        star: false,
        what: "a follower acknowledges an offset",
        seen: "WAIT counts a replica that cannot take over",
        edits: &[edit(
            "kv-admin::replicate",
            "REPLCONF ACK 0",
            "REPLCONF ACK 9",
        )],
        tests: &["sim-tests/follow::a_cut_over_needs"],
    },
    Mutant {
        id: "A19",
        star: false,
        what: "a follower does not use its spool after a restart",
        seen: "each longer lag ends in a new copy",
        edits: &[edit(
            "kv-admin::resume",
            "self.recover(position).await",
            "self.recover(position).await.map(|_| None)",
        )],
        tests: &["sim-tests/follow::the_spool_outlasts"],
    },
    Mutant {
        id: "A20",
        star: false,
        what: "a new copy deletes nothing",
        seen: "writes that the source has lost stay",
        edits: &[edit(
            "kv-admin::new",
            "steps.push_of_copy(Work::Flush(None));",
            "steps.push_of_copy(Work::Nothing);",
        )],
        tests: &["sim-tests/follow::a_new_master_goes_on"],
    },
    Mutant {
        id: "A21",
        star: false,
        what: "the flush of one master takes whole shards",
        seen: "keys of another master are lost",
        edits: &[edit(
            "kv-admin::next",
            "keys.retain(|key| self.slots.have(key));",
            "keys.retain(|key| self.slots.have(key) || true);",
        )],
        tests: &["sim-tests/follow::a_new_master_goes_on"],
    },
    Mutant {
        id: "A22",
        star: false,
        what: "a follower keeps the id of the old master",
        seen: "it never reaches the new one",
        edits: &[edit(
            "kv-admin::greet",
            "**id != history.id()",
            "id.is_empty()",
        )],
        tests: &["sim-tests/follow::a_new_master_goes_on"],
    },
    Mutant {
        id: "A23",
        star: false,
        what: "the time of day goes on in a cluster that follows",
        seen: "a key expires before its PERSIST arrives",
        edits: &[edit(
            "kv-machine::is_paused",
            "self.paused.contains(&shard)",
            "self.paused.contains(&shard) && false",
        )],
        tests: &["sim-tests/follow::the_spool_outlasts"],
    },
    Mutant {
        id: "A24",
        star: false,
        what: "a shard forgets its pause when it moves or its member restarts",
        seen: "a key expires before its PERSIST arrives",
        edits: &[edit(
            "kv-machine::follow_shard",
            "self.pause(shard).lasts()",
            "false",
        )],
        tests: &["sim-tests/follow::features::an_overdue_key"],
    },
    Mutant {
        id: "A25",
        star: false,
        what: "a cut-over does not wait for the last writes",
        seen: "acknowledged writes are lost",
        edits: &[edit(
            "kv-admin::drain",
            "marks.push(Mark::of(&finder.replication(&master.address).await?));",
            "marks.push(Mark { offset: 0, ..Mark::of(&finder.replication(&master.address).await?) });",
        )],
        tests: &["sim-tests/follow::a_cut_over_waits"],
    },
    Mutant {
        id: "A26",
        star: false,
        what: "a comparison does not hold the follower",
        seen: "it never ends beside busy keys",
        edits: &[edit(
            "kv-admin::allows",
            "self.hold.is_none_or(",
            "true || self.hold.is_none_or(",
        )],
        tests: &["sim-tests/follow::a_cut_over_needs"],
    },
    Mutant {
        id: "A27",
        star: false,
        what: "a restore brings the plan of a follower back",
        seen: "a follower replaces the restored keys",
        edits: &[edit(
            "kv-admin::is_record",
            "number == database::CODE",
            "number == database::STAGED",
        )],
        tests: &["sim-tests/follow::features::a_follower_refuses"],
    },
    Mutant {
        id: "A28",
        star: false,
        what: "a cluster evicts while it follows",
        seen: "it lacks keys of its source",
        edits: &[edit(
            "kv-machine::choose",
            "!shards.is_paused(of.0)",
            "true || shards.is_paused(of.0)",
        )],
        tests: &["sim-tests/follow::features::nothing_is_evicted"],
    },
];
