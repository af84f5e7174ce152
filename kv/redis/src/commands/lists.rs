//! Lists. The commands that block are here as one try: see [`crate::blocking`].

use super::base::arguments::{Options, integer, syntax, wrong_number};
use super::base::context::{
    CommandResult, Cx, array, at_least, bulks, either, fail, how_many, int, symmetric,
};
use super::base::movable::Movable;
use super::base::operation::Level;
use super::base::row::{Command, command};
use super::base::signature::Wait;
use crate::Kind::List;
use crate::collection::Collection;
use crate::collection::tree::Item;
use crate::limits::{positions, window};
use crate::{Reply, database};
use bytes::Bytes;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("blmove", 6, "write denyoom blocking", (1, 2, 1), "write list slow blocking", "6.2.0", "list", "LMOVE that waits for an element")
        .like("L L left|right left|right 0.01")
        .using(&["RW access delete", "RW insert"]).returns_elements().waits(Wait::Move)
        .executed(Level(3), |cx| move_one(cx, ends(cx)?)),
    command("blmpop", -5, "write blocking movablekeys", (0, 0, 0), "write list slow blocking", "7.0.0", "list", "LMPOP that waits for an element")
        .like("0.01 2 L L left|right count,i?")
        .movable("RW access delete", Movable::Counted(2)).returns_elements().waits(Wait::MultiPop(List))
        .executed(Level(3), |cx| pop_many(cx, 1)),
    command("blpop", -3, "write blocking", (1, -2, 1), "write list slow blocking", "2.0.0", "list", "Take the first element of one of some lists, or wait for one")
        .like("L L? 0.01")
        .using(&["RW access delete"]).returns_elements().waits(Wait::Pop(List))
        .executed(Level(3), |cx| pop_any(cx, LEFT)),
    command("brpop", -3, "write blocking", (1, -2, 1), "write list slow blocking", "2.0.0", "list", "Take the last element of one of some lists, or wait for one")
        .like("L L? 0.01")
        .using(&["RW access delete"]).returns_elements().waits(Wait::Pop(List))
        .executed(Level(3), |cx| pop_any(cx, RIGHT)),
    command("brpoplpush", 4, "write denyoom blocking", (1, 2, 1), "write list slow blocking", "2.2.0", "list", "RPOPLPUSH that waits for an element")
        .like("L L 0.01")
        .using(&["RW access delete", "RW insert"]).returns_elements().waits(Wait::Move)
        .executed(Level(3), |cx| move_one(cx, [RIGHT, LEFT])),
    command("lindex", 3, "readonly", (1, 1, 1), "read list slow", "1.0.0", "list", "Return the element at a position")
        .like("7: L i")
        .using(&["RO access"]).executed(Level(3), get),
    command("linsert", 5, "write denyoom", (1, 1, 1), "write list slow", "2.2.0", "list", "Add an element beside another")
        .like("7: L before|after m m")
        .using(&["RW insert"]).executed(Level(3), insert),
    command("llen", 2, "readonly fast", (1, 1, 1), "read list fast", "1.0.0", "list", "Count the elements")
        .like("7: L")
        .using(&["RO"]).returns_a_number().executed(Level(3), |cx| Ok(int(cx.open(List)?.len()))),
    command("lmove", 5, "write denyoom", (1, 2, 1), "write list slow", "6.2.0", "list", "Move an element from an end of one list to an end of another")
        .like("7: L L left|right left|right|up")
        .using(&["RW access delete", "RW insert"]).returns_elements()
        .executed(Level(3), |cx| move_one(cx, ends(cx)?)),
    command("lmpop", -4, "write movablekeys", (0, 0, 0), "write list slow", "7.0.0", "list", "Take elements from the first list that has any")
        .like("7: 2 L L left|right count,i?")
        .movable("RW access delete", Movable::Counted(1)).returns_elements()
        .executed(Level(3), |cx| pop_many(cx, 0)),
    command("lpop", -2, "write fast", (1, 1, 1), "write list fast", "1.0.0", "list", "Take the first elements")
        .like("7: L i?")
        .using(&["RW access delete"]).returns_elements().executed(Level(3), |cx| pop(cx, LEFT)),
    command("lpos", -3, "readonly", (1, 1, 1), "read list slow", "6.0.6", "list", "Find the positions of an element")
        .like("7: L m rank,i~ count,i~ maxlen,i~")
        .using(&["RO access"]).executed(Level(3), find),
    command("lpush", -3, "write denyoom fast", (1, 1, 1), "write list fast", "1.0.0", "list", "Add elements at the beginning")
        .like("7: L m+; 7: L m+; 7: O m")
        .using(&["RW insert"]).executed(Level(3), |cx| push(cx, LEFT, true)),
    command("lpushx", -3, "write denyoom fast", (1, 1, 1), "write list fast", "2.2.0", "list", "LPUSH to a list that exists")
        .like("7: L m+")
        .using(&["RW insert"]).executed(Level(3), |cx| push(cx, LEFT, false)),
    command("lrange", 4, "readonly", (1, 1, 1), "read list slow", "1.0.0", "list", "Return the elements between two positions")
        .like("7: L i i; 7: L 0 -1")
        .using(&["RO access"]).executed(Level(3), range),
    command("lrem", 4, "write", (1, 1, 1), "write list slow", "1.0.0", "list", "Remove elements that have a value")
        .like("7: L i m")
        .using(&["RW delete"]).executed(Level(3), remove),
    command("lset", 4, "write denyoom", (1, 1, 1), "write list slow", "1.0.0", "list", "Replace the element at a position")
        .like("7: L i m")
        .using(&["RW update"]).executed(Level(3), set),
    command("ltrim", 4, "write", (1, 1, 1), "write list slow", "1.0.0", "list", "Keep only the elements between two positions")
        .like("7: L 0|1|2|i -1|-2|-3|i")
        .using(&["RW delete"]).executed(Level(3), trim),
    command("rpop", -2, "write fast", (1, 1, 1), "write list fast", "1.0.0", "list", "Take the last elements")
        .like("7: L i?")
        .using(&["RW access delete"]).returns_elements().executed(Level(3), |cx| pop(cx, RIGHT)),
    command("rpoplpush", 3, "write denyoom", (1, 2, 1), "write list slow", "1.2.0", "list", "Move the last element of one list to the beginning of another")
        .like("7: L L")
        .using(&["RW access delete", "RW insert"]).returns_elements()
        .executed(Level(3), |cx| move_one(cx, [RIGHT, LEFT])),
    command("rpush", -3, "write denyoom fast", (1, 1, 1), "write list fast", "1.0.0", "list", "Add elements at the end")
        .like("7: L m+; 7: L m+")
        .using(&["RW insert"]).executed(Level(3), |cx| push(cx, RIGHT, true)),
    command("rpushx", -3, "write denyoom fast", (1, 1, 1), "write list fast", "2.2.0", "list", "RPUSH to a list that exists")
        .like("7: L m+")
        .using(&["RW insert"]).executed(Level(3), |cx| push(cx, RIGHT, false)),
];

/// An end of a list: whether it is the right one.
type End = bool;
const LEFT: End = false;
const RIGHT: End = true;
const ENDS: [&str; 2] = ["left", "right"];
/// `LTRIM` makes a new list if it removes this many times more than it keeps.
const MOSTLY: u64 = 64;

fn add(list: &mut Collection<'_>, end: End, elements: &[Bytes]) -> CommandResult<()> {
    list.notify(if end == LEFT { "lpush" } else { "rpush" });
    match end {
        LEFT => list.main.splice(0..0, elements.iter().rev()),
        RIGHT => list.main.splice(list.len()..list.len(), elements),
    }
}

fn take(list: &mut Collection<'_>, end: End, count: u64) -> CommandResult<Vec<Bytes>> {
    let taken = window(0..list.len(), 0, count, end);
    let elements = list.main.items(taken.clone(), end)?;
    list.main.remove(taken).map(|()| elements)
}

fn popped(end: End) -> &'static str {
    if end == LEFT { "lpop" } else { "rpop" }
}

fn take_and_save(mut list: Collection<'_>, end: End, count: u64) -> CommandResult<Vec<Bytes>> {
    let elements = take(&mut list, end, count)?;
    list.save_changed(elements.len() as u64, popped(end))
        .map(|_| elements)
}

fn push(cx: &Cx, end: End, creates: bool) -> CommandResult<Reply> {
    let mut list = cx.open(List)?;
    if creates || list.exists() {
        add(&mut list, end, &cx.args[1..])?;
    }
    let len = list.len();
    list.save().map(|()| int(len))
}

fn pop(cx: &Cx, end: End) -> CommandResult<Reply> {
    match &cx.args[1..] {
        [] => Ok(Reply::value(take_and_save(cx.open(List)?, end, 1)?.pop())),
        [count] => match (how_many(count)?, cx.open(List)?) {
            (count, list) if list.exists() => take_and_save(list, end, count).map(bulks),
            _ => Ok(Reply::NullArray),
        },
        _ => Err(wrong_number(cx.name())),
    }
}

fn pop_any(cx: &Cx, end: End) -> CommandResult<Reply> {
    let Some((key, list)) = cx.first_of(cx.before_timeout()?, List)? else {
        return Ok(Reply::NullArray);
    };
    Ok(array([
        database::shown(key),
        Reply::value(take_and_save(list, end, 1)?.pop()),
    ]))
}

fn pop_many(cx: &Cx, from: usize) -> CommandResult<Reply> {
    let (keys, end, count) = cx.multiple_pop(from, ENDS)?;
    let Some((key, list)) = cx.first_of(keys, List)? else {
        return Ok(Reply::NullArray);
    };
    Ok(array([
        database::shown(key),
        bulks(take_and_save(list, end, count)?),
    ]))
}

fn ends(cx: &Cx) -> CommandResult<[End; 2]> {
    Ok([either(&cx.args[2], ENDS)?, either(&cx.args[3], ENDS)?])
}

fn move_one(cx: &Cx, [from, to]: [End; 2]) -> CommandResult<Reply> {
    if cx.signature.waits.is_some() {
        cx.before_timeout()?;
    }
    let Some((key, mut source)) = cx.first_of(&cx.args[..1], List)? else {
        return Ok(Reply::Null);
    };
    let mut element = take(&mut source, from, 1)?;
    if *key == cx.args[1] {
        add(&mut source, to, &element)?;
    } else {
        let mut target = Collection::open(cx.db, &cx.args[1], List)?;
        add(&mut target, to, &element)?;
        target.save()?;
    }
    source
        .save_as(popped(from))
        .map(|()| Reply::value(element.pop()))
}

fn position(list: &Collection<'_>, index: &[u8]) -> CommandResult<Option<u64>> {
    integer(index).map(|index| positions(index, index, list.len()).next())
}

fn get(cx: &Cx) -> CommandResult<Reply> {
    let list = cx.open(List)?;
    if list.exists()
        && let Some(at) = position(&list, &cx.args[1])?
    {
        return list.main.get(at).map(Reply::Bulk);
    }
    Ok(Reply::Null)
}

fn set(cx: &Cx) -> CommandResult<Reply> {
    let mut list = cx.open(List)?;
    if !list.exists() {
        return fail("no such key");
    }
    let Some(at) = position(&list, &cx.args[1])? else {
        return fail("index out of range");
    };
    list.main.splice(at..at + 1, &cx.args[2..])?;
    list.save_as("lset").map(|()| Reply::ok())
}

fn range(cx: &Cx) -> CommandResult<Reply> {
    let (start, end, list) = (integer(&cx.args[1])?, integer(&cx.args[2])?, cx.open(List)?);
    let shown = |item: Item<'_>| Ok(Reply::Bulk(item.bytes_from(0)));
    let range = positions(start, end, list.len());
    list.main.map(range, false, shown).map(Reply::Array)
}

fn trim(cx: &Cx) -> CommandResult<Reply> {
    let (start, end, mut list) = (integer(&cx.args[1])?, integer(&cx.args[2])?, cx.open(List)?);
    let kept = positions(start, end, list.len());
    if !list.exists() {
        return Ok(Reply::ok());
    } else if (kept.end - kept.start) * MOSTLY < list.len() && !list.cuts() {
        let items = list.main.items(kept, false)?;
        list = list.emptied();
        list.main.splice(0..0, items)?;
    } else {
        list.main.trim(kept.end..list.len())?;
        list.main.trim(0..kept.start)?;
    }
    list.save_as("ltrim").map(|()| Reply::ok())
}

/// The first `count` positions of an element among the `among` at an end. 0 is no limit.
fn search(
    list: &Collection<'_>,
    element: &Bytes,
    end: End,
    count: u64,
    among: u64,
) -> CommandResult<Vec<u64>> {
    let mut rest = window(
        0..list.len(),
        0,
        if among == 0 { u64::MAX } else { among },
        end,
    );
    let mut found = Vec::new();
    list.main.each(rest.clone(), end, &mut |item| {
        let at = if end == LEFT {
            rest.next()
        } else {
            rest.next_back()
        };
        found.extend(at.filter(|_| *item == **element));
        Ok(count == 0 || (found.len() as u64) < count)
    })?;
    Ok(found)
}

fn insert(cx: &Cx) -> CommandResult<Reply> {
    let (after, mut list) = (either(&cx.args[1], ["before", "after"])?, cx.open(List)?);
    let Some(at) = search(&list, &cx.args[2], LEFT, 1, 0)?.pop() else {
        return Ok(Reply::Integer(-i64::from(list.exists())));
    };
    list.main.insert(at + u64::from(after), &cx.args[3])?;
    list.save_result("linsert")
}

fn remove(cx: &Cx) -> CommandResult<Reply> {
    let (count, mut list) = (integer(&cx.args[1])?, cx.open(List)?);
    let mut found = search(&list, &cx.args[2], count < 0, count.unsigned_abs(), 0)?;
    found.sort_unstable();
    for run in found.chunk_by(|one, next| one + 1 == *next).rev() {
        list.main.remove(run[0]..run[0] + run.len() as u64)?;
    }
    list.save_changed(found.len() as u64, "lrem")
}

fn find(cx: &Cx) -> CommandResult<Reply> {
    let (mut options, mut rank, mut count, mut among) = (
        Options {
            rest: &cx.args[2..],
        },
        1,
        None,
        0,
    );
    while let Some(option) = options.next() {
        match &option[..] {
            b"rank" => rank = symmetric(options.value()?)?,
            b"count" => count = Some(at_least(0, options.value()?, "COUNT can't be negative")?),
            b"maxlen" => among = at_least(0, options.value()?, "MAXLEN can't be negative")?,
            _ => return syntax(),
        }
        if rank == 0 {
            return fail(
                "RANK can't be zero: use 1 to start from the first match, 2 from the second ... or \
                 use negative to start from the end of the list",
            );
        }
    }
    let skipped = rank.unsigned_abs() - 1;
    let wanted = if count == Some(0) {
        0
    } else {
        skipped + count.unwrap_or(1)
    };
    let found = search(&cx.open(List)?, &cx.args[1], rank < 0, wanted, among)?;
    let mut found = found.into_iter().skip(skipped as usize).map(int);
    Ok(match count {
        Some(_) => array(found),
        None => found.next().unwrap_or(Reply::Null),
    })
}
