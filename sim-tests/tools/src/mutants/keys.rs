//! Bugs of what feature level 3 keeps about keys: times of day, deletions, generations.

use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "K30",
        star: false,
        what: "the leader stamps entries with the time of day of its own clock",
        seen: "one wrong clock ends keys early",
        edits: &[edit(
            "raft::reached",
            "        seen.known = Some((unix_ms, reached));",
            "        let reached = reached.max(unix_ms);
        seen.known = Some((unix_ms, reached));",
        )],
        tests: &["sim-tests/redis::time_of_day::a_leader_with_a_wrong_clock"],
    },
    Mutant {
        id: "K31",
        star: false,
        what: "the time of day of a group advances only with commands that name one",
        seen: "an outage prolongs a token",
        edits: &[edit(
            "kv-machine::apply_typed",
            "if self.shards.unix_ms() > 0 || command.names_time_of_day() {",
            "if command.names_time_of_day() {",
        )],
        tests: &["kv-machine/machine::level_3::a_key_goes_at_its_time_of_day"],
    },
    Mutant {
        id: "K32",
        star: false,
        what: "a new leader waits a second before it advances the log time",
        seen: "under short leaderships a lock never expires",
        edits: &[edit(
            "kv-node::run",
            "(since.elapsed() / TICK_PART).clamp(TICK.0, TICK.1);",
            "(since.elapsed() / TICK_PART).clamp(TICK.1, TICK.1);",
        )],
        tests: &["sim-tests/redis::time_of_day::short_leaderships"],
    },
    Mutant {
        id: "K33",
        star: false,
        what: "a key that is absent at WATCH and at EXEC counts as unchanged",
        seen: "it was set and deleted in between",
        edits: &[edit(
            "kv-machine::is_unchanged",
            "Ok(!changed && last <= seen - absence::ABSENT)",
            "Ok(!changed || last <= seen - absence::ABSENT)",
        )],
        tests: &["kv-machine/machine::level_3::a_watched_key_that_comes_and_goes"],
    },
    Mutant {
        id: "K34",
        star: false,
        what: "the sessions of a shard are deleted with its flushed keys",
        seen: "a flush drops only keys",
        edits: &[edit(
            "kv-machine::sweep_counting",
            "Some(here) if here.incarnation == incarnation =>",
            "Some(here) if here.generation() == incarnation =>",
        )],
        tests: &["kv-machine/machine::level_3::a_flush_drops_keys"],
    },
];
