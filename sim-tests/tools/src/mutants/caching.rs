//! Families F, Y and K, continued: tracking, the order of messages, deadlines of fields, and
//! eviction.

use super::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "F27",
        star: false,
        what: "a change outside database 0 invalidates nothing",
        seen: "a client caches an old value for ever",
        edits: &[edit(
            "kv-machine::changed",
            "(..database::COUNT, name)",
            "(0, name)",
        )],
        tests: &["sim-tests/redis::tracking::a_key_that_was_read"],
    },
    Mutant {
        id: "F28",
        star: false,
        what: "a server that hears nothing of a group invalidates nothing",
        seen: "a client caches an old value while the server is cut off",
        edits: &[edit("kv-node::check", "!= Ok(Some(())) {", "== Ok(None) {")],
        tests: &["sim-tests/redis::tracking::a_server_that_cannot_hear"],
    },
    Mutant {
        id: "F29",
        star: false,
        what: "a name that is given up for room is not invalidated",
        seen: "a client caches an old value for ever",
        edits: &[edit(
            "kv-node::shrink",
            "self.untrack(&self.hand.clone());",
            "self.names.remove(&self.hand.clone());",
        )],
        tests: &["kv-node/lib::redis::tracking::table"],
    },
    Mutant {
        id: "F30",
        star: false,
        what: "only the first key of a read is tracked",
        seen: "a client caches an old value for ever",
        edits: &[edit(
            "kv-node::track",
            "names.iter().for_each(",
            "names.iter().take(1).for_each(",
        )],
        tests: &["sim-tests/redis::tracking::a_key_that_was_read"],
    },
    Mutant {
        id: "F31",
        star: false,
        what: "a write is answered before its invalidation",
        seen: "a client does not read its own write",
        edits: &[edit(
            "kv-node::echoed",
            "tracking.echo(keys, is_open).await;",
            "drop((tracking, keys));",
        )],
        tests: &["sim-tests/redis::tracking::a_write_through"],
    },
    Mutant {
        id: "F32",
        star: false,
        what: "the messages of each channel go through its own shard",
        seen: "a publisher's messages overtake each other",
        edits: &[edit(
            "kv-redis::corrected",
            "&& reached >= 4\n",
            "&& reached >= 5\n",
        )],
        tests: &["sim-tests/redis::order::the_messages_of_one"],
    },
    Mutant {
        id: "Y31",
        star: false,
        what: "a hash ends with the last field that has a deadline",
        seen: "fields without one are lost",
        edits: &[edit(
            "kv-redis::lifetimes",
            "timed if timed < self.len() =>",
            "timed if timed > self.len() =>",
        )],
        tests: &["sim-tests/redis::fields::they_move"],
    },
    Mutant {
        id: "Y32",
        star: false,
        what: "a hash ends with its first field",
        seen: "fields expire early",
        edits: &[edit(
            "kv-redis::lifetimes",
            "timed => at(timed - 1)?,",
            "_ => at(0)?,",
        )],
        tests: &["sim-tests/redis::fields::they_move"],
    },
    Mutant {
        id: "Y33",
        star: false,
        what: "a payload's deadlines are dropped",
        seen: "fields that are renamed or restored never expire",
        edits: &[edit(
            "kv-redis::set_deadlines",
            "all.iter().flat_map(both)",
            "all.iter().take(0).flat_map(both)",
        )],
        tests: &["sim-tests/redis::fields::they_move"],
    },
    Mutant {
        id: "K46",
        star: false,
        what: "a volatile policy takes keys without a deadline",
        seen: "keys are lost",
        edits: &[edit(
            "kv-redis::takes",
            "(Policy::Volatile(_), true)",
            "(Policy::Volatile(_), _)",
        )],
        tests: &["sim-tests/redis::eviction::a_volatile"],
    },
    Mutant {
        id: "K47",
        star: false,
        what: "a group may use the size of the whole database",
        seen: "the database grows with the number of groups",
        edits: &[edit(
            "kv-machine::choose",
            "u128::from(shards.total().max(1))",
            "all.len().max(1) as u128",
        )],
        tests: &["sim-tests/redis::eviction::it_keeps"],
    },
    Mutant {
        id: "K48",
        star: false,
        what: "a read is no use of a key",
        seen: "the hot keys are evicted",
        edits: &[edit("kv-machine::note_reads", "& 1 == 1", "& 1 == 2")],
        tests: &["sim-tests/redis::eviction::it_keeps"],
    },
    Mutant {
        id: "K49",
        star: false,
        what: "a member does not weigh the keys that it finds",
        seen: "the database grows after each move",
        edits: &[edit(
            "kv-machine::weigh",
            "head.size(key)",
            "head.size(key).min(0)",
        )],
        tests: &["sim-tests/redis::eviction::it_keeps"],
    },
];
