//! Bugs of moves in rounds.

use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "J01",
        star: false,
        what: "the last round is forgotten when the shard is frozen before it",
        seen: "writes of the last moments are lost",
        edits: &[edit(
            "kv-machine::send",
            "None if from.round < round =>",
            "None if from.round < round && !(row.frozen && from.round > 0) =>",
        )],
        tests: &["kv-machine/shards::rounds::a_new_owner_that_asks_again"],
    },
    Mutant {
        id: "J02",
        star: false,
        what: "a row that is deleted between two rounds stays in the new copy",
        seen: "a deleted key comes back",
        edits: &[edit(
            "kv-machine::changed_rows",
            "let changed = (key, value);",
            "if value.is_none() && !found.is_empty() {
 continue;
 }
 let changed = (key, value);",
        )],
        tests: &["kv-machine/shards::rounds::whatever_changes"],
    },
    Mutant {
        id: "J03",
        star: false,
        what: "sessions are copied only in the first round",
        seen: "a write that is repeated at the new owner is executed twice",
        edits: &[edit(
            "kv-machine::journal",
            "if here.prefix_of(shard, row) == Some(*prefix) {",
            "if here.prefix_of(shard, row) == Some(*prefix) && row[0] != keys::SESSIONS {",
        )],
        tests: &["kv-machine/shards::rounds::whatever_changes"],
    },
    Mutant {
        id: "J04",
        star: false,
        what: "a round is read while its journal takes changes",
        seen: "a change behind the cursor is in no later round",
        edits: &[edit(
            "kv-machine::send",
            "if from.round == round && !row.frozen {",
            "if from.round == round && !row.frozen && (round == 0 || rest.is_none()) {",
        )],
        tests: &["kv-machine/shards::rounds::whatever_changes"],
    },
    Mutant {
        id: "J05",
        star: false,
        what: "the new copy has the log time of its group",
        seen: "a key that had expired comes back, or goes early",
        edits: &[edit(
            "kv-machine::update",
            "here.clock = delta.time_ms as i64 - at.time_ms as i64;",
            "",
        )],
        tests: &["kv-machine/shards::rounds::keys_have_the_time"],
    },
    Mutant {
        id: "J06",
        star: false,
        what: "a flush keeps the journal",
        seen: "flushed keys come back at the new owner",
        edits: &[edit(
            "kv-machine::journal",
            "here.generation() != generation;",
            "here.generation() != generation && generation == 0;",
        )],
        tests: &["kv-machine/shards::rounds::whatever_changes"],
    },
    Mutant {
        id: "J07",
        star: false,
        what: "a new attempt keeps the keys of the one before",
        seen: "keys that were deleted between the two come back",
        edits: &[edit(
            "kv-machine::begin_attempt",
            "if before.keys > 0 || before.bytes > 0 {",
            "*keys.counters_mut(shard) = before;
    if attempt == 0 {",
        )],
        tests: &["kv-machine/shards::rounds::the_journal_for"],
    },
    Mutant {
        id: "J08",
        star: false,
        what: "a delta is applied at any position of its attempt",
        seen: "a late one brings old rows back",
        edits: &[edit(
            "kv-machine::update",
            "if !begins && *from != position {",
            "if !begins && from.attempt != position.attempt {",
        )],
        tests: &["kv-machine/shards::rounds::whatever_changes"],
    },
    Mutant {
        id: "J09",
        star: false,
        what: "writers are not slowed",
        seen: "the last round is as long as the first",
        edits: &[edit(
            "kv-node::answer",
            "self.wakeup.brake().sent(*shard, delta);",
            "if delta.rows.is_empty() {
 self.wakeup.brake().sent(*shard, delta);
 }",
        )],
        tests: &["sim-tests/kv_scenarios::rounds::writers_that_are_faster"],
    },
    Mutant {
        id: "J10",
        star: false,
        what: "a journal has no limit",
        seen: "a new owner that is down fills the disks of the old one",
        edits: &[edit(
            "kv-machine::journal",
            "bytes > keys.counters(shard).bytes.max(least)",
            "bytes == u64::MAX",
        )],
        tests: &["kv-machine/shards::rounds::the_journal_for"],
    },
    Mutant {
        id: "J11",
        star: false,
        what: "the cluster port names the new owner while the old one serves",
        seen: "its clients wait for the whole copy",
        edits: &[edit(
            "kv-node::follow_moves",
            "record.settled < told.config.num",
            "record.settled > told.config.num",
        )],
        tests: &["sim-tests/kv_scenarios::rounds::the_new_owner_sends"],
    },
];
