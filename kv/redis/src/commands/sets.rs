//! Commands on one set, and `SMOVE`.

use super::base::arguments::syntax;
use super::base::context::{CommandResult, Cx, each, how_many, int, tally};
use super::base::operation::Level;
use super::base::row::{Command, command};
use super::members::{self, draw_distinct};
use crate::Kind::Set;
use crate::Reply;
use crate::collection::Collection;
use crate::collection::table::Pair;
use bytes::Bytes;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("sadd", -3, "write denyoom fast", (1, 1, 1), "write set fast", "1.0.0", "set", "Add members")
        .like("78: S m+; 7: S i+")
        .using(&["RW insert"]).executed(Level(3), add),
    command("scard", 2, "readonly fast", (1, 1, 1), "read set fast", "1.0.0", "set", "Count the members")
        .like("7: S")
        .using(&["RO"]).returns_a_number().executed(Level(3), |cx| Ok(int(cx.open(Set)?.len()))),
    command("sismember", 3, "readonly fast", (1, 1, 1), "read set fast", "1.0.0", "set", "Tell whether something is a member")
        .like("7: S m")
        .using(&["RO"]).returns_a_number().executed(Level(3), |cx| has(&cx.open(Set)?, &cx.args[1])),
    command("smembers", 2, "readonly", (1, 1, 1), "read set slow", "1.0.0", "set", "Return all members")
        .like("7: S")
        .using(&["RO access"]).tips("nondeterministic_output_order")
        .executed(Level(3), |cx| cx.open(Set)?.main.pairs().map(shown)),
    command("smismember", -3, "readonly fast", (1, 1, 1), "read set fast", "6.2.0", "set", "Tell of each whether it is a member")
        .like("7: S m+")
        .using(&["RO access"]).executed(Level(3), has_each),
    command("smove", 4, "write fast", (1, 2, 1), "write set fast", "1.0.0", "set", "Move a member to another set")
        .like("7: S S m")
        .using(&["RW access delete", "RW insert"]).returns_elements().executed(Level(3), move_one),
    command("spop", -2, "write fast", (1, 1, 1), "write set fast", "1.0.0", "set", "Draw members and remove them")
        .like("~: S 9999")
        .using(&["RW access delete"]).tips("nondeterministic_output").draws().returns_elements()
        .executed(Level(3), pop),
    command("srandmember", -2, "readonly", (1, 1, 1), "read set slow", "1.0.0", "set", "Draw members")
        .like("~: S 9999")
        .using(&["RO access"]).tips("nondeterministic_output").draws()
        .executed(Level(3), |cx| members::random(cx, Set, None)),
    command("srem", -3, "write fast", (1, 1, 1), "write set fast", "1.0.0", "set", "Remove members")
        .like("7: S m+")
        .using(&["RW delete"]).executed(Level(3), remove),
    command("sscan", -3, "readonly", (1, 1, 1), "read set slow", "2.8.0", "set", "Return the members in steps")
        .like("S 0 count,i? match,1*?")
        .using(&["RO access"]).tips("nondeterministic_output")
        .revised(Level(3), |cx| members::scan(cx, Set), &[members::short_cursors(|cx| members::scan_with(cx, Set, true))]),
];

pub(super) fn shown(mut all: Vec<Pair>) -> Reply {
    members::arrange(Set, &mut all);
    Reply::Set(all.into_iter().map(|one| Reply::Bulk(one.0)).collect())
}

fn has(set: &Collection<'_>, member: &[u8]) -> CommandResult<Reply> {
    Ok(int(set.main.value(member)?.is_some()))
}

fn has_each(cx: &Cx) -> CommandResult<Reply> {
    let set = cx.open(Set)?;
    each(&cx.args[1..], |member| has(&set, member))
}

fn add(cx: &Cx) -> CommandResult<Reply> {
    let (members, none) = (cx.args[1..].iter(), Bytes::new());
    let (set, added) = cx
        .open(Set)?
        .set_each(members.map(|member| (member, &none)))?;
    set.save_changed(added, "sadd")
}

fn remove(cx: &Cx) -> CommandResult<Reply> {
    let mut set = cx.open(Set)?;
    let removed = tally(&cx.args[1..], |member| {
        Ok(set.main.unset(member)?.is_some())
    })?;
    set.save_changed(removed, "srem")
}

fn move_one(cx: &Cx) -> CommandResult<Reply> {
    let (mut source, member) = (cx.open(Set)?, &cx.args[2]);
    if !source.exists() || cx.args[0] == cx.args[1] {
        return has(&source, member);
    }
    let mut target = Collection::open(cx.db, &cx.args[1], Set)?;
    let removed = source.main.unset(member)?.is_some();
    let added = removed && target.main.set(member, &[])?;
    let reply = source.save_changed(removed.into(), "srem")?;
    target.save_changed(added.into(), "sadd").map(|_| reply)
}

fn pop(cx: &Cx) -> CommandResult<Reply> {
    if cx.args.len() > 2 {
        return syntax();
    }
    let (count, mut set) = (cx.args.get(1).map(how_many).transpose()?, cx.open(Set)?);
    let mut drawn = draw_distinct(cx, &set, count.unwrap_or(1))?;
    match drawn.len() as u64 == set.len() {
        true => set = set.emptied(),
        false => drawn
            .iter()
            .try_for_each(|one| set.main.unset(&one.0).map(drop))?,
    }
    set.save_changed(drawn.len() as u64, "spop")?;
    Ok(match count {
        Some(_) => shown(drawn),
        None => Reply::value(drawn.pop().map(|one| one.0)),
    })
}
