//! `get`, `mget`, `put`, `append`, `delete`, `cas` and `incr`, and how keys and values are printed.

use super::args::{Cas, Get, Incr, Key, KeyValue, Mget, Put};
use super::{Failure, Io};
use bytes::Bytes;
pub(super) use kv_admin::table::shown_bytes;
use kv_client::api::{Op, Outcome};
use kv_client::{Client, PutOptions, ReadError};
use kv_redis::Reply;
use serde_json::{Map, Value};
use std::ffi::OsStr;
use std::io::Read;

/// The argument that stands for standard input.
const STDIN: &str = "-";

/// Replaces the value `-` by the contents of standard input, which is read only if there is such a
/// value.
///
/// Fails if several values are `-`. At most [`MAX_STRING`](kv_client::api::MAX_STRING) + 1 bytes
/// are read: a longer value fails later, with the error that names the limit.
pub fn read_stdin(
    values: &mut [&mut std::ffi::OsString],
    stdin: &mut dyn Read,
) -> Result<(), Failure> {
    let mut wanted = values.iter_mut().filter(|value| **value == STDIN);
    let Some(value) = wanted.next() else {
        return Ok(());
    };
    if wanted.next().is_some() {
        return Err(Failure {
            message: "only one value can be `-`: standard input can be read once".into(),
            code: super::exit::USAGE,
        });
    }
    let mut bytes = Vec::new();
    stdin
        .take(kv_client::api::MAX_STRING as u64 + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| Failure::no(format!("cannot read standard input: {error}")))?;
    **value = from_bytes(bytes);
    Ok(())
}

#[cfg(unix)]
fn from_bytes(bytes: Vec<u8>) -> std::ffi::OsString {
    std::os::unix::ffi::OsStringExt::from_vec(bytes)
}

#[cfg(not(unix))]
fn from_bytes(bytes: Vec<u8>) -> std::ffi::OsString {
    String::from_utf8_lossy(&bytes).into_owned().into()
}

/// A key or value for people. Control characters, which could steer the terminal, and bytes that
/// are not UTF-8 are escaped.
pub(super) fn shown(key: &OsStr) -> String {
    shown_bytes(key.as_encoded_bytes())
}

pub(super) fn bytes(value: &OsStr) -> &[u8] {
    value.as_encoded_bytes()
}

/// Adds bytes to a JSON object: UTF-8 as text in the field `name`, others in hexadecimal in
/// `name_hex`.
pub(super) fn put_bytes(object: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => object.insert(name.into(), text.into()),
        Err(_) => object.insert(format!("{name}_hex"), hex(bytes).into()),
    };
}

pub(super) fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits
        .map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)]))
        .collect()
}

/// A JSON object with the field `key`.
pub(super) fn of_key(key: &OsStr) -> Map<String, Value> {
    let mut object = Map::new();
    put_bytes(&mut object, "key", bytes(key));
    object
}

pub(super) fn absent(key: &OsStr) -> Failure {
    Failure::no(format!("{}: no such key", shown(key)))
}

pub(super) async fn get(client: &Client, args: &Get, io: &mut Io<'_>) -> Result<(), Failure> {
    let (value, version) = match args.version {
        true => client.get_with_version(bytes(&args.key)).await?.unzip(),
        false => (client.get(bytes(&args.key)).await?, None),
    };
    if args.json.json && !args.raw {
        let mut object = of_key(&args.key);
        object.insert("found".into(), value.is_some().into());
        if let Some(version) = version {
            object.insert("version".into(), version.into());
        }
        if let Some(value) = &value {
            put_bytes(&mut object, "value", value);
        }
        io.json(&Value::Object(object))?;
        return value.map(|_| ()).ok_or(Failure::no(""));
    }
    let value = value.ok_or_else(|| absent(&args.key))?;
    if let Some(version) = version {
        writeln!(io.out, "{version}")?;
    }
    io.out.write_all(&value)?;
    if !args.raw {
        io.out.write_all(b"\n")?;
    }
    io.out.flush()?;
    Ok(())
}

pub(super) async fn mget(client: &Client, args: &Mget, io: &mut Io<'_>) -> Result<(), Failure> {
    let keys = args
        .keys
        .iter()
        .map(|key| Bytes::copy_from_slice(bytes(key)));
    let read = kv_redis::Read::GetAll(keys.collect());
    let reply = client.cluster().read_across(read, u64::MAX).await;
    let Reply::Array(values) = reply.map_err(ReadError::from)? else {
        return Err(Failure::no("the servers have not answered with values"));
    };
    let (mut list, mut missing) = (Vec::new(), Vec::new());
    for (key, value) in args.keys.iter().zip(values) {
        let value = match value {
            Reply::Bulk(value) => Some(value),
            _ => None,
        };
        if value.is_none() {
            missing.push(shown(key));
        }
        if args.json.json {
            let mut object = of_key(key);
            object.insert("found".into(), value.is_some().into());
            if let Some(value) = &value {
                put_bytes(&mut object, "value", value);
            }
            list.push(Value::Object(object));
        } else if let Some(value) = value {
            writeln!(io.out, "{}\t{}", shown(key), shown_bytes(&value))?;
        }
    }
    if args.json.json {
        io.json(&Value::Array(list))?;
    }
    match missing.is_empty() {
        true => Ok(()),
        false if args.json.json => Err(Failure::no("")),
        false => Err(Failure::no(format!("{}: no such key", missing.join(", ")))),
    }
}

pub(super) async fn put(client: &Client, args: &Put, io: &mut Io<'_>) -> Result<(), Failure> {
    let (key, value) = (bytes(&args.pair.key), bytes(&args.pair.value));
    match args.ttl {
        None => client.put(key, value).await?,
        Some(ttl) => {
            let options = PutOptions::new().ttl(ttl);
            client.put_with(key, value, options).await?;
        }
    }
    if args.pair.json.json {
        let mut object = of_key(&args.pair.key);
        object.insert("length".into(), value.len().into());
        io.done(Value::Object(object));
    }
    Ok(())
}

pub(super) async fn append(
    client: &Client,
    args: &KeyValue,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let len = client.append(bytes(&args.key), bytes(&args.value)).await?;
    if args.json.json {
        let mut object = of_key(&args.key);
        object.insert("length".into(), len.into());
        io.done(Value::Object(object));
    } else {
        io.done(len);
    }
    Ok(())
}

pub(super) async fn delete(client: &Client, args: &Key, io: &mut Io<'_>) -> Result<(), Failure> {
    let existed = client.delete(bytes(&args.key)).await?;
    if args.json.json {
        let mut object = of_key(&args.key);
        object.insert("deleted".into(), existed.into());
        io.done(Value::Object(object));
        return existed.then_some(()).ok_or(Failure::no(""));
    }
    existed.then_some(()).ok_or_else(|| absent(&args.key))
}

pub(super) async fn incr(client: &Client, args: &Incr, io: &mut Io<'_>) -> Result<(), Failure> {
    let sum = client.increment(bytes(&args.key), args.by).await?;
    if args.json.json {
        let mut object = of_key(&args.key);
        object.insert("value".into(), sum.into());
        io.done(Value::Object(object));
    } else {
        io.done(sum);
    }
    Ok(())
}

/// The expected value (`None`: the key must be absent) and the new one.
pub(super) fn old_and_new(args: &Cas) -> Result<(Option<&[u8]>, &[u8]), Failure> {
    match (args.absent, args.values.as_slice()) {
        (true, [new]) => Ok((None, bytes(new))),
        (false, [old, new]) => Ok((Some(bytes(old)), bytes(new))),
        (true, _) => Err(usage("expected KEY NEW after --absent")),
        (false, _) => Err(usage("expected KEY OLD NEW, or --absent KEY NEW")),
    }
}

pub(super) async fn cas(client: &Client, args: &Cas, io: &mut Io<'_>) -> Result<(), Failure> {
    let (expected, value) = old_and_new(args)?;
    let copy = |bytes: &[u8]| Bytes::copy_from_slice(bytes);
    let op = Op::CompareAndSet {
        key: copy(bytes(&args.key)),
        expected: expected.map(copy),
        value: Some(copy(value)),
    };
    // As a batch of one, so that its outcome is printed like those of `batch`.
    let outcome = client.batch(vec![op]).await?.remove(0);
    let changed = outcome == Outcome::Swapped;
    if args.json.json {
        let mut object = of_key(&args.key);
        describe(&outcome, &mut object);
        io.done(Value::Object(object));
        return changed.then_some(()).ok_or(Failure::no(""));
    }
    match changed {
        true => Ok(()),
        false => Err(Failure::no(format!(
            "{}: not changed: {}",
            shown(&args.key),
            found(&outcome)
        ))),
    }
}

/// What a `cas` found instead of the expected value.
pub(super) fn found(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Mismatch { exists: false, .. } => "the key is absent".into(),
        Outcome::Mismatch {
            actual: Some(actual),
            ..
        } => format!("the value is {}", shown_bytes(actual)),
        Outcome::Mismatch { .. } => "the value is different, and too long to be shown".into(),
        Outcome::TooLarge(reason) => reason.clone(),
        _ => "the server gave an answer to another request".into(),
    }
}

/// Adds an outcome to a JSON object.
pub(super) fn describe(outcome: &Outcome, object: &mut Map<String, Value>) {
    let mut set = |name: &str, value: Value| object.insert(name.into(), value);
    match outcome {
        Outcome::Written { len } => {
            set("length", (*len).into());
        }
        Outcome::Deleted { existed } => {
            set("deleted", (*existed).into());
        }
        Outcome::Swapped => {
            set("changed", true.into());
        }
        Outcome::Mismatch { exists, actual } => {
            set("changed", false.into());
            set("exists", (*exists).into());
            if let Some(actual) = actual {
                put_bytes(object, "value", actual);
            }
        }
        Outcome::TooLarge(reason) => {
            set("changed", false.into());
            set("error", reason.as_str().into());
        }
        Outcome::Aborted | Outcome::Changed => {
            set("changed", false.into());
        }
        // No operation of kvctl has these.
        Outcome::Unchanged | Outcome::Forgotten | Outcome::Reply(_) => {}
    }
}

/// A command line that is wrong; `message` says what was expected.
pub(super) fn usage(message: &str) -> Failure {
    Failure {
        message: message.into(),
        code: super::exit::USAGE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_printed_so_that_it_cannot_steer_a_terminal() {
        for (key, text) in [
            (&b"plain key"[..], "plain key"),
            ("über/ключ".as_bytes(), "über/ключ"),
            (b"\x1b[2J\n", "\\u{1b}[2J\\n"),
            (b"a\xff\\", "a\\xff\\\\"),
        ] {
            assert_eq!(shown(&from_bytes(key.to_vec())), text);
        }
    }
}
