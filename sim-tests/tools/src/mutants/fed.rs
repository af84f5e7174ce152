//! Bugs of catching up: entries that left memory, followers that the leader serves from its disk,
//! and the part of the log that is kept for them.

use super::mutant::{Mutant, edit};

pub const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "X83",
        star: true,
        what: "entries are evicted from memory before the state machine has received them",
        seen: "hidden while nearly all entries are handed over at once",
        edits: &[edit(
            "raft::hand_out",
            "            self.step(Input::Evict(self.handed));",
            "            self.step(Input::Evict(self.apply_through));",
        )],
        tests: &["sim-tests/raft_scenarios::catch_up::what_is_not_handed"],
    },
    Mutant {
        id: "X84",
        star: true,
        what: "an entry that was replaced later is read from disk for a follower",
        seen: "the segments contain two entries with the same index",
        edits: &[edit(
            "raft::take",
            "if entry.index < self.next() || self.term(entry.index) != Some(entry.term) {",
            "if entry.index < self.next() {",
        )],
        tests: &["raft/log_read::what_was_replaced", "raft/log_walk::"],
    },
    Mutant {
        id: "X85",
        star: true,
        what: "entries read from disk for one index are sent for another",
        seen: "the follower loses entries during the read",
        edits: &[edit(
            "raft-protocol::usable",
            "        let own = entry.index == *index && log.term(*index) == Some(entry.term);",
            "        let own = log.term(*index).is_some();",
        )],
        tests: &["raft-protocol/snapshots::what_was_read"],
    },
    Mutant {
        id: "X86",
        star: true,
        what: "old segments that a start did not read are removed before the new base is durable",
        seen: "the next start finds a log that begins after its base, and reports damage",
        edits: &[edit(
            "raft::remove_stale",
            "            log.write(recovered.hard_state, Some(&recovered.base), &[])?;",
            "            log.base = recovered.base.clone();",
        )],
        tests: &["raft/log_read::a_start_leaves"],
    },
    Mutant {
        id: "X87",
        star: true,
        what: "a record is read back from disk without checking its checksum",
        seen: "corrupted entries on the leader's disk reach a follower",
        edits: &[edit(
            "raft::records",
            "body.filter(|body| format::body_is_valid(id, &header, body))",
            "body.filter(|body| format::body_is_valid(id, &header, body) || !body.is_empty())",
        )],
        tests: &[
            "raft/log_read::what_is_gone",
            "sim-tests/raft_scenarios::catch_up::what_has_rotted",
        ],
    },
    Mutant {
        id: "X88",
        star: true,
        what: "clients write faster than a lagging member can catch up",
        seen: "the log reaches its limit, and the member is sent the whole state again",
        edits: &[edit("raft::update", "rate * SHARE", "rate * 3.0 * SHARE")],
        tests: &[
            "raft/lib::replica::flow::throttle::tests::a_slow",
            "sim-tests/raft_scenarios::catch_up::who_is_slower",
        ],
    },
    Mutant {
        id: "X131",
        star: false,
        what: "writes are slowed down for a snapshot whose log is gone",
        seen: "I21: one long write holds all others up for seconds",
        edits: &[edit(
            "raft::catching_up",
            "self.taken.as_ref().is_some_and(|s| s.stamp.index >= base)",
            "self.taken.is_some()",
        )],
        tests: &["sim-tests/raft_scenarios::catch_up::a_snapshot_whose_log_is_gone"],
    },
    Mutant {
        id: "X89",
        star: true,
        what: "a follower is sent nothing when the entries it needs cannot be read",
        seen: "the leader keeps waiting for a read that has already failed",
        edits: &[edit(
            "raft-protocol::fetched",
            "            return self.need_snapshot(to, \"the entries it needs cannot be read\");",
            "            return;",
        )],
        tests: &["sim-tests/raft_scenarios::catch_up::what_has_rotted"],
    },
    Mutant {
        id: "X90",
        star: true,
        what: "the leader reads entries from disk for a follower only once",
        seen: "the flag for a read in progress is never cleared",
        edits: &[edit(
            "raft-protocol::fetched",
            "        p.fetching = false;",
            "        p.fetching = !entries.is_empty();",
        )],
        tests: &[
            "raft-protocol/walk::random",
            "sim-tests/raft_scenarios::catch_up::who_was_away",
        ],
    },
    Mutant {
        id: "X91",
        star: true,
        what: "a start skips segments whose entries the state does not contain",
        seen: "only the newest segments are read, whatever the state contains",
        edits: &[edit(
            "raft::set_aside",
            "segments.iter().rposition(|s| begins(s) <= stamp) {",
            "segments.iter().rposition(|s| begins(s) <= stamp.max(1) * 1000) {",
        )],
        tests: &["raft/log_read::a_start_leaves", "raft/log_walk::"],
    },
    Mutant {
        id: "X92",
        star: true,
        what: "the log is kept only for members that have just installed a snapshot",
        seen: "a member that restarts under load is sent the whole state",
        edits: &[edit(
            "raft::keep_for_followers",
            "|m: &&Member| m.installed || m.since.elapsed() < timeout;",
            "|m: &&Member| m.installed && m.since.elapsed() >= Duration::ZERO.min(timeout);",
        )],
        tests: &[
            "raft/lib::replica::consensus::snapshots::tests::who_lags",
            "sim-tests/raft_scenarios::catch_up::who_restarts",
        ],
    },
    Mutant {
        id: "X93",
        star: true,
        what: "the log is kept forever for a member that never comes back",
        seen: "the other members' disks fill up",
        edits: &[edit(
            "raft::has_acknowledged",
            "            self.since = now();\n        }\n        self.installed",
            "            self.since = now();\n        }\n        self.since = now();\n        self.installed",
        )],
        tests: &[
            "raft/lib::replica::consensus::snapshots::tests::who_lags",
            "sim-tests/raft_scenarios::catch_up::who_restarts",
        ],
    },
    Mutant {
        id: "X94",
        star: true,
        what: "a write to disk records its last entry as committed",
        seen: "after a restart the node applies entries before a leader has confirmed them",
        edits: &[edit(
            "raft-protocol::emit_write",
            "            commit: self.commit,",
            "            commit: self.log.last_index(),",
        )],
        tests: &[
            "raft-protocol/walk::random",
            "explore/raft::elections_with_a_crash",
        ],
    },
    Mutant {
        id: "X95",
        star: true,
        what: "the commit index is not recorded on disk",
        seen: "after a restart of all members nothing is applied until there is a leader",
        edits: &[
            edit(
                "raft::gather",
                "                            batch.commit = write.commit;",
                "                            batch.commit = 0;",
            ),
            edit(
                "raft::gather",
                "                    commit: first.commit,",
                "                    commit: 0,",
            ),
        ],
        tests: &["sim-tests/raft_scenarios::persistence::the_log_is_applied"],
    },
    Mutant {
        id: "X96",
        star: true,
        what: "a start that skips old segments does not notice missing entries",
        seen: "the member lost synced entries and still votes",
        edits: &[edit(
            "raft::read",
            "let restarts = files.skipped && stamp.index >= found.chain.start.0;",
            "let restarts = files.skipped;",
        )],
        tests: &["raft/log_read::a_gap_behind"],
    },
    Mutant {
        id: "X97",
        star: false,
        what: "the search for a corrupted entry continues to the end of the log",
        seen: "every reply to a follower reads gigabytes",
        edits: &[edit(
            "raft::read",
            "            if wanted.misses {",
            "            if wanted.misses && wanted.bytes == usize::MAX {",
        )],
        tests: &["raft/log_read::what_is_missing"],
    },
];
