//! A fixed log with every logged command of a release does what it did there: in 0.2.0 at feature
//! level 2, in 0.3.0 at level 3, in 0.4.0 at level 4, and in 0.5.0 at level 5.
//!
//! `level-N.bin` has the entries as that release encoded them. `level-N.txt` has a line for each:
//! the digests of all rows and of the reply on that release, the entry's level, and the beginnings
//! of its command and its reply. Both were recorded from [`source`], and never change. The log of
//! level 2 has those commands of level 3's that 0.2.0 could log, with what 0.2.0 made of them. If
//! a test here fails, the change needs a new level: see `kv/docs/adding-a-command.md`.

mod groups;
mod source;
mod variants;

use groups::{Entry, Groups};
use kv_machine::command::Command;
use kv_redis::table::{self, Action};
use variants::Variants;

/// The level of the last release.
const RELEASED: u32 = 5;

/// The log that a release has recorded.
struct Log {
    level: u32,
    entries: &'static [u8],
    lines: &'static str,
}

const LOGS: [Log; 4] = [
    Log {
        level: 2,
        entries: include_bytes!("level-2.bin"),
        lines: include_str!("level-2.txt"),
    },
    Log {
        level: 3,
        entries: include_bytes!("level-3.bin"),
        lines: include_str!("level-3.txt"),
    },
    Log {
        level: 4,
        entries: include_bytes!("level-4.bin"),
        lines: include_str!("level-4.txt"),
    },
    Log {
        level: RELEASED,
        entries: include_bytes!("level-5.bin"),
        lines: include_str!("level-5.txt"),
    },
];

/// A command for each variant that no release has.
fn later_commands() -> Vec<Command> {
    let offset = raft::replica::ClockOffset { least: 0, most: 1 };
    let readings = kv_machine::clocks::Readings([(1, Some(offset))].into());
    vec![
        Command::Clocks(readings),
        super::golden_level_6::pop_events(),
        super::golden_level_6::effects_with_a_delta(),
        super::golden_level_6::write_with_a_touch(),
    ]
}

impl Log {
    /// The entries, each with its pinned effect and its description.
    fn read(&self) -> impl Iterator<Item = (Entry, (&'static str, &'static str))> + use<> {
        let entries: Vec<Entry> = postcard::from_bytes(self.entries).expect("a log");
        let lines = self.lines.lines();
        assert_eq!(entries.len(), lines.clone().count());
        let columns = lines.map(|line| line.split_once('\t').expect("two columns"));
        entries.into_iter().zip(columns)
    }

    fn replay(&self, restarts_before: impl Fn(usize, &Entry) -> bool) {
        let mut groups = Groups::default();
        for (line, (entry, (pinned, text))) in (1..).zip(self.read()) {
            if restarts_before(line, &entry) {
                groups.member(entry.group).restart();
            }
            let place = || format!("level-{}.txt:{line}: {text}", self.level);
            let applied = groups.apply(&entry);
            let applied = applied.unwrap_or_else(|error| panic!("{}: {error}", place()));
            assert_eq!(
                applied.effect,
                pinned,
                "rows, reply and level of {}\nthe reply is now {:.1000}",
                place(),
                applied.shown()
            );
        }
    }
}

/// The entries of all logs.
fn log() -> impl Iterator<Item = (Entry, (&'static str, &'static str))> {
    LOGS.iter().flat_map(Log::read)
}

#[test]
fn every_entry_does_what_it_did_in_the_release() {
    for log in &LOGS {
        log.replay(|_, _| false);
    }
}

#[test]
fn a_member_that_restarts_between_entries_does_the_same() {
    for log in &LOGS {
        log.replay(|line, entry| entry.group != source::REDIS_GROUP || line % 16 == 0);
    }
}

#[test]
fn every_entry_keeps_its_bytes() {
    for (entry, (_, text)) in log() {
        let again = Command::from_bytes(&entry.command).map(|command| command.to_bytes());
        assert!(again == Some(entry.command), "{text}");
    }
}

#[test]
fn every_row_of_a_released_level_is_in_the_log() {
    for log in &LOGS {
        let texts: Vec<&str> = log.read().map(|(_, (_, text))| text).collect();
        for row in table::rows() {
            if matches!(row.action, Action::Parse(parser) if parser.level() <= log.level) {
                let name = row.name.replace('|', " ") + " ";
                let is_logged = texts.iter().any(|text| text.starts_with(&name));
                assert!(is_logged, "{name}is new, and claims level {}", log.level);
            }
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
    // Only a shard of level 6 gives this reply, and no entry has it.
    let until = kv_redis::Reply::Until {
        unix_ms: 0,
        seconds: false,
    };
    assert!(variants.decode::<kv_redis::Reply>(&world::codec::encode(&until)));
    let missing = variants.missing();
    assert!(
        missing.is_empty(),
        "{missing:?} need a level above {RELEASED}, and an example in `later_commands`"
    );
}
