//! `watch`: prints the changes of keys as they happen.

use super::args::Watch;
use super::data::{bytes, put_bytes, shown_bytes};
use super::{Failure, Io};
use kv_client::{Client, Cursor, Event, ReadError, WatchError, Watched};
use serde_json::{Map, Value, json};

impl From<WatchError> for Failure {
    fn from(error: WatchError) -> Failure {
        match error {
            WatchError::Unavailable(reason) => ReadError::Unavailable(reason).into(),
            WatchError::Compacted => Failure::no(format!(
                "{error}\nWatch without --from, then read the keys again"
            )),
            error => Failure::no(error.to_string()),
        }
    }
}

pub(super) async fn watch(client: &Client, args: &Watch, io: &mut Io<'_>) -> Result<(), Failure> {
    let of = if args.key {
        Watched::key
    } else {
        Watched::prefix
    };
    let mut watched = of(bytes(&args.prefix));
    if let Some(cursor) = args.from.clone() {
        watched = watched.after(cursor);
    }
    let mut watch = client.watch(watched).await?;
    match (args.limit, watch.cursor().to_string()) {
        (Some(0), cursor) if args.json => writeln!(io.out, "{}", json!({ "cursor": cursor }))?,
        (Some(0), cursor) => writeln!(io.out, "{cursor}")?,
        (_, cursor) => io.note(format_args!("watching from {cursor}")),
    }
    let mut left = args.limit.unwrap_or(u64::MAX);
    while left > 0 {
        let event = match watch.next().await {
            Err(WatchError::Unavailable(reason)) => {
                io.note(format_args!("warning: changes are delayed: {reason}"));
                continue;
            }
            event => event?,
        };
        let line = match args.json {
            true => object(&event, watch.cursor()).to_string(),
            false => text(&event),
        };
        // In one piece, so that a signal leaves whole lines.
        io.out.write_all((line + "\n").as_bytes())?;
        io.out.flush()?;
        left -= 1;
    }
    Ok(())
}

fn text(event: &Event) -> String {
    match event {
        Event::Put {
            key,
            value,
            version,
            ..
        } => {
            let value = value
                .as_ref()
                .map(|value| format!("\t{}", shown_bytes(value)));
            format!(
                "put\t{version}\t{}{}",
                shown_bytes(key),
                value.unwrap_or_default()
            )
        }
        Event::Delete { key, version, .. } => format!("delete\t{version}\t{}", shown_bytes(key)),
        Event::Expire { key, version } => format!("expire\t{version}\t{}", shown_bytes(key)),
        Event::Flush { slots, version } => {
            format!("flush\t{version}\tslots {}-{}", slots.start(), slots.end())
        }
        other => format!("{other:?}"),
    }
}

fn object(event: &Event, cursor: &Cursor) -> Value {
    let mut object = Map::new();
    let (name, key, version, transaction) = match event {
        Event::Put {
            key,
            value,
            version,
            transaction,
        } => {
            value
                .iter()
                .for_each(|value| put_bytes(&mut object, "value", value));
            ("put", Some(key), version, *transaction)
        }
        Event::Delete {
            key,
            version,
            transaction,
        } => ("delete", Some(key), version, *transaction),
        Event::Expire { key, version } => ("expire", Some(key), version, None),
        Event::Flush { slots, version } => {
            object.insert("slots".into(), json!([slots.start(), slots.end()]));
            ("flush", None, version, None)
        }
        other => return json!({ "event": format!("{other:?}") }),
    };
    key.iter()
        .for_each(|key| put_bytes(&mut object, "key", key));
    let mut object = Value::Object(object);
    object["event"] = json!(name);
    object["version"] = json!(version);
    object["transaction"] = json!(transaction.map(|id| format!("{}.{}", id.shard, id.version)));
    object["cursor"] = json!(cursor.to_string());
    object
}
