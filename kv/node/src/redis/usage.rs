//! The arguments of each command, for `COMMAND DOCS`. `redis-cli` makes its help and its hints from
//! them.
//!
//! `usage.txt` has a line for each command that takes arguments: its name, and their notation.
//!
//! | notation | stands for |
//! |---|---|
//! | `member` | a value |
//! | `NX`, `*` | this very word |
//! | `[a b]` | arguments that may be left out |
//! | `<a b>` | arguments that belong together |
//! | `a\|b` in brackets | one of these |
//! | `a...` | one or more of these |

use kv_redis::Reply;

const USAGES: &str = include_str!("usage.txt");

struct Argument {
    name: String,
    kind: &'static str,
    token: Option<&'static str>,
    is_optional: bool,
    is_multiple: bool,
    parts: Vec<Argument>,
}

impl Argument {
    fn word(word: &'static str) -> Argument {
        let is_value = word.starts_with(|first: char| first.is_ascii_lowercase());
        Argument {
            name: word.to_ascii_lowercase(),
            kind: if is_value { "string" } else { "pure-token" },
            token: (!is_value).then_some(word),
            is_optional: false,
            is_multiple: false,
            parts: Vec::new(),
        }
    }

    /// Combines arguments as a `block` or a `oneof`, unless there is only one.
    fn group(kind: &'static str, mut parts: Vec<Argument>) -> Argument {
        if let [_] = parts[..] {
            return parts.remove(0);
        }
        let names = Vec::from_iter(parts.iter().map(|part| &part.name[..]));
        Argument {
            name: names.join(if kind == "block" { "-" } else { "-or-" }),
            kind,
            parts,
            ..Argument::word("group")
        }
    }

    fn reply(self) -> Reply {
        let flags = [
            (self.is_optional, "optional"),
            (self.is_multiple, "multiple"),
        ];
        let flags = flags.into_iter().filter(|(is_set, _)| *is_set);
        let flags = Vec::from_iter(flags.map(|(_, flag)| Reply::Simple(flag.into())));
        let pairs = [
            ("name", Some(Reply::bulk(self.name))),
            ("type", Some(Reply::bulk(self.kind))),
            ("token", self.token.map(Reply::bulk)),
            ("flags", (!flags.is_empty()).then_some(Reply::Set(flags))),
            ("arguments", list(self.parts)),
        ];
        let present =
            |(name, value): (&'static str, Option<Reply>)| Some((Reply::bulk(name), value?));
        Reply::Map(pairs.into_iter().filter_map(present).collect())
    }
}

fn list(arguments: Vec<Argument>) -> Option<Reply> {
    let each = Vec::from_iter(arguments.into_iter().map(Argument::reply));
    (!each.is_empty()).then_some(Reply::Array(each))
}

/// Takes this text from the start of `rest`, if it is there.
fn takes(rest: &mut &'static str, text: &str) -> bool {
    let after = rest.trim_start().strip_prefix(text);
    after.map(|after| *rest = after).is_some()
}

/// Parses arguments up to a `|`, a closing bracket or the end.
fn sequence(rest: &mut &'static str) -> Vec<Argument> {
    let mut all = Vec::new();
    loop {
        let is_optional = takes(rest, "[");
        let mut argument = if is_optional || takes(rest, "<") {
            let mut choices = vec![Argument::group("block", sequence(rest))];
            while takes(rest, "|") {
                choices.push(Argument::group("block", sequence(rest)));
            }
            takes(rest, if is_optional { "]" } else { ">" });
            Argument::group("oneof", choices)
        } else {
            let text = rest.trim_start();
            let word;
            (word, *rest) =
                text.split_at(text.find([' ', '|', ']', '>', '.']).unwrap_or(text.len()));
            if word.is_empty() {
                return all;
            }
            Argument::word(word)
        };
        argument.is_optional |= is_optional;
        argument.is_multiple |= takes(rest, "...");
        all.push(argument);
    }
}

fn notation(command: &str) -> Option<&'static str> {
    let mut lines = USAGES.lines();
    lines.find_map(|line| line.strip_prefix(command)?.strip_prefix(' '))
}

/// The field `arguments` of a command's documentation, or `None` if it takes none.
pub(super) fn arguments(command: &str) -> Option<Reply> {
    list(sequence(&mut notation(command)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kv_redis::table;

    /// The fewest words that an argument takes.
    fn least(argument: &Argument) -> usize {
        let parts = argument.parts.iter().map(least);
        match argument.kind {
            _ if argument.is_optional => 0,
            "block" => parts.sum(),
            "oneof" => parts.min().unwrap_or(0),
            _ => 1,
        }
    }

    #[test]
    fn each_line_belongs_to_a_command_and_fits_its_arity() {
        let mut described = 0;
        for row in table::rows().filter(|row| row.subcommands().is_empty()) {
            let needed = row.arity.unsigned_abs() as usize - row.name.split('|').count();
            let mut rest = notation(row.name).unwrap_or("");
            described += usize::from(!rest.is_empty());
            let given: usize = sequence(&mut rest).iter().map(least).sum();
            let fits = given == needed || row.arity < 0 && given > needed;
            assert!(
                fits && rest.is_empty(),
                "{}: {given} words, `{rest}`",
                row.name
            );
        }
        assert_eq!(described, USAGES.lines().count());
    }
}
