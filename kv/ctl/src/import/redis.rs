//! A running Redis or Valkey as the source of an import: `SCAN` on the server, or on each master of
//! its cluster. It only reads there.

mod changes;
mod cluster;
mod login;
mod node;
mod tls;

pub(crate) use login::{Login, first_line, read};
pub(crate) use node::{Node, fields};

use super::queue::{Item, Left, Sender, Stop};
use super::record::{Change, Record, check_length, database};
use super::runs;
use crate::Failure;
use crate::args::{Import, Url};
use bytes::Bytes;
use kv_admin::follow::{command, elements, text};
use kv_admin::foreign::{forgets_producers, leaves_indexes};
use kv_client::api::check_key;
use kv_redis::dump::file::{self, Dialect, Entry};
use kv_redis::op::Lifetime;
use kv_redis::{Kind, Reply, dump};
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
    /// The one database that is asked for. `None`: all.
    only: Option<i64>,
    is_dry_run: bool,
}

/// Visits the server, or each master of its cluster.
pub(crate) fn each_master(
    login: &Login,
    mut visit: impl FnMut(&mut Node<'_>) -> Result<(), Stop>,
) -> Result<(), Stop> {
    let mut first = Node::connect(login, &login.address)?;
    if !first.is_cluster() {
        return visit(&mut first);
    }
    let before = cluster::Layout::read(&mut first)?;
    before.check(login)?;
    for master in before.masters() {
        visit(&mut Node::connect(login, master)?)?;
    }
    // A key that went from a later master to an earlier one was seen by neither scan.
    before.check(login)
}

/// The databases that have keys, with the number of those. `None`: the server refuses `INFO`.
pub(crate) fn databases(node: &mut Node<'_>) -> Result<Option<Vec<(i64, u64)>>, Stop> {
    // db3:keys=12,expires=0,avg_ttl=0
    let parse = |line: &str| {
        let (number, rest) = line.strip_prefix("db")?.split_once(":keys=")?;
        Some((number.parse().ok()?, rest.split(',').next()?.parse().ok()?))
    };
    let info = node.ask_if_allowed("INFO keyspace", [])?;
    let info = info.as_ref().map(text);
    if (info.as_ref()).is_some_and(|info| info.contains(kv_redis::KEYSPACE_UNAVAILABLE)) {
        return Err(node.refusal("it cannot tell its keys, because one of its groups is down"));
    }
    Ok(info.map(|info| info.lines().filter_map(parse).collect()))
}

/// Visits the keys of a database that Holdfast can hold, some at a time. `leave` gets each other
/// key, and the reason. Unless it `measures` strings, their length is given as 0.
pub(crate) fn scan(
    node: &mut Node<'_>,
    number: i64,
    pattern: &[u8],
    measures: bool,
    leave: &mut dyn FnMut(Bytes, &str),
    mut visit: impl FnMut(&mut Node<'_>, Vec<Found>) -> Result<(), Stop>,
) -> Result<(), Stop> {
    node.select(number)?;
    let mut cursor = 0_u64;
    loop {
        let step = format!("SCAN {cursor} COUNT {SCAN_KEYS} MATCH");
        let step = scanned(&node.ask(&step, [Bytes::copy_from_slice(pattern)])?);
        let keys;
        (cursor, keys) = step.ok_or_else(|| node.refusal("its reply to SCAN cannot be read"))?;
        match database(number) {
            Ok(own) => {
                sizes(node, own, keys, measures, leave).and_then(|found| visit(node, found))?
            }
            Err(_) => keys
                .into_iter()
                .for_each(|key| leave(key, &format!("database {number}"))),
        }
        if cursor == 0 {
            return Ok(());
        }
    }
}

/// The cursor and the keys in a reply to `SCAN`.
fn scanned(reply: &Reply) -> Option<(u64, Vec<Bytes>)> {
    let [cursor, Reply::Array(keys)] = elements(reply) else {
        return None;
    };
    let keys: Option<_> = keys.iter().map(bulk).collect();
    Some((text(cursor).parse().ok()?, keys?))
}

fn bulk(reply: &Reply) -> Option<Bytes> {
    match reply {
        Reply::Bulk(bytes) => Some(bytes.clone()),
        _ => None,
    }
}

/// The sources of its libraries of functions. `None`: it refuses to tell.
pub(crate) fn libraries(node: &mut Node<'_>) -> Result<Option<Vec<Bytes>>, Stop> {
    if node.major_version() < 7 {
        return Ok(Some(Vec::new()));
    }
    let Some(reply) = node.ask_if_allowed("FUNCTION DUMP", [])? else {
        return Ok(None);
    };
    let all = bulk(&reply).and_then(|all| dump::read_libraries(&all, super::MAX_CONTENT).ok());
    all.map(Some)
        .ok_or_else(|| node.refusal("its functions cannot be read"))
}

/// The names of the modules in a reply to `INFO modules`.
pub(crate) fn modules(info: &str) -> impl Iterator<Item = &str> {
    let lines = info.lines();
    lines.filter_map(|line| line.strip_prefix("module:name=")?.split(',').next())
}

/// The names of the indexes of a server with that reply, as far as it tells them.
pub(crate) fn indexes(node: &mut Node<'_>, info: &str) -> Result<Vec<String>, Stop> {
    if !modules(info).any(|name| name == "search") {
        return Ok(Vec::new());
    }
    let names = node.ask_if_allowed("FT._LIST", [])?;
    Ok(names.iter().flat_map(elements).map(text).collect())
}

impl Source {
    pub fn new(url: &Url, args: &Import, timeout: Duration) -> Result<Source, Failure> {
        let login = Login::new(url, &args.source.access, timeout)?;
        Ok(Source {
            only: login.database.filter(|_| !args.all_databases),
            login,
            is_dry_run: args.dry_run,
            pattern: world::glob::of_prefix(crate::data::bytes(&args.prefix)),
        })
    }

    pub fn read(self, queue: &Sender) -> Result<(), Stop> {
        let (mut is_first, mut writes) = (true, Vec::new());
        each_master(&self.login, |node| {
            changes::writes(node).map(|before| writes.push(before))
        })?;
        each_master(&self.login, |node| {
            if std::mem::take(&mut is_first) {
                match libraries(node)? {
                    Some(all) => (all.into_iter()).for_each(|own| queue.send(Item::Library(own))),
                    None => {
                        queue.send(Item::NoLibraries("the source refuses FUNCTION DUMP".into()))
                    }
                }
                let info = node.ask_if_allowed("INFO modules", [])?;
                let names = indexes(node, &info.as_ref().map(text).unwrap_or_default())?;
                if !names.is_empty() {
                    queue.send(Item::Left(Left::Other(leaves_indexes(&names))));
                }
            }
            self.copy(node, queue)
        })?;
        let (mut before, mut is_written) = (writes.into_iter(), false);
        each_master(&self.login, |node| {
            let both = before.next().flatten().zip(changes::writes(node)?);
            is_written |= both.is_some_and(|(before, after)| before != after);
            Ok(())
        })?;
        if is_written && !self.is_dry_run {
            let why = "the source was written to during the import, so the copy may lack those \
                       writes: stop its writers and import again, or use `kvctl follow`";
            queue.send(Item::Left(Left::Other(why.into())));
        }
        Ok(())
    }

    /// The databases to copy from one server.
    fn wanted(&self, node: &mut Node<'_>, queue: &Sender) -> Result<Vec<i64>, Stop> {
        let found = databases(node)?;
        let Some(only) = self.only else {
            if found.is_none() {
                let why = "the source refuses INFO, so databases other than 0 are left out: allow \
                           that, or name the database in the URL";
                queue.send(Item::Left(Left::Other(why.into())));
            }
            return Ok(found.map_or(vec![0], |all| all.iter().map(|own| own.0).collect()));
        };
        database(only).map_err(|why| node.refusal(&why))?;
        for (number, keys) in found.into_iter().flatten().filter(|own| own.0 != only) {
            queue.send(Item::Left(Left::Database(number, keys)));
        }
        Ok(vec![only])
    }

    /// Reads the keys of one server.
    fn copy(&self, node: &mut Node<'_>, queue: &Sender) -> Result<(), Stop> {
        let replication = node.ask_if_allowed("INFO replication", [])?;
        if replication.is_some_and(|info| text(&info).contains("master_link_status:down")) {
            let why = "the source is a replica without a link to its master, so it may lack keys: \
                       import from the master";
            queue.send(Item::Left(Left::Other(why.into())));
        }
        let wanted = self.wanted(node, queue)?;
        let has_dates = node.major_version() >= 7 && has_our_time(node)?;
        let mut has_warned = false;
        for number in wanted {
            let leave = &mut |key, kind: &str| leave_out(queue, key, kind);
            scan(node, number, &self.pattern, true, leave, |node, found| {
                let mut runs = runs(found, SCAN_KEYS, READ_BYTES, |key| key.2).into_iter();
                runs.try_for_each(|run| {
                    values(node, run, number as u8, has_dates, &mut has_warned, queue)
                })
            })?;
        }
        Ok(())
    }
}

fn has_our_time(node: &mut Node<'_>) -> Result<bool, Stop> {
    let before = unix_ms();
    let time = node.ask_if_allowed("TIME", [])?;
    let ours = before - MAX_SKEW_MS..=unix_ms() + MAX_SKEW_MS;
    let ms = |time: Reply| {
        let part = |at: usize| text(elements(&time).get(at)?).parse::<i64>().ok();
        Some(
            part(0)?
                .saturating_mul(1000)
                .saturating_add(part(1)? / 1000),
        )
    };
    Ok(time.and_then(ms).is_some_and(|ms| ours.contains(&ms)))
}

fn leave_out(queue: &Sender, key: Bytes, kind: &str) {
    let kind = kind.escape_debug().to_string();
    queue.send(Item::Left(Left::Key { key, kind }));
}

/// A key, whether it holds a string, and about how many bytes.
pub(crate) type Found = (Bytes, bool, usize);

/// The keys that Holdfast can hold. Reports the others.
fn sizes(
    node: &mut Node<'_>,
    database: u8,
    keys: Vec<Bytes>,
    measures: bool,
    leave: &mut dyn FnMut(Bytes, &str),
) -> Result<Vec<Found>, Stop> {
    let mut questions = Vec::new();
    for key in &keys {
        questions.push(command("TYPE", [key.clone()]));
        if measures {
            questions.push(command("STRLEN", [key.clone()]));
        }
    }
    let answers = node.ask_all(&questions)?;
    let mut found = Vec::new();
    for (key, answers) in keys
        .into_iter()
        .zip(answers.chunks(1 + usize::from(measures)))
    {
        match answers {
            [Reply::Simple(kind), ..] if kind == "none" => {}
            [Reply::Simple(kind), ..] if Kind::named(kind.as_bytes()).is_none() => leave(key, kind),
            _ if check_key(&kv_redis::database::key(database, &key)).is_err() => {
                leave(key, "long key")
            }
            [Reply::Simple(kind), ..] if kind != "string" => {
                found.push((key, false, READ_BYTES / COLLECTIONS))
            }
            [_, Reply::Integer(length)] if check_length(*length as usize).is_err() => {
                leave(key, "long value")
            }
            [_, Reply::Integer(length)] => found.push((key, true, *length as usize)),
            [_] => found.push((key, true, 0)),
            _ => leave(key, "changed its type"),
        }
    }
    Ok(found)
}

/// Whether a payload is of a stream that remembers messages for `XADD … IDMP`.
fn has_producers(payload: &[u8]) -> bool {
    let Some((kind @ 26.., value)) = payload.split_first() else {
        return false;
    };
    // As an entry of a file, with an empty name.
    let entry = file::entry(
        &[&[*kind, 0], value].concat(),
        Dialect::Valkey,
        super::MAX_CONTENT,
    );
    matches!(entry, Ok((Entry::Key(key), _)) if key.had_producers)
}

/// Reads values and deadlines. `has_dates`: as times of day, otherwise as lifetimes.
fn values(
    node: &mut Node<'_>,
    keys: Vec<Found>,
    database: u8,
    has_dates: bool,
    has_warned: &mut bool,
    queue: &Sender,
) -> Result<(), Stop> {
    let mut questions = Vec::new();
    let deadline = if has_dates { "PEXPIRETIME" } else { "PTTL" };
    for (key, is_string, _) in &keys {
        let read = if *is_string { "GET" } else { "DUMP" };
        questions.extend([read, deadline].map(|name| command(name, [key.clone()])));
    }
    let mut answers = node.ask_all(&questions)?.into_iter();
    for (key, is_string, _) in keys {
        let (value, lifetime) = match (answers.next(), answers.next()) {
            // It is gone by now.
            (Some(Reply::Null), _) | (_, Some(Reply::Integer(-2))) => continue,
            (Some(Reply::Bulk(value)), Some(Reply::Integer(ms))) => match ms {
                -1 => (value, Lifetime::Unlimited),
                _ if has_dates => (value, Lifetime::Until(ms)),
                _ => (value, Lifetime::Limited(ms)),
            },
            _ => {
                leave_out(queue, key, "changed its type");
                continue;
            }
        };
        if !is_string && has_producers(&value) && !std::mem::replace(has_warned, true) {
            queue.send(Item::Left(Left::Other(forgets_producers(&key))));
        }
        let (change, flaw) = match is_string {
            true => (Ok(Change::Set(value, lifetime)), "long value"),
            false if kv_redis::dump::is_json(&value) => {
                (Change::of_payload(value, lifetime), file::BEYOND_JSON)
            }
            false => (Change::of_payload(value, lifetime), "unknown encoding"),
        };
        match change.and_then(|change| Record::new(0, key.clone(), change)) {
            Ok(record) => queue.send(Item::Record(record.within(database))),
            Err(_) => leave_out(queue, key, flaw),
        }
    }
    Ok(())
}
