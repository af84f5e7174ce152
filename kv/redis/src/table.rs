//! The table of commands: the rows of all families, put in order and indexed at compile time.

use crate::Reply;
use crate::commands::FAMILIES;
pub use crate::commands::base::action::{
    Acl, Action, AllKeys, Client, Cluster, Control, InTransaction, Instrument, Killed, Library,
    Local, Parser, Pubsub, Query, Remote, Script, Search, Sentinel,
};
use crate::commands::base::arguments::wrong_number;
pub use crate::commands::base::movable::Movable;
pub use crate::commands::base::row::{Command, KeySpec, Subcommand};
use bytes::Bytes;

/// All of them, by name.
pub const COMMANDS: &[Command] = &SORTED;

const COUNT: usize = {
    let (mut count, mut family) = (0, 0);
    while family < FAMILIES.len() {
        count += FAMILIES[family].len();
        family += 1;
    }
    count
};

static SORTED: [Command; COUNT] = {
    let mut sorted = [FAMILIES[0][0]; COUNT];
    let (mut count, mut family) = (0, 0);
    while family < FAMILIES.len() {
        let mut rows = FAMILIES[family];
        while let [row, rest @ ..] = rows {
            let mut at = count;
            while at > 0 && is_before(row.name.as_bytes(), sorted[at - 1].name.as_bytes()) {
                sorted[at] = sorted[at - 1];
                at -= 1;
            }
            sorted[at] = *row;
            (count, rows) = (count + 1, rest);
        }
        family += 1;
    }
    sorted
};

const fn is_before(one: &[u8], other: &[u8]) -> bool {
    match (one, other) {
        ([], []) => panic!("two commands have the same name"),
        ([a, one @ ..], [b, other @ ..]) if *a == *b => is_before(one, other),
        ([a, ..], [b, ..]) => *a < *b,
        _ => one.is_empty(),
    }
}

/// Places in the index. Three quarters are empty, so a search ends after one or two.
const PLACES: usize = (4 * COUNT).next_power_of_two();

/// Each command at the place of its name, or at the next free one.
static INDEX: [Option<&Command>; PLACES] = {
    let mut index = [None; PLACES];
    let mut rows = COMMANDS;
    while let [row, rest @ ..] = rows {
        let mut at = place(row.name.as_bytes());
        while index[at].is_some() {
            at = (at + 1) % PLACES;
        }
        (index[at], rows) = (Some(row), rest);
    }
    index
};

/// Where the search for a name begins: FNV-1a of its first bytes, whatever their case.
const fn place(name: &[u8]) -> usize {
    let (mut hash, mut at) = (0x811c_9dc5u32, 0);
    while at < name.len() && at < 24 {
        hash = (hash ^ (name[at] | 0x20) as u32).wrapping_mul(0x0100_0193);
        at += 1;
    }
    hash as usize % PLACES
}

/// All commands, each followed by its subcommands.
pub fn rows() -> impl Iterator<Item = &'static Command> {
    let with_subcommands = |row: &'static Command| std::iter::once(row).chain(row.subcommands());
    COMMANDS.iter().flat_map(with_subcommands)
}

/// Whether only a Sentinel has this command. Tools tell the kind of a server by its refusal.
pub fn is_for_sentinels(command: &Command) -> bool {
    command.group == "sentinel"
}

/// Finds a command by its name in any case.
pub fn find_any_case(name: &[u8]) -> Option<&'static Command> {
    let mut at = place(name);
    loop {
        let command = INDEX[at]?;
        if name.eq_ignore_ascii_case(command.name.as_bytes()) {
            return Some(command);
        }
        at = (at + 1) % PLACES;
    }
}

/// Finds a command by its name in lower case.
pub fn find(name: &[u8]) -> Option<&'static Command> {
    find_any_case(name).filter(|command| command.name.as_bytes() == name)
}

/// The row that a request names: that of its subcommand, if its command has any.
pub fn named(request: &[Bytes]) -> Option<&'static Command> {
    let command = find_any_case(request.first()?)?;
    match request.get(1) {
        Some(word) if !command.subcommands().is_empty() => command.subcommand(word),
        _ => Some(command),
    }
}

/// The same, if the number of arguments is right.
///
/// # Errors
/// The reply that says what is unknown, or that the number is wrong.
pub fn resolve(request: &[Bytes]) -> Result<&'static Command, Reply> {
    match named(request) {
        Some(command) if command.takes(request.len()) => Ok(command),
        Some(command) => Err(wrong_number(command.name)),
        None => Err(unknown(request)),
    }
}

fn unknown(request: &[Bytes]) -> Reply {
    if let [name, word, ..] = request
        && let Some(command) = find_any_case(name)
    {
        return Reply::error(format_args!(
            "unknown subcommand '{}'. Try {} HELP.",
            beginning(word, 128),
            command.name.to_uppercase()
        ));
    }
    unknown_command(request)
}

/// The reply to a request whose first word is no command.
pub fn unknown_command(request: &[Bytes]) -> Reply {
    let (name, args) = request
        .split_first()
        .map_or((&[][..], request), |(name, args)| (name, args));
    let mut shown = String::new();
    for argument in args {
        if shown.len() >= 128 {
            break;
        }
        shown += &format!("'{}' ", beginning(argument, 128 - shown.len()));
    }
    let name = beginning(name, 128);
    Reply::error(format_args!(
        "unknown command '{name}', with args beginning with: {shown}"
    ))
}

/// The first `most` bytes as text.
fn beginning(bytes: &[u8], most: usize) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(&bytes[..bytes.len().min(most)])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Op;
    use crate::parse::Clock;

    /// The shortest request for a row. Its arguments are different numbers.
    fn shortest(row: &Command) -> Vec<Bytes> {
        let words = row.name.split('|').map(Bytes::from);
        let numbers = (0..).map(|number: u32| number.to_string().into());
        words
            .chain(numbers)
            .take(row.arity.unsigned_abs() as usize)
            .collect()
    }

    #[test]
    fn commands_are_found_by_name() {
        assert!(COMMANDS.is_sorted_by(|one, next| one.name < next.name));
        for command in COMMANDS {
            assert_eq!(find(command.name.as_bytes()), Some(command));
            assert_eq!(
                find_any_case(command.name.to_uppercase().as_bytes()),
                Some(command)
            );
        }
        let get = find(b"get").expect("it is known");
        assert!(get.takes(2) && !get.takes(3) && get.has("readonly") && !get.has("write"));
        assert_eq!(find(b"GET"), None);
        for name in ["", "ge", "get\0", "client|list", "restore\rasking"] {
            assert_eq!(find_any_case(name.as_bytes()), None);
        }
    }

    #[test]
    fn every_subcommand_is_found_under_its_command() {
        for row in rows().filter(|row| !matches!(row.action, Action::Container)) {
            assert_eq!(resolve(&shortest(row)), Ok(row));
        }
        for command in COMMANDS {
            assert!(
                command
                    .subcommands()
                    .is_sorted_by(|one, next| one.name < next.name)
            );
        }
        let client = find(b"client").expect("it is known");
        let list = client.subcommand(b"LiSt").expect("it is known");
        assert_eq!((list.name, list.subcommands()), ("client|list", &[][..]));
    }

    #[test]
    fn every_command_with_keys_says_what_it_does_with_them() {
        for command in rows() {
            let has_keys = command.keys.0 > 0;
            assert_eq!(!command.key_specs().is_empty(), has_keys, "{command:?}");
        }
    }

    /// Clients route by the row, and the store by the operation.
    #[test]
    fn every_row_agrees_with_its_operation() {
        let mut checked = 0;
        for row in rows() {
            let (Action::Parse(parser), request) = (row.action, shortest(row)) else {
                continue;
            };
            let Ok(op) = parser.parse(&request, Clock { unix_ms: 0 }) else {
                continue;
            };
            let keys: Vec<_> = row
                .keys_of(&request)
                .into_iter()
                .map(|(key, _)| key)
                .collect();
            // Clients send PUBLISH to any server, and count no message as a write.
            if let Some(message) = op.message() {
                assert_eq!(
                    keys,
                    Vec::from_iter(message.sharded.then_some(&message.channel))
                );
                continue;
            }
            // MOVE also has its key in another database.
            let mut named = op.keys();
            named.retain(|key| crate::database::of(key) == 0);
            assert_eq!(named, keys, "{}", row.name);
            if let Op::Write(_) = op {
                assert!(row.has("write"), "{}", row.name);
                assert!(op.grows() || !row.has("denyoom"), "{}", row.name);
            }
            checked += 1;
        }
        assert!(checked >= 50, "{checked}");
    }
}
