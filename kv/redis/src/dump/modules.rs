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

/// Passes the data of a module. Returns the name of their type, and the document if they are one
/// that a key can hold here.
pub(super) fn read(input: &mut Input<'_>) -> Option<(String, Option<Content>)> {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let (id, mut first) = (input.length()?, None);
    loop {
        match input.length()? {
            0 => break,
            1 | 2 => _ = input.length()?,
            3 => _ = input.take(4)?,
            4 => _ = input.take(8)?,
            5 => _ = first.get_or_insert(input.string()?),
            _ => return None,
        }
    }
    let letter = |at: u64| char::from(LETTERS[(id >> (58 - 6 * at)) as usize & 63]);
    let name = String::from_iter((0..9).map(letter));
    let stored = first.filter(|_| name == Kind::Json.name());
    Some((name, stored.and_then(|bytes| document(id & 1023, &bytes))))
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
