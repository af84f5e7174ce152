//! What the commands mean that a Redis sends to its replicas, and writes into its append-only file.

use super::accepted::in_own_words;
use super::libraries::Edit;
use super::reason;
use bytes::Bytes;
use kv_redis::parse::Clock;
use kv_redis::table::{self, Action};
use kv_redis::{Op, Protocol, database, level, number};

/// What one command asks for.
#[derive(Debug)]
pub enum Effect {
    /// Nothing that is stored.
    Nothing,
    /// Those that follow are for this database, which Holdfast may lack.
    Select(u64),
    /// Empty one database, or all.
    Flush(Option<u8>),
    /// Exchange two.
    Swap([u8; 2]),
    /// Change the functions.
    Libraries(Vec<Edit>),
    /// Run a command on keys.
    Run(Op),
    /// The same, if anything is left of it without [its producer](super::forgets_producers).
    Produce(Option<Op>),
    /// Warn that this index is [left out](super::leaves_indexes).
    Index(Bytes),
}

/// The error about a database that Holdfast lacks.
pub fn no_database(number: u64) -> String {
    format!(
        "database {number}: Holdfast has 0 to {}",
        database::COUNT - 1
    )
}

/// The database with this number, if Holdfast has it.
pub fn known_database(number: u64) -> Option<u8> {
    u8::try_from(number)
        .ok()
        .filter(|own| *own < database::COUNT)
}

/// Whether a command writes a type that Holdfast lacks: of a module, a vector set or an array. To
/// skip any other would leave wrong values.
pub fn is_of_other_type(name: &[u8]) -> bool {
    let name = name.to_ascii_lowercase();
    name.contains(&b'.') && table::find(&name).is_none()
        || name.starts_with(b"ar")
        || matches!(&name[..], b"vadd" | b"vrem" | b"vsetattr")
}

/// That of a command in a database. `unix_ms` is the real time of day, which streams note although
/// that of their keys stands still.
///
/// # Errors
/// Why it cannot be carried out here.
pub fn effect(words: &[Bytes], selected: u64, unix_ms: u64) -> Result<Effect, String> {
    let own = || known_database(selected).ok_or_else(|| no_database(selected));
    let other = |text| database::parse(text).map_err(reason);
    Ok(match (&words[0].to_ascii_lowercase()[..], &words[1..]) {
        (b"select", [text]) => {
            let number = number::integer(text).and_then(|number| u64::try_from(number).ok());
            Effect::Select(number.ok_or("that is no database")?)
        }
        (b"flushdb", _) => Effect::Flush(Some(own()?)),
        (b"flushall", _) => Effect::Flush(None),
        (b"swapdb", [first, second]) => Effect::Swap([other(first)?, other(second)?]),
        (b"function", [which, rest @ ..]) => Effect::Libraries(Edit::of(which, rest)?),
        (
            b"multi" | b"exec" | b"ping" | b"replconf" | b"publish" | b"spublish" | b"script"
            | b"pfdebug",
            _,
        ) => Effect::Nothing,
        (b"ft.create" | b"ft._createifnx", [name, ..]) => Effect::Index(name.clone()),
        // Of the others, only suggestions are keys. Documents are written by commands of their own.
        ([b'f', b't', b'.', rest @ ..], _) if !rest.starts_with(b"sug") => Effect::Nothing,
        (b"xcfgset" | b"xidmprecord", [_, ..]) => Effect::Produce(None),
        (b"xadd" | b"xtrim", _) => match plain(words) {
            (words, None) => Effect::Run(op(&words, own()?, unix_ms)?),
            // A new entry comes with its id. Without one it is a duplicate, which a replica drops.
            (_, Some(id)) if id == "*" => Effect::Produce(None),
            (words, Some(_)) => Effect::Produce(Some(op(&words, own()?, unix_ms)?)),
        },
        _ => Effect::Run(op(&in_own_words(words), own()?, unix_ms)?),
    })
}

/// A command on keys, likewise.
///
/// # Errors
/// Why it is none.
pub fn op(words: &[Bytes], database: u8, unix_ms: u64) -> Result<Op, String> {
    let command = table::resolve(words).map_err(reason)?;
    let Action::Parse(parser) = command.action else {
        return Err("it is no command on keys".into());
    };
    let clock = Clock {
        unix_ms: unix_ms as i64,
    };
    let op = parser
        .parse(&command.in_database(database, words), clock)
        .map_err(reason)?;
    let op = op
        .corrected(level::NEWEST)
        .for_client(Protocol::V2, world::random::random_u64);
    Ok(if command.group == "stream" {
        op.noting(unix_ms)
    } else {
        op
    })
}

/// An `XADD` or `XTRIM` without the options that only a file has, and its id if it has named a
/// producer. Its trim is exact there, and may still have a `LIMIT`.
fn plain(words: &[Bytes]) -> (Vec<Bytes>, Option<&Bytes>) {
    let (head, mut rest) = words.split_at(words.len().min(2));
    let (mut kept, mut has_producer) = (head.to_vec(), false);
    while let Some(option) = rest.first().map(|word| word.to_ascii_lowercase()) {
        let (len, is_kept) = match &option[..] {
            b"maxlen" | b"minid" => (
                2 + usize::from(matches!(
                    rest.get(1).map(|sign| &sign[..]),
                    Some(b"=" | b"~")
                )),
                true,
            ),
            b"nomkstream" | b"keepref" | b"delref" | b"acked" => (1, true),
            b"limit" | b"idmpauto" => (2, false),
            b"idmp" => (3, false),
            _ => break,
        };
        let Some(own) = rest.split_off(..len) else {
            break;
        };
        has_producer |= option.starts_with(b"idmp");
        kept.extend_from_slice(if is_kept { own } else { &[] });
    }
    kept.extend_from_slice(rest);
    (kept, rest.first().filter(|_| has_producer))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_that_its_producer_has_repeated_is_not_added() {
        let of =
            |line: &'static str| effect(&Vec::from_iter(line.split(' ').map(Bytes::from)), 0, 9);
        assert!(matches!(
            of("xadd x MAXLEN 5 idmp p i 7-0 a *"),
            Ok(Effect::Produce(Some(_)))
        ));
        assert!(matches!(
            of("xadd x MAXLEN 5 idmp p i * a 1"),
            Ok(Effect::Produce(None))
        ));
        assert!(matches!(
            of("xadd x idmpauto p * a 1"),
            Ok(Effect::Produce(None))
        ));
    }
}
