//! The pending entries of a group: they are listed, acknowledged, or claimed by another consumer.

use super::base::arguments::{Options, integer, syntax};
use super::base::context::{
    CommandResult, Cx, array, at_least, bulks, fail, int, integer_or, is, tally,
};
use super::base::executor::Revision;
use super::base::operation::Level;
use super::base::row::{Command, command};
use super::base::sent::Attempt;
use super::stream_groups::{counted_consumers, end_dry_run, no_key_or_group, see_consumer, text};
use super::streams::{bound, interval, open, parse_id, shown, shown_id};
use crate::Reply;
use crate::collection::stream::{ALL, Group, Id, Pending, Stream};
use crate::level::{CORRECTED_STREAMS, COUNTED_CONSUMERS};

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("xack", -4, "write fast", (1, 1, 1), "write stream fast", "5.0.0", "stream", "Acknowledge pending entries")
        .like("78: X g|h d+")
        .using(&["RW update"]).dated().executed(Level(3), acknowledge),
    command("xautoclaim", -6, "write fast", (1, 1, 1), "write stream fast", "6.2.0", "stream", "Take over pending entries that are idle, in steps")
        .like("78: X g|h u|v 0 -|d count,i~ justid~")
        .using(&["RW delete"]).tips("nondeterministic_output").dated().returns_elements()
        .revised(Level(3), claim_idle, &[Revision::corrected(claim_idle)]),
    command("xclaim", -6, "write fast", (1, 1, 1), "write stream fast", "5.0.0", "stream", "Take over some pending entries")
        .like("78: X g|h u|v 0 d force~ justid~")
        .using(&["RW update"]).tips("nondeterministic_output").dated().returns_elements()
        .revised(Level(3), claim, &[Revision::corrected(claim)]),
    command("xpending", -3, "readonly", (1, 1, 1), "read stream slow", "5.0.0", "stream", "Describe the pending entries of a group")
        .like("78: X g|h; ~: X g|h - + 10 u?")
        .using(&["RO access"]).tips("nondeterministic_output").dated().revised(Level(3), pending, &[counted_consumers(pending)]),
];

/// `XAUTOCLAIM` looks at this many pending entries for each that it is to claim.
const ATTEMPTS: u64 = 10;

fn with_group<'a>(cx: &Cx<'a>) -> CommandResult<(Stream<'a>, Group)> {
    let stream = open(cx)?;
    let group = stream.group(&cx.args[1])?;
    Ok((
        stream,
        group.ok_or_else(|| no_key_or_group(&cx.args[0], &cx.args[1], ""))?,
    ))
}

fn idle(cx: &Cx, pending: &Pending) -> i64 {
    cx.unix_ms().saturating_sub(pending.delivered_ms) as i64
}

fn acknowledge(cx: &Cx) -> CommandResult<Reply> {
    let (mut stream, group) = (open(cx)?, &cx.args[1]);
    let ids = if stream.group(group)?.is_some() {
        &cx.args[2..]
    } else {
        &[]
    };
    let count = match stream.stored.takes_in_bulk(ids.len() as u64) {
        true => {
            let ids = ids.iter().map(parse_id);
            stream.acknowledge_all(group, ids.collect::<CommandResult<_>>()?)?
        }
        false => tally(ids, |id| stream.acknowledge(group, parse_id(id)?))?,
    };
    if count > 0 {
        stream.save()?;
    }
    Ok(int(count))
}

fn pending(cx: &Cx) -> CommandResult<Reply> {
    let (least_idle, rest) = match &cx.args[2..] {
        [] => return summary(cx),
        rest if !(3..=6).contains(&rest.len()) => return syntax(),
        [option, ms, rest @ ..] if is(option, "idle") => (integer(ms)?, rest),
        rest => (0, rest),
    };
    let [start, end, count, consumer @ ..] = rest else {
        return syntax();
    };
    let (count, ids) = (integer(count)?.max(0) as usize, interval(start, end)?);
    let ((stream, group), mut found) = (with_group(cx)?, Vec::new());
    stream.each_pending(&group.name, consumer.first(), ids, false, &mut |one| {
        let idle = idle(cx, &one);
        if idle >= least_idle && found.len() < count {
            found.push(array([
                shown_id(one.id),
                Reply::Bulk(one.consumer),
                Reply::Integer(idle),
                int(one.deliveries),
            ]));
        }
        found.len() < count
    })?;
    Ok(Reply::Array(found))
}

fn summary(cx: &Cx) -> CommandResult<Reply> {
    let ((stream, Group { name, .. }), mut owners) = (with_group(cx)?, Vec::new());
    let end = |reverse| {
        let mut end = Reply::Null;
        stream
            .each_pending(&name, None, ALL, reverse, &mut |one| {
                end = shown_id(one.id);
                false
            })
            .map(|()| end)
    };
    let counts = match cx.has_level(COUNTED_CONSUMERS) {
        true => stream.owners(&name)?,
        false => {
            let count =
                |(consumer, _)| Ok((stream.pending_count(&name, Some(&consumer))?, consumer));
            let all = stream.consumers(&name)?.into_iter().map(count);
            all.collect::<CommandResult<_>>()?
        }
    };
    for (count, consumer) in counts.into_iter().filter(|(count, _)| *count > 0) {
        owners.push(bulks([consumer, count.to_string().into()]));
    }
    let owners = if owners.is_empty() {
        Reply::NullArray
    } else {
        Reply::Array(owners)
    };
    Ok(array([
        int(stream.pending_count(&name, None)?),
        end(false)?,
        end(true)?,
        owners,
    ]))
}

/// What both commands that claim do with each entry, and what has come of it.
#[derive(Default)]
struct Claims {
    least_idle: i64,
    delivered_ms: Option<i64>,
    deliveries: Option<u64>,
    forces: bool,
    only_ids: bool,
    claimed: Vec<Reply>,
    /// Pending entries that the stream does not have any more.
    dropped: Vec<Reply>,
}

impl Claims {
    fn new(cx: &Cx) -> CommandResult<Claims> {
        let error = format!(
            "Invalid min-idle-time argument for {}",
            cx.name().to_uppercase()
        );
        Ok(Claims {
            least_idle: integer_or(&cx.args[3], &error)?,
            ..Claims::default()
        })
    }

    fn claim(&mut self, cx: &Cx, stream: &mut Stream<'_>, id: Id) -> CommandResult<()> {
        let (group, now) = (&cx.args[1], cx.unix_ms());
        let Some(entry) = stream.entry(id)? else {
            self.dropped
                .extend(stream.acknowledge(group, id)?.then(|| shown_id(id)));
            return Ok(());
        };
        let before = match stream.pending(group, id)? {
            Some(pending) if idle(cx, &pending) >= self.least_idle => pending.deliveries,
            None if self.forces => 1,
            _ => return Ok(()),
        };
        let pending = Pending {
            id,
            delivered_ms: self.delivered_ms.map_or(now, |ms| now.min(ms as u64)),
            deliveries: self
                .deliveries
                .unwrap_or(before.wrapping_add((!self.only_ids).into())),
            consumer: cx.args[2].clone(),
        };
        self.claimed.push(if self.only_ids {
            shown_id(id)
        } else {
            shown(entry)
        });
        stream.put_pending(group, &pending)
    }

    fn save(&self, cx: &Cx, mut stream: Stream<'_>, has_changed: bool) -> CommandResult<()> {
        let is_active = !self.claimed.is_empty();
        if cx.attempt() == Attempt::DryRun {
            let has_changed = has_changed || is_active || !self.dropped.is_empty();
            return end_dry_run(cx, &stream, &cx.args[1], &cx.args[2], has_changed);
        }
        if is_active || cx.has_level(CORRECTED_STREAMS) {
            see_consumer(cx, &mut stream, &cx.args[1], &cx.args[2], is_active)?;
        } else if self.dropped.is_empty() && !has_changed {
            return Ok(());
        }
        stream.save()
    }
}

fn claim(cx: &Cx) -> CommandResult<Reply> {
    let ((mut stream, mut group), mut claims) = (with_group(cx)?, Claims::new(cx)?);
    let ids: Vec<Id> = cx.args[4..]
        .iter()
        .map_while(|id| parse_id(id).ok())
        .collect();
    let (mut options, mut last) = (
        Options {
            rest: &cx.args[4 + ids.len()..],
        },
        0,
    );
    while let (Some(word), Some(option)) = (options.rest.first(), options.next()) {
        let has_value = !options.rest.is_empty();
        let mut number = |name| {
            integer_or(
                options.value()?,
                &format!("Invalid {name} option argument for XCLAIM"),
            )
        };
        match &option[..] {
            b"force" => claims.forces = true,
            b"justid" => claims.only_ids = true,
            b"idle" if has_value => {
                claims.delivered_ms = Some((cx.unix_ms() as i64).wrapping_sub(number("IDLE")?))
            }
            b"time" if has_value => claims.delivered_ms = Some(number("TIME")?),
            b"retrycount" if has_value => claims.deliveries = number("RETRYCOUNT")?.try_into().ok(),
            b"lastid" if has_value => last = parse_id(options.value()?)?,
            _ => return fail(format!("Unrecognized XCLAIM option '{}'", text(word))),
        }
    }
    let advances = last > group.last;
    if advances {
        group.last = last;
        stream.put_group(&group)?;
    }
    ids.into_iter()
        .try_for_each(|id| claims.claim(cx, &mut stream, id))?;
    claims
        .save(cx, stream, advances)
        .map(|()| Reply::Array(claims.claimed))
}

fn claim_idle(cx: &Cx) -> CommandResult<Reply> {
    let (mut claims, start) = (Claims::new(cx)?, bound(&cx.args[4], false)?);
    let (mut options, mut count) = (
        Options {
            rest: &cx.args[5..],
        },
        100,
    );
    while let Some(option) = options.next() {
        match &option[..] {
            b"count" => match at_least(1, options.value()?, "COUNT must be > 0")? {
                given if given < 1 << 59 => count = given,
                _ => return fail("COUNT must be > 0"),
            },
            b"justid" => claims.only_ids = true,
            _ => return syntax(),
        }
    }
    let ((mut stream, group), mut next) = (with_group(cx)?, 0);
    let candidates =
        stream.pending_list(&group.name, None, start..=Id::MAX, ATTEMPTS * count + 1)?;
    for (tried, Pending { id, .. }) in (0..).zip(candidates) {
        if tried == ATTEMPTS * count
            || (claims.claimed.len() + claims.dropped.len()) as u64 == count
        {
            next = id;
            break;
        }
        claims.claim(cx, &mut stream, id)?;
    }
    claims.save(cx, stream, false)?;
    Ok(array([
        shown_id(next),
        Reply::Array(claims.claimed),
        Reply::Array(claims.dropped),
    ]))
}
