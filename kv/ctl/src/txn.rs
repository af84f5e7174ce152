//! `txn`: reads and writes that depend on conditions, read as text.

pub use super::script::Script;

use super::args::Txn;
use super::data::{put_bytes, shown_bytes, usage};
use super::lines::{self, Line};
use super::script::{Action, Condition};
use super::{Failure, Io};
use bytes::Bytes;
use kv_client::{Client, Transaction, WriteError};
use serde_json::{Map, Value, json};
use std::io::Read;

enum Statement {
    If(Bytes, Condition),
    Do(Action),
    Else,
}

impl Line for Statement {
    const FORMS: &str = "`if KEY = VALUE`, `if KEY != VALUE`, `if KEY exists`, `if KEY absent`, \
        `if KEY version N`, `put KEY VALUE`, `delete KEY`, `get KEY` or `else`";

    fn parse<'a>(words: &'a [&'a str]) -> Option<(Statement, &'a [&'a str])> {
        let of = |text: &str| Bytes::copy_from_slice(text.as_bytes());
        let (verb, words) = words.split_first()?;
        Some(match (verb.to_ascii_lowercase().as_str(), words) {
            ("if", [key, test, words @ ..]) => {
                let (condition, rest) = match (test.to_ascii_lowercase().as_str(), words) {
                    ("=" | "==", [value, rest @ ..]) => (Condition::Is(Some(of(value))), rest),
                    ("!=", [value, rest @ ..]) => (Condition::IsNot(Some(of(value))), rest),
                    ("version", [number, rest @ ..]) => {
                        (Condition::Version(number.parse().ok()?), rest)
                    }
                    ("absent", rest) => (Condition::Is(None), rest),
                    ("exists", rest) => (Condition::IsNot(None), rest),
                    _ => return None,
                };
                (Statement::If(of(key), condition), rest)
            }
            ("put", [key, value, rest @ ..]) => {
                (Statement::Do(Action::Put(of(key), of(value))), rest)
            }
            ("delete", [key, rest @ ..]) => (Statement::Do(Action::Delete(of(key))), rest),
            ("get", [key, rest @ ..]) => (Statement::Do(Action::Get(of(key))), rest),
            ("else", rest) => (Statement::Else, rest),
            _ => return None,
        })
    }
}

/// Reads a transaction from standard input, and warns of quotes that will be stored.
pub fn read(stdin: &mut dyn Read, io: &mut Io<'_>) -> Result<Script, Failure> {
    let mut script = Script::default();
    for statement in lines::read(stdin, io)? {
        match (statement, &mut script.otherwise) {
            (Statement::If(key, condition), None) if script.then.is_empty() => {
                script.conditions.push((key, condition))
            }
            (Statement::If(key, _), _) => {
                let key = shown_bytes(&key);
                return Err(usage(&format!(
                    "the condition on {key} must stand before all other lines"
                )));
            }
            (Statement::Do(action), None) => script.then.push(action),
            (Statement::Do(action), Some(otherwise)) => otherwise.push(action),
            (Statement::Else, None) if !script.conditions.is_empty() => {
                script.otherwise = Some(Vec::new())
            }
            (Statement::Else, _) => return Err(usage("`else` stands once, and needs a condition")),
        }
    }
    Ok(script)
}

/// What a transaction has found.
#[derive(Default)]
struct Found<'a> {
    /// The key of the first condition that does not hold.
    failed: Option<&'a Bytes>,
    read: Vec<(&'a Bytes, Option<Bytes>)>,
}

async fn run(script: &Script, tx: Transaction) -> Result<Found<'_>, WriteError> {
    let (mut found, mut actions) = (Found::default(), &script.then[..]);
    for (key, condition) in &script.conditions {
        let holds = match condition {
            Condition::Is(value) => tx.get(key).await? == *value,
            Condition::IsNot(value) => tx.get(key).await? != *value,
            Condition::Version(version) => tx.version(key).await? == Some(*version),
        };
        if !holds {
            (found.failed, actions) = (Some(key), script.otherwise.as_deref().unwrap_or_default());
            break;
        }
    }
    for action in actions {
        match action {
            Action::Put(key, value) => tx.put(key, value),
            Action::Delete(key) => tx.delete(key),
            Action::Get(key) => found.read.push((key, tx.get(key).await?)),
        }
    }
    Ok(found)
}

pub(super) async fn txn(client: &Client, args: &Txn, io: &mut Io<'_>) -> Result<(), Failure> {
    let Found { failed, read } = client.transaction(|tx| run(&args.script, tx)).await?;
    if args.json.json {
        let object = |(key, value): &(&Bytes, Option<Bytes>)| {
            let mut object = Map::from_iter([("found".into(), value.is_some().into())]);
            put_bytes(&mut object, "key", key);
            value
                .iter()
                .for_each(|value| put_bytes(&mut object, "value", value));
            Value::Object(object)
        };
        let read: Vec<_> = read.iter().map(object).collect();
        io.done(json!({ "succeeded": failed.is_none(), "read": read }));
    } else {
        for (key, value) in read
            .iter()
            .filter_map(|(key, value)| Some((key, value.as_ref()?)))
        {
            io.done(format_args!("{}\t{}", shown_bytes(key), shown_bytes(value)));
        }
    }
    let done = match args.script.otherwise {
        Some(_) => "the lines after `else` were carried out",
        None => "nothing was changed",
    };
    match failed.map(|key| shown_bytes(key)) {
        None => Ok(()),
        Some(key) => Err(Failure::no(format!(
            "a condition on {key} does not hold: {done}"
        ))),
    }
}
