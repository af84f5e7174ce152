//! The values of modules. Of those, JSON is known.
//!
//! ```text
//!  value   id │ item… │ 0        id: nine letters of six bits, and a version of ten
//!  item    its kind │ a number, a float or a string
//! ```

use super::rdb::{Input, put_length, put_string};
use crate::Kind;
use crate::collection::Content;
use bytes::Bytes;
use kv_json::{Value, cbor};

/// The type of all such values.
pub(super) const MODULE: u8 = 7;
/// The id of `ReJSON-RL` without its version.
const JSON: u64 = 0x45e2_5238_df91_2c00;
/// The version that is written. All of Redis 8 read it, and so does the module of Valkey.
const TEXT: u64 = 3;
/// The kind of an item that is a string.
const STRING: u8 = 5;
/// The type that has the definitions of Redis's indexes.
const INDEXES: &str = "ft_index0";
/// Most of those whose names are kept.
const MAX_NAMED: usize = 1024;

enum Item {
    Number(u64),
    Float,
    String(Bytes),
}

/// Whether a payload claims to have a JSON document.
pub fn is_json(payload: &[u8]) -> bool {
    let mut input = Input::new(payload, 0);
    input.byte() == Some(MODULE) && input.length().is_some_and(|id| id >> 10 == JSON >> 10)
}

/// The type and the value of a document.
pub(super) fn write_json(text: &[u8]) -> Vec<u8> {
    let mut out = vec![MODULE];
    put_length(&mut out, JSON | TEXT);
    out.push(STRING);
    put_string(&mut out, text);
    out.push(0);
    out
}

/// Passes the data of a module, and shows each item to `see`. Returns the name of their type and
/// its version.
fn pass(input: &mut Input<'_>, mut see: impl FnMut(Item)) -> Option<(String, u64)> {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let id = input.length()?;
    loop {
        see(match input.length()? {
            0 => break,
            1 | 2 => Item::Number(input.length()?),
            3 => input.take(4).map(|_| Item::Float)?,
            4 => input.take(8).map(|_| Item::Float)?,
            5 => Item::String(input.string()?),
            _ => return None,
        });
    }
    let letter = |at: u64| char::from(LETTERS[(id >> (58 - 6 * at)) as usize & 63]);
    Some((String::from_iter((0..9).map(letter)), id & 1023))
}

/// Passes the value of a key. Returns the name of its type, and the document if it is one that a
/// key can hold here.
pub(super) fn read(input: &mut Input<'_>) -> Option<(String, Option<Content>)> {
    let mut first = None;
    let (name, version) = pass(input, |item| {
        if let Item::String(bytes) = item {
            first.get_or_insert(bytes);
        }
    })?;
    let stored = first.filter(|_| name == Kind::Json.name());
    Some((name, stored.and_then(|bytes| document(version, &bytes))))
}

/// Passes what a module keeps outside of keys. Returns the name of its type, and those of the
/// indexes if it has those of Redis, or nothing at all.
///
/// Their layout changes with each version, but each begins with its name, its flags, the number of
/// its fields and the name of the first. The count before them tells whether all were found.
pub(super) fn read_beside(input: &mut Input<'_>) -> Option<(String, Option<Vec<Bytes>>)> {
    let (mut last, mut seen) = ([const { Item::Float }; 4], 0);
    let (mut count, mut names) = (None, Vec::new());
    let (name, _) = pass(input, |item| {
        last.rotate_left(1);
        (last[3], seen) = (item, seen + 1);
        match &last {
            // The first item says when the data are loaded.
            [.., Item::Number(all)] if seen == 2 => count = Some(*all),
            [
                Item::String(name),
                Item::Number(_),
                Item::Number(1..),
                Item::String(_),
            ] => {
                let name = name.strip_suffix(b"\0").filter(|_| names.len() < MAX_NAMED);
                names.extend(name.map(Bytes::copy_from_slice));
            }
            _ => {}
        }
    })?;
    let is_empty = seen == 2 && count == Some(0);
    let are_known = is_empty || name == INDEXES && count == Some(names.len() as u64);
    Some((name, are_known.then_some(names)))
}

fn document(version: u64, bytes: &Bytes) -> Option<Content> {
    let value = match version {
        _ if bytes.len() > 2 * kv_json::MAX_BYTES => return None,
        2 | TEXT => Value::parse(bytes).ok()?,
        4 => cbor::read(bytes)?,
        _ => return None,
    };
    Some(Content::Json(value.to_document(bytes.len()).ok()?.into()))
}
