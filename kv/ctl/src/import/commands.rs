//! Commands of Redis in a file, in RESP or as typed.

use super::input::{Input, Line, unreadable};
use super::record::{Change, MAX_PAYLOAD, Record, limited, until};
use crate::data::shown_bytes;
use bytes::Bytes;
use kv_admin::foreign::resp::{self, Damage, Next, Reader};
use kv_client::api::{MAX_KEY, MAX_STRING};
use kv_redis::Reply;
use kv_redis::number::integer;
use kv_redis::op::Lifetime;

/// Bytes of one command's arguments: a longest key and value, and options. More are an error.
const MAX_COMMAND: usize = MAX_KEY + MAX_STRING + 1024;
/// Bytes of the line that has a length.
const MAX_LENGTH_LINE: usize = 32;
/// Bytes of a word that an error repeats.
const SHOWN: usize = 40;

const KNOWN: &str = "SET, SETEX, PSETEX, MSET, DEL, UNLINK, EXPIRE, PEXPIRE, EXPIREAT, PEXPIREAT, \
                     PERSIST, RESTORE with REPLACE, FUNCTION LOAD REPLACE, or SELECT";

/// Reads the arguments of the array that begins with `head`. After an error, the beginning of the
/// next command is not known.
pub(super) fn read_array(head: &Line, input: &mut Input) -> Result<Vec<Bytes>, String> {
    let cut = || "the file ends within this command".to_owned();
    let (mut reader, mut at) = (Reader::of_command(MAX_COMMAND), input.line - 1);
    let mut next = reader.line(&head.text, head.end);
    loop {
        next = match next.map_err(|damage| explain(damage, at))? {
            Next::Done(command) => return Ok(resp::words(command)),
            Next::Line => {
                if matches!(reader.words(), [Reply::Bulk(name)] if name.eq_ignore_ascii_case(b"restore"))
                {
                    reader.room += MAX_PAYLOAD;
                }
                at = input.line;
                let line = input.read_line(MAX_LENGTH_LINE).map_err(unreadable)?;
                let line = line.filter(|line| !line.end.is_empty()).ok_or_else(cut)?;
                reader.line(&line.text, line.end)
            }
            Next::String(length) => match input.read_bytes(length).map_err(unreadable)? {
                bytes if bytes.len() < length => return Err(cut()),
                bytes => reader.string(bytes.into()),
            },
        };
    }
}

/// `at`: the number of the last line with a length.
fn explain(damage: Damage, at: u64) -> String {
    match damage {
        Damage::Expected(mark) => format!("expected {mark} and a length in line {at}"),
        Damage::TooLong => {
            format!("the command is too long: the limit of a value is {MAX_STRING} bytes")
        }
        Damage::WrongLength(length) => format!(
            "the argument after line {at} does not have {length} bytes. Does the length count \
             characters, or were the file's line ends changed?"
        ),
    }
}

/// The database that a command selects.
pub(super) fn selected(words: &[Bytes]) -> Option<i64> {
    match words {
        [name, number] if name.eq_ignore_ascii_case(b"select") => integer(number),
        _ => None,
    }
}

/// The source of the library of functions that a command loads.
pub(super) fn library(words: &[Bytes]) -> Option<Bytes> {
    let (source, name) = words.split_last()?;
    let is_load = name.len() == 3
        && name
            .join(&b' ')
            .eq_ignore_ascii_case(b"function load replace");
    is_load.then(|| source.clone())
}

/// What a command does. Only those are known that may be repeated.
pub(super) fn records(line: u64, words: &[Bytes]) -> Result<Vec<Record>, String> {
    let Some((name, arguments)) = words.split_first() else {
        return Ok(Vec::new());
    };
    let set = |value: &Bytes, lifetime| Change::Set(value.clone(), lifetime);
    let upper = name.to_ascii_uppercase();
    let changes: Vec<(&Bytes, Change)> = match (&upper[..], arguments) {
        (b"SET", [key, value]) => vec![(key, set(value, Lifetime::Unlimited))],
        (b"SET", [key, value, unit, time]) => vec![(key, set(value, lifetime(unit, time)?))],
        (b"SET", _) => return Err(SET.into()),
        (b"SETEX", [key, time, value]) => vec![(key, set(value, lifetime(b"EX", time)?))],
        (b"PSETEX", [key, time, value]) => vec![(key, set(value, lifetime(b"PX", time)?))],
        (b"MSET", [_, ..]) if arguments.len().is_multiple_of(2) => {
            let pairs = arguments.chunks(2);
            pairs
                .map(|pair| (&pair[0], set(&pair[1], Lifetime::Unlimited)))
                .collect()
        }
        (b"DEL" | b"UNLINK", [_, ..]) => {
            arguments.iter().map(|key| (key, Change::Delete)).collect()
        }
        (b"EXPIRE", [key, time]) => vec![(key, Change::Expire(lifetime(b"EX", time)?))],
        (b"PEXPIRE", [key, time]) => vec![(key, Change::Expire(lifetime(b"PX", time)?))],
        (b"EXPIREAT", [key, time]) => vec![(key, Change::Expire(lifetime(b"EXAT", time)?))],
        (b"PEXPIREAT", [key, time]) => vec![(key, Change::Expire(lifetime(b"PXAT", time)?))],
        (b"RESTORE", [key, time, payload, replace, absolute @ ..])
            if replace.eq_ignore_ascii_case(b"replace")
                && absolute
                    .iter()
                    .all(|word| word.eq_ignore_ascii_case(b"absttl")) =>
        {
            let lifetime = match absolute {
                _ if time == "0" => Lifetime::Unlimited,
                [] => lifetime(b"PX", time)?,
                _ => lifetime(b"PXAT", time)?,
            };
            vec![(key, Change::of_payload(payload.clone(), lifetime)?)]
        }
        (b"PERSIST", [key]) => vec![(key, Change::Expire(Lifetime::Unlimited))],
        _ => {
            return Err(format!(
                "found {} with {}; expected {KNOWN} with their plain arguments, or a file of JSON \
                 lines such as {{\"key\":\"a\",\"value\":\"b\"}}. --aof replays any commands in RESP",
                shown(name),
                super::counted(arguments.len() as u64, "argument"),
            ));
        }
    };
    let record = |(key, change): (&Bytes, Change)| Record::new(line, key.clone(), change);
    changes.into_iter().map(record).collect()
}

const SET: &str = "expected SET KEY VALUE, perhaps with EX, PX, EXAT or PXAT and a number; a value \
                   with spaces needs quotes";

fn lifetime(unit: &[u8], time: &[u8]) -> Result<Lifetime, String> {
    let number = || integer(time).ok_or_else(|| format!("{} is not a whole number", shown(time)));
    match &unit.to_ascii_uppercase()[..] {
        b"EX" => limited(number()?.saturating_mul(1000)),
        b"PX" => limited(number()?),
        b"EXAT" => until(number()?.saturating_mul(1000)),
        b"PXAT" => until(number()?),
        _ => Err(SET.into()),
    }
}

fn shown(word: &[u8]) -> String {
    format!("`{}`", shown_bytes(&word[..word.len().min(SHOWN)]))
}
