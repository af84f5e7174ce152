//! `batch`: writes that take effect together, read as text.

mod text;

use super::args::Batch;
use super::data::{describe, found, put_bytes, shown_bytes, usage};
use super::{Failure, Io};
use bytes::Bytes;
use kv_client::Client;
use kv_client::api::{Op, Outcome};
use serde_json::{Map, Value};
use std::io::Read;

/// Longest text of a batch, bytes. The longest operations fit in, also with JSON's escapes.
const MAX_BATCH_TEXT: u64 = 64 << 20;

/// Reads the operations of a batch from standard input, and warns of quotes that will be stored.
pub fn read_batch(stdin: &mut dyn Read, io: &mut Io<'_>) -> Result<Vec<Op>, Failure> {
    let mut bytes = Vec::new();
    let read = stdin.take(MAX_BATCH_TEXT + 1).read_to_end(&mut bytes);
    read.map_err(|error| Failure::no(format!("cannot read standard input: {error}")))?;
    if bytes.len() as u64 > MAX_BATCH_TEXT {
        return Err(Failure::no(format!(
            "the batch has more than {MAX_BATCH_TEXT} bytes of text: split it"
        )));
    }
    let parsed = text::parse(&bytes).map_err(|message| usage(&message))?;
    if let Some(warning) = parsed.warning() {
        io.note(warning);
    }
    Ok(parsed.ops)
}

pub(super) async fn batch(
    client: &Client,
    args: &Batch,
    ops: Vec<Op>,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let keys: Vec<Bytes> = ops.iter().flat_map(Op::keys).cloned().collect();
    let outcomes = client.batch(ops).await?;
    let done = |outcome: &Outcome| {
        use Outcome::*;
        matches!(outcome, Written { .. } | Deleted { .. } | Swapped)
    };
    let mut list = Vec::new();
    for (key, outcome) in keys.iter().zip(&outcomes) {
        if args.json.json {
            let mut object = Map::new();
            put_bytes(&mut object, "key", key);
            describe(outcome, &mut object);
            list.push(Value::Object(object));
            continue;
        }
        let text = match outcome {
            Outcome::Written { len } => format!("{len} bytes"),
            Outcome::Deleted { existed: true } => "deleted".into(),
            Outcome::Deleted { existed: false } => "absent".into(),
            Outcome::Swapped => "changed".into(),
            Outcome::TooLarge(reason) => reason.clone(),
            Outcome::Aborted => "not changed, because another operation of the batch failed".into(),
            other => format!("not changed: {}", found(other)),
        };
        io.done(format_args!("{}: {text}", shown_bytes(key)));
    }
    if args.json.json {
        io.done(Value::Array(list));
    }
    match outcomes.iter().all(done) {
        true => Ok(()),
        false => Err(Failure::no(
            "nothing was changed: the results of the operations say why",
        )),
    }
}
