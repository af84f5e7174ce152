//! The fault sites: the name of every `world::perhaps!` in the sources.

/// After an entry, a member builds its machine anew from its rows.
pub const RELOAD: &str = "apply: the machine is built anew from its rows";
/// A server gives a write up within milliseconds. No other site makes a command fail.
pub const TIMEOUT: &str = "write: its time runs out";

/// All of them, each with how often it fires at most, of a thousand times that it is reached.
pub const ALL: &[(&str, u64)] = &[
    (RELOAD, 8),
    ("blocked: the awaited keys count as old", 200),
    ("call: it is given up, and arrives later", 40),
    ("call: it is lost", 40),
    ("call: its caller is slow to take the answer", 100),
    ("connection: a command stays out of its burst", 500),
    ("txn: a lock counts as old", 200),
    ("txn: an open one counts as old", 60),
    ("write: a short pipeline counts as spread", 800),
    ("write: it waits for others to share a transaction", 800),
    ("write: its pipeline counts as one of a crowd", 800),
    (TIMEOUT, 80),
];
