//! Turns a history into steps: first those of its copy, and then one for each command.
//!
//! The same history always gives the same steps, so a [`Stage`] says which are done.

use super::left::{Left, Used};
use super::link::Renamed;
use super::notice::{Notice, Stop, Tell};
use super::source::Slots;
use super::spool::{History, failed};
use super::state::{Position, Stage};
use super::tape::Cursor;
use crate::foreign::commands::{self, Effect, is_of_other_type, known_database};
use crate::foreign::libraries::Edit;
use crate::foreign::rdb::{Entries, Next};
use crate::foreign::{forgets_producers, leaves_indexes};
use crate::table::shown_start;
use bytes::{Bytes, BytesMut};
use kv_client::api::{MAX_STRING, check_key};
use kv_redis::collection::Content;
use kv_redis::dump::file::{Entry, Key, Value};
use kv_redis::request::{Limits, Parser};
use kv_redis::{Op, dump, number, table};
use std::collections::VecDeque;
use std::sync::Arc;

/// The limits of Redis at its defaults.
const LIMITS: Limits = Limits {
    arguments: i32::MAX as usize,
    argument_bytes: 512 << 20,
};
/// Most elements of a collection that one transaction builds. Parts take much longer.
const WHOLE: usize = 3 << 20;
/// Commands by which slots move between masters. Only a new copy shows their effects.
const RESHARDING: [&str; 3] = ["cluster", "sflush", "trimslots"];

#[derive(Clone)]
pub(super) enum Work {
    Nothing,
    /// With the words of its command.
    Run(Op, Arc<[Bytes]>),
    /// One database or all, within the lane's slots.
    Flush(Option<u8>),
    Swap([u8; 2]),
    Libraries(Vec<Edit>),
    /// Nothing, but the user must hear of it.
    Warn(String),
    /// No further step can be taken.
    Stop(Stop),
}

#[derive(Clone)]
pub(super) struct Step {
    pub work: Work,
    /// What it writes besides, for the keys that are left out.
    pub writes: Vec<Op>,
    /// The stage and the selected database behind it.
    pub after: (Stage, u64),
    /// A transaction of the source goes on behind it.
    pub is_open: bool,
}

impl Step {
    pub fn bytes(&self) -> usize {
        match &self.work {
            Work::Run(op, _) => op.bytes(),
            _ => 0,
        }
    }
}

/// What a lane makes of its history.
#[derive(Clone, Copy)]
pub(super) struct Rules<'a> {
    pub slots: &'a Slots,
    /// Every master has functions of its own. The cluster gets those of one.
    pub has_libraries: bool,
    /// What Holdfast cannot hold is left out.
    pub skips_bad: bool,
    /// Bytes of a collection above which it is built in parts.
    pub part_bytes: usize,
    pub renamed: &'a Renamed,
    pub tell: Tell<'a>,
}

pub(super) struct Steps<'a> {
    history: &'a History,
    rules: Rules<'a>,
    /// While the copy is read: its reader, and the database in which the commands begin.
    copy: Option<(Entries, u64)>,
    pub cursor: Cursor,
    commands: (Parser, BytesMut),
    /// As behind the last step.
    stage: Stage,
    database: u64,
    is_open: bool,
    has_warned: bool,
    left: Left,
    /// The steps up to here are done.
    done: Stage,
    pub queue: VecDeque<Step>,
    /// Those of the queue.
    pub bytes: usize,
}

impl<'a> Steps<'a> {
    /// Those behind a position, at which some keys are left out.
    pub fn new(history: &'a History, rules: Rules<'a>, from: &Position, left: Left) -> Steps<'a> {
        let (copy, offset, database) = match from.stage {
            Stage::Copy(_) => (Some(Default::default()), 0, 0),
            Stage::Commands(offset) => (None, offset, from.database),
        };
        let mut steps = Steps {
            history,
            rules,
            copy,
            cursor: Cursor::at(offset),
            commands: Default::default(),
            stage: Stage::Copy(0),
            database,
            is_open: false,
            has_warned: false,
            left,
            done: from.stage,
            queue: VecDeque::new(),
            bytes: 0,
        };
        if steps.copy.is_some() {
            steps.push_of_copy(|steps| steps.flush(None));
            steps.push_of_copy(|steps| steps.libraries(vec![Edit::Flush]));
        }
        steps
    }

    pub fn is_copying(&self) -> bool {
        self.copy.is_some()
    }

    /// Only a step that is not done may change what is left out.
    fn push(&mut self, work: impl FnOnce(&mut Self) -> Work, stage: Stage) {
        self.stage = stage;
        if stage > self.done {
            let step = Step {
                work: work(self),
                writes: self.left.take_writes(),
                after: (stage, self.database),
                is_open: self.is_open,
            };
            self.bytes += step.bytes();
            self.queue.push_back(step);
        }
    }

    fn push_of_copy(&mut self, work: impl FnOnce(&mut Self) -> Work) {
        if let Stage::Copy(count) = self.stage {
            self.push(work, Stage::Copy(count + 1));
        }
    }

    /// In the place of all that are read: the first one, which has failed, leaves out what it
    /// writes. `left` is as before it. The steps behind it must be read again.
    pub fn skip_first(mut self, left: Left, why: &str) -> Option<Step> {
        let mut step = self.queue.pop_front()?;
        self.left = left;
        step.work = match &step.work {
            Work::Run(_, words) => {
                let why = format!("{} fails here: {why}", shown_start(&words[0]));
                self.leave_out(&Used::all(words, step.after.1), &why)
            }
            _ => Work::Warn(format!("a library of functions is left out: {why}")),
        };
        step.writes = self.left.take_writes();
        Some(step)
    }

    /// Takes the first, if it leads no further than a stage.
    pub fn pop_within(&mut self, stage: Stage) -> Option<Step> {
        self.queue.front().filter(|step| step.after.0 <= stage)?;
        self.queue
            .pop_front()
            .inspect(|step| self.bytes -= step.bytes())
    }

    /// Reads on. Returns whether the spool had more.
    pub async fn read(&mut self) -> Result<bool, Stop> {
        let Some((entries, _)) = &mut self.copy else {
            return self.read_commands().await;
        };
        let unreadable = |why| Stop::Refused(format!("the copy of the source: {why}"));
        match entries.take().map_err(unreadable)? {
            Next::Entry(entry) => self.take_entry(*entry),
            Next::Lacks(cut) => {
                let ((window, more), from) = (entries.room(), self.cursor.offset);
                while self.cursor.offset < from + more as u64
                    && self
                        .history
                        .file
                        .read(&mut self.cursor, window)
                        .await
                        .map_err(failed)?
                {}
                if self.cursor.offset == from {
                    return Err(unreadable(cut));
                }
            }
        }
        Ok(true)
    }

    fn take_entry(&mut self, entry: Entry) {
        match entry {
            Entry::Key(key) if self.rules.slots.have(&key.name) => self.take_key(key),
            Entry::Select(number) => self.database = number,
            Entry::Library(source) => {
                self.push_of_copy(|steps| steps.libraries(vec![Edit::Load(source)]))
            }
            Entry::Module(name) => self.push_of_copy(|steps| {
                steps.gap(format!(
                    "what the module of {name} keeps outside of keys, such as an index, is left out"
                ))
            }),
            Entry::Property(name, value) if name == "repl-stream-db" => {
                if let (Some((_, first)), Some(number @ 0..)) =
                    (&mut self.copy, number::integer(&value))
                {
                    *first = number as u64;
                }
            }
            Entry::Indexes(names) if !names.is_empty() => {
                self.push_of_copy(|steps| steps.gap(leaves_indexes(&names)))
            }
            Entry::Key(_) | Entry::Property(..) | Entry::Indexes(_) | Entry::Hint => {}
            Entry::End(_) => {
                self.database = self.copy.take().map_or(0, |(_, first)| first);
                self.cursor = Cursor::at(self.history.start());
                self.push(|_| Work::Nothing, Stage::Commands(self.history.start()));
            }
        }
    }

    fn take_key(
        &mut self,
        Key {
            name,
            deadline,
            value,
            had_producers,
        }: Key,
    ) {
        let at = deadline.map(|at| Bytes::from(at.max(2).to_string()));
        let mut all = match value {
            Value::String(value) => vec![vec!["SET".into(), name.clone(), value]],
            Value::Collection(content) => {
                let payload = dump::write_collection(&content);
                match payload.len() > self.rules.part_bytes || elements(&content) > WHOLE {
                    true => content.commands(&name),
                    false => vec![vec!["RESTORE".into(), name.clone(), "0".into(), payload]],
                }
            }
            Value::Module(kind) => {
                let used = [Used::changed(self.database, &name)];
                return self.push_of_copy(|steps| {
                    steps.leave_out(&used, &format!("it has the type {kind}"))
                });
            }
            Value::Empty => return,
        };
        all.extend(at.map(|at| vec!["PEXPIREAT".into(), name.clone(), at]));
        for words in all {
            self.push_of_copy(|steps| {
                let stop = had_producers.then(|| steps.forget_producers(&name));
                stop.flatten().unwrap_or_else(|| steps.work(words))
            });
        }
    }

    async fn read_commands(&mut self) -> Result<bool, Stop> {
        let read = self
            .history
            .commands
            .read(&mut self.cursor, &mut self.commands.1);
        let has_read = read.await.map_err(failed)?;
        let garbled = |error| Stop::Refused(format!("a command of the source: {error}"));
        while let Some(mut words) = self
            .commands
            .0
            .next(&mut self.commands.1, LIMITS)
            .map_err(garbled)?
        {
            self.rules.renamed.restore(&mut words[0]);
            let is = |name: &str| words[0].eq_ignore_ascii_case(name.as_bytes());
            self.is_open = is("multi") || self.is_open && !is("exec");
            let moves_slots = RESHARDING.into_iter().any(is);
            let work = |steps: &mut Self| match moves_slots {
                true => Work::Stop(Stop::Anew("slots of the source are moving".into())),
                false => steps.work(words),
            };
            self.push(
                work,
                Stage::Commands(self.cursor.offset - self.commands.1.len() as u64),
            );
        }
        Ok(has_read)
    }

    /// The step for something besides keys that is left out.
    fn gap(&self, what: String) -> Work {
        match self.rules.skips_bad {
            true => Work::Warn(what),
            false => Work::Stop(Stop::Refused(format!("{what}. --skip-bad accepts that"))),
        }
    }

    fn work(&mut self, words: Vec<Bytes>) -> Work {
        let key = words.get(1).cloned().unwrap_or_default();
        let op = match commands::effect(&words, self.database, world::clock::unix_ms() as u64) {
            Ok(Effect::Nothing) => return Work::Nothing,
            Ok(Effect::Index(name)) => return self.gap(leaves_indexes(&[name])),
            Ok(Effect::Select(number)) => {
                self.database = number;
                return Work::Nothing;
            }
            Ok(Effect::Flush(database)) => return self.flush(database),
            Ok(Effect::Swap(both)) if self.left.has_any_in(both) => return swapped_with_left(),
            Ok(Effect::Swap(both)) => return Work::Swap(both),
            Ok(Effect::Libraries(edits)) => return self.libraries(edits),
            Ok(Effect::Produce(op)) => {
                if let Some(stop) = self.forget_producers(&key) {
                    return stop;
                }
                let Some(op) = op else { return Work::Nothing };
                op
            }
            Ok(Effect::Run(op)) => op,
            Err(why) => return self.instead_of(&words, &why),
        };
        let keys = op.key_list();
        // The keys of a slot on its way are the old master's until a new copy begins. And PFCOUNT
        // writes in Redis, but only reads here.
        if matches!(op, Op::Read(_)) || !keys.iter().all(|key| self.rules.slots.have(key)) {
            return Work::Nothing;
        }
        let is_long = words[0].eq_ignore_ascii_case(b"set") && words[2].len() > MAX_STRING;
        if is_long || !self.left.is_empty() || keys.iter().any(|key| check_key(key).is_err()) {
            let used = Used::all(&words, self.database);
            let long = is_long.then(|| format!("its value has more than {MAX_STRING} bytes"));
            match self.left.obstacle(&used).or(long) {
                Some(why) => return self.leave_out(&used, &why),
                None => self.left.pass(&used),
            }
        }
        drop(keys);
        Work::Run(op, words.into())
    }

    /// For a command that has no effect here.
    fn instead_of(&mut self, words: &[Bytes], why: &str) -> Work {
        let (name, key) = (
            words[0].to_ascii_lowercase(),
            words.get(1).cloned().unwrap_or_default(),
        );
        let (used, skips_bad) = (Used::all(words, self.database), self.rules.skips_bad);
        let is_here = |word: &Bytes| {
            number::integer(word).is_some_and(|number| known_database(number as u64).is_some())
        };
        match &name[..] {
            b"flushdb" => Work::Nothing,
            b"swapdb" if !words.iter().any(is_here) => Work::Nothing,
            b"swapdb" if skips_bad => swapped_with_left(),
            _ if is_of_other_type(&name) => {
                let why = format!("{} writes it", shown_start(&words[0]));
                self.leave_out(&[Used::changed(self.database, &key)], &why)
            }
            _ if table::resolve(words).is_err() => {
                let why = format!(
                    "{why}. If the source has renamed the command, say so with --rename-command"
                );
                Work::Stop(refused(&words[0], &key, &why))
            }
            _ => match self.left.obstacle(&used) {
                Some(why) => self.leave_out(&used, &why),
                None if skips_bad && !used.is_empty() => self.leave_out(
                    &used,
                    &format!("{} fails here: {why}", shown_start(&words[0])),
                ),
                None => Work::Stop(refused(&words[0], &key, why)),
            },
        }
    }

    fn flush(&mut self, database: Option<u8>) -> Work {
        self.left.flush(database);
        Work::Flush(database)
    }

    /// Leaves out what a stream remembers for `XADD … IDMP`. Returns the step that stops the
    /// copier, unless the user accepts gaps.
    fn forget_producers(&mut self, key: &[u8]) -> Option<Work> {
        if !self.rules.skips_bad {
            return Some(self.gap(forgets_producers(key)));
        }
        if !std::mem::replace(&mut self.has_warned, true) {
            (self.rules.tell)(Notice::Warning(forgets_producers(key)));
        }
        None
    }

    fn libraries(&self, edits: Vec<Edit>) -> Work {
        if self.rules.has_libraries {
            Work::Libraries(edits)
        } else {
            Work::Nothing
        }
    }

    /// In the place of a command with these keys.
    fn leave_out(&mut self, used: &[Used], why: &str) -> Work {
        let names = self.left.skip(used);
        let keys = Vec::from_iter(names.iter().map(|name| shown_start(name))).join(" and the key ");
        match self.rules.skips_bad {
            _ if names.is_empty() => Work::Nothing,
            true => Work::Warn(format!("the key {keys} is left out: {why}")),
            false => Work::Stop(Stop::Refused(format!(
                "Holdfast cannot hold the key {keys}: {why}. --skip-bad leaves such keys out"
            ))),
        }
    }
}

fn swapped_with_left() -> Work {
    Work::Stop(Stop::Anew(
        "the source has swapped a database whose keys are left out".into(),
    ))
}

/// Those of a stream are few for their bytes, and are not counted.
fn elements(content: &Content) -> usize {
    match content {
        Content::Hash(pairs) => pairs.len(),
        Content::TimedHash(pairs, deadlines) => pairs.len() + deadlines.len(),
        Content::List(all) | Content::Set(all) => all.len(),
        Content::SortedSet(all) => all.len(),
        Content::Stream(_) | Content::Json(_) => 0,
    }
}

/// The end of a run at a command.
pub(super) fn refused(command: &[u8], key: &[u8], why: &str) -> Stop {
    Stop::Refused(format!(
        "`{} {}` of the source fails here: {why}. If that is over, --anew copies everything again",
        shown_start(command),
        shown_start(key)
    ))
}
