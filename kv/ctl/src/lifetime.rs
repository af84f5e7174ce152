//! `ttl`, `expire` and `persist`: how long a key exists.

use super::args::{Expire, Key};
use super::data::{absent, bytes, of_key};
use super::{Failure, Io};
use kv_client::{Client, TimeToLive};
use serde_json::{Value, json};
use std::ffi::OsStr;

pub(super) async fn ttl(client: &Client, args: &Key, io: &mut Io<'_>) -> Result<(), Failure> {
    let ttl = client.ttl(bytes(&args.key)).await?;
    let found = ttl != TimeToLive::Absent;
    if args.json.json {
        let mut object = of_key(&args.key);
        object.insert("found".into(), found.into());
        if found {
            let left = match ttl {
                TimeToLive::Limited(left) => json!(left.as_millis() as u64),
                TimeToLive::Absent | TimeToLive::Unlimited => Value::Null,
            };
            object.insert("ttl_ms".into(), left);
        }
        io.json(&Value::Object(object))?;
        return found.then_some(()).ok_or(Failure::no(""));
    }
    match ttl {
        TimeToLive::Absent => return Err(absent(&args.key)),
        TimeToLive::Unlimited => writeln!(io.out, "unlimited")?,
        // In a form that `expire` accepts.
        TimeToLive::Limited(left) => writeln!(io.out, "{}s", left.as_secs_f64())?,
    }
    io.out.flush()?;
    Ok(())
}

pub(super) async fn expire(client: &Client, args: &Expire, io: &mut Io<'_>) -> Result<(), Failure> {
    let found = client.expire(bytes(&args.key), args.time).await?;
    report(&args.key, found, args.json.json, io)
}

pub(super) async fn persist(client: &Client, args: &Key, io: &mut Io<'_>) -> Result<(), Failure> {
    let found = client.persist(bytes(&args.key)).await?;
    report(&args.key, found, args.json.json, io)
}

/// Says whether there was such a key.
fn report(key: &OsStr, found: bool, json: bool, io: &mut Io<'_>) -> Result<(), Failure> {
    if json {
        let mut object = of_key(key);
        object.insert("found".into(), found.into());
        io.done(Value::Object(object));
        return found.then_some(()).ok_or(Failure::no(""));
    }
    found.then_some(()).ok_or_else(|| absent(key))
}
