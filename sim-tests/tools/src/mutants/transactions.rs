//! Bugs of transactions over several shards.

use super::mutant::{Mutant, edit};

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        id: "T01",
        star: false,
        what: "a commit needs no open record",
        seen: "it changes keys whose locks it has lost",
        edits: &[edit(
            "kv-machine::commit_txn",
            "if self.open_record(home, id).is_none() {",
            "if false {",
        )],
        tests: &["explore/transactions::two_on"],
    },
    Mutant {
        id: "T02",
        star: false,
        what: "a read does not wait for a lock",
        seen: "it misses a write that was acknowledged",
        edits: &[edit(
            "kv-machine::read_keys",
            "if locked.has_any(keys()) {",
            "if false {",
        )],
        tests: &["explore/transactions::two_on"],
    },
    Mutant {
        id: "T03",
        star: false,
        what: "a coordinator waits for a shard while it holds a higher one",
        seen: "two transactions wait for each other",
        edits: &[edit(
            "kv-client::next",
            "self.held.last() > Some(&shard)",
            "shard == u32::MAX",
        )],
        tests: &["explore/transactions::two_that"],
    },
    Mutant {
        id: "T04",
        star: false,
        what: "a late abort removes a committed record",
        seen: "the other shards never get their changes",
        edits: &[edit(
            "kv-machine::notice",
            "(Notice::Abort, Some(_)) |",
            "(Notice::Abort, _) |",
        )],
        tests: &["explore/transactions::two_on"],
    },
    Mutant {
        id: "T05",
        star: false,
        what: "a finish changes keys whose locks are gone",
        seen: "a repeated one overwrites newer data",
        edits: &[edit(
            "kv-machine::finish_txn",
            "return Ok(());",
            "let target = shards.target(shard, &shards[shard], 0, 1);
            let Some(part) = part else { return Ok(()) };
            return store_part(keys, feeds, rows, target, (id.into(), part, false), |_| true);",
        )],
        tests: &["explore/transactions::two_on"],
    },
    Mutant {
        id: "T06",
        star: false,
        what: "a home that is not served here says that it has no record",
        seen: "the locks of a committed transaction are released",
        edits: &[edit(
            "kv-machine::has_record",
            "Err(refusal) => refusal,",
            "Err(_) => Response::Stepped(Stepped::Over),",
        )],
        tests: &["explore/transactions::the_home"],
    },
    Mutant {
        id: "T07",
        star: false,
        what: "a frozen copy confirms a notice",
        seen: "the new owner never gets the change",
        edits: &[edit(
            "kv-machine::notice",
            "= shards.refusal(shard) {",
            "= shards.refusal(shard).filter(|_| !self.has(shard)) {",
        )],
        tests: &["explore/transactions::the_other"],
    },
    Mutant {
        id: "T08",
        star: false,
        what: "locks and records stay behind in a move",
        seen: "the new owner serves a key whose change is under way",
        edits: &[edit(
            "kv-machine::prefix_of",
            "DELETIONS | TRANSACTIONS",
            "DELETIONS",
        )],
        tests: &["explore/transactions::the_other"],
    },
    Mutant {
        id: "T09",
        star: false,
        what: "the locks of a shard that has arrived are not read",
        seen: "the new owner serves a key whose change is under way",
        edits: &[edit(
            "kv-machine::complete",
            "txns.load(shards, rows, shard)",
            "Ok(())",
        )],
        tests: &["kv-machine/shards::locks::what_is_locked"],
    },
    Mutant {
        id: "T10",
        star: false,
        what: "locks are not read at a start",
        seen: "a restarted member differs from the others",
        edits: &[edit(
            "kv-machine::rebuild",
            "is_complete && self.shards.level() >= 3",
            "is_complete && false",
        )],
        tests: &["kv-machine/shards::locks::a_long_record"],
    },
    Mutant {
        id: "T11",
        star: false,
        what: "a locked key expires",
        seen: "the source of a RENAME vanishes halfway",
        edits: &[edit(
            "kv-machine::free_deadlines",
            "!locked.has(key)",
            "true || !locked.has(key)",
        )],
        tests: &["kv-machine/shards::locks::a_locked_key"],
    },
    Mutant {
        id: "T12",
        star: false,
        what: "a flush does not wait for locks",
        seen: "a transaction writes what it read before the flush",
        edits: &[edit(
            "kv-machine::awaited",
            "if is_flush(ops) {",
            "if false {",
        )],
        tests: &["kv-machine/shards::locks::a_locked_key"],
    },
    Mutant {
        id: "T13",
        star: false,
        what: "a shard with locks goes to a group of level 2",
        seen: "its locks and records are lost",
        edits: &[edit(
            "kv-machine::needs_rounds",
            "txns.has(shard) || ", "",
        )],
        tests: &["kv-machine/shards::locks::a_shard_with"],
    },
    Mutant {
        id: "T14",
        star: false,
        what: "a run writes a locked key",
        seen: "the transaction overwrites it",
        edits: &[edit(
            "kv-machine::obstacle",
            "self.locked(shard).has_any(keys)",
            "(keys.count() == 0)",
        )],
        tests: &["sim-tests/kv_scenarios::transactions::they_are"],
    },
    Mutant {
        id: "T15",
        star: false,
        what: "a read of several shards looks once",
        seen: "it sees half a transaction",
        edits: &[edit(
            "kv-client::versions",
            "found.version",
            "found.version * 0",
        )],
        tests: &["sim-tests/kv_scenarios::transactions::they_are"],
    },
    Mutant {
        id: "T16",
        star: false,
        what: "a backup leaves out what is committed and not finished",
        seen: "it has half a transaction",
        edits: &[edit(
            "kv-admin::committed",
            "Committed::new(&all)",
            "Committed::new(&all[..0])",
        )],
        tests: &["sim-tests/kv_scenarios::transactions::a_backup"],
    },
    Mutant {
        id: "T17",
        star: false,
        what: "a record is forgotten before its shards have finished",
        seen: "half a transaction is lost with a leader",
        edits: &[edit(
            "kv-node::finish_all",
            "let confirmed =",
            "self.tell(id.home, id, Notice::Forget).await;
            let confirmed =",
        )],
        tests: &["sim-tests/kv_scenarios::transactions::they_are"],
    },
    Mutant {
        id: "T18",
        star: false,
        what: "a lock is released when it is old",
        seen: "it times out just after the commit",
        edits: &[edit(
            "kv-node::carry_out",
            "== Ok(Stepped::Over)",
            "!= Ok(Stepped::Nothing)",
        )],
        tests: &["sim-tests/kv_scenarios::transactions::they_are"],
    },
    Mutant {
        id: "T19",
        star: false,
        what: "no open record is ever aborted",
        seen: "a dead coordinator keeps its keys locked",
        edits: &[edit("kv-machine::chores", "chores.push(Chore::Abort(*id));", "")],
        tests: &["sim-tests/kv_scenarios::transactions::the_locks"],
    },
    Mutant {
        id: "T20",
        star: false,
        what: "a sign of life changes nothing",
        seen: "a slow transaction never commits",
        edits: &[edit(
            "kv-machine::notice",
            "record.renewed_ms = now_ms;",
            "record.renewed_ms += now_ms * 0;",
        )],
        tests: &["sim-tests/kv_scenarios::transactions::hot_keys"],
    },
    Mutant {
        id: "T21",
        star: false,
        what: "an open transaction has no record yet",
        seen: "its lock is released, and then it commits",
        edits: &[edit(
            "kv-machine::has_record",
            "table.records.contains_key(&id)",
            "table.records.contains_key(&id) && table.open(id).is_none()",
        )],
        tests: &["explore/transactions::two_on"],
    },
    Mutant {
        id: "T22",
        star: false,
        what: "the steps of a transaction have no numbers",
        seen: "a repeated commit hears that it is over, and runs again",
        edits: &[edit(
            "kv-machine::step",
            "let at_home = self.shards.time_in(home, at);",
            "let at_home = self.shards.time_in(home, at);
        let seq = seq.filter(|_| matches!(step, Step::Run(_) | Step::Nothing));",
        )],
        tests: &["explore/transactions::two_on"],
    },
    Mutant {
        id: "T23",
        star: false,
        what: "locks are taken without regard to who waits",
        seen: "a hot key starves somebody",
        edits: &[edit(
            "kv-machine::is_first",
            "let mut flushes =",
            "if *intent == Intent::Lock { return true; }
        let mut flushes =",
        )],
        tests: &["sim-tests/kv_scenarios::transactions::hot_keys"],
    },
    Mutant {
        id: "T24",
        star: false,
        what: "a result is returned without a commit",
        seen: "a reader that has lost a lock sees half a transfer",
        edits: &[edit(
            "kv-client::commit",
            "Ok(Stepped::Over | Stepped::Stopped(_)) => Ok(false),",
            "Ok(Stepped::Over | Stepped::Stopped(_)) => Ok(!changes),",
        )],
        tests: &["sim-tests/kv_scenarios::transactions::a_reader_that"],
    },
    Mutant {
        id: "T25",
        star: false,
        what: "the quota refuses a finish",
        seen: "half a transaction is missing",
        edits: &[edit(
            "kv-machine::carry_out",
            "Command::Notice { shard, id, notice } => {",
            "Command::Notice { shard, id, notice } => {
                if matches!(notice, kv_client::txn::Notice::Finish(_))
                    && self.shards.serves(shard)
                    && self.space.lacks_space(rows, 1).is_some()
                {
                    return Ok(kv_client::api::Response::Busy.into());
                }",
        )],
        tests: &["kv-machine/shards::locks::a_long_record"],
    },
    Mutant {
        id: "T26",
        star: false,
        what: "all absent keys have one version",
        seen: "a key is set and deleted between two looks",
        edits: &[edit("kv-machine::look_at_key", "ABSENT | view.last_version(key)?", "ABSENT")],
        tests: &["kv-machine/shards::locks::a_key_that_came"],
    },
    Mutant {
        id: "T27",
        star: false,
        what: "the runs of a pipeline go to their groups at once",
        seen: "a worker finds the id of a job before the job",
        edits: &[edit("kv-node::write_each", "let (done, rest) = (", "if let [_, _] = writes[..] {\n let each = writes.into_iter().map(|one| -> world::Boxed<'_, Outcomes> { Box::pin(async move { let mut own = Writes { rest: [one].into(), done: Vec::new(), shards, spread: None, ticket: None }; let home = self.work_of(&own.rest[0].0, shards).map_or(0, |of| of.0); self.write_first(Route::Alone, home, &mut own).await; own.done.pop().unwrap_or(Ok(Vec::new())) }) });\n return futures_util::future::join_all(each).await;\n }\n let (done, rest) = (")],
        tests: &["sim-tests/redis::runs::a_write_waits"],
    },
    Mutant {
        id: "T28",
        star: false,
        what: "a backup takes a record's changes under the lock of another",
        seen: "a finished record overwrites a later write",
        edits: &[edit(
            "kv-admin::new",
            "= parts.get(of)",
            "= parts.iter().find(|(at, _)| at.1 == of.1).map(|found| found.1)",
        )],
        tests: &["kv-admin/lib::backup::committed::tests"],
    },
Mutant { id: "T29", star: false, what: "a run that has met an obstacle is not stored", seen: "a late copy runs again",
edits: &[edit("kv-machine::step", "Some(seq) => self.sessions.store_reply(", "Some(_) if matches!(response, Response::Stepped(Stepped::Ran(_, Some(_)))) => Ok(response.into()),
            Some(seq) => self.sessions.store_reply(")], tests: &["kv-machine/shards::runs::a_run_stops"] },
Mutant { id: "T30", star: false, what: "the other shards of a run are judged before its session", seen: "a retry hears that they have parted, and runs again",
edits: &[edit("kv-machine::step", "let at_home = self.shards.time_in(home, at);", "let at_home = self.shards.time_in(home, at);
        if kv_client::txn::claims(step.ops(), self.shards.total()).keys().any(|at| self.shards.refusal(*at).is_some()) {
            return Ok(Response::Stepped(Stepped::Ran(Vec::new(), Some(Obstacle::Split))).into());
        }")], tests: &["kv-machine/shards::runs::a_run_stops"] },
Mutant { id: "T31", star: false, what: "the results of a shared step are handed out in another order", seen: "a connection gets the replies of another",
edits: &[edit("kv-node::send", "Ok(Stepped::Shared(all)) => (all, None),", "Ok(Stepped::Shared(all)) => (all.into_iter().rev().collect(), None),")],
        tests: &["sim-tests/redis::runs::connections_that"] },
    Mutant {
        id: "T36",
        star: false,
        what: "a key that the scripts of a batch create and delete is never stored",
        seen: "the campaign: `EXEC` commits although its watched key has changed",
        edits: &[edit("kv-client::end_write_at", "key.is_new &&", "false &&")],
        tests: &["kv-client/lib::txn::scratch::tests::a_key_that_one_write"],
    },
    Mutant {
        id: "T37",
        star: false,
        what: "a scan waits for the locked keys one after the other",
        seen: "the campaign: `KEYS` and `DBSIZE` time out beside busy transactions",
        edits: &[edit(
            "kv-node::read_all",
            "let all: FuturesUnordered<_> = keys.into_iter().map(passes).collect();",
            "let all = futures_util::stream::iter(keys).then(passes);",
        )],
        tests: &["sim-tests/redis::sharing::a_scan_waits"],
    },
    Mutant {
        id: "T38",
        star: false,
        what: "a scan lets a locked key expire",
        seen: "the campaign: `KEYS` misses a key whose lifetime a script extends",
        edits: &[edit("kv-machine::scan", "head.lives(then)", "head.lives(then) && false")],
        tests: &["kv-machine/shards::locks::a_scan_lists"],
    },
    Mutant {
        id: "T39",
        star: false,
        what: "a key that one script creates and deletes leaves no trace",
        seen: "`EXEC` commits although its watched key has changed",
        edits: &[edit("kv-machine::delete", "changes.level() >= 4", "false")],
        tests: &["sim-tests/redis::scripts::a_script_that_creates"],
    },
    Mutant {
        id: "O47",
        star: false,
        what: "a flush of several shards passes a lock",
        seen: "a transaction writes back what it has read before the flush",
        edits: &[edit(
            "kv-machine::flush_each",
            "self.txns.locked(shard).count() > 0",
            "false",
        )],
        tests: &["kv-machine/shards::shares::a_flush_of_several"],
    },
Mutant {id:"O48",star:false,what:"a step shares one place in line although a flush waits in one of its shards",seen:"a flush starves",edits:&[edit("kv-machine::pass","*of == shard","*of == shard && false")],tests:&["kv-machine/lib::shared::line::tests::a_step"]},
Mutant {id:"O49",star:false,what:"a group keeps the locks of a shard that it gives up",seen:"they are there twice when it returns",edits:&[edit("kv-machine::forget","self.grants.of(shard)","self.grants.of(shard).take(0)")],tests:&["sim-tests/campaign::campaign"]},
];
