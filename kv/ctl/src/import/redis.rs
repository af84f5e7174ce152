//! A running Redis or Valkey as the source of an import: `SCAN` on the server, or on each master of
//! its cluster. It only reads there.

mod cluster;
mod login;
mod node;

use super::queue::{Item, Left, Sender, Stop};
use super::record::{Change, Record, check_length, database};
use super::runs;
use crate::Failure;
use crate::args::{RedisSource, Url};
use bytes::Bytes;
use kv_client::api::check_key;
use kv_redis::Kind;
use kv_redis::op::Lifetime;
use login::Login;
use node::Node;
use redis::{Value, cmd, pipe};
use std::time::Duration;
use world::clock::unix_ms;

/// Keys that one step of the scan asks for.
const SCAN_KEYS: usize = 1000;
/// Bytes of values that one pipeline asks for. A longer value is read alone.
const READ_BYTES: usize = 1 << 20;
/// Collections that one pipeline asks for. Their sizes are not known.
const COLLECTIONS: usize = 16;
/// If the source's clock differs by more, its deadlines are taken as lifetimes.
const MAX_SKEW_MS: i64 = 1000;

pub(super) struct Source {
    login: Login,
    /// For `MATCH`.
    pattern: Vec<u8>,
}

impl Source {
    pub fn new(
        url: &Url,
        args: &RedisSource,
        prefix: &[u8],
        timeout: Duration,
    ) -> Result<Source, Failure> {
        Ok(Source {
            login: Login::new(url, args, timeout)?,
            pattern: world::glob::of_prefix(prefix),
        })
    }

    pub fn read(self, queue: &Sender) -> Result<(), Stop> {
        let mut first = Node::connect(&self.login, self.login.address())?;
        if !first.is_cluster() {
            return self.copy(&mut first, queue);
        }
        let before = cluster::Layout::read(&mut first)?;
        before.check(&self.login)?;
        for master in before.masters() {
            self.copy(&mut Node::connect(&self.login, master)?, queue)?;
        }
        // A key that went from a later master to an earlier one was seen by neither scan.
        before.check(&self.login)
    }

    /// Reads all keys of one server.
    fn copy(&self, node: &mut Node<'_>, queue: &Sender) -> Result<(), Stop> {
        for left in other_databases(node, self.login.database())? {
            queue.send(Item::Left(left));
        }
        let number = database(self.login.database()).map_err(|why| node.refusal(&why))?;
        let has_dates = node.major_version() >= 7 && has_our_time(node)?;
        let mut cursor = 0_u64;
        loop {
            let mut scan = cmd("SCAN");
            scan.arg(cursor).arg("COUNT").arg(SCAN_KEYS);
            let keys: Vec<Vec<u8>>;
            (cursor, keys) = node.ask(scan.arg("MATCH").arg(&self.pattern))?;
            for run in runs(sizes(node, keys, queue)?, SCAN_KEYS, READ_BYTES, |key| {
                key.2
            }) {
                values(node, run, (number, has_dates), queue)?;
            }
            if cursor == 0 {
                return Ok(());
            }
        }
    }
}

fn other_databases(node: &mut Node<'_>, ours: i64) -> Result<Vec<Left>, Stop> {
    let Some(info) = node.ask_if_allowed::<String>(cmd("INFO").arg("keyspace"))? else {
        let why = "the source refuses INFO, so keys in its other databases are not counted";
        return Ok(vec![Left::Doubt(why.into())]);
    };
    // db3:keys=12,expires=0,avg_ttl=0
    let other = |line: &str| {
        let (number, rest) = line.strip_prefix("db")?.split_once(":keys=")?;
        let (number, keys) = (number.parse().ok()?, rest.split(',').next()?.parse().ok()?);
        (number != ours).then_some(Left::Database(number, keys))
    };
    Ok(info.lines().filter_map(other).collect())
}

fn has_our_time(node: &mut Node<'_>) -> Result<bool, Stop> {
    let before = unix_ms();
    let time = node.ask_if_allowed::<(i64, i64)>(&cmd("TIME"))?;
    let ours = before - MAX_SKEW_MS..=unix_ms() + MAX_SKEW_MS;
    let ms =
        |(seconds, micros): (i64, i64)| seconds.saturating_mul(1000).saturating_add(micros / 1000);
    Ok(time.is_some_and(|time| ours.contains(&ms(time))))
}

fn leave_out(queue: &Sender, key: Bytes, kind: &str) {
    let kind = kind.escape_debug().to_string();
    queue.send(Item::Left(Left::Key { key, kind }));
}

/// A key, whether it holds a string, and about how many bytes.
type Found = (Bytes, bool, usize);

/// The keys that Holdfast can hold. Reports the others.
fn sizes(node: &mut Node<'_>, keys: Vec<Vec<u8>>, queue: &Sender) -> Result<Vec<Found>, Stop> {
    let mut questions = pipe();
    for key in &keys {
        questions.cmd("TYPE").arg(key).cmd("STRLEN").arg(key);
    }
    let answers = node.ask_all(&mut questions)?;
    let mut found = Vec::new();
    for (key, answers) in keys.into_iter().map(Bytes::from).zip(answers.chunks(2)) {
        match answers {
            [Value::SimpleString(kind), _] if kind == "none" => {}
            [Value::SimpleString(kind), _] if Kind::named(kind.as_bytes()).is_none() => {
                leave_out(queue, key, kind)
            }
            _ if check_key(&key).is_err() => leave_out(queue, key, "long key"),
            [Value::SimpleString(kind), _] if kind != "string" => {
                found.push((key, false, READ_BYTES / COLLECTIONS))
            }
            [_, Value::Int(length)] if check_length(*length as usize).is_err() => {
                leave_out(queue, key, "long value");
            }
            [_, Value::Int(length)] => found.push((key, true, *length as usize)),
            _ => leave_out(queue, key, "changed its type"),
        }
    }
    Ok(found)
}

/// Reads values and deadlines. `has_dates`: as times of day, otherwise as lifetimes.
fn values(
    node: &mut Node<'_>,
    keys: Vec<Found>,
    (database, has_dates): (u8, bool),
    queue: &Sender,
) -> Result<(), Stop> {
    let mut questions = pipe();
    let deadline = if has_dates { "PEXPIRETIME" } else { "PTTL" };
    for (key, is_string, _) in &keys {
        questions
            .cmd(if *is_string { "GET" } else { "DUMP" })
            .arg(&key[..])
            .cmd(deadline)
            .arg(&key[..]);
    }
    let mut answers = node.ask_all(&mut questions)?.into_iter();
    for (key, is_string, _) in keys {
        let (value, lifetime) = match (answers.next(), answers.next()) {
            // It is gone by now.
            (Some(Value::Nil), _) | (_, Some(Value::Int(-2))) => continue,
            (Some(Value::BulkString(value)), Some(Value::Int(ms))) => match ms {
                -1 => (value, Lifetime::Unlimited),
                _ if has_dates => (value, Lifetime::Until(ms)),
                _ => (value, Lifetime::Limited(ms)),
            },
            _ => {
                leave_out(queue, key, "changed its type");
                continue;
            }
        };
        let (change, flaw) = match is_string {
            true => (Ok(Change::Set(value.into(), lifetime)), "long value"),
            false => (
                Change::of_payload(value.into(), lifetime),
                "unknown encoding",
            ),
        };
        match change.and_then(|change| Record::new(0, key.clone(), change)) {
            Ok(record) => queue.send(Item::Record(record.within(database))),
            Err(_) => leave_out(queue, key, flaw),
        }
    }
    Ok(())
}
