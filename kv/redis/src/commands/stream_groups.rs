//! `XGROUP` and `XINFO`.

use super::base::action::Local;
use super::base::arguments::{Options, integer};
use super::base::context::{CommandResult, Cx, array, each, fail, int, is};
use super::base::executor::{Function, Revision};
use super::base::operation::Level;
use super::base::row::{Command, command};
use super::stream_lags::Lags;
use super::streams::{NODE, all_shown, bound, open, parse_id, shown, shown_id};
use crate::collection::stream::{ALL, Group, Pending, Presence, Stream};
use crate::level::{CORRECTED_STREAMS, COUNTED_CONSUMERS};
use crate::polls::SEEN_LATELY;
use crate::{Reply, database};
use bytes::Bytes;
use std::time::Duration;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("xgroup", -2, "", (0, 0, 0), "slow", "5.0.0", "stream", "Change the groups of a stream")
        .container(XGROUP),
    command("xinfo", -2, "", (0, 0, 0), "slow", "5.0.0", "stream", "Describe a stream")
        .container(XINFO),
];

#[rustfmt::skip]
const XGROUP: &[Command] = &[
    command("xgroup|create", -5, "write denyoom", (2, 2, 1), "write stream slow", "5.0.0", "stream", "Add a group")
        .like("78: X g|h d|$ mkstream?; X g 0 mkstream")
        .using(&["RW insert"]).dated().executed(Level(3), |cx| place(cx, true)),
    command("xgroup|createconsumer", 5, "write denyoom", (2, 2, 1), "write stream slow", "6.2.0", "stream", "Add a consumer to a group")
        .like("8: X g|h u|v")
        .using(&["RW insert"]).dated().revised(Level(3), add_consumer, &[Revision::corrected(add_consumer)]),
    command("xgroup|delconsumer", 5, "write", (2, 2, 1), "write stream slow", "5.0.0", "stream", "Remove a consumer with its pending entries")
        .like("78: X g|h u|v")
        .using(&["RW delete"]).dated().executed(Level(3), remove_consumer),
    command("xgroup|destroy", 4, "write", (2, 2, 1), "write stream slow", "5.0.0", "stream", "Remove a group")
        .like("7: X h")
        .using(&["RW delete"]).dated().executed(Level(3), destroy),
    command("xgroup|help", 2, "loading stale", (0, 0, 0), "stream slow", "5.0.0", "stream", "List the subcommands")
        .local(Local::Help),
    command("xgroup|setid", -5, "write", (2, 2, 1), "write stream slow", "5.0.0", "stream", "Set the id behind which a group reads")
        .like("78: X g|h d|$")
        .using(&["RW update"]).dated().executed(Level(3), |cx| place(cx, false)),
];

#[rustfmt::skip]
const XINFO: &[Command] = &[
    command("xinfo|consumers", 4, "readonly", (2, 2, 1), "read stream slow", "5.0.0", "stream", "Describe the consumers of a group")
        .like("~: X g|h")
        .using(&["RO access"]).tips("nondeterministic_output").dated().revised(Level(3), consumers, &[Revision::corrected(consumers)]),
    command("xinfo|groups", 3, "readonly", (2, 2, 1), "read stream slow", "5.0.0", "stream", "Describe the groups")
        .like("8: X; 8: X")
        .using(&["RO access"]).dated().revised(Level(3), groups, &[Revision::corrected(groups), counted_consumers(groups)]),
    command("xinfo|help", 2, "loading stale", (0, 0, 0), "stream slow", "5.0.0", "stream", "List the subcommands")
        .local(Local::Help),
    command("xinfo|stream", -3, "readonly", (2, 2, 1), "read stream slow", "5.0.0", "stream", "Describe the stream")
        .like("~: X full?")
        .using(&["RO access"]).dated().revised(Level(3), describe, &[Revision::corrected(describe)]),
];

const NEEDS_KEY: &str = "The XGROUP subcommand requires the key to exist. Note that for CREATE you \
                         may want to use the MKSTREAM option to create an empty stream \
                         automatically.";
const NO_KEY: &str = "no such key";

/// The beginning of a name, for an error.
pub(super) fn text(name: &[u8]) -> String {
    let name = database::name(name);
    String::from_utf8_lossy(&name[..name.len().min(256)]).into_owned()
}

pub(super) fn no_key_or_group(key: &[u8], group: &[u8], more: &str) -> Reply {
    Reply::Error(format!(
        "NOGROUP No such key '{}' or consumer group '{}'{more}",
        text(key),
        text(group)
    ))
}

fn wrong_options<T>(cx: &Cx) -> CommandResult<T> {
    let (name, word) = cx.name().split_once('|').unwrap_or_default();
    fail(format!(
        "unknown subcommand or wrong number of arguments for '{word}'. Try {} HELP.",
        name.to_uppercase()
    ))
}

fn existing<'a>(cx: &Cx<'a>, error: &str) -> CommandResult<Stream<'a>> {
    Some(open(cx)?)
        .filter(|stream| stream.stored.exists())
        .ok_or_else(|| Reply::error(error))
}

/// The same, if it has the group in the second argument.
fn with_group<'a>(cx: &Cx<'a>, error: &str) -> CommandResult<Stream<'a>> {
    let stream = existing(cx, error)?;
    if stream.group(&cx.args[1])?.is_none() {
        let (key, group) = (text(&cx.args[0]), text(&cx.args[1]));
        return Err(Reply::Error(format!(
            "NOGROUP No such consumer group '{group}' for key name '{key}'"
        )));
    }
    Ok(stream)
}

/// Notes that a consumer was seen now. It may be new. `is_active`: it has got a pending entry.
pub(super) fn see_consumer(
    cx: &Cx,
    stream: &mut Stream<'_>,
    group: &Bytes,
    consumer: &Bytes,
    is_active: bool,
) -> CommandResult<()> {
    let (before, seen_ms) = (stream.presence(group, consumer)?, cx.unix_ms());
    if before.is_none() {
        stream.stored.notify("xgroup-createconsumer");
    }
    if !cx.has_level(CORRECTED_STREAMS) {
        return stream.put_consumer(group, consumer, seen_ms);
    }
    let active_ms = is_active
        .then_some(seen_ms)
        .or(before.and_then(|of| of.active_ms));
    stream.put_presence(group, consumer, Presence { seen_ms, active_ms })
}

/// Whether a consumer exists, and was noted as seen within [`SEEN_LATELY`].
pub(super) fn is_seen_lately(
    cx: &Cx,
    stream: &Stream<'_>,
    group: &Bytes,
    consumer: &Bytes,
) -> CommandResult<bool> {
    let age = |of: Presence| Duration::from_millis(cx.unix_ms().saturating_sub(of.seen_ms));
    let presence = stream.presence(group, consumer)?;
    Ok(presence.is_some_and(|presence| age(presence) <= SEEN_LATELY))
}

/// Ends a [dry run](crate::polls) at one stream, in place of saving that. It fails if the poll has
/// changed the stream, or has to note that its consumer was seen.
pub(super) fn end_dry_run(
    cx: &Cx,
    stream: &Stream<'_>,
    group: &Bytes,
    consumer: &Bytes,
    has_changed: bool,
) -> CommandResult<()> {
    match !has_changed && is_seen_lately(cx, stream, group, consumer)? {
        true => Ok(()),
        false => fail("the poll needs a write"),
    }
}

/// A field about a consumer's last pending entry, from level 5 on. It is -1 if there was none.
fn activity(
    cx: &Cx,
    stream: &Stream<'_>,
    group: &Bytes,
    consumer: &Bytes,
    name: &'static str,
    shown: &dyn Fn(u64) -> u64,
) -> CommandResult<Option<(&'static str, Reply)>> {
    if !cx.has_level(CORRECTED_STREAMS) {
        return Ok(None);
    }
    let active_ms = stream
        .presence(group, consumer)?
        .and_then(|of| of.active_ms);
    Ok(Some((
        name,
        active_ms.map(shown).map_or(Reply::Integer(-1), int),
    )))
}

/// `CREATE` and `SETID`.
fn place(cx: &Cx, creates: bool) -> CommandResult<Reply> {
    let (mut options, mut makes_stream, mut read) = (
        Options {
            rest: &cx.args[3..],
        },
        false,
        None,
    );
    while let Some(option) = options.next() {
        match &option[..] {
            b"mkstream" if creates => makes_stream = true,
            b"entriesread" if !options.rest.is_empty() => match integer(options.value()?)? {
                ..-1 => return fail("value for ENTRIESREAD must be positive or -1"),
                given => read = given.try_into().ok(),
            },
            _ => return wrong_options(cx),
        }
    }
    let mut stream = match creates {
        true if makes_stream => open(cx)?,
        true => existing(cx, NEEDS_KEY)?,
        false => with_group(cx, NEEDS_KEY)?,
    };
    let last = match &cx.args[2][..] {
        b"$" => stream.totals.last,
        end @ (b"-" | b"+") if !creates => bound(end, false)?,
        _ => parse_id(&cx.args[2])?,
    };
    let name = cx.args[1].clone();
    if creates && stream.group(&name)?.is_some() {
        return Err(Reply::Error(
            "BUSYGROUP Consumer Group name already exists".into(),
        ));
    }
    stream.put_group(&Group { name, last, read })?;
    stream
        .save_as(if creates {
            "xgroup-create"
        } else {
            "xgroup-setid"
        })
        .map(|()| Reply::ok())
}

fn destroy(cx: &Cx) -> CommandResult<Reply> {
    let mut stream = existing(cx, NEEDS_KEY)?;
    let exists = stream.group(&cx.args[1])?.is_some();
    if exists {
        stream.remove_group(&cx.args[1])?;
        stream.save_as("xgroup-destroy")?;
    }
    Ok(int(exists))
}

fn add_consumer(cx: &Cx) -> CommandResult<Reply> {
    let mut stream = with_group(cx, NEEDS_KEY)?;
    let is_new = !stream.has_consumer(&cx.args[1], &cx.args[2])?;
    if is_new {
        see_consumer(cx, &mut stream, &cx.args[1], &cx.args[2], false)?;
        stream.save()?;
    }
    Ok(int(is_new))
}

fn remove_consumer(cx: &Cx) -> CommandResult<Reply> {
    let mut stream = with_group(cx, NEEDS_KEY)?;
    if !stream.has_consumer(&cx.args[1], &cx.args[2])? {
        return Ok(Reply::Integer(0));
    }
    let pending = stream.remove_consumer(&cx.args[1], &cx.args[2])?;
    stream
        .save_as("xgroup-delconsumer")
        .map(|()| Reply::count(pending))
}

fn map(fields: impl IntoIterator<Item = (&'static str, Reply)>) -> Reply {
    Reply::Map(
        fields
            .into_iter()
            .map(|(name, value)| (Reply::bulk(name), value))
            .collect(),
    )
}

fn consumers(cx: &Cx) -> CommandResult<Reply> {
    let (stream, group) = (with_group(cx, NO_KEY)?, &cx.args[1]);
    each(stream.consumers(group)?, |(name, seen_ms)| {
        let pending = int(stream.pending_count(group, Some(&name))?);
        let since = |ms| cx.unix_ms().saturating_sub(ms);
        let inactive = activity(cx, &stream, group, &name, "inactive", &since)?;
        let fields = [
            ("name", Reply::Bulk(name)),
            ("pending", pending),
            ("idle", int(since(seen_ms))),
        ];
        Ok(map(fields.into_iter().chain(inactive)))
    })
}

/// How far a group has read.
fn progress(
    cx: &Cx,
    stream: &Stream<'_>,
    group: &Group,
) -> CommandResult<[(&'static str, Reply); 3]> {
    let (first, is_corrected) = (stream.first()?, cx.has_level(CORRECTED_STREAMS));
    let lag = Lags {
        stream,
        first,
        is_corrected,
    }
    .lag(group);
    Ok([
        ("last-delivered-id", shown_id(group.last)),
        ("entries-read", group.read.map_or(Reply::Null, int)),
        ("lag", lag.map_or(Reply::Null, int)),
    ])
}

/// The revision of a command that skips consumers. A logged result can depend on the lower work.
pub(super) const fn counted_consumers(run: Function) -> Revision {
    Revision {
        level: Level(COUNTED_CONSUMERS),
        ..Revision::corrected(run)
    }
}

fn groups(cx: &Cx) -> CommandResult<Reply> {
    let stream = existing(cx, NO_KEY)?;
    each(stream.groups()?, |group| {
        let consumers = match cx.has_level(COUNTED_CONSUMERS) {
            true => stream.consumer_count(&group.name)?,
            false => stream.consumers(&group.name)?.len() as u64,
        };
        let sizes = [
            ("name", Reply::Bulk(group.name.clone())),
            ("consumers", int(consumers)),
            ("pending", int(stream.pending_count(&group.name, None)?)),
        ];
        Ok(map(sizes.into_iter().chain(progress(cx, &stream, &group)?)))
    })
}

/// A group with up to `count` of its pending entries, and as many of each consumer.
fn in_full(cx: &Cx, stream: &Stream<'_>, group: &Group, count: u64) -> CommandResult<Reply> {
    let pending = |consumer: Option<&Bytes>| -> CommandResult<_> {
        let shown = |one: Pending| {
            let owner = consumer.is_none().then_some(Reply::Bulk(one.consumer));
            array(
                [shown_id(one.id)]
                    .into_iter()
                    .chain(owner)
                    .chain([one.delivered_ms, one.deliveries].map(int)),
            )
        };
        let list = stream.pending_list(&group.name, consumer, ALL, count)?;
        Ok([
            (
                "pel-count",
                int(stream.pending_count(&group.name, consumer)?),
            ),
            ("pending", array(list.into_iter().map(shown))),
        ])
    };
    let consumers = each(stream.consumers(&group.name)?, |(name, seen_ms)| {
        let own = [
            ("name", Reply::Bulk(name.clone())),
            ("seen-time", int(seen_ms)),
        ];
        let active = activity(cx, stream, &group.name, &name, "active-time", &|ms| ms)?;
        Ok(map(own
            .into_iter()
            .chain(active)
            .chain(pending(Some(&name))?)))
    })?;
    let name = [("name", Reply::Bulk(group.name.clone()))].into_iter();
    Ok(map(name
        .chain(progress(cx, stream, group)?)
        .chain(pending(None)?)
        .chain([("consumers", consumers)])))
}

fn describe(cx: &Cx) -> CommandResult<Reply> {
    let stream = existing(cx, NO_KEY)?;
    let count = match &cx.args[1..] {
        [] => None,
        [full] if is(full, "full") => Some(10),
        [full, option, count] if is(full, "full") && is(option, "count") => {
            Some(match integer(count)? {
                0 => u64::MAX,
                count => count.try_into().unwrap_or(10),
            })
        }
        _ => return wrong_options(cx),
    };
    let (nodes, groups) = (stream.len().div_ceil(NODE), stream.groups()?);
    let mut fields = vec![
        ("length", int(stream.len())),
        ("radix-tree-keys", int(nodes)),
        ("radix-tree-nodes", int(nodes + 1)),
        ("last-generated-id", shown_id(stream.totals.last)),
        ("max-deleted-entry-id", shown_id(stream.totals.deleted)),
        ("entries-added", int(stream.totals.added)),
        ("recorded-first-entry-id", shown_id(stream.first()?)),
    ];
    let end = |reverse| {
        stream
            .entries(ALL, 1, reverse)
            .map(|mut one| one.pop().map_or(Reply::Null, shown))
    };
    match count {
        None => fields.extend([
            ("groups", Reply::count(groups.len())),
            ("first-entry", end(false)?),
            ("last-entry", end(true)?),
        ]),
        Some(count) => fields.extend([
            ("entries", all_shown(stream.entries(ALL, count, false)?)),
            (
                "groups",
                each(&groups, |group| in_full(cx, &stream, group, count))?,
            ),
        ]),
    }
    Ok(map(fields))
}

#[cfg(test)]
mod tests {
    use crate::memory::Memory;
    use crate::testing::{check, check_corrected, run_words};

    #[test]
    fn a_read_that_finds_nothing_shows_that_its_consumer_lives() {
        let db = &mut Memory::default();
        db.unix_ms = 100;
        check(
            db,
            "xadd x 1 a b => 1-0; xgroup create x g 0 => OK; xreadgroup group g old streams x > => [[x [[1-0 [a b]]]]]",
        );
        db.unix_ms = 130;
        check_corrected(
            db,
            "xreadgroup group g old streams x > => nil; xautoclaim x g new 999 0 => [0-0 [] []]",
        );
        db.unix_ms = 135;
        check_corrected(
            db,
            "xinfo consumers x g => [[name new pending 0 idle 5 inactive -1] [name old pending 1 idle 5 inactive 35]]",
        );
        check(
            db,
            "xinfo consumers x g => [[name new pending 0 idle 5] [name old pending 1 idle 5]]",
        );
    }

    #[test]
    fn consumers_are_counted_and_listed_alike_at_every_level() {
        let db = &mut Memory::default();
        check(
            db,
            "xgroup create x g 0 mkstream => OK; xgroup create x h 0 => OK",
        );
        for (id, consumer) in ["b", "idle", "aa", "b"].iter().enumerate() {
            let id = id + 1;
            let read =
                format!("xreadgroup group g {consumer} streams x > => [[x [[{id}-0 [f v]]]]]");
            check(db, &format!("xadd x {id} f v => {id}-0; {read}"));
        }
        let lines = "xpending x g => [3 1-0 4-0 [[aa 1] [b 2]]]; xinfo groups x => \
            [[name g consumers 3 pending 3 last-delivered-id 4-0 entries-read 4 lag 0] \
            [name h consumers 0 pending 0 last-delivered-id 0-0 entries-read nil lag 4]]";
        check(db, &format!("xack x g 2 => 1; {lines}"));
        check_corrected(db, lines);
    }

    #[test]
    fn a_restored_consumer_that_was_never_active_stays_so() {
        let of_redis_8_8 =
            b"\x1b\x01\x10\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x00\x1d\x1d\
            \x00\x00\x00\x0a\x00\x01\x01\x00\x01\x01\x01\x81a\x02\x00\x01\x02\x01\x00\x01\x00\
            \x01\x81b\x02\x04\x01\xff\x01\x01\x00\x01\x00\x00\x00\x01\x01\x01g\x00\x00\x81\xff\
            \xff\xff\xff\xff\xff\xff\xff\x00\x01\x01cZ\x0b\x03\xd9\xa2\x01\x00\x00\xff\xff\xff\
            \xff\xff\xff\xff\xff\x00\x00\x40d\x40d\x00\x00\x00\x0e\x00\x5d\xf4\x21\xe8\x29mo\x3c";
        let (db, request) = (
            &mut Memory::default(),
            [&b"restore"[..], b"x", b"0", of_redis_8_8],
        );
        assert_eq!(run_words(db, &request.map(Into::into)), crate::Reply::ok());
        check_corrected(
            db,
            "xinfo consumers x g => [[name c pending 0 idle 0 inactive -1]]",
        );
    }

    #[test]
    fn the_lag_of_a_group_is_right_after_a_trim() {
        let db = &mut Memory::default();
        check(
            db,
            "xadd x 1 a b => 1-0; xadd x 2 a b => 2-0; xadd x 3 a b => 3-0; xadd x 4 a b => 4-0",
        );
        check(
            db,
            "xgroup create x g 1 entriesread 1 => OK; xtrim x maxlen 1 => 3",
        );
        let group =
            "xinfo groups x => [[name g consumers 0 pending 0 last-delivered-id 1-0 entries-read 1";
        check(db, &format!("{group} lag 3]]"));
        check_corrected(db, &format!("{group} lag 1]]"));
    }

    #[test]
    fn only_force_sets_the_last_id_below_a_deleted_one() {
        let db = &mut Memory::default();
        check(
            db,
            "xadd x 9 a b => 9-0; xdel x 9 => 1; xsetid x 1 => ERR; xsetid x 1 force => OK; xadd x 2 a b => 2-0",
        );
    }
}
