//! Bugs that break a guarantee of the README without any fault, or with a common one.

use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "K43",
        star: false,
        what: "a write begins while the long read before it has yet to be repeated",
        seen: "`LRANGE k 0 -1; DEL k` answers with an empty list",
        edits: &[edit("kv-node::is_under_way", " || self.repeats()", "")],
        tests: &["sim-tests/redis::order::a_long_read"],
    },
    Mutant {
        id: "K44",
        star: false,
        what: "the reads of a pipeline are served by their shards at any time",
        seen: "`GET flag; GET data` gives the new flag with old data",
        edits: &[edit(
            "kv-node::read_together",
            "holds || *place == 0",
            "holds || *place < tried",
        )],
        tests: &["sim-tests/redis::order::a_read_that_is_held"],
    },
    Mutant {
        id: "T32",
        star: false,
        what: "a lifetime counts from the lock of its shard",
        seen: "a key expires early by the wait for another lock",
        edits: &[edit(
            "kv-client::take_parts_after",
            "saturating_add(age(*shard))",
            "saturating_add(age(*shard) * 0)",
        )],
        tests: &["sim-tests/redis::moments::a_key_does_not"],
    },
    Mutant {
        id: "T33",
        star: false,
        what: "keys are judged before and after their common time of day",
        seen: "a script sees one key of two that expire together",
        edits: &[edit(
            "kv-client::begins_anew",
            "self.restarts < RESTARTS",
            "self.restarts > RESTARTS",
        )],
        tests: &["sim-tests/redis::moments::keys_with_one"],
    },
    Mutant {
        id: "T34",
        star: false,
        what: "a script that has shown the time commits at once",
        seen: "`TIME` goes back between scripts on one key",
        edits: &[edit(
            "kv-client::until_past",
            ".min(MAX_SKEW)",
            ".min(MAX_SKEW * 0)",
        )],
        tests: &["sim-tests/redis::moments::the_time_of"],
    },
    Mutant {
        id: "T35",
        star: false,
        what: "a freeze for a group of level 2 is not judged in apply",
        seen: "the shard stays frozen for good",
        edits: &[edit(
            "kv-machine::freeze_plain",
            "shard, row)? =>",
            "shard, row)? && false =>",
        )],
        tests: &["kv-machine/shards::locks::a_lock_that_comes"],
    },
    Mutant {
        id: "F20",
        star: false,
        what: "the changes of several scripts to one key are one event",
        seen: "a watch misses changes",
        edits: &[edit(
            "kv-client::end_write_at",
            "&& key.changed",
            "&& key.changed && false",
        )],
        tests: &["sim-tests/redis::scripts::each_script"],
    },
    Mutant {
        id: "F21",
        star: false,
        what: "a message does not wait for the subscribers of its server",
        seen: "a `PUBLISH` overtakes a `SUBSCRIBE`",
        edits: &[edit(
            "kv-node::behind_subscribers",
            "if registry.is_settled() {",
            "if registry.is_settled() || true {",
        )],
        tests: &["sim-tests/redis::feeds::a_message_does_not"],
    },
    Mutant {
        id: "Y27",
        star: false,
        what: "a pop that is under way ends with the timeout of commands",
        seen: "the job is gone though nothing has crashed",
        edits: &[edit(
            "kv-node::pop",
            "anew(LONGEST_POP)",
            "anew(LONGEST_POP.min(self.store.timeout()))",
        )],
        tests: &["sim-tests/redis::blocking::a_pop_that_is"],
    },
    Mutant {
        id: "Y28",
        star: false,
        what: "a server keeps the scripts of `EVAL` to itself",
        seen: "`EVALSHA` fails on other servers",
        edits: &[edit(
            "kv-node::store",
            "if codes.is_empty() {",
            "if codes.is_empty() || true {",
        )],
        tests: &["sim-tests/redis::scripts::every_server"],
    },
    Mutant {
        id: "D09",
        star: false,
        what: "each entry puts off the flush after deletions",
        seen: "one key with a lifetime keeps deleted data on disk",
        edits: &[edit(
            "raft::entries",
            "!self.has_shrunk()",
            "(self.has_shrunk() || true)",
        )],
        tests: &["raft/lib::replica::apply::tests::nor_does_a_trickle"],
    },
    Mutant {
        id: "D10",
        star: false,
        what: "the quota refuses what stores nothing more",
        seen: "`PUBLISH` and `RENAME` fail at the quota",
        edits: &[edit(
            "kv-machine::lacks_space_to",
            "!adds && level >= 4",
            "!adds && level > 4",
        )],
        tests: &["sim-tests/kv_scenarios::quota::at_the_quota"],
    },
    Mutant {
        id: "K45",
        star: false,
        what: "a server of level 2 sends all writes of a pipeline at once",
        seen: "the campaign: a write of a collection overtakes that of a string",
        edits: &[
            edit(
                "kv-node::write_older",
                "work.needs_steps || !is_along(first)",
                "false && !is_along(first)",
            ),
            edit(
                "kv-node::write_older",
                "if work.needs_steps {",
                "if false {",
            ),
            edit(
                "kv-node::write_older",
                "self.write_alone(Route::Older, home",
                "self.write_alone(if ops.iter().any(|op| op.words().is_some()) { Route::Alone } else { Route::Older }, home",
            ),
        ],
        tests: &["sim-tests/redis::order::a_server_of_level_2"],
    },
    Mutant {
        id: "Y29",
        star: false,
        what: "a server keeps its scripts when it first hears of flushes",
        seen: "`EVALSHA` finds a script that was flushed",
        edits: &[edit(
            "kv-node::refresh",
            "before.flatten() != flushed",
            "before.is_some_and(|it| it != flushed)",
        )],
        tests: &["sim-tests/redis::scripts::a_flush_holds"],
    },
    Mutant {
        id: "Y30",
        star: true,
        what: "a script that was read before a flush is cached after it",
        seen: "`EVALSHA` finds a script that was flushed",
        edits: &[edit(
            "kv-node::script",
            ".flushed == flushed;",
            ".flushed == flushed || true;",
        )],
        tests: &["sim-tests/redis::scripts::a_late_answer"],
    },
];
