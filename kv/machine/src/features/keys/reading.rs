//! Reads of keys. Each answer comes from one state of the rows.

use super::Keys;
use super::budget::Failure;
use super::eviction::is_use;
use super::peeked::Peeked;
use super::view::{View, without_paused_date};
use crate::features::shards::Shards;
use crate::formats::locked::Locked;
use crate::formats::pages::Pages;
use crate::formats::query::{Answer, Query};
use crate::formats::value::ShortString;
use crate::formats::{keys, value};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::{Deadline, Keyspace, Kind, Read, Reply};
use kv_wire::api::{MAX_VALUE, Response};
use kv_wire::execute::long_value;
use kv_wire::question::{AwaitedKeyState, KeyVersions, QuestionReply};
use kv_wire::slot;
use kv_wire::step::StepReply;
use kv_wire::txn::{Fetch, MAX_FETCH};
use raft::store::{Rows, StoreError};
use world::{Event, observe};

/// The response to reads whose replies may have `limit` bytes together.
pub(crate) fn within(replies: Vec<Reply>, limit: u64) -> Response {
    let bytes = replies.iter().map(Reply::size).sum::<usize>() as u64;
    match bytes <= limit {
        true => Response::Replies(replies),
        false => Response::Long(bytes),
    }
}

/// The response to a native Get, from the replies to `TYPE` and `GET`.
pub(crate) fn only_string(mut replies: Vec<Reply>) -> Response {
    match (replies.pop(), replies.pop()) {
        (Some(Reply::Bulk(value)), _) => Response::Value(Some(value)),
        (_, Some(Reply::Simple(kind))) => {
            match Kind::named(kind.as_bytes()).map(Kind::expect_string) {
                Some(Err(reason)) => Response::Invalid(reason),
                _ => Response::Value(None),
            }
        }
        _ => Response::Value(None),
    }
}

/// The answer to a question, and the deadline until which it holds.
pub(crate) type Timed = (Option<Deadline>, QuestionReply);

/// The answer to a question that has to be asked alone.
pub(crate) fn open() -> Timed {
    (None, QuestionReply::AskAlone)
}

fn refused(response: Response) -> Result<Answer, StoreError> {
    Ok(Answer::Timed(None, response))
}

/// Converts the deadline of a reply from the time of a shard's copy into the group's log time. For
/// a view, `shard` is the one with which it has begun.
fn holds_until(shards: &Shards, shard: ShardId, now_ms: u64, deadline: Deadline) -> Deadline {
    let here = &shards[shard];
    let event = Event::Deadline {
        at: deadline.log_ms,
        time: here.time(now_ms),
    };
    observe(shards.site(), event);
    here.log_deadline(deadline)
}

/// The short string that a key holds, and until when in the group's log time. `None`: it takes a
/// view to read the key.
fn short_string<'a>(
    shards: &Shards,
    now_ms: u64,
    key: Peeked<'a>,
) -> Option<(Option<Deadline>, ShortString<'a>)> {
    let (string, shard) = (key.string()?, key.shard?);
    let Some(at) = string.deadline else {
        return Some((None, string));
    };
    let here = &shards[shard];
    let now = shards.target(shard, here, here.time(now_ms), 0).now;
    (at.remaining(now) > 0).then(|| {
        let until = holds_until(shards, shard, now_ms, without_paused_date(at, now));
        (Some(until), string)
    })
}

impl Keys {
    /// Executes the read of a question on one state. `keys` are its keys, which must be served here
    /// and not be locked. The values of a `GET` or an `MGET` are read only up to `limit` bytes.
    pub(crate) fn answer_read(
        &self,
        shards: &Shards,
        rows: &Rows,
        now_ms: u64,
        read: &Read,
        keys: &[Peeked<'_>],
        limit: usize,
        wants_versions: bool,
    ) -> Result<Timed, StoreError> {
        if is_use(read) {
            self.note_reads(keys.iter().map(|peeked| peeked.key));
        }
        if let (Read::Get(_), [key]) = (read, keys)
            && let Some((until, string)) = short_string(shards, now_ms, *key)
        {
            world::mark!("read: a plain GET takes the short way");
            let reply = Reply::Bulk(Bytes::copy_from_slice(string.value));
            let answer = match wants_versions {
                true => QuestionReply::Versioned(reply, KeyVersions::from([string.version])),
                false => QuestionReply::Reply(reply),
            };
            return Ok((until, answer));
        }
        if matches!(read, Read::Watch(_)) && keys.iter().any(|key| key.shard != keys[0].shard) {
            return Ok(open());
        }
        self.answer_on_view(shards, rows, now_ms, keys, |view| {
            if matches!(read, Read::Get(_) | Read::GetAll(_)) {
                view.within(limit);
            }
            let reply = read.execute(view)?;
            Ok(match view.withheld() {
                0 if wants_versions => match view.versions(keys)? {
                    all if all.len() == keys.len() => QuestionReply::Versioned(reply, all),
                    _ => QuestionReply::AskAlone,
                },
                0 => QuestionReply::Reply(reply),
                withheld => QuestionReply::Long((reply.size() + withheld) as u64),
            })
        })
    }

    /// Answers a question for the versions of `keys`, which must be served here and not be locked.
    pub(crate) fn answer_versions(
        &self,
        shards: &Shards,
        rows: &Rows,
        now_ms: u64,
        keys: &[Peeked<'_>],
    ) -> Result<Timed, StoreError> {
        self.answer_on_view(shards, rows, now_ms, keys, |view| {
            view.versions(keys).map(QuestionReply::Versions)
        })
    }

    /// Has a question answered on a view of its keys. It stays open if it exceeds a limit.
    fn answer_on_view<'a>(
        &self,
        shards: &'a Shards,
        rows: &'a Rows,
        now_ms: u64,
        keys: &'a [Peeked<'a>],
        answer: impl FnOnce(&mut View<'a>) -> Result<QuestionReply, Failure>,
    ) -> Result<Timed, StoreError> {
        let Some(shard) = keys.first().and_then(|first| first.shard) else {
            return Ok(open());
        };
        let (here, created) = (&shards[shard], self.counters(shard).more.created);
        let target = shards.target(shard, here, here.time(now_ms), created);
        let mut view = View::of_peeked(rows, target, shards, now_ms, keys);
        let in_log_time = |at| holds_until(shards, shard, now_ms, at);
        match answer(&mut view) {
            Ok(answer) => Ok((view.deadline().map(in_log_time), answer)),
            Err(failure) => failure.limit().map(|_| open()),
        }
    }

    /// Executes reads of one shard on one state, and has `respond` make the response of their
    /// replies. A single value of more than `limit` bytes is not read.
    pub(crate) fn read_keys(
        &self,
        shards: &Shards,
        rows: &Rows,
        shard: ShardId,
        now_ms: u64,
        locked: Locked<'_>,
        reads: &[Read],
        limit: u64,
        respond: impl FnOnce(Vec<Reply>) -> Response,
    ) -> Result<Answer, StoreError> {
        let here = match shards.served_for_read(shard) {
            Ok(here) => here,
            Err(refusal) => return refused(refusal),
        };
        let mut is_locked = false;
        for read in reads {
            let keys = read.key_list();
            for key in &keys {
                let of = slot::shard(key, shards.total());
                if of != shard {
                    let reason = format!("a key of shard {of} in a read from shard {shard}");
                    return refused(Response::Invalid(reason));
                }
                is_locked |= locked.has(key);
            }
        }
        if is_locked {
            let keys = reads.iter().flat_map(Read::key_list);
            return Ok(Answer::Locked(keys.cloned().collect()));
        }
        let uses = reads.iter().filter(|read| is_use(read));
        self.note_reads(uses.flat_map(Read::key_list));
        let created = self.counters(shard).more.created;
        let target = shards.target(shard, here, here.time(now_ms), created);
        let mut view = View::of(rows, target);
        if let [Read::Type(key), Read::Get(_)] = reads
            && let Ok(Some(stat)) = view.stat(key)
            && stat.len > MAX_VALUE
        {
            return refused(Response::Invalid(long_value(stat.len as u64)));
        }
        if let [Read::Get(key)] = reads {
            match view.stat(key) {
                Ok(Some(stat)) if stat.len as u64 > limit => {
                    let bytes = Reply::Null.size() + stat.len;
                    return refused(Response::Long(bytes as u64));
                }
                Err(Failure::Store(error)) => return Err(error),
                _ => {}
            }
        }
        let mut replies = Vec::with_capacity(reads.len());
        for read in reads {
            match read.execute(&mut view) {
                Ok(reply) => replies.push(reply),
                Err(Failure::TooLarge(reason)) => return refused(Response::Invalid(reason)),
                Err(Failure::Store(error)) => return Err(error),
            }
        }
        let in_log_time = |at| holds_until(shards, shard, now_ms, at);
        let until = view.deadline().map(in_log_time);
        Ok(Answer::Timed(until, respond(replies)))
    }
}

/// Length of the value that a query asks for, bytes. 0 for queries that do not ask for one.
pub(crate) fn value_bytes(
    shards: &Shards,
    rows: &Rows,
    query: &Query,
) -> Result<usize, StoreError> {
    let Query::Get { shard, ref key } = *query else {
        return Ok(0);
    };
    let Some(here) = shards.get(shard).filter(|_| !shards.is_at_level_1()) else {
        return Ok(0);
    };
    let row = rows.get(&keys::data(shard, here.generation(), key))?;
    let head = row.map(|row| value::head(rows, &row)).transpose()?;
    let len = head.map_or(0, |head| head.value.len());
    Ok(if len > MAX_VALUE { 0 } else { len })
}

/// The answer to [`kv_wire::txn::Call::Pages`].
pub(crate) fn fetch_pages(
    shards: &Shards,
    rows: &Rows,
    shard: ShardId,
    asked: &Fetch,
) -> Result<Response, StoreError> {
    if asked.numbers.len() > MAX_FETCH {
        return Ok(Response::Invalid(format!(
            "more than {MAX_FETCH} pages in one request"
        )));
    }
    match shards.served_for_read(shard) {
        Ok(here) => Pages(shard, here.generation())
            .fetch(rows, asked)
            .map(Response::StepReply),
        Err(refusal) => Ok(refusal),
    }
}

/// The answer to [`kv_wire::txn::Call::Blocks`].
pub(crate) fn fetch_blocks(
    shards: &Shards,
    rows: &Rows,
    shard: ShardId,
    asked: &Fetch,
) -> Result<Response, StoreError> {
    if asked.numbers.len() > MAX_FETCH || asked.width > value::PIECE_BYTES as u64 {
        return Ok(Response::Invalid(format!(
            "more than {MAX_FETCH} blocks of {} bytes in one request",
            value::PIECE_BYTES
        )));
    }
    let mut view = match shards.served_for_read(shard) {
        Ok(here) => View::of(rows, shards.target(shard, here, 0, 0)),
        Err(refusal) => return Ok(refusal),
    };
    let mut blocks = Vec::with_capacity(asked.numbers.len());
    for &number in &asked.numbers {
        match view.block(
            &asked.key,
            Some(asked.version),
            number,
            asked.width as usize,
        ) {
            Ok(Some(block)) => blocks.push((number, block)),
            Ok(None) => return Ok(Response::StepReply(StepReply::Over)),
            Err(failure) => return failure.limit().map(Response::Invalid),
        }
    }
    Ok(Response::StepReply(StepReply::Pages(blocks)))
}

/// The answer to [`kv_wire::txn::Call::Await`]. It is a hint, and may be of an older state.
pub(crate) fn presence(
    shards: &Shards,
    rows: &Rows,
    shard: ShardId,
    key: &[u8],
) -> Result<Response, StoreError> {
    if let Some(refusal) = shards.refusal(shard) {
        return Ok(refusal);
    }
    let head = Pages(shard, shards[shard].generation()).head(rows, key)?;
    let seen = head.map(|head| (head.change, head.value.kind()));
    Ok(Response::StepReply(StepReply::Presence(
        seen.filter(|(_, kind)| *kind != Kind::String),
    )))
}

/// The version, kind and number of elements of the collection that an awaited key holds, for
/// [`kv_wire::txn::Call::Poll`]. It is a hint, and may be of an older state.
pub(crate) fn awaited_key_state(
    shards: &Shards,
    rows: &Rows,
    key: &[u8],
) -> Result<AwaitedKeyState, StoreError> {
    let shard = slot::shard(key, shards.total().max(1));
    if !shards.serves(shard) {
        return Ok(AwaitedKeyState::Elsewhere);
    }
    let head = Pages(shard, shards[shard].generation()).head(rows, key)?;
    Ok(match head.map(|head| (head.change, head.value)) {
        Some((version, value::Stored::Collection(kind, _, head))) => {
            AwaitedKeyState::Here(Some((version, kind)), kv_redis::collection::len(&head))
        }
        _ => AwaitedKeyState::Here(None, 0),
    })
}
