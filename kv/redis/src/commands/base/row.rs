//! A row of the table of commands, and how a family writes one.

use super::action::{
    Action, Control, Form, InTransaction, Local, Parser, Pubsub, Remote, Script, Search,
};
use super::arguments::{Call, Parsed};
use super::executor::{Executor, Function, Revision};
use super::movable::Movable;
use super::op::Op;
use super::operation::Level;
use super::signature::{self, Predicate, Signature, Wait};
use crate::{Reply, database, level};
use bytes::Bytes;
use std::borrow::Cow;

/// A command, or a subcommand.
#[derive(Clone, Copy, Debug)]
pub struct Command {
    /// Its name; of a subcommand both words, as in `client|list`.
    pub name: &'static str,
    /// Number of arguments, the name included; negative: its absolute value is the least number.
    pub arity: i32,
    /// Flags, separated by spaces.
    pub flags: &'static str,
    /// Places of the first and the last key among the arguments, and the step between two; a
    /// negative place counts from the end, 0: there are none.
    pub keys: (i32, i32, i32),
    /// What it does with its keys, as flags separated by spaces: one entry for all keys, or one for
    /// the first key and one for the others.
    pub uses: &'static [&'static str],
    /// Further keys, whose places depend on the request, with their flags.
    pub movable: Option<(&'static str, Movable)>,
    /// Hints for clients of a cluster, separated by spaces.
    pub tips: &'static str,
    /// Categories of access control, separated by spaces.
    pub categories: &'static str,
    /// The version of Redis that had it first; empty for commands that Redis does not have.
    pub since: &'static str,
    /// What it belongs to.
    pub group: &'static str,
    /// What it does.
    pub summary: &'static str,
    /// What is done with a request for it.
    pub action: Action,
    /// What becomes of it between `MULTI` and `EXEC`.
    pub in_transaction: InTransaction,
    /// See [`crate::patterns`].
    pub(crate) patterns: &'static str,
    subcommands: &'static [Subcommand],
    /// Words of its name.
    words: usize,
    without: Option<Without>,
}

/// No two rows have the same name.
impl PartialEq for Command {
    fn eq(&self, other: &Command) -> bool {
        self.name == other.name
    }
}

impl Eq for Command {}

/// A word behind a command's name that says what to do.
pub type Subcommand = Command;

/// Keys of a command with which it does the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeySpec {
    /// What it does with them: flags, separated by spaces.
    pub flags: &'static str,
    /// The place of the first one among the arguments.
    pub first: i32,
    /// The place of the last one; a negative one counts from the end.
    pub last: i32,
    /// The step between two.
    pub step: i32,
}

/// What a command does with its keys when it has none of some options.
#[derive(Clone, Copy, Debug)]
struct Without {
    /// The place among the arguments where options begin.
    from: usize,
    options: &'static [&'static str],
    flags: &'static str,
}

/// A row that does not say yet what is done with a request. It becomes a [`Command`] by saying so.
pub(crate) struct Row {
    row: Command,
    /// Only a command on collections keeps it.
    signature: Signature,
}

/// Begins a row. The columns are the fields of [`Command`] with these names.
pub(crate) const fn command(
    name: &'static str,
    arity: i32,
    flags: &'static str,
    keys: (i32, i32, i32),
    categories: &'static str,
    since: &'static str,
    group: &'static str,
    summary: &'static str,
) -> Row {
    let (mut words, mut at) = (1, 0);
    while at < name.len() {
        let byte = name.as_bytes()[at];
        assert!(!byte.is_ascii_uppercase(), "a name is in lower case");
        words += (byte == b'|') as usize;
        at += 1;
    }
    let row = Command {
        name,
        arity,
        flags,
        keys,
        uses: &[],
        movable: None,
        tips: "",
        categories,
        since,
        group,
        summary,
        action: Action::Container,
        in_transaction: InTransaction::Refused,
        patterns: "",
        subcommands: &[],
        words,
        without: None,
    };
    let signature = Signature {
        name,
        words: words as u8,
        arity,
        keys,
        movable: None,
        writes: has_word(flags, "write"),
        grows: has_word(flags, "denyoom"),
        dated: false,
        draws: false,
        returns_elements: false,
        copies: false,
        returns_a_number: false,
        roams: None,
        waits: None,
    };
    Row { row, signature }
}

/// Whether a word is one of those in a list, which spaces separate.
const fn has_word(list: &str, word: &str) -> bool {
    let (mut rest, mut begins) = (list.as_bytes(), true);
    while let Some((first, behind)) = rest.split_at_checked(word.len()) {
        if begins
            && matches!(behind, [] | [b' ', ..])
            && first.eq_ignore_ascii_case(word.as_bytes())
        {
            return true;
        }
        (begins, rest) = (rest[0] == b' ', rest.split_at(1).1);
    }
    false
}

impl Row {
    /// The forms in which tests send it: see [`crate::patterns`]. A command on keys must have some.
    pub(crate) const fn like(mut self, patterns: &'static str) -> Row {
        self.row.patterns = patterns;
        self
    }

    /// See [`Command::uses`]. A command with keys must say it.
    pub(crate) const fn using(mut self, uses: &'static [&'static str]) -> Row {
        self.row.uses = uses;
        self
    }

    /// It uses its keys with these `flags` if no argument from the place `from` on is one of the
    /// `options`.
    pub(crate) const fn without(
        mut self,
        from: usize,
        options: &'static [&'static str],
        flags: &'static str,
    ) -> Row {
        self.row.without = Some(Without {
            from,
            options,
            flags,
        });
        self
    }

    /// See [`Command::movable`].
    pub(crate) const fn movable(mut self, flags: &'static str, keys: Movable) -> Row {
        self.row.movable = Some((flags, keys));
        self.signature.movable = Some(keys);
        self
    }

    /// Its function draws random numbers.
    pub(crate) const fn draws(mut self) -> Row {
        self.signature.draws = true;
        self
    }

    /// Its function needs the time of day.
    pub(crate) const fn dated(mut self) -> Row {
        self.signature.dated = true;
        self
    }

    /// See [`Signature::returns_elements`].
    pub(crate) const fn returns_elements(mut self) -> Row {
        self.signature.returns_elements = true;
        self
    }

    /// See [`Signature::copies`].
    pub(crate) const fn copies(mut self) -> Row {
        self.signature.copies = true;
        self
    }

    /// See [`Signature::returns_a_number`].
    pub(crate) const fn returns_a_number(mut self) -> Row {
        self.signature.returns_a_number = true;
        self
    }

    /// With such arguments its function reads keys that the request does not name.
    pub(crate) const fn roams_if(mut self, roams: Predicate) -> Row {
        self.signature.roams = Some(roams);
        self
    }

    /// It blocks. Its function is one try.
    pub(crate) const fn waits(mut self, wait: Wait) -> Row {
        self.signature.waits = Some(wait);
        self
    }

    /// A request travels as its words, from this level on, and this function carries it out.
    pub(crate) const fn executed(self, level: Level, run: Function) -> Command {
        self.revised(level, run, &[])
    }

    /// The same for a command to which later levels have added options or corrections.
    pub(crate) const fn revised(
        self,
        level: Level,
        run: Function,
        revisions: &'static [Revision],
    ) -> Command {
        let signature = self.signature;
        assert!(level.0 >= level::COLLECTIONS, "no lower level has words");
        assert!(
            signature.waits.is_some() == has_word(self.row.flags, "blocking"),
            "a row has `waits` if it blocks"
        );
        let (mut newest, mut later) = (level, revisions);
        while let [next, rest @ ..] = later {
            assert!(next.level.0 > newest.0, "each revision has a higher level");
            (newest, later) = (next.level, rest);
        }
        let executor = Executor {
            signature,
            level,
            run,
            revisions,
        };
        self.logged(newest, Form::Words(executor))
    }

    /// The server runs Lua.
    pub(crate) const fn script(self, script: Script, only_reads: bool) -> Command {
        self.finish(Action::Script(script, only_reads), InTransaction::Queued)
    }

    /// See [`Command::tips`].
    pub(crate) const fn tips(mut self, tips: &'static str) -> Row {
        self.row.tips = tips;
        self
    }

    /// A request becomes an operation on keys, of at most this level.
    pub(crate) const fn parsed(self, level: Level, parse: fn(Call) -> Parsed<Op>) -> Command {
        self.logged(level, Form::Typed(parse))
    }

    const fn logged(self, level: Level, form: Form) -> Command {
        assert!(level.0 <= level::NEWEST, "raise level::NEWEST");
        let Command { name, words, .. } = self.row;
        let parser = Parser {
            name,
            words,
            level,
            form,
        };
        self.finish(Action::Parse(parser), InTransaction::Queued)
    }

    /// The reply follows from the arguments behind the name.
    pub(crate) const fn answered(self, answer: fn(&[Bytes]) -> Reply) -> Command {
        self.finish(Action::Answer(answer), InTransaction::Queued)
    }

    /// The server answers at once.
    pub(crate) const fn local(self, local: Local) -> Command {
        self.finish(Action::Local(local), InTransaction::Queued)
    }

    /// The server asks others.
    pub(crate) const fn remote(self, remote: Remote) -> Command {
        let in_transaction = match remote {
            Remote::Pubsub(Pubsub::Subscribe(_) | Pubsub::Unsubscribe(_)) => InTransaction::Refused,
            _ => InTransaction::Queued,
        };
        self.finish(Action::Remote(remote), in_transaction)
    }

    /// The server asks all groups about an index. That is no part of a transaction.
    pub(crate) const fn search(self, search: Search) -> Command {
        self.finish(Action::Search(search), InTransaction::Refused)
    }

    /// The server acts at once, also in a transaction.
    pub(crate) const fn control(self, control: Control) -> Command {
        self.finish(Action::Control(control), InTransaction::AtOnce)
    }

    /// Only its subcommands do something.
    pub(crate) const fn container(self, subcommands: &'static [Subcommand]) -> Command {
        assert!(self.row.arity <= -2, "a container needs a subcommand");
        self.finish(Action::Container, InTransaction::Refused)
            .with_subcommands(subcommands)
    }

    const fn finish(self, action: Action, in_transaction: InTransaction) -> Command {
        let has_keys = self.row.keys.0 > 0;
        assert!(
            has_keys != self.row.uses.is_empty(),
            "a row has `using` if it has keys"
        );
        Command {
            action,
            in_transaction,
            ..self.row
        }
    }
}

impl Command {
    /// These rows, in the order of their names, are its subcommands.
    pub(crate) const fn with_subcommands(self, subcommands: &'static [Subcommand]) -> Command {
        Command {
            subcommands,
            ..self
        }
    }

    /// In a transaction it is not treated as others with its kind of action are.
    pub(crate) const fn between_multi_and_exec(self, in_transaction: InTransaction) -> Command {
        Command {
            in_transaction,
            ..self
        }
    }

    /// Whether it may have this number of arguments, its name included.
    pub fn takes(&self, arguments: usize) -> bool {
        signature::takes(self.arity, arguments)
    }

    /// What carries it out, if its requests travel as words.
    pub(crate) fn executor(&self) -> Option<&Executor> {
        match &self.action {
            Action::Parse(Parser {
                form: Form::Words(executor),
                ..
            }) => Some(executor),
            _ => None,
        }
    }

    /// The arguments of a request for it, without its name.
    pub fn args<'a, A>(&self, request: &'a [A]) -> &'a [A] {
        &request[self.words..]
    }

    /// The last word of its name.
    pub fn word(&self) -> &'static str {
        self.name.rsplit('|').next().unwrap_or(self.name)
    }

    /// Its subcommands. None: the first argument is no subcommand.
    pub fn subcommands(&self) -> &'static [Subcommand] {
        self.subcommands
    }

    /// Finds one of its subcommands by a word in any case.
    pub fn subcommand(&self, word: &[u8]) -> Option<&'static Subcommand> {
        let mut known = self.subcommands().iter();
        known.find(|known| word.eq_ignore_ascii_case(known.word().as_bytes()))
    }

    /// Where its keys are, and what it does with them.
    pub fn key_specs(&self) -> Vec<KeySpec> {
        let (first, last, step) = self.keys;
        let spec = |flags, first, last| KeySpec {
            flags,
            first,
            last,
            step,
        };
        match self.uses {
            [all] => vec![spec(*all, first, last)],
            [one, others] => vec![spec(*one, first, first), spec(*others, first + step, last)],
            _ => Vec::new(),
        }
    }

    /// The keys of a request, each with the flags that say what the request does with it.
    pub fn keys_of<'a, A: AsRef<[u8]>>(&self, request: &'a [A]) -> Vec<(&'a A, &'static str)> {
        let has = |from: usize, word: &[u8]| {
            let mut options = request.iter().skip(from);
            options.any(|option| option.as_ref().eq_ignore_ascii_case(word))
        };
        let mut keys = Vec::new();
        for spec in self.key_specs() {
            let flags = match self.without {
                Some(Without {
                    from,
                    options,
                    flags,
                }) if !options.iter().any(|word| has(from, word.as_bytes())) => flags,
                _ => spec.flags.trim_end_matches(" variable_flags"),
            };
            let last = match spec.last {
                ..0 => request.len() as i32 + spec.last,
                last => last,
            };
            let places = (spec.first..=last).step_by(spec.step as usize);
            keys.extend(places.filter_map(|place| Some((request.get(place as usize)?, flags))));
        }
        if let Some((flags, movable)) = self.movable {
            keys.extend(movable.each(request).map(|place| (&request[place], flags)));
        }
        keys
    }

    /// A request that it takes, with its keys in a database. Channels are of none.
    pub fn in_database<'a>(&self, number: u8, request: &'a [Bytes]) -> Cow<'a, [Bytes]> {
        let mut moved = Cow::Borrowed(request);
        if number > 0 && self.group != "pubsub" {
            let movable = self.movable.map(|(_, keys)| keys);
            for place in signature::places(self.keys, movable, request) {
                moved.to_mut()[place] = database::key(number, &request[place]);
            }
        }
        moved
    }

    /// Whether it has a flag.
    pub fn has(&self, flag: &str) -> bool {
        self.flags.split(' ').any(|has| has == flag)
    }
}
