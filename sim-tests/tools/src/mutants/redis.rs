//! Bugs of the Redis ports, and of the deadlines and versions behind them.

use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "K01",
        star: false,
        what: "an expired key stays visible until its rows are deleted",
        seen: "a key is gone at one log position, for readers and writers",
        edits: &[edit(
            "kv-machine::lives",
            "!self.has_expired(now) &&",
            "(!self.has_expired(now) || now.log_ms > 0) &&",
        )],
        tests: &["kv-machine/machine::redis::a_key_is_gone"],
    },
    Mutant {
        id: "K02",
        star: false,
        what: "a key loses its deadline when its shard moves",
        seen: "a lock whose owner died is never free again",
        edits: &[edit(
            "kv-machine::outgoing",
            "    head.deadline = Some(deadline.remaining(now));",
            "    head.deadline = Some(deadline.remaining(now)).filter(|_| now.log_ms == 0);
    head.unix_ms = head.deadline.and(head.unix_ms);",
        )],
        tests: &["kv-machine/shards::chunks::a_key_keeps_the_time"],
    },
    Mutant {
        id: "K03",
        star: false,
        what: "a move transfers a key's deadline instead of the time that it has left",
        seen: "the log times of two groups have nothing in common",
        edits: &[edit(
            "kv-machine::install",
            "                head.deadline = Some(now_ms.saturating_add(left));",
            "                head.deadline = Some(left.max(now_ms.min(1)));",
        )],
        tests: &["kv-machine/shards::chunks::a_key_keeps_the_time"],
    },
    Mutant {
        id: "K04",
        star: false,
        what: "a key that is set again keeps the row of its old deadline",
        seen: "the new value is deleted when the old one would have expired",
        edits: &[edit(
            "kv-machine::store_deadline",
            "for row in keys::indices(before, data) {",
            "let before = if data.is_empty() { before } else { Due::default() };
        for row in keys::indices(before, data) {",
        )],
        tests: &[
            "kv-machine/machine::redis::commands_do",
            "kv-machine/machine::redis::a_key_is_gone",
        ],
    },
    Mutant {
        id: "K05",
        star: false,
        what: "a key that expired is still counted among the keys of its shard",
        seen: "DBSIZE and the sizes in `kvctl status` grow without end",
        edits: &[edit(
            "kv-machine::delete",
            "counters.remove((key.len() + head.value.counted()) as u64, expires);",
            "counters.remove((key.len() + head.value.counted()) as u64, expires);
    counters.keys += u64::from(head.value.pieces() == 0);",
        )],
        tests: &["kv-machine/machine::redis::a_key_is_gone"],
    },
    Mutant {
        id: "K06",
        star: false,
        what: "the log time of an idle group stands still while its keys have deadlines",
        seen: "after a change of leader they live longer by the whole silence",
        edits: &[edit(
            "kv-node::step",
            "    if until_due.is_zero() || idle >= tick {",
            "    let idle = idle.min(tick / 2);
    if until_due.is_zero() || idle >= tick {",
        )],
        tests: &["sim-tests/redis::deadlines::an_idle_group"],
    },
    Mutant {
        id: "K07",
        star: false,
        what: "a transaction sees only whether a watched key exists, not whether it has changed",
        seen: "WATCH compares versions",
        edits: &[edit(
            "kv-machine::is_unchanged",
            "            _ => Ok(found == version),",
            "            _ => Ok(found.is_some() == version.is_some()),",
        )],
        tests: &[
            "kv-machine/machine::redis::a_write_that_expects",
            "sim-tests/redis::disruptions::a_watched_key",
        ],
    },
    Mutant {
        id: "K08",
        star: false,
        what: "a command whose outcome is unknown is answered with a word that means \"try again\"",
        seen: "clients send the command a second time",
        edits: &[edit(
            "kv-node::reply",
            "UNKNOWN the command may or may not have taken effect: {reason}",
            "TRYAGAIN {reason}",
        )],
        tests: &["sim-tests/redis::disruptions::a_word_that_means"],
    },
    Mutant {
        id: "K09",
        star: false,
        what: "the writes of a pipeline are sent in another order than they came",
        seen: "a client takes the reply to one command for that to another",
        edits: &[edit(
            "kv-node::push",
            "self.writes.push_back(Slot::Write(write))",
            "self.writes.push_front(Slot::Write(write))",
        )],
        tests: &["sim-tests/redis::disruptions::a_pipeline_keeps"],
    },
    Mutant {
        id: "K10",
        star: false,
        what: "a read in a pipeline does not wait for the writes before it",
        seen: "each command of a pipeline sees the effects of those before it",
        edits: &[edit(
            "kv-node::goes_with",
            "        self == Phase::Any || (self == next && self != Phase::Alone)",
            "        self == Phase::Any || (next != Phase::Alone && self != Phase::Alone)",
        )],
        tests: &["sim-tests/redis::disruptions::a_pipeline_keeps"],
    },
    Mutant {
        id: "K12",
        star: false,
        what: "the writes of a pipeline begin while those before them are under way",
        seen: "one that is sent again takes effect after those behind it",
        edits: &[edit(
            "kv-node::start_writes",
            "!self.running.is_empty() || ",
            "",
        )],
        tests: &["sim-tests/redis::disruptions::a_pipeline_keeps"],
    },
    Mutant {
        id: "K13",
        star: false,
        what: "the proxy port repeats a write that takes long under a new number",
        seen: "a write through the proxy port takes effect once",
        edits: &[
            edit(
                "kv-node::write_shared",
                "Carried::Unknown(home, why) => {",
                "Carried::Unknown(..) if again.is_some() => {\n writes.rest.push_front(again?);\n Some((Stop::Unshared, None))\n }\n Carried::Unknown(home, why) => {",
            ),
            edit(
                "kv-node::write_shared",
                "let run = Share::Run(",
                "let again = writes.rest.front().filter(|_| count == 1).cloned();\n let time = allowed.left().min(std::time::Duration::from_millis(300));\n let run = Share::Run(",
            ),
            edit(
                "kv-node::write_shared",
                "now() + allowed.left()",
                "now() + time",
            ),
        ],
        tests: &["sim-tests/redis::disruptions::an_addition"],
    },
    Mutant {
        id: "K14",
        star: false,
        what: "a command on keys of different slots is accepted when one shard has them all",
        seen: "it works until the cluster has more shards",
        edits: &[edit(
            "kv-node::one_slot",
            "        if *found.get_or_insert(slot) != slot {",
            "        if *found.get_or_insert(slot) >> 10 != slot >> 10 {",
        )],
        tests: &["sim-tests/redis::redirects::keys_of_two_slots"],
    },
    Mutant {
        id: "K15",
        star: false,
        what: "a scan leaves a shard after the first step",
        seen: "a scan finds every key that is there from its beginning to its end",
        edits: &[edit(
            "kv-node::step",
            "                    Some(behind) => {",
            "                    Some(_) if rest.len() > 1 => rest = &rest[1..],
                    Some(behind) => {",
        )],
        tests: &["sim-tests/redis::disruptions::a_scan"],
    },
    Mutant {
        id: "K16",
        star: false,
        what: "a scan skips the keys that it has no room for in a step",
        seen: "a scan finds every key that is there from its beginning to its end",
        edits: &[edit(
            "kv-machine::step",
            "let mut found = rows.range(&at(from), &end, count, SCAN_BYTES)?;",
            "let mut found = rows.range(&at(from), &end, count + 1, SCAN_BYTES)?;
        found.drain(..found.len().min(1));",
        )],
        tests: &["kv-machine/machine::redis::a_scan_finds"],
    },
    Mutant {
        id: "K17",
        star: false,
        what: "a group accepts commands of the cluster port for a shard that it is handing off",
        seen: "writes after the freeze are lost",
        edits: &[edit(
            "kv-machine::execute",
            "if let Some(refusal) = self.shards.refusal(shard) {",
            "if let Some(refusal) = self.shards.refusal(shard)
            && self.shards.get(shard).is_none()
        {",
        )],
        tests: &[
            "sim-tests/redis::deadlines::a_lock_is",
            "sim-tests/campaign::campaign",
        ],
    },
    Mutant {
        id: "K18",
        star: false,
        what: "a transaction takes effect although a watched key has changed",
        seen: "EXEC is all or nothing",
        edits: &[edit(
            "kv-node::exec",
            "            .map(|(key, version)| Op::Expect { key, version })",
            "            .map(|(key, version)| Op::Expect { key, version })
            .skip(1)",
        )],
        tests: &["sim-tests/redis::disruptions::a_watched_key"],
    },
    Mutant {
        id: "K19",
        star: false,
        what: "the Redis ports look for groups where they were when they joined",
        seen: "a group whose members have moved has no leader for Redis clients",
        edits: &[edit(
            "kv-node::servers",
            "self.records.get(id).map_or(joined, |record| &record.group)",
            "joined",
        )],
        tests: &[
            "sim-tests/redis::redirects::a_leader_is_named_when",
            "sim-tests/campaign::campaign",
        ],
    },
    Mutant {
        id: "K20",
        star: false,
        what: "a shard that had no deadlines is never searched for one again",
        seen: "the rows of expired keys stay",
        edits: &[edit(
            "kv-machine::changing",
            "*here.may_expire.get_mut() |= expires;",
            "",
        )],
        tests: &["kv-machine/machine::redis::the_next_deadline"],
    },
    Mutant {
        id: "K21",
        star: false,
        what: "a connection reads no requests while its replies wait",
        seen: "a client that sends a whole pipeline before it reads is stuck",
        edits: &[edit(
            "kv-node::read",
            "self.is_stalled() || hides_end",
            "self.is_stalled() && self.outbox.is_empty() || hides_end",
        )],
        tests: &["sim-tests/redis::connections::a_pipeline_that_is_sent_whole"],
    },
    Mutant {
        id: "K40",
        star: false,
        what: "a run goes on behind a write whose shard is elsewhere",
        seen: "replies belong to other commands",
        edits: &[edit(
            "kv-machine::run_each",
            "return Ok((written, Some(obstacle)))",
            "continue",
        )],
        tests: &[
            "kv-machine/shards::runs::a_run_stops",
            "sim-tests/redis::runs::",
        ],
    },
    Mutant {
        id: "K41",
        star: false,
        what: "the changes of a step are not in the journal of a move",
        seen: "acknowledged writes are lost",
        edits: &[edit(
            "kv-machine::journaling",
            "if self.moves.settled() {",
            "if self.shards.level() > 0 {",
        )],
        tests: &["kv-machine/shards::runs::what_a_run_changes"],
    },
    Mutant {
        id: "K42",
        star: false,
        what: "a connection's writes do not wait for an earlier one of unknown outcome",
        seen: "that one overwrites an acknowledged write",
        edits: &[edit(
            "kv-node::settle",
            "self.doubts.first() {",
            "self.doubts.first().filter(|_| false) {",
        )],
        tests: &["sim-tests/redis::runs::a_write_of_unknown_outcome"],
    },
];
