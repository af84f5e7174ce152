//! `export`: keys with their values and deadlines, as a stream. Each key is read at one moment, but
//! not all at the same one. Only an [RDB file](rdb) is of one moment.

mod code;
mod disputed;
mod rdb;
mod target;

use super::args::{Export, Format, Loader};
use super::data::{bytes, hex, put_bytes};
use super::import::{MAX_PAYLOAD, counted, incomplete, progress, runs};
use super::login::lacks_right;
use super::{Failure, Io, exit};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use disputed::Disputed;
use futures_util::{StreamExt, TryStreamExt, stream};
use kv_client::api::MAX_BATCH;
use kv_client::{Client, ReadError, slot};
use kv_redis::{Protocol, Read, Reply, database};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::path::Path;
use target::Target;
use world::clock::unix_ms;
use world::net::credentials::DENIED;

/// Keys of one read, which has two commands for each.
const READ_KEYS: usize = MAX_BATCH / 2;
/// Bytes of keys and values that one read asks for. A longer value is read alone.
const READ_BYTES: usize = 1 << 20;
/// Reads of values under way. The others wait, so memory holds this many of the longest values.
const READS: usize = 8;
/// Reads of lengths under way. The others wait.
const LOOKS: usize = 64;

/// The formats that are written key by key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Text {
    Jsonl,
    Resp,
}

struct Entry {
    key: Bytes,
    value: Bytes,
    /// The value is what `DUMP` returns.
    is_payload: bool,
    expires_at_ms: Option<i64>,
}

/// What is written so far.
#[derive(Default)]
struct Seen {
    keys: u64,
    libraries: usize,
    disputed: Disputed,
    /// The names of the indexes, which are left out.
    indexes: Vec<Bytes>,
}

/// Names what an export has left out, and fails for that unless the user accepts it.
fn judge_gaps(
    args: &Export,
    readable: Readable,
    indexes: &[Bytes],
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let mut gaps = Vec::new();
    if readable == Readable::Part {
        let lacks = lacks_read(bytes(&args.prefix));
        gaps.push(format!(
            "{lacks}; the export has only those that it may read"
        ));
    }
    gaps.extend((!indexes.is_empty()).then(|| kv_admin::foreign::leaves_indexes(indexes)));
    (gaps.iter()).for_each(|gap| io.note(format_args!("warning: {gap}")));
    match gaps.is_empty() || args.skip_bad {
        true => Ok(()),
        false => Err(incomplete("what the warnings name")),
    }
}

/// Why an export has ended early.
enum Stop {
    Read(ReadError),
    Write(io::Error),
    Signal,
}

/// Which of the keys with a prefix the user may read. Servers leave the others out of a scan.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Readable {
    All,
    /// Whether there are others is not told.
    Part,
}

impl Readable {
    /// A right on the prefix itself, taken as a key, is one on all keys that begin with it.
    async fn ask(client: &Client, prefix: &[u8]) -> Result<Readable, ReadError> {
        let read = client.read(vec![Read::Length(Bytes::copy_from_slice(prefix))]);
        match read.await {
            Err(ReadError::Invalid(why)) if lacks_right(&why) => Ok(Readable::Part),
            read => read.map(|_| Readable::All),
        }
    }
}

fn lacks_read(prefix: &[u8]) -> String {
    match prefix {
        [] => "the user may not read all keys".to_owned(),
        _ => format!(
            "the user may not read all keys that begin with '{}'",
            prefix.escape_ascii()
        ),
    }
}

pub(super) async fn export(
    client: &Client,
    deadline: std::time::Duration,
    args: &Export,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let is_output = |path: &Path| path == "-" || path == "/dev/stdout";
    let path = args.file.as_deref().filter(|path| !is_output(path));
    let is_of_rdb = args.loader.is_some() || args.backup.is_some() || args.drop_field_ttls;
    let by_name = match path.and_then(Path::extension).and_then(|end| end.to_str()) {
        Some("rdb") => Format::Rdb,
        Some("resp") => Format::Resp,
        None if is_of_rdb => Format::Rdb,
        _ => Format::Jsonl,
    };
    let format = match args.format.unwrap_or(by_name) {
        Format::Rdb => return rdb::export(client, deadline, args, path, io).await,
        _ if is_of_rdb => {
            return Err(super::data::usage(
                "--for, --backup and --drop-field-ttls need --format rdb",
            ));
        }
        Format::Jsonl => Text::Jsonl,
        Format::Resp => Text::Resp,
    };
    let prefix = bytes(&args.prefix);
    let mut seen = Seen::default();
    let Some(path) = path else {
        return match copy(client, prefix, format, io.out, &mut seen, false).await {
            Ok(readable) => {
                seen.disputed.warn(Loader::Redis7, io);
                judge_gaps(args, readable, &seen.indexes, io)
            }
            Err(Stop::Write(error)) => Err(error.into()),
            Err(stop) => Err(failure(
                stop,
                &format!("the output ends after {}", counted(seen.keys, "key")),
            )),
        };
    };
    let signal = startup::interruption().map_err(Failure::no)?;
    let work = async {
        let mut target = Target::create(path).map_err(Stop::Write)?;
        let readable = copy(client, prefix, format, target.file(), &mut seen, true).await?;
        target.finish().map(|()| readable).map_err(Stop::Write)
    };
    let result = tokio::select! {
        biased;
        () = signal => Err(Stop::Signal),
        result = work => result,
    };
    let path = path.display();
    let readable =
        result.map_err(|stop| failure(stop, &format!("no export was written to {path}")))?;
    seen.disputed.warn(Loader::Redis7, io);
    let keys = seen.keys;
    match args.json.json {
        true => io.done(json!({
            "keys": keys,
            "libraries": seen.libraries,
            "limited_by_rights": readable == Readable::Part,
        })),
        false => io.done(format_args!("exported {} to {path}", counted(keys, "key"))),
    }
    judge_gaps(args, readable, &seen.indexes, io)
}

fn failure(stop: Stop, consequence: &str) -> Failure {
    let Failure { message, code } = match stop {
        Stop::Read(error) => error.into(),
        Stop::Write(error) => Failure {
            message: error.to_string(),
            code: exit::OUTPUT,
        },
        Stop::Signal => Failure::no("interrupted"),
    };
    let message = format!("{message}; {consequence}");
    Failure { message, code }
}

/// Writes all keys that have the prefix, and notes them in `seen`. Fails if there are none, and
/// the user's rights may be the reason.
async fn copy(
    client: &Client,
    prefix: &[u8],
    format: Text,
    out: &mut (dyn Write + Send),
    seen: &mut Seen,
    shows_progress: bool,
) -> Result<Readable, Stop> {
    let mut readable = Readable::ask(client, prefix).await.map_err(Stop::Read)?;
    let progress = shows_progress.then(progress);
    for number in databases(client).await.map_err(Stop::Read)? {
        if number > 0 && format == Text::Resp {
            let mut text = BytesMut::new();
            command(vec!["SELECT".into(), number.to_string().into()], &mut text);
            out.write_all(&text).map_err(Stop::Write)?;
        }
        let mut pages = client.keys(prefix).in_database(number);
        while let Some(page) = pages.next().await.map_err(Stop::Read)? {
            let plan = plan(client, page).await.map_err(Stop::Read)?;
            let reads = stream::iter(plan).map(|keys| entries(client, keys));
            let mut reads = reads.buffered(READS);
            while let Some(entries) = reads.try_next().await.map_err(Stop::Read)? {
                let mut text = BytesMut::new();
                seen.keys += entries.len() as u64;
                for entry in entries {
                    if entry.is_payload {
                        seen.disputed.see(database::name(&entry.key), &entry.value);
                    }
                    entry.write(format, &mut text);
                }
                out.write_all(&text).map_err(Stop::Write)?;
            }
            progress.iter().for_each(|bar| bar.set_position(seen.keys));
        }
    }
    if readable == Readable::All && prefix.is_empty() {
        // They come last, so that an import that continues at a later line has them.
        let libraries = code::libraries(client).await.map_err(Stop::Read)?;
        seen.libraries = libraries.len();
        for source in libraries {
            out.write_all(&code::line(source, format))
                .map_err(Stop::Write)?;
        }
        seen.indexes = code::indexes(client).await.map_err(Stop::Read)?;
    }
    if readable == Readable::All {
        // A right may have been revoked meanwhile.
        readable = Readable::ask(client, prefix).await.map_err(Stop::Read)?;
    }
    if readable == Readable::Part && seen.keys == 0 {
        let why = format!(
            "{DENIED}{}, and there is none that it may",
            lacks_read(prefix)
        );
        return Err(Stop::Read(ReadError::Invalid(why)));
    }
    out.flush().map(|()| readable).map_err(Stop::Write)
}

/// Database 0, and the others that have keys.
async fn databases(client: &Client) -> Result<BTreeSet<u8>, ReadError> {
    let shards = Vec::from_iter(0..client.config().await?.shards.len() as u32);
    Ok(client
        .cluster()
        .sizes(&shards)
        .await?
        .iter()
        .map(|size| size.database)
        .collect())
}

/// Divides keys into reads, by their shards and the lengths of their values.
async fn plan(client: &Client, keys: Vec<Bytes>) -> Result<Vec<Vec<Bytes>>, ReadError> {
    let shards = client.config().await?.shards.len() as u32;
    let mut by_shard = BTreeMap::<_, Vec<Bytes>>::new();
    for key in keys {
        let shard = slot::shard(&key, shards);
        by_shard.entry(shard).or_default().push(key);
    }
    let parts = by_shard.into_values();
    let parts = parts.flat_map(|keys| runs(keys, READ_KEYS, READ_BYTES, Bytes::len));
    let parts: Vec<Vec<Bytes>> = parts.collect();
    let look = |keys: Vec<Bytes>| async move {
        let lengths = client.read(keys.iter().cloned().map(Read::Length).collect());
        let lengths = lengths.await?.into_iter().map(|reply| match reply {
            Reply::Integer(length) => length as usize,
            // A collection is read alone.
            _ => READ_BYTES,
        });
        let sized: Vec<(Bytes, usize)> = keys.into_iter().zip(lengths).collect();
        let reads = runs(sized, READ_KEYS, READ_BYTES, |(key, len)| key.len() + len);
        let keys_of = |read: Vec<(Bytes, usize)>| read.into_iter().map(|(key, _)| key).collect();
        Ok(reads.into_iter().map(keys_of).collect::<Vec<Vec<Bytes>>>())
    };
    let looks = stream::iter(parts).map(look).buffered(LOOKS);
    looks.try_concat().await
}

/// Reads keys of one shard. Those that are gone by now are left out.
async fn entries(client: &Client, keys: Vec<Bytes>) -> Result<Vec<Entry>, ReadError> {
    let (mut entries, mut parts) = (Vec::new(), vec![&keys[..]]);
    while let Some(keys) = parts.pop() {
        let both = |key: &Bytes| {
            let (key, seconds) = (key.clone(), false);
            [Read::Get(key.clone()), Read::Deadline { key, seconds }]
        };
        let limit = match keys.len() {
            1 => u64::MAX,
            _ => 2 * READ_BYTES as u64,
        };
        let read = client
            .cluster()
            .read(keys.iter().flat_map(both).collect(), limit);
        let replies = match read.await {
            Ok(replies) => replies,
            Err(kv_engine::Failure::TooHeavy) if keys.len() == 1 => {
                let mut replies = Vec::new();
                for read in both(&keys[0]) {
                    replies.push(client.cluster().read_across(read, u64::MAX).await?);
                }
                replies
            }
            Err(error)
                if keys.len() == 1
                    || !(error.is_final()
                        || matches!(error, kv_engine::Failure::ReplyTooLong(_))) =>
            {
                return Err(error.into());
            }
            // Values have grown since their lengths were read.
            _ => {
                parts.extend(keys.chunks(keys.len().div_ceil(2)).rev());
                continue;
            }
        };
        // After the answer, so that no key ends early.
        let now = unix_ms();
        let replies: Vec<Reply> = replies.into_iter().map(|reply| reply.at(now)).collect();
        for (key, pair) in keys.iter().zip(replies.chunks(2)) {
            match pair {
                [Reply::Null, _] => {}
                [Reply::Bulk(value), Reply::Integer(at)] => entries.push(Entry {
                    key: key.clone(),
                    value: value.clone(),
                    is_payload: false,
                    expires_at_ms: (*at >= 0).then_some(*at),
                }),
                [Reply::Error(_), Reply::Integer(at)] => {
                    entries.extend(payload(client, key).await?.map(|value| Entry {
                        key: key.clone(),
                        value,
                        is_payload: true,
                        expires_at_ms: (*at >= 0).then_some(*at),
                    }))
                }
                _ => return Err(ReadError::Invalid("an answer to another request".into())),
            }
        }
    }
    Ok(entries)
}

/// A collection at one moment, unless it is gone by now.
async fn payload(client: &Client, key: &Bytes) -> Result<Option<Bytes>, ReadError> {
    let (cluster, dump) = (client.cluster(), Read::Dump(key.clone()));
    let reply = match cluster.read(vec![dump.clone()], u64::MAX).await {
        Err(kv_engine::Failure::TooHeavy) => cluster.read_across(dump, MAX_PAYLOAD as u64).await,
        replies => Ok(replies?.remove(0)),
    };
    let why = match reply {
        Ok(Reply::Bulk(payload)) => return Ok(Some(payload)),
        Ok(Reply::Error(why)) => why,
        Ok(_) => return Ok(None),
        Err(kv_engine::Failure::ReplyTooLong(_)) => {
            format!("it has more than {MAX_PAYLOAD} bytes, which only `kvctl backup` takes")
        }
        Err(failure) => return Err(failure.into()),
    };
    Err(ReadError::Invalid(format!(
        "the key '{}': {why}",
        database::name(key).escape_ascii()
    )))
}

fn command(words: Vec<Bytes>, out: &mut BytesMut) {
    Reply::Array(words.into_iter().map(Reply::Bulk).collect()).write(Protocol::V2, out);
}

impl Entry {
    fn write(self, format: Text, out: &mut BytesMut) {
        let (number, name) = database::split(&self.key);
        let key = self.key.slice_ref(name);
        match format {
            Text::Jsonl => {
                let mut pair = Map::new();
                put_bytes(&mut pair, "key", &key);
                match self.is_payload {
                    true => {
                        _ = pair
                            .insert("payload_base64".into(), STANDARD.encode(&self.value).into())
                    }
                    // Escapes could make it six times as long.
                    false if self.value.len() > kv_client::api::MAX_VALUE => {
                        _ = pair.insert("value_hex".into(), hex(&self.value).into())
                    }
                    false => put_bytes(&mut pair, "value", &self.value),
                }
                let mut line = Value::Object(pair).to_string();
                // By hand, so that lines begin with their keys: a map sorts its fields.
                line.pop();
                line.extend(
                    self.expires_at_ms
                        .map(|at| format!(",\"expires_at_ms\":{at}")),
                );
                line.extend((number > 0).then(|| format!(",\"db\":{number}")));
                out.extend_from_slice(line.as_bytes());
                out.extend_from_slice(b"}\n");
            }
            Text::Resp if self.is_payload => {
                let at = self.expires_at_ms.unwrap_or(0).to_string().into();
                command(
                    vec![
                        "RESTORE".into(),
                        key,
                        at,
                        self.value,
                        "REPLACE".into(),
                        "ABSTTL".into(),
                    ],
                    out,
                );
            }
            Text::Resp => {
                let mut words = vec!["SET".into(), key, self.value];
                if let Some(at) = self.expires_at_ms {
                    words.extend(["PXAT".into(), at.to_string().into()]);
                }
                command(words, out);
            }
        }
    }
}
