//! Ranges of sorted sets. Each becomes a range of ranks first.

use super::base::arguments::{Options, integer, syntax};
use super::base::context::{CommandResult, Cx, bulks, fail, int};
use super::base::operation::Level;
use super::base::row::{Command, command};
use crate::Kind::SortedSet;
use crate::collection::Collection;
use crate::collection::sorted::{Scored, scored};
use crate::collection::tree::Item;
use crate::limits::{positions, window};
use crate::{Reply, double};
use bytes::Bytes;
use std::ops::Range;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("zcount", 4, "readonly fast", (1, 1, 1), "read sortedset fast", "2.0.0", "sorted-set", "Count the members between two scores")
        .like("7: Z r r")
        .using(&["RO access"]).returns_a_number().executed(Level(3), |cx| count(cx, By::Score)),
    command("zlexcount", 4, "readonly fast", (1, 1, 1), "read sortedset fast", "2.8.9", "sorted-set", "Count the members between two names")
        .like("7: N n n")
        .using(&["RO access"]).executed(Level(3), |cx| count(cx, By::Name)),
    command("zrange", -4, "readonly", (1, 1, 1), "read sortedset slow", "1.2.0", "sorted-set", "Return the members between two ranks, scores or names")
        .like("7: Z i i withscores?; 7: Z r r byscore rev? limit,i,i? withscores?; 7: Z 0 -1 withscores")
        .using(&["RO access"]).executed(Level(3), |cx| range(cx, None)),
    command("zrangebylex", -4, "readonly", (1, 1, 1), "read sortedset slow", "2.8.9", "sorted-set", "Return the members between two names")
        .like("7: N n n limit,i,i?")
        .using(&["RO access"]).executed(Level(3), |cx| range(cx, Some((By::Name, false)))),
    command("zrangebyscore", -4, "readonly", (1, 1, 1), "read sortedset slow", "1.0.5", "sorted-set", "Return the members between two scores")
        .like("7: Z r r withscores~ limit,i,i~")
        .using(&["RO access"]).executed(Level(3), |cx| range(cx, Some((By::Score, false)))),
    command("zrangestore", -5, "write denyoom", (1, 2, 1), "write sortedset slow", "6.2.0", "sorted-set", "Store what ZRANGE returns")
        .like("7: Z Z 0|1|i -1|i rev?").copies()
        .using(&["OW update", "RO access"]).executed(Level(3), |cx| range(cx, None)),
    command("zremrangebylex", 4, "write", (1, 1, 1), "write sortedset slow", "2.8.9", "sorted-set", "Remove the members between two names")
        .like("7: N n n")
        .using(&["RW delete"]).executed(Level(3), |cx| remove(cx, By::Name)),
    command("zremrangebyrank", 4, "write", (1, 1, 1), "write sortedset slow", "2.0.0", "sorted-set", "Remove the members between two ranks")
        .like("7: Z i i")
        .using(&["RW delete"]).executed(Level(3), |cx| remove(cx, By::Rank)),
    command("zremrangebyscore", 4, "write", (1, 1, 1), "write sortedset slow", "1.2.0", "sorted-set", "Remove the members between two scores")
        .like("7: Z r r")
        .using(&["RW delete"]).executed(Level(3), |cx| remove(cx, By::Score)),
    command("zrevrange", -4, "readonly", (1, 1, 1), "read sortedset slow", "1.2.0", "sorted-set", "ZRANGE from the highest")
        .like("7: Z i i withscores?")
        .using(&["RO access"]).executed(Level(3), |cx| range(cx, Some((By::Rank, true)))),
    command("zrevrangebylex", -4, "readonly", (1, 1, 1), "read sortedset slow", "2.8.9", "sorted-set", "ZRANGEBYLEX from the highest")
        .like("7: N n n limit,i,i?")
        .using(&["RO access"]).executed(Level(3), |cx| range(cx, Some((By::Name, true)))),
    command("zrevrangebyscore", -4, "readonly", (1, 1, 1), "read sortedset slow", "2.2.0", "sorted-set", "ZRANGEBYSCORE from the highest")
        .like("7: Z r r withscores~ limit,i,i~")
        .using(&["RO access"]).executed(Level(3), |cx| range(cx, Some((By::Score, true)))),
];

#[derive(Clone, Copy, PartialEq)]
enum By {
    Rank,
    Score,
    Name,
}

/// A place between members. True: it is behind those with this score or name.
enum Cut<'a> {
    Score(f64, bool),
    Name(&'a [u8], bool),
    First,
    Last,
}

impl Cut<'_> {
    fn parse(text: &[u8], by: By, is_upper: bool) -> CommandResult<Cut<'_>> {
        let number = |text: &[u8]| match text {
            [] => Ok(0.0),
            _ => double::parse_clamped(text.trim_ascii_start())
                .ok_or_else(|| Reply::error("min or max is not a float")),
        };
        Ok(match (by, text) {
            (By::Score, [b'(', rest @ ..]) => Cut::Score(number(rest)?, !is_upper),
            (By::Score, _) => Cut::Score(number(text)?, is_upper),
            (_, [b'(', name @ ..]) => Cut::Name(name, !is_upper),
            (_, [b'[', name @ ..]) => Cut::Name(name, is_upper),
            (_, b"-") => Cut::First,
            (_, b"+") => Cut::Last,
            _ => return fail("min or max not valid string range item"),
        })
    }

    fn rank(&self, set: &Collection<'_>) -> CommandResult<u64> {
        match *self {
            _ if set.len() == 0 => Ok(0),
            Cut::First => Ok(0),
            Cut::Last => Ok(set.len()),
            Cut::Score(score, true) => set.rank_behind(score),
            Cut::Score(score, false) => set.rank(&[], score),
            // As in Redis, scores may differ as long as the names are in order too.
            Cut::Name(name, behind) => {
                let (name, mut left) = ([name, &[0][..behind.into()]].concat(), 0..set.len());
                while !left.is_empty() {
                    let middle = left.start.midpoint(left.end);
                    match scored(Item::from(&set.index.get(middle)?))?.0 < name {
                        true => left.start = middle + 1,
                        false => left.end = middle,
                    }
                }
                Ok(left.start)
            }
        }
    }
}

/// The set and the ranks that a key and two ends mean.
fn select<'a>(
    cx: &Cx<'a>,
    args: &[Bytes],
    by: By,
    reverse: bool,
) -> CommandResult<(Collection<'a>, Range<u64>)> {
    let open = || Collection::open(cx.db, &args[0], SortedSet);
    if by == By::Rank {
        let (start, end, set) = (integer(&args[1])?, integer(&args[2])?, open()?);
        let Range { start, end } = positions(start, end, set.len());
        let ranks = window(0..set.len(), start, end - start, reverse);
        return Ok((set, ranks));
    }
    let (min, max) = if reverse {
        (&args[2], &args[1])
    } else {
        (&args[1], &args[2])
    };
    let (min, max, set) = (
        Cut::parse(min, by, false)?,
        Cut::parse(max, by, true)?,
        open()?,
    );
    let (start, end) = (min.rank(&set)?, max.rank(&set)?);
    Ok((set, start..end.max(start)))
}

fn count(cx: &Cx, by: By) -> CommandResult<Reply> {
    select(cx, cx.args, by, false).map(|(_, ranks)| int(ranks.end - ranks.start))
}

fn remove(cx: &Cx, by: By) -> CommandResult<Reply> {
    let (mut set, ranks) = select(cx, cx.args, by, false)?;
    let removed = ranks.end - ranks.start;
    if removed > set.len() / 8 * 7 || set.is_rebuilt_for(removed) {
        let kept = [
            set.ranked(0..ranks.start, false)?,
            set.ranked(ranks.end..set.len(), false)?,
        ];
        set = set.emptied();
        set.set_scores(&kept.concat())?;
    } else {
        set.remove_ranked(ranks, false)?;
    }
    set.save_changed(removed, cx.name())
}

/// `fixed`: the kind of the ends and whether it begins at the highest, unless options say so.
fn range(cx: &Cx, fixed: Option<(By, bool)>) -> CommandResult<Reply> {
    let stores = cx.signature.writes;
    let (args, (mut by, mut reverse)) = (&cx.args[stores.into()..], fixed.unzip());
    let (mut options, mut with_scores, mut limit) = (Options { rest: &args[3..] }, false, (0, -1));
    while let Some(option) = options.next() {
        match &option[..] {
            b"withscores" if !stores => with_scores = true,
            b"limit" if options.rest.len() >= 2 => {
                limit = (integer(options.value()?)?, integer(options.value()?)?)
            }
            b"rev" if reverse.is_none() => reverse = Some(true),
            b"byscore" if by.is_none() => by = Some(By::Score),
            b"bylex" if by.is_none() => by = Some(By::Name),
            _ => return syntax(),
        }
    }
    let (by, reverse) = (by.unwrap_or(By::Rank), reverse.unwrap_or(false));
    if by == By::Rank && limit.1 != -1 {
        return fail(
            "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
        );
    } else if by == By::Name && with_scores {
        return fail("syntax error, WITHSCORES not supported in combination with BYLEX");
    }
    let (set, mut ranks) = select(cx, args, by, reverse)?;
    if by != By::Rank {
        // A negative number skips all, or takes all.
        ranks = window(ranks, limit.0 as u64, limit.1 as u64, reverse);
    }
    let members = set.ranked(ranks, reverse)?;
    match stores {
        true => store(cx, &cx.args[0], &members, cx.name()),
        false => Ok(shown(cx, members, with_scores)),
    }
}

/// Replaces a key by a sorted set.
pub(super) fn store(
    cx: &Cx,
    key: &Bytes,
    members: &[Scored],
    event: &'static str,
) -> CommandResult<Reply> {
    let mut result = Collection::new(cx.db, key, SortedSet);
    result.set_scores(members)?;
    result.save_result(event)
}

pub(super) fn shown(cx: &Cx, members: Vec<Scored>, with_scores: bool) -> Reply {
    let members = members.into_iter();
    match with_scores {
        true => cx.pairs(members.map(|(member, own)| [Reply::Bulk(member), cx.score(own)])),
        false => bulks(members.map(|one| one.0)),
    }
}
