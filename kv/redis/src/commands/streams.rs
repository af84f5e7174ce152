//! The entries of streams.

use super::base::arguments::{Options, integer, syntax, wrong_number};
use super::base::context::{CommandResult, Cx, array, bulks, fail, int, is, tally};
use super::base::executor::Revision;
use super::base::operation::Level;
use super::base::row::{Command, command};
use crate::Reply;
use crate::collection::stream::{ALL, Entry, Group, Id, Stream, id, id_text};
use crate::level::{CORRECTED_STREAMS, FURTHER_OPTIONS};
use bytes::Bytes;
use std::ops::RangeInclusive;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("xadd", -5, "write denyoom fast", (1, 1, 1), "write stream fast", "5.0.0", "stream", "Append an entry")
        .like("7: X nomkstream? maxlen,300|minid,d? 5-*|d m,m; 7: X 5-* m,m+; 78: X 5-* m,m; 78: X 5-* m,m; 8: X keepref|delref|acked? maxlen,i|minid,d 5-* m,m")
        .using(&["RW update"]).tips("nondeterministic_output").dated()
        .revised(Level(3), add, &[Revision::of_options(names_references, add)]),
    command("xdel", -3, "write fast", (1, 1, 1), "write stream fast", "5.0.0", "stream", "Remove entries")
        .like("78: X d")
        .using(&["RW delete"]).dated().executed(Level(3), delete),
    command("xlen", 2, "readonly fast", (1, 1, 1), "read stream fast", "5.0.0", "stream", "Count the entries")
        .like("78: X")
        .using(&["RO"]).dated().returns_a_number().executed(Level(3), |cx| Ok(int(open(cx)?.len()))),
    command("xrange", -4, "readonly", (1, 1, 1), "read stream slow", "5.0.0", "stream", "Return the entries between two ids")
        .like("7: X -|d +|d count,i?; 8: X - +")
        .using(&["RO access"]).dated().executed(Level(3), |cx| range(cx, false)),
    command("xrevrange", -4, "readonly", (1, 1, 1), "read stream slow", "5.0.0", "stream", "XRANGE from the last")
        .like("7: X +|d -|d count,i?")
        .using(&["RO access"]).dated().executed(Level(3), |cx| range(cx, true)),
    command("xsetid", -3, "write denyoom fast", (1, 1, 1), "write stream fast", "5.0.0", "stream", "Set the last id of a stream")
        .like("X d|5-99 entriesadded,i?")
        .using(&["RW update"]).dated().revised(Level(3), set_id, &[Revision {
            level: Level(5),
            needed_by: is_forced,
            corrects: false,
            run: set_id,
        }]),
    command("xtrim", -4, "write", (1, 1, 1), "write stream slow", "5.0.0", "stream", "Remove the oldest entries")
        .like("7: X maxlen,i|minid,d; 8: X maxlen,i|minid,d keepref|delref|acked~")
        .using(&["RW delete"]).tips("nondeterministic_output").dated()
        .revised(Level(3), trim, &[Revision::of_options(names_references, trim)]),
];

/// Trimming with `~` removes a multiple of this, as Redis does with nodes of its default size.
pub(super) const NODE: u64 = 100;
/// Without a `LIMIT` it removes about so many bytes at most.
const ROUGH_BYTES: u64 = 8 << 20;

pub(super) fn open<'a>(cx: &Cx<'a>) -> CommandResult<Stream<'a>> {
    Stream::open(cx.db, &cx.args[0])
}

pub(super) fn shown_id(id: Id) -> Reply {
    Reply::Bulk(id_text(id))
}

pub(super) fn shown(entry: Entry) -> Reply {
    let (id, words) = entry;
    array([shown_id(id), bulks(words)])
}

pub(super) fn all_shown(entries: Vec<Entry>) -> Reply {
    array(entries.into_iter().map(shown))
}

fn half(text: &[u8]) -> CommandResult<u64> {
    let number = str::from_utf8(text)
        .ok()
        .and_then(|text| text.trim_ascii_start().parse().ok());
    number.ok_or_else(|| Reply::error("Invalid stream ID specified as stream command argument"))
}

/// `sequence` is that of an id without one.
fn parse_with(text: &[u8], sequence: u64) -> CommandResult<Id> {
    Ok(match text.iter().position(|byte| *byte == b'-') {
        Some(at) => id(half(&text[..at])?, half(&text[at + 1..])?),
        None => id(half(text)?, sequence),
    })
}

pub(super) fn parse_id(text: &Bytes) -> CommandResult<Id> {
    parse_with(text, 0)
}

/// The first id of an interval, or its last.
pub(super) fn bound(text: &[u8], is_end: bool) -> CommandResult<Id> {
    let (sequence, inward, name) = if is_end {
        (u64::MAX, -1, "end")
    } else {
        (0, 1, "start")
    };
    match text {
        b"-" => Ok(0),
        b"+" => Ok(Id::MAX),
        [b'(', rest @ ..] => (parse_with(rest, sequence)?.checked_add_signed(inward))
            .ok_or_else(|| Reply::error(format!("invalid {name} ID for the interval"))),
        _ => parse_with(text, sequence),
    }
}

pub(super) fn interval(start: &[u8], end: &[u8]) -> CommandResult<RangeInclusive<Id>> {
    Ok(bound(start, false)?..=bound(end, true)?)
}

/// An integer that is not negative, or else this error.
fn unsigned(text: &[u8], error: &str) -> CommandResult<u64> {
    integer(text)?.try_into().or_else(|_| fail(error))
}

#[derive(Clone, Copy)]
enum Keep {
    Last(u64),
    From(Id),
}

/// What becomes of an entry that groups have yet to read or to acknowledge.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum References {
    /// It goes, and stays pending.
    Keep,
    /// It goes, and is pending no more.
    Delete,
    /// It stays.
    Await,
}

impl References {
    pub(super) fn named(option: &[u8]) -> Option<References> {
        match option {
            b"keepref" => Some(References::Keep),
            b"delref" => Some(References::Delete),
            b"acked" => Some(References::Await),
            _ => None,
        }
    }

    /// Returns whether the entry may go.
    pub(super) fn release(
        self,
        stream: &mut Stream<'_>,
        groups: &[Group],
        id: Id,
    ) -> CommandResult<bool> {
        for Group { name, last, .. } in groups {
            match self {
                References::Await if *last < id || stream.pending(name, id)?.is_some() => {
                    return Ok(false);
                }
                References::Delete => drop(stream.acknowledge(name, id)?),
                References::Keep | References::Await => {}
            }
        }
        Ok(true)
    }
}

fn names_references(args: &[Bytes]) -> bool {
    let unknown = Trimming::parse(&args[1..], false)
        .ok()
        .and_then(|(_, rest)| rest.first());
    unknown.is_some_and(|word| References::named(&word.to_ascii_lowercase()).is_some())
}

/// The options of `XADD` and `XTRIM`.
#[derive(Default)]
struct Trimming {
    keep: Option<Keep>,
    roughly: bool,
    limit: Option<u64>,
    only_existing: bool,
    references: Option<References>,
}

impl Trimming {
    /// Returns the arguments behind them too. `is_new`: it knows [`References`].
    fn parse(rest: &[Bytes], is_new: bool) -> CommandResult<(Trimming, &[Bytes])> {
        let (mut options, mut trimming) = (Options { rest }, Trimming::default());
        loop {
            let rest = options.rest;
            match (options.next().as_deref(), options.rest) {
                (Some(b"nomkstream"), _) => trimming.only_existing = true,
                (Some(b"limit"), [_, ..]) => {
                    trimming.limit = Some(unsigned(
                        options.value()?,
                        "The LIMIT argument must be >= 0.",
                    )?);
                }
                (Some(b"maxlen" | b"minid"), [_, ..]) if trimming.keep.is_some() => {
                    return fail(
                        "syntax error, MAXLEN and MINID options at the same time are not compatible",
                    );
                }
                (Some(option @ (b"maxlen" | b"minid")), [sign, behind @ ..]) => {
                    if !behind.is_empty() && (sign == "~" || sign == "=") {
                        trimming.roughly = options.value()? == "~";
                    }
                    trimming.keep = Some(match option {
                        b"minid" => Keep::From(parse_id(options.value()?)?),
                        _ => Keep::Last(unsigned(
                            options.value()?,
                            "The MAXLEN argument must be >= 0.",
                        )?),
                    });
                }
                (Some(option), _)
                    if is_new
                        && trimming.references.is_none()
                        && References::named(option).is_some() =>
                {
                    trimming.references = References::named(option);
                }
                _ => return Ok((trimming, rest)),
            }
        }
    }

    fn check(&self) -> CommandResult<()> {
        match (self.limit, self.keep) {
            (Some(1..), None) => {
                fail("syntax error, LIMIT cannot be used without specifying a trimming strategy")
            }
            (Some(_), _) if !self.roughly => {
                fail("syntax error, LIMIT cannot be used without the special ~ option")
            }
            _ => Ok(()),
        }
    }

    /// Removes about `count` entries, as far as their groups allow.
    fn apply_to_each(
        &self,
        stream: &mut Stream<'_>,
        references: References,
        count: u64,
    ) -> CommandResult<u64> {
        let groups = stream.groups()?;
        // An entry that some group has yet to read stays in any case.
        let read = groups
            .iter()
            .map(|group| group.last)
            .min()
            .filter(|_| references == References::Await);
        let last = match self.keep {
            Some(Keep::From(id)) => id.saturating_sub(1),
            _ => Id::MAX,
        };
        let (mut next, last, mut removed) = (Some(0), last.min(read.unwrap_or(Id::MAX)), 0);
        while removed < count
            && let Some(first) = next
            && let Some((id, _)) = stream.entries(first..=last, 1, false)?.pop()
        {
            if references.release(stream, &groups, id)? {
                stream.stored.main.remove(stream.positions(id..=id)?)?;
                removed += 1;
            }
            next = id.checked_add(1);
        }
        if removed > 0 {
            stream.stored.notify("xtrim");
        }
        Ok(removed)
    }

    /// Returns the number of entries that it removes.
    fn apply(&self, stream: &mut Stream<'_>) -> CommandResult<u64> {
        let mut count = match self.keep {
            None => 0,
            Some(Keep::Last(kept)) => stream.len().saturating_sub(kept),
            Some(Keep::From(id)) => stream.positions(id..=id)?.start,
        };
        if self.roughly {
            if self.limit != Some(0) {
                count = count.min(self.limit.unwrap_or(100 * NODE));
            }
            if count < stream.len() {
                count -= count % NODE;
            }
            if self.limit.is_none() {
                count = count.min(stream.stored.items_within(ROUGH_BYTES));
            }
        }
        if let Some(references @ (References::Delete | References::Await)) = self.references {
            return self.apply_to_each(stream, references, count);
        }
        if count > 0 {
            stream.stored.notify("xtrim");
        }
        stream.stored.main.trim(0..count).map(|()| count)
    }
}

fn add(cx: &Cx) -> CommandResult<Reply> {
    let (trimming, [wanted, words @ ..]) =
        Trimming::parse(&cx.args[1..], cx.has_level(FURTHER_OPTIONS))?
    else {
        return Err(wrong_number("xadd"));
    };
    let allowed = match wanted.strip_suffix(b"-*") {
        _ if wanted == "*" => id(cx.unix_ms(), 0)..=Id::MAX,
        Some(ms) => id(half(ms)?, 0)..=id(half(ms)?, u64::MAX),
        None => parse_id(wanted).map(|id| id..=id)?,
    };
    trimming.check()?;
    if words.is_empty() || words.len() % 2 == 1 {
        return Err(wrong_number("xadd"));
    } else if *allowed.end() == 0 {
        return fail("The ID specified in XADD must be greater than 0-0");
    }
    let mut stream = open(cx)?;
    if trimming.only_existing && !stream.stored.exists() {
        return Ok(Reply::Null);
    }
    let Some(next) = stream.totals.last.checked_add(1) else {
        return fail("The stream has exhausted the last possible ID, unable to add more items");
    };
    let id = next.max(*allowed.start());
    if !allowed.contains(&id) {
        return fail(
            "The ID specified in XADD is equal or smaller than the target stream top item",
        );
    }
    stream.append(id, words)?;
    (stream.totals.last, stream.totals.added) = (id, stream.totals.added.wrapping_add(1));
    stream.stored.notify("xadd");
    trimming.apply(&mut stream)?;
    stream.save().map(|()| shown_id(id))
}

fn trim(cx: &Cx) -> CommandResult<Reply> {
    let (
        trimming @ Trimming {
            only_existing: false,
            ..
        },
        [],
    ) = Trimming::parse(&cx.args[1..], cx.has_level(FURTHER_OPTIONS))?
    else {
        return syntax();
    };
    trimming.check()?;
    let mut stream = open(cx)?;
    let removed = trimming.apply(&mut stream)?;
    if removed > 0 {
        stream.save()?;
    }
    Ok(int(removed))
}

fn delete(cx: &Cx) -> CommandResult<Reply> {
    let mut stream = open(cx)?;
    let ids = if stream.stored.exists() {
        &cx.args[1..]
    } else {
        &[]
    };
    let deleted = tally(ids, |text| stream.remove(parse_id(text)?))?;
    if deleted > 0 {
        stream.save_as("xdel")?;
    }
    Ok(int(deleted))
}

fn range(cx: &Cx, reverse: bool) -> CommandResult<Reply> {
    let ids = interval(
        &cx.args[1 + usize::from(reverse)],
        &cx.args[2 - usize::from(reverse)],
    )?;
    let (mut options, mut count) = (
        Options {
            rest: &cx.args[3..],
        },
        u64::MAX,
    );
    while let Some(option) = options.next() {
        match &option[..] {
            b"count" => count = integer(options.value()?)?.max(0) as u64,
            _ => return syntax(),
        }
    }
    match open(cx)? {
        stream if count == 0 && stream.stored.exists() => Ok(Reply::NullArray),
        stream => stream.entries(ids, count, reverse).map(all_shown),
    }
}

/// Whether `XSETID` has the option `FORCE`, with which the id may be below that of a deleted entry.
/// Redis 7.0 allows that, and so its replicas must.
fn is_forced(args: &[Bytes]) -> bool {
    args.len() % 2 == 1 && args.last().is_some_and(|word| is(word, "force"))
}

fn set_id(cx: &Cx) -> CommandResult<Reply> {
    let smaller = |what, than| {
        fail(format!(
            "The {what} specified in XSETID is smaller than {than}"
        ))
    };
    let (last, mut added, mut deleted) = (parse_id(&cx.args[1])?, None, 0);
    let is_forced = cx.has_level(CORRECTED_STREAMS) && is_forced(cx.args);
    let mut options = Options {
        rest: &cx.args[2..cx.args.len() - usize::from(is_forced)],
    };
    while let Some(option) = options.next() {
        match &option[..] {
            b"entriesadded" => {
                added = Some(unsigned(
                    options.value()?,
                    "entries_added must be positive",
                )?)
            }
            b"maxdeletedid" => deleted = parse_id(options.value()?)?,
            _ => return syntax(),
        }
        if last < deleted && !is_forced {
            return smaller("ID", "the provided max_deleted_entry_id");
        }
    }
    let mut stream = open(cx)?;
    if !stream.stored.exists() {
        return fail("no such key");
    } else if last < stream.totals.deleted && !is_forced {
        return smaller("ID", "current max_deleted_entry_id");
    } else if stream
        .entries(ALL, 1, true)?
        .pop()
        .is_some_and(|top| last < top.0)
    {
        return smaller("ID", "the target stream top item");
    } else if added.is_some_and(|added| added < stream.len()) {
        return smaller("entries_added", "the target stream length");
    }
    (stream.totals.last, stream.totals.added) = (last, added.unwrap_or(stream.totals.added));
    if deleted > 0 {
        stream.totals.deleted = deleted;
    }
    stream.save_as("xsetid").map(|()| Reply::ok())
}
