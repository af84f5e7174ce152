//! Single members of sorted sets, and pops.

use super::base::arguments::{Options, syntax, wrong_number};
use super::base::context::{CommandResult, Cx, array, each, fail, float, how_many, int, is, tally};
use super::base::executor::{Function, Revision};
use super::base::movable::Movable;
use super::base::operation::Level;
use super::base::row::{Command, command};
use super::base::signature::Wait;
use super::members;
use crate::Kind::SortedSet;
use crate::collection::Collection;
use crate::collection::db::for_each;
use crate::level::FURTHER_OPTIONS;
use crate::limits::window;
use crate::{Reply, database};
use bytes::Bytes;
use smallvec::SmallVec;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("bzmpop", -5, "write blocking movablekeys", (0, 0, 0), "write sortedset slow blocking", "7.0.0", "sorted-set", "ZMPOP that waits for a member")
        .like("0.01 2 Z Z min|max count,i?")
        .movable("RW access delete", Movable::Counted(2)).returns_elements().waits(Wait::MultiPop(SortedSet))
        .executed(Level(3), |cx| pop_many(cx, 1)),
    command("bzpopmax", -3, "write blocking fast", (1, -2, 1), "write sortedset fast blocking", "5.0.0", "sorted-set", "Take the highest member of one of some sorted sets, or wait for one")
        .like("Z Z? 0.01")
        .using(&["RW access delete"]).returns_elements().waits(Wait::Pop(SortedSet))
        .executed(Level(3), |cx| pop_any(cx, true)),
    command("bzpopmin", -3, "write blocking fast", (1, -2, 1), "write sortedset fast blocking", "5.0.0", "sorted-set", "Take the lowest member of one of some sorted sets, or wait for one")
        .like("Z Z? 0.01")
        .using(&["RW access delete"]).returns_elements().waits(Wait::Pop(SortedSet))
        .executed(Level(3), |cx| pop_any(cx, false)),
    command("zadd", -4, "write denyoom fast", (1, 1, 1), "write sortedset fast", "1.2.0", "sorted-set", "Set the scores of members")
        .like("7: Z f,m+; 7: Z f,m+; 7: Z nx|xx~ gt|lt~ ch~ incr~ f m; 7: N 0,m+; 8: Z -7|0|2|2.5|40 m")
        .using(&["RW update"]).executed(Level(3), |cx| add(cx, false)),
    command("zcard", 2, "readonly fast", (1, 1, 1), "read sortedset fast", "1.2.0", "sorted-set", "Count the members")
        .like("7: Z")
        .using(&["RO"]).returns_a_number().executed(Level(3), |cx| Ok(int(cx.open(SortedSet)?.len()))),
    command("zincrby", 4, "write denyoom fast", (1, 1, 1), "write sortedset fast", "1.2.0", "sorted-set", "Add to the score of a member")
        .like("7: Z f m")
        .using(&["RW access update"]).executed(Level(3), |cx| add(cx, true)),
    command("zmpop", -4, "write movablekeys", (0, 0, 0), "write sortedset slow", "7.0.0", "sorted-set", "Take members from the first sorted set that has any")
        .like("7: 2 Z Z min|max count,i?")
        .movable("RW access delete", Movable::Counted(1)).returns_elements()
        .executed(Level(3), |cx| pop_many(cx, 0)),
    command("zmscore", -3, "readonly fast", (1, 1, 1), "read sortedset fast", "6.2.0", "sorted-set", "Return the scores of some members")
        .like("7: Z m+")
        .using(&["RO access"]).executed(Level(3), scores),
    command("zpopmax", -2, "write fast", (1, 1, 1), "write sortedset fast", "5.0.0", "sorted-set", "Take the highest members")
        .like("7: Z i?")
        .using(&["RW access delete"]).returns_elements().executed(Level(3), |cx| pop(cx, true)),
    command("zpopmin", -2, "write fast", (1, 1, 1), "write sortedset fast", "5.0.0", "sorted-set", "Take the lowest members")
        .like("7: Z i?")
        .using(&["RW access delete"]).returns_elements().executed(Level(3), |cx| pop(cx, false)),
    command("zrandmember", -2, "readonly", (1, 1, 1), "read sortedset slow", "6.2.0", "sorted-set", "Draw members")
        .like("~: Z 9999 withscores?")
        .using(&["RO access"]).tips("nondeterministic_output").draws()
        .executed(Level(3), |cx| members::random(cx, SortedSet, Some("withscores"))),
    command("zrank", -3, "readonly fast", (1, 1, 1), "read sortedset fast", "2.0.0", "sorted-set", "Count the members below one")
        .like("7: Z m; 8: Z m withscore")
        .using(&["RO access"])
        .revised(Level(3), |cx| rank(cx, false), &[with_score(|cx| rank_and_score(cx, false))]),
    command("zrem", -3, "write fast", (1, 1, 1), "write sortedset fast", "1.2.0", "sorted-set", "Remove members")
        .like("7: Z m+")
        .using(&["RW delete"]).executed(Level(3), remove),
    command("zrevrank", -3, "readonly fast", (1, 1, 1), "read sortedset fast", "2.0.0", "sorted-set", "Count the members above one")
        .like("7: Z m; 8: Z m withscore")
        .using(&["RO access"])
        .revised(Level(3), |cx| rank(cx, true), &[with_score(|cx| rank_and_score(cx, true))]),
    command("zscan", -3, "readonly", (1, 1, 1), "read sortedset slow", "2.8.0", "sorted-set", "Return the members in steps")
        .like("Z 0 count,i? match,1*? noscores?")
        .using(&["RO access"]).tips("nondeterministic_output")
        .revised(Level(3), |cx| members::scan(cx, SortedSet), &[
            members::only_names(|cx| members::scan_with(cx, SortedSet, true)),
            members::short_cursors(|cx| members::scan_with(cx, SortedSet, true)),
        ]),
    command("zscore", 3, "readonly fast", (1, 1, 1), "read sortedset fast", "1.2.0", "sorted-set", "Return the score of a member")
        .like("7: Z m")
        .using(&["RO access"]).returns_a_number().executed(Level(3), |cx| score_of(cx, &cx.open(SortedSet)?, &cx.args[1])),
];

/// The members that a command names, with their scores.
type Members<'a> = SmallVec<(&'a Bytes, f64), 2>;

/// The options of `ZADD`.
#[derive(Default)]
pub(super) struct Adding {
    pub(super) absent: bool,
    pub(super) present: bool,
    greater: bool,
    less: bool,
    counts_changes: bool,
    increments: bool,
}

impl Adding {
    /// Returns the arguments behind them too. `GEOADD` has none that are `about_scores`.
    pub(super) fn parse(mut rest: &[Bytes], about_scores: bool) -> (Adding, &[Bytes]) {
        let mut adding = Adding::default();
        loop {
            match (Options { rest }).next().as_deref() {
                Some(b"nx") => adding.absent = true,
                Some(b"xx") => adding.present = true,
                Some(b"ch") => adding.counts_changes = true,
                Some(b"gt") if about_scores => adding.greater = true,
                Some(b"lt") if about_scores => adding.less = true,
                Some(b"incr") if about_scores => adding.increments = true,
                _ => return (adding, rest),
            }
            rest = &rest[1..];
        }
    }

    /// The score that a member gets. `None`: the options leave it alone.
    fn judge(&self, old: Option<f64>, given: f64) -> CommandResult<Option<f64>> {
        let new = old
            .filter(|_| self.increments)
            .map_or(given, |old| old + given);
        Ok(match old {
            None if self.present => None,
            Some(_) if self.absent => None,
            Some(_) if new.is_nan() => return fail("resulting score is not a number (NaN)"),
            Some(old) if self.greater && new <= old || self.less && new >= old => None,
            _ => Some(new),
        })
    }

    pub(super) fn apply(&self, cx: &Cx, members: Members<'_>) -> CommandResult<Reply> {
        let (mut set, mut added, mut changed) = (cx.open(SortedSet)?, 0u64, 0);
        let mut last = None;
        let mut update = |old: Option<f64>, given| {
            let new = self.judge(old, given)?;
            last = new.or(last);
            let new = new.filter(|_| old != new);
            added += u64::from(new.is_some() && old.is_none());
            changed += u64::from(new.is_some());
            Ok(new)
        };
        match set.is_rebuilt_for(members.len() as u64) {
            true => set = set.with_scores(members.into_vec(), update)?,
            false => for_each(members, |(member, given)| {
                let slot = set.main.slot(member)?;
                update(slot.score()?, given)?.map_or(Ok(()), |new| set.set_score(slot, member, new))
            })?,
        }
        set.save_changed(changed, if self.increments { "zincr" } else { "zadd" })?;
        Ok(match self.increments {
            true => last.map_or(Reply::Null, |last| cx.score(last)),
            false => int(if self.counts_changes { changed } else { added }),
        })
    }
}

fn add(cx: &Cx, increments: bool) -> CommandResult<Reply> {
    let (mut adding, rest) = Adding::parse(&cx.args[1..], true);
    adding.increments |= increments;
    let (pairs @ [_, ..], []) = rest.as_chunks() else {
        return syntax();
    };
    if adding.absent && adding.present {
        return fail("XX and NX options at the same time are not compatible");
    } else if [adding.absent, adding.greater, adding.less]
        .into_iter()
        .filter(|is| *is)
        .count()
        > 1
    {
        return fail("GT, LT, and/or NX options at the same time are not compatible");
    } else if adding.increments && pairs.len() > 1 {
        return fail("INCR option supports a single increment-element pair");
    }
    let members = pairs
        .iter()
        .map(|[score, member]| Ok((member, float(score)?)));
    adding.apply(cx, members.collect::<CommandResult<_>>()?)
}

fn remove(cx: &Cx) -> CommandResult<Reply> {
    let mut set = cx.open(SortedSet)?;
    let removed = tally(&cx.args[1..], |member| set.remove_member(member))?;
    set.save_changed(removed, "zrem")
}

fn score_of(cx: &Cx, set: &Collection<'_>, member: &[u8]) -> CommandResult<Reply> {
    Ok(set.score(member)?.map_or(Reply::Null, |own| cx.score(own)))
}

fn scores(cx: &Cx) -> CommandResult<Reply> {
    let set = cx.open(SortedSet)?;
    each(&cx.args[1..], |member| score_of(cx, &set, member))
}

fn rank(cx: &Cx, reverse: bool) -> CommandResult<Reply> {
    let (set, member) = (cx.open(SortedSet)?, &cx.args[1]);
    let Some(score) = set.score(member)? else {
        return Ok(Reply::Null);
    };
    let rank = set.rank(member, score)?;
    Ok(int(if reverse {
        set.len().saturating_sub(rank + 1)
    } else {
        rank
    }))
}

/// The option of `ZRANK` and `ZREVRANK`.
const fn with_score(run: Function) -> Revision {
    Revision {
        level: Level(FURTHER_OPTIONS),
        needed_by: |args| args.len() > 2,
        corrects: false,
        run,
    }
}

fn rank_and_score(cx: &Cx, reverse: bool) -> CommandResult<Reply> {
    match &cx.args[2..] {
        [option] if is(option, "withscore") => {}
        [_] => return syntax(),
        _ => return Err(wrong_number(cx.name())),
    }
    Ok(match cx.open(SortedSet)?.score(&cx.args[1])? {
        Some(own) => array([rank(cx, reverse)?, cx.score(own)]),
        None => Reply::NullArray,
    })
}

fn take(
    cx: &Cx,
    mut set: Collection<'_>,
    highest: bool,
    count: u64,
) -> CommandResult<impl Iterator<Item = [Reply; 2]>> {
    let taken = set.remove_ranked(window(0..set.len(), 0, count, highest), highest)?;
    set.save_changed(
        taken.len() as u64,
        if highest { "zpopmax" } else { "zpopmin" },
    )?;
    Ok(taken
        .into_iter()
        .map(|(member, own)| [Reply::Bulk(member), cx.score(own)]))
}

fn pop(cx: &Cx, highest: bool) -> CommandResult<Reply> {
    match &cx.args[1..] {
        [] => Ok(array(take(cx, cx.open(SortedSet)?, highest, 1)?.flatten())),
        [count] => {
            let count = how_many(count)?;
            Ok(cx.pairs(take(cx, cx.open(SortedSet)?, highest, count)?))
        }
        _ => syntax(),
    }
}

fn pop_any(cx: &Cx, highest: bool) -> CommandResult<Reply> {
    let Some((key, set)) = cx.first_of(cx.before_timeout()?, SortedSet)? else {
        return Ok(Reply::NullArray);
    };
    Ok(array(
        [database::shown(key)]
            .into_iter()
            .chain(take(cx, set, highest, 1)?.flatten()),
    ))
}

fn pop_many(cx: &Cx, from: usize) -> CommandResult<Reply> {
    let (keys, highest, count) = cx.multiple_pop(from, ["min", "max"])?;
    let Some((key, set)) = cx.first_of(keys, SortedSet)? else {
        return Ok(Reply::NullArray);
    };
    Ok(array([
        database::shown(key),
        array(take(cx, set, highest, count)?.map(array)),
    ]))
}
