//! `XREAD` and `XREADGROUP`, as one try: see [`crate::blocking`].

use super::base::arguments::{Options, integer, syntax};
use super::base::context::{CommandResult, Cx, array, bulks, fail, int, integer_or, tally};
use super::base::executor::Revision;
use super::base::movable::Movable;
use super::base::operation::Level;
use super::base::row::{Command, command};
use super::base::sent::Attempt;
use super::base::signature::Wait;
use super::stream_groups::{end_dry_run, is_seen_lately, no_key_or_group, see_consumer};
use super::stream_lags::Lags;
use super::streams::{all_shown, parse_id, shown, shown_id};
use crate::collection::stream::{ALL, Entry, Group, Id, Pending, Stream};
use crate::level::{CORRECTED_STREAMS, FURTHER_OPTIONS, REWORDED_STREAM_ERRORS};
use crate::polls::is_empty_list;
use crate::{Kind, Reply, database};
use bytes::Bytes;
use std::time::Duration;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("xread", -4, "readonly blocking movablekeys", (0, 0, 0), "read stream slow blocking", "5.0.0", "stream", "Return the entries behind an id of each stream, or wait for one")
        .like("7: count,i? streams X X d|$ d; 8: streams X +")
        .movable("RO access", Movable::Streams(1)).dated().returns_elements().waits(Wait::Entries)
        .revised(Level(3), read, &[Revision::of_options(is_new, read)]),
    command("xreadgroup", -7, "write blocking movablekeys", (0, 0, 0), "write stream slow blocking", "5.0.0", "stream", "XREAD for a consumer of a group")
        .like("7: group g|h u|v count,i~ noack~ streams X >|>|d; 8: group g|h u|v count,i~ noack~ streams X >")
        .movable("RO access", Movable::Streams(4)).dated().returns_elements().waits(Wait::Entries)
        .revised(Level(3), read, &[Revision::of_options(is_new, read), Revision::corrected(read)]),
];

/// Whether a request has `CLAIM`, or the id `+`.
fn is_new(args: &[Bytes]) -> bool {
    let parsed = Reading::parse(args, true, true).or_else(|_| Reading::parse(args, false, true));
    parsed.is_ok_and(|reading| reading.claim.is_some() || reading.ids.iter().any(|id| id == "+"))
}

fn unbalanced(command: &str, symbols: &str) -> Reply {
    Reply::error(format_args!(
        "Unbalanced {command} list of streams: for each stream key an ID or {symbols} must be specified."
    ))
}

/// The arguments of both.
#[derive(Default)]
pub(crate) struct Reading<'a> {
    pub(crate) block: Option<Duration>,
    /// With the consumer.
    pub(crate) group: Option<(&'a Bytes, &'a Bytes)>,
    /// Pending entries that have been idle for so long are delivered again, milliseconds.
    pub(crate) claim: Option<u64>,
    count: u64,
    without_acks: bool,
    ids: &'a [Bytes],
}

impl Reading<'_> {
    /// `in_group`: they are the arguments of `XREADGROUP`. `is_new`: it knows `CLAIM`.
    pub(crate) fn parse(
        args: &[Bytes],
        in_group: bool,
        is_new: bool,
    ) -> CommandResult<Reading<'_>> {
        let mut options = Options { rest: args };
        let mut reading = Reading {
            count: u64::MAX,
            ..Reading::default()
        };
        loop {
            let option = options.next().unwrap_or_default();
            match (&option[..], options.rest.len()) {
                (b"block", _) => match integer_or(
                    options.value()?,
                    "timeout is not an integer or out of range",
                )? {
                    ms @ 0.. => reading.block = Some(Duration::from_millis(ms as u64)),
                    _ => return fail("timeout is negative"),
                },
                (b"count", _) => match integer(options.value()?)? {
                    count @ 1.. => reading.count = count as u64,
                    _ => reading.count = u64::MAX,
                },
                (b"group", 2..) | (b"noack", _) if !in_group => {
                    let option = option.escape_ascii().to_string().to_uppercase();
                    return fail(format!(
                        "The {option} option is only supported by XREADGROUP. You called XREAD instead."
                    ));
                }
                (b"group", 2..) => reading.group = Some((options.value()?, options.value()?)),
                (b"noack", _) => reading.without_acks = true,
                (b"claim", _) if in_group && is_new => match integer_or(
                    options.value()?,
                    "min-idle-time is not an integer or out of range",
                )? {
                    ms @ 0.. => reading.claim = Some(ms as u64),
                    _ => return fail("min-idle-time must be a positive integer"),
                },
                (b"streams", 1..) => break,
                _ => return syntax(),
            }
        }
        if options.rest.len() % 2 == 1 {
            return Err(unbalanced("XREAD", "'$'"));
        } else if in_group && reading.group.is_none() {
            return fail("Missing GROUP option for XREADGROUP");
        }
        reading.ids = &options.rest[options.rest.len() / 2..];
        Ok(reading)
    }

    /// The id behind which a stream is read. `None`: the last one that its group has delivered.
    fn start(&self, cx: &Cx, key: &Bytes, id: &Bytes) -> CommandResult<Option<Id>> {
        let has_waited = cx.attempt() == Attempt::Again;
        let is_reworded = cx.db.level() >= REWORDED_STREAM_ERRORS;
        if has_waited
            && !(is_reworded && self.group.is_some())
            && cx.kind(key)? != Some(Kind::Stream)
        {
            let gone = || Reply::Error("UNBLOCKED the stream key no longer exists".into());
            return self.group.map_or(Ok(None), |_| Err(gone()));
        }
        let stream = Stream::open(cx.db, key)?;
        match (self.group, &id[..]) {
            (Some((group, _)), _) if stream.group(group)?.is_none() => {
                Err(match has_waited && !is_reworded {
                    true => Reply::Error(
                        "NOGROUP the consumer group this client was blocked on no longer exists"
                            .into(),
                    ),
                    false => no_key_or_group(key, group, " in XREADGROUP with GROUP option"),
                })
            }
            (None, b"$") => Ok(Some(stream.totals.last)),
            (None, b"+") if cx.has_level(FURTHER_OPTIONS) => {
                Ok(Some(match stream.entries(ALL, 1, true)?.pop() {
                    Some((last, _)) => last.saturating_sub(1),
                    None => stream.totals.last,
                }))
            }
            (Some(_), b">") => Ok(None),
            (Some(_), b"$") => fail(
                "The $ ID is meaningless in the context of XREADGROUP: you want to read the \
                 history of this consumer by specifying a proper ID, or use the > ID to get new \
                 messages. The $ ID would just return an empty result set.",
            ),
            (None, b">") => fail(
                "The > ID can be specified only when calling XREADGROUP using the GROUP <group> \
                 <consumer> option.",
            ),
            _ => parse_id(id).map(Some),
        }
    }

    fn behind(&self, stream: &Stream<'_>, last: Id) -> CommandResult<Vec<Entry>> {
        last.checked_add(1).map_or(Ok(Vec::new()), |first| {
            stream.entries(first..=Id::MAX, self.count, false)
        })
    }

    /// The entries of one stream, if it has a place in the reply.
    fn read(&self, cx: &Cx, key: &Bytes, start: Option<Id>) -> CommandResult<Option<Reply>> {
        let any = |entries: Vec<Entry>| (!entries.is_empty()).then(|| all_shown(entries));
        let Some((name, consumer)) = self.group else {
            return start.map_or(Ok(None), |last| {
                self.behind(&Stream::open(cx.db, key)?, last).map(any)
            });
        };
        let mut stream = Stream::open(cx.db, key)?;
        let reply = match (start, stream.group(name)?) {
            (None, Some(group)) if self.claim.is_some() => {
                self.claim_and_deliver(cx, &mut stream, group, consumer)?
            }
            (None, Some(group)) => any(self.deliver(cx, &mut stream, group, consumer)?),
            _ => Some(self.redeliver(cx, &mut stream, name, consumer, start.unwrap_or(0))?),
        };
        if cx.attempt() == Attempt::DryRun {
            let has_entries = (reply.as_ref()).is_some_and(|entries| !is_empty_list(entries));
            return end_dry_run(cx, &stream, name, consumer, has_entries).map(|()| reply);
        }
        // A later try that finds nothing changes nothing, or waiters would wake each other forever.
        if reply.is_some() || cx.has_level(CORRECTED_STREAMS) && cx.attempt() == Attempt::First {
            let is_active = reply.is_some() && start.is_none() && !self.without_acks;
            see_consumer(cx, &mut stream, name, consumer, is_active)?;
            stream.save()?;
        }
        Ok(reply)
    }

    /// Up to `count` pending entries that `CLAIM` takes, those that have been idle for longest
    /// first.
    fn idle(
        &self,
        cx: &Cx,
        stream: &Stream<'_>,
        group: &Bytes,
        count: u64,
    ) -> CommandResult<Vec<(Pending, Entry)>> {
        let (Some(least), mut all, mut failure) = (self.claim, Vec::new(), Ok(())) else {
            return Ok(Vec::new());
        };
        stream.each_pending(group, None, ALL, false, &mut |one| {
            if cx.unix_ms().saturating_sub(one.delivered_ms) >= least {
                failure = stream
                    .entry(one.id)
                    .map(|entry| all.extend(entry.map(|entry| (one, entry))));
            }
            failure.is_ok() && (all.len() as u64) < count
        })?;
        all.sort_by_key(|(one, _)| one.delivered_ms);
        failure.map(|()| all)
    }

    /// Each entry comes with its idle time, and the number of its earlier deliveries.
    fn claim_and_deliver(
        &self,
        cx: &Cx,
        stream: &mut Stream<'_>,
        group: Group,
        consumer: &Bytes,
    ) -> CommandResult<Option<Reply>> {
        let shown = |(id, words): Entry, idle: u64, count: u64| {
            array([shown_id(id), bulks(words), int(idle), int(count)])
        };
        let (mut replies, now) = (Vec::new(), cx.unix_ms());
        for (old, entry) in self.idle(cx, stream, &group.name, self.count)? {
            replies.push(shown(
                entry,
                now.saturating_sub(old.delivered_ms),
                old.deliveries,
            ));
            let (deliveries, consumer) = (
                old.deliveries.saturating_add(1).min(i64::MAX as u64),
                consumer.clone(),
            );
            stream.put_pending(
                &group.name,
                &Pending {
                    id: old.id,
                    delivered_ms: now,
                    deliveries,
                    consumer,
                },
            )?;
        }
        let rest = Reading {
            count: self.count - replies.len() as u64,
            ..*self
        };
        replies.extend(
            rest.deliver(cx, stream, group, consumer)?
                .into_iter()
                .map(|entry| shown(entry, 0, 0)),
        );
        Ok((!replies.is_empty()).then_some(Reply::Array(replies)))
    }

    fn deliver(
        &self,
        cx: &Cx,
        stream: &mut Stream<'_>,
        mut group: Group,
        consumer: &Bytes,
    ) -> CommandResult<Vec<Entry>> {
        let (entries, first) = (self.behind(stream, group.last)?, stream.first()?);
        for &(id, _) in &entries {
            let is_corrected = cx.has_level(CORRECTED_STREAMS);
            let lags = Lags {
                stream,
                first,
                is_corrected,
            };
            (group.read, group.last) = (lags.read_with(&group, id), id);
            if !self.without_acks {
                let (delivered_ms, consumer) = (cx.unix_ms(), consumer.clone());
                stream.put_pending(
                    &group.name,
                    &Pending {
                        id,
                        delivered_ms,
                        deliveries: 1,
                        consumer,
                    },
                )?;
            }
        }
        stream.put_group(&group).map(|()| entries)
    }

    /// The pending entries of a consumer behind an id.
    fn redeliver(
        &self,
        cx: &Cx,
        stream: &mut Stream<'_>,
        group: &Bytes,
        consumer: &Bytes,
        last: Id,
    ) -> CommandResult<Reply> {
        let (ids, mut replies) = (last.saturating_add(1)..=Id::MAX, Vec::new());
        for mut pending in stream.pending_list(group, Some(consumer), ids, self.count)? {
            let entry = stream.entry(pending.id)?;
            if entry.is_some() {
                (pending.delivered_ms, pending.deliveries) =
                    (cx.unix_ms(), pending.deliveries.wrapping_add(1));
                stream.put_pending(group, &pending)?;
            }
            replies
                .push(entry.map_or_else(|| array([shown_id(pending.id), Reply::NullArray]), shown));
        }
        Ok(Reply::Array(replies))
    }
}

fn read(cx: &Cx) -> CommandResult<Reply> {
    let reading = Reading::parse(cx.args, cx.signature.writes, cx.has_level(FURTHER_OPTIONS));
    let reading = reading.map_err(|error| match cx.signature.writes {
        _ if cx.db.level() < REWORDED_STREAM_ERRORS || error != unbalanced("XREAD", "'$'") => error,
        true => unbalanced("'xreadgroup'", "'>'"),
        false => unbalanced("'xread'", "'$'"),
    })?;
    let keys = cx.movable_keys();
    let starts = keys
        .iter()
        .zip(reading.ids)
        .map(|(key, id)| reading.start(cx, key, id));
    let (starts, mut found) = (starts.collect::<CommandResult<Vec<_>>>()?, Vec::new());
    if matches!(cx.attempt(), Attempt::Probe | Attempt::FirstProbe) {
        let Some((group, consumer)) = reading.group else {
            return Ok(array(starts.into_iter().flatten().map(shown_id)));
        };
        let has_any = |(key, start): (_, Option<Id>)| {
            let stream = Stream::open(cx.db, key)?;
            let last = stream.group(group)?.map_or(0, |group| group.last);
            Ok(start.is_some()
                || cx.attempt() == Attempt::FirstProbe
                    && !is_seen_lately(cx, &stream, group, consumer)?
                || stream.positions(last..=last)?.end < stream.len()
                || !reading.idle(cx, &stream, group, 1)?.is_empty())
        };
        return tally(keys.iter().zip(starts), has_any).map(int);
    }
    for (key, start) in keys.iter().zip(starts) {
        found.extend(
            reading
                .read(cx, key, start)?
                .map(|entries| (database::shown(key), entries)),
        );
    }
    Ok(match found.is_empty() {
        true => Reply::NullArray,
        false if cx.is_v3() => Reply::Map(found),
        false => array(
            found
                .into_iter()
                .map(|(key, entries)| array([key, entries])),
        ),
    })
}
