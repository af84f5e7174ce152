//! A fixed log with every logged command does what it did in release 0.3.0, at feature level 3.
//!
//! `level-3.bin` has the entries as that release encoded them. `level-3.txt` has a line for each:
//! the digests of all rows and of the reply on that release, the entry's level, and the beginnings
//! of its command and its reply. Both were recorded from [`source`], and never change. If a test
//! here fails, the change needs a new level: see `kv/docs/adding-a-command.md`.

mod groups;
mod source;
mod variants;

use groups::{Entry, Groups};
use kv_client::api::Op;
use kv_client::feed::{Call, Errand, Topic};
use kv_client::step::{Locker, Share, Step};
use kv_client::txn::{Change, Notice, Part, TxnId};
use kv_machine::backup::{self, Load};
use kv_machine::command::Command;
use kv_machine::record::{Record, Value};
use kv_redis::eviction::{Limit, Policy};
use kv_redis::table::{self, Action};
use kv_redis::{Reply, memory::Memory};
use raft::session::Seq;
use variants::Variants;

/// The level of the release.
const RELEASED: u32 = 3;

/// The same for the operations of Redis.
fn later_operations() -> Vec<Op> {
    let mut memory = Memory::default();
    let mut run = |line| match super::redis::op(line) {
        Op::Redis(op) => op.execute(&mut memory).expect("no disk"),
        _ => unreachable!("a command of Redis"),
    };
    run("hsetex k ex 9 fields 1 f v");
    let Reply::Bulk(payload) = run("dump k") else {
        panic!("no payload")
    };
    let restore = super::redis::parsed(&["restore".into(), "k".into(), "0".into(), payload]);
    let lines = ["diff", "diff1", "andor", "one"].map(|name| format!("bitop {name} k k k"));
    let lines = lines
        .iter()
        .map(String::as_str)
        .chain(["set k v ifdeq 0123456789abcdef"]);
    lines
        .map(super::redis::op)
        .chain(restore.map(Op::Redis))
        .collect()
}

/// A command for each variant that the release does not have.
fn later_commands() -> Vec<Command> {
    let (home, version, secret) = (0, 0, 0);
    let id = TxnId {
        home,
        version,
        secret,
    };
    let (parts, adds) = (Default::default(), false);
    let overwrite = Part {
        changes: vec![("k".into(), Change::Write(Default::default(), None))].into(),
        notes: Vec::new(),
    };
    let long = Record {
        key: "k".into(),
        version,
        expiry: None,
        value: Value::long(1),
    };
    let load = Load {
        shard: home,
        seq: Seq {
            session: 1,
            seq: 1,
            acked: 0,
        },
        unix_ms: 0,
        keep_existing: false,
        records: vec![long],
    };
    let notice = |notice| Command::Notice {
        shard: home,
        id,
        notice,
    };
    let shares = vec![Share::Run(Vec::new()), Share::Effects(Box::default())];
    let lockers = [Locker::Begin(secret), Locker::Lock(id), Locker::Widen(id)];
    let steps = [
        Step::Shared(shares),
        Step::CommitAll { id, parts, adds },
        Step::YieldIn(home),
        Step::Flush([home].into(), None),
        Step::LockMore(id, Default::default()),
        Step::Stage {
            id,
            slices: Vec::new(),
            adds,
        },
        Step::Commit(id, [(home, overwrite.into())].into()),
    ];
    let locks = lockers.map(|locker| Step::LockAll(locker, Default::default()));
    let step = |step: Step| Command::Step {
        shard: home,
        seq: None,
        step: step.into(),
    };
    let others = [
        Command::FreezePlain {
            shard: home,
            num: 1,
        },
        Command::Notices(Vec::new()),
        Command::FreezeOlder {
            shard: home,
            num: 1,
            turn: None,
        },
        Command::List { shard: home },
        Command::Backup(backup::Step::Load(load)),
        notice(Notice::Proceed),
        notice(Notice::Prolong),
        Command::Evict(Vec::new()),
        Command::Cancel {
            shard: home,
            num: 1,
            keeper: 1,
        },
        Command::Redirect {
            shard: home,
            num: 1,
            from: 2,
        },
    ];
    let calls = [
        Call::Follow(Topic::Names, None),
        Call::Join(Topic::Names),
        Call::End(Topic::Names),
        Call::Limit(0),
        Call::Timed,
        Call::Pause,
        Call::SetPause(Default::default()),
    ];
    let limits = Policy::all().map(|policy| {
        Call::SetLimit(
            0,
            Limit {
                policy,
                ..Limit::default()
            },
        )
    });
    let errands = calls
        .into_iter()
        .chain(limits)
        .map(|call| Command::Feed(Errand::new(call, [home]).into()));
    let execute = |op| Command::Execute {
        shard: home,
        ops: vec![op],
    };
    steps
        .into_iter()
        .chain(locks)
        .map(step)
        .chain(others)
        .chain(errands)
        .chain(later_operations().into_iter().map(execute))
        .collect()
}

/// The entries, each with its pinned effect and its description.
fn log() -> impl Iterator<Item = (Entry, (&'static str, &'static str))> {
    let entries: Vec<Entry> = postcard::from_bytes(include_bytes!("level-3.bin")).expect("a log");
    let lines = include_str!("level-3.txt").lines();
    assert_eq!(entries.len(), lines.clone().count());
    let columns = lines.map(|line| line.split_once('\t').expect("two columns"));
    entries.into_iter().zip(columns)
}

fn replay(restarts_before: impl Fn(usize, &Entry) -> bool) {
    let mut groups = Groups::default();
    for (line, (entry, (pinned, text))) in (1..).zip(log()) {
        if restarts_before(line, &entry) {
            groups.member(entry.group).restart();
        }
        let applied = groups.apply(&entry);
        let applied = applied.unwrap_or_else(|error| panic!("level-3.txt:{line}: {text}: {error}"));
        assert_eq!(
            applied.effect,
            pinned,
            "rows, reply and level of level-3.txt:{line}: {text}\nthe reply is now {:.1000}",
            applied.shown()
        );
    }
}

#[test]
fn every_entry_does_what_it_did_in_the_release() {
    replay(|_, _| false);
}

#[test]
fn a_member_that_restarts_between_entries_does_the_same() {
    replay(|line, entry| entry.group != source::REDIS_GROUP || line % 16 == 0);
}

#[test]
fn every_entry_keeps_its_bytes() {
    for (line, (entry, (_, text))) in (1..).zip(log()) {
        let again = Command::from_bytes(&entry.command).map(|command| command.to_bytes());
        assert!(again == Some(entry.command), "level-3.txt:{line}: {text}");
    }
}

#[test]
fn every_row_of_a_released_level_is_in_the_log() {
    let texts: Vec<&str> = log().map(|(_, (_, text))| text).collect();
    for row in table::rows() {
        if matches!(row.action, Action::Parse(parser) if parser.level() <= RELEASED) {
            let name = row.name.replace('|', " ") + " ";
            let is_logged = texts.iter().any(|text| text.starts_with(&name));
            assert!(is_logged, "{name}is new, and claims a released level");
        }
    }
}

#[test]
fn every_variant_of_a_released_level_is_in_the_log() {
    /// The number of `Read::Family` and of `Write::Family`.
    const FAMILY: u8 = 23;
    let mut variants = Variants::default();
    for (entry, (_, text)) in log() {
        assert!(variants.decode::<Command>(&entry.command), "{text}");
    }
    for command in later_commands() {
        assert!(command.level() > RELEASED, "{command:?}");
        assert!(variants.decode::<Command>(&command.to_bytes()));
    }
    // No entry can name a family without operations. These bytes end in front of the operation,
    // so the family counts as seen, and all its operations as declared.
    for family in 0..128 {
        for read_or_write in [0, 1] {
            variants.decode::<kv_redis::Op>(&[read_or_write, FAMILY, family]);
        }
    }
    let missing = variants.missing();
    assert!(
        missing.is_empty(),
        "{missing:?} need a level above {RELEASED}, and an example in `later_commands`"
    );
}
