//! `batch`: writes that take effect together, read as text.

use super::args::Batch;
use super::data::{describe, found, put_bytes, shown_bytes};
use super::lines::{self, Line};
use super::{Failure, Io};
use bytes::Bytes;
use kv_client::Client;
use kv_client::api::{Op, Outcome};
use serde_json::{Map, Value};
use std::io::Read;

impl Line for Op {
    const FORMS: &str = "put KEY VALUE, append KEY VALUE, delete KEY or cas KEY OLD NEW";

    fn parse<'a>(words: &'a [&'a str]) -> Option<(Op, &'a [&'a str])> {
        let of = |text: &str| Bytes::copy_from_slice(text.as_bytes());
        let [verb, key, words @ ..] = words else {
            return None;
        };
        let key = of(key);
        Some(match (verb.to_ascii_lowercase().as_str(), words) {
            ("put", [value, rest @ ..]) => {
                let value = of(value);
                (Op::Put { key, value }, rest)
            }
            ("append", [value, rest @ ..]) => {
                let value = of(value);
                (Op::Append { key, value }, rest)
            }
            ("delete", rest) => (Op::Delete { key }, rest),
            ("cas", [old, new, rest @ ..]) => {
                let op = Op::CompareAndSet {
                    key,
                    expected: Some(of(old)),
                    value: Some(of(new)),
                };
                (op, rest)
            }
            _ => return None,
        })
    }
}

/// Reads the operations of a batch from standard input, and warns of quotes that will be stored.
pub fn read_batch(stdin: &mut dyn Read, io: &mut Io<'_>) -> Result<Vec<Op>, Failure> {
    lines::read(stdin, io)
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
