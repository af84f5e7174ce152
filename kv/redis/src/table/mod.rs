//! The commands that are known: what `COMMAND` says of them, and how many arguments they take.

mod commands;
mod subcommands;

pub use commands::COMMANDS;
use subcommands::SUBCOMMANDS;

/// A command, or a subcommand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
}

/// A row of the table.
#[expect(clippy::too_many_arguments, reason = "a row has as many columns")]
const fn command(
    name: &'static str,
    arity: i32,
    flags: &'static str,
    keys: (i32, i32, i32),
    categories: &'static str,
    since: &'static str,
    group: &'static str,
    summary: &'static str,
) -> Command {
    Command {
        name,
        arity,
        flags,
        keys,
        uses: &[],
        tips: "",
        categories,
        since,
        group,
        summary,
    }
}

/// Finds a command by its name in lower case.
pub fn find(name: &[u8]) -> Option<&'static Command> {
    let at = COMMANDS.binary_search_by(|command| command.name.as_bytes().cmp(name));
    at.ok().map(|at| &COMMANDS[at])
}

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

impl Command {
    const fn using(self, uses: &'static [&'static str]) -> Command {
        Command { uses, ..self }
    }

    const fn tips(self, tips: &'static str) -> Command {
        Command { tips, ..self }
    }

    /// Whether it may have this number of arguments, its name included.
    pub fn takes(&self, arguments: usize) -> bool {
        let least = self.arity.unsigned_abs() as usize;
        if self.arity < 0 {
            arguments >= least
        } else {
            arguments == least
        }
    }

    /// The last word of its name.
    pub fn word(&self) -> &'static str {
        self.name.rsplit('|').next().unwrap_or(self.name)
    }

    /// Its subcommands. None: the first argument is no subcommand.
    pub fn subcommands(&self) -> &'static [Subcommand] {
        let parent = |sub: &Subcommand| sub.name.split('|').next();
        let start = SUBCOMMANDS.partition_point(|sub| parent(sub) < Some(self.name));
        let rest = &SUBCOMMANDS[start..];
        let own = rest.iter().take_while(|sub| parent(sub) == Some(self.name));
        &rest[..own.count()]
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
            let flags = match self.name {
                "set" if !has(3, b"get") => "OW update",
                "bitfield" if !has(2, b"set") && !has(2, b"incrby") => "RO access",
                _ => spec.flags.trim_end_matches(" variable_flags"),
            };
            let last = match spec.last {
                ..0 => request.len() as i32 + spec.last,
                last => last,
            };
            let places = (spec.first..=last).step_by(spec.step as usize);
            keys.extend(places.filter_map(|place| Some((request.get(place as usize)?, flags))));
        }
        keys
    }

    /// Whether it has a flag.
    pub fn has(&self, flag: &str) -> bool {
        self.flags.split(' ').any(|has| has == flag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_found_by_name() {
        assert!(COMMANDS.is_sorted_by(|one, next| one.name < next.name));
        assert!(
            COMMANDS
                .iter()
                .all(|command| find(command.name.as_bytes()) == Some(command))
        );
        let get = find(b"get").expect("it is known");
        assert!(get.takes(2) && !get.takes(3) && get.has("readonly") && !get.has("write"));
        assert_eq!(find(b"GET"), None);
    }

    #[test]
    fn every_subcommand_is_found_under_its_command() {
        let found = COMMANDS.iter().flat_map(Command::subcommands);
        assert!(found.eq(SUBCOMMANDS));
        let client = find(b"client").expect("it is known");
        let list = client.subcommand(b"LiSt").expect("it is known");
        assert_eq!((list.name, list.subcommands()), ("client|list", &[][..]));
    }

    #[test]
    fn every_command_with_keys_says_what_it_does_with_them() {
        for command in COMMANDS.iter().chain(SUBCOMMANDS) {
            let has_keys = command.keys.0 > 0;
            assert_eq!(!command.key_specs().is_empty(), has_keys, "{command:?}");
        }
    }
}
