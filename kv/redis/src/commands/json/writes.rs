//! The commands that put values of any type into a document, or take them out.

use super::document::{Document, fits};
use crate::Reply;
use crate::collection::db::for_each;
use crate::commands::base::arguments::{syntax, wrong_number};
use crate::commands::base::context::{CommandResult, Cx, fail, is};
use bytes::Bytes;
use kv_json::{Last, Number, Path, Place, Value, outermost};
use std::collections::BTreeMap;

/// How a value is put at a path.
#[derive(Clone, Copy, PartialEq)]
enum Put {
    Always,
    IfAbsent,
    IfPresent,
    Merged,
}

fn refuse<T>(option: &[u8]) -> CommandResult<T> {
    match ["FORMAT", "FPHA"]
        .into_iter()
        .find(|known| is(option, known))
    {
        Some(known) => fail(format!("the option {known} is not supported")),
        None => syntax(),
    }
}

fn places(cx: &Cx, path: &Path<'_>, root: &Value<'_>) -> CommandResult<Vec<Place>> {
    Ok(cx
        .select(path, root)?
        .into_iter()
        .map(|(place, _)| place)
        .collect())
}

/// The text of a document with a value put at a path. `None`: nothing changes. `before` is asked
/// for only if it is needed.
fn put(
    cx: &Cx,
    exists: bool,
    before: &dyn Fn() -> CommandResult<Bytes>,
    [path, given]: [&Bytes; 2],
    how: Put,
) -> CommandResult<Option<Bytes>> {
    let (path, value) = (cx.parse_path(path)?, cx.parse(given)?);
    match (exists, path.is_root(), how) {
        (false, _, Put::IfPresent) | (true, true, Put::IfAbsent) => return Ok(None),
        (false, false, _) => return fail("new objects must be created at the root"),
        (false, true, _) | (true, true, Put::Always | Put::IfPresent) => {
            return cx.print(&value, given.len()).map(Some);
        }
        _ => {}
    }
    let before = before()?;
    let mut root = cx.parse(&before)?;
    let mut found = places(cx, &path, &root)?;
    match how {
        // The innermost first: a merge keeps what lies within it, and may shift that.
        Put::Merged => found.sort_unstable_by(|one, other| other.cmp(one)),
        _ => found = outermost(found),
    }
    match (found.is_empty(), how) {
        (true, Put::IfPresent) | (false, Put::IfAbsent) => return Ok(None),
        (true, _) if !add(cx, &mut root, path, value.clone())? => return Ok(None),
        _ => {}
    }
    let weight = value.weight();
    fits(weight, found.len())?;
    for place in &found {
        let Some(old) = root.at(place) else { continue };
        cx.copies(weight + 4 * old.children())?;
        match how {
            Put::Merged => old.merge(&value),
            _ => *old = value.clone(),
        }
    }
    cx.print(&root, before.len() + given.len()).map(Some)
}

/// Adds the member that a path names, if its parent is an object. Returns whether it has.
fn add<'t>(cx: &Cx, root: &mut Value<'t>, path: Path<'t>, value: Value<'t>) -> CommandResult<bool> {
    let (parent, name) = match path.split_last() {
        None => return fail("wrong static path"),
        Some((_, Last::Index)) => return fail("array index out of range"),
        Some((parent, Last::Name(name))) => (parent, name),
    };
    let place = places(cx, &parent, root)?.pop();
    let Some(Value::Object(members)) = place.and_then(|place| root.at(&place)) else {
        return Ok(false);
    };
    members.push((name, value));
    Ok(true)
}

fn put_one(cx: &Cx, how: Put) -> CommandResult<Reply> {
    let document = Document::open(cx)?;
    let (exists, before) = (document.exists(), || document.needed());
    match put(cx, exists, &before, [&cx.args[1], &cx.args[2]], how)? {
        Some(text) => document.save(text, cx.name()).map(|()| Reply::ok()),
        None => Ok(Reply::Null),
    }
}

pub(super) fn set(cx: &Cx) -> CommandResult<Reply> {
    let mut how = Put::Always;
    for option in &cx.args[3..] {
        how = match how {
            Put::Always if is(option, "nx") => Put::IfAbsent,
            Put::Always if is(option, "xx") => Put::IfPresent,
            _ => return refuse(option),
        };
    }
    put_one(cx, how)
}

pub(super) fn merge(cx: &Cx) -> CommandResult<Reply> {
    cx.args
        .get(3)
        .map_or_else(|| put_one(cx, Put::Merged), |option| refuse(option))
}

/// After an error nothing has changed.
pub(super) fn set_several(cx: &Cx) -> CommandResult<Reply> {
    let (all, []) = cx.args.as_chunks::<3>() else {
        return Err(wrong_number(cx.name()));
    };
    let (mut texts, mut reply) = (BTreeMap::<&Bytes, Bytes>::new(), Reply::ok());
    for_each(all, |[key, path, value]| {
        let (document, newer) = (Document::of(cx, key)?, texts.get(key).cloned());
        let before = || newer.clone().map_or_else(|| document.needed(), Ok);
        match put(
            cx,
            document.exists() || newer.is_some(),
            &before,
            [path, value],
            Put::Always,
        )? {
            Some(text) => _ = texts.insert(key, text),
            None => reply = Reply::Null,
        }
        Ok(())
    })?;
    for [key, ..] in all {
        if let Some(text) = texts.remove(key) {
            Document::of(cx, key)?.save(text, cx.name())?;
        }
    }
    Ok(reply)
}

/// As in Redis, the key goes with the last element or member of its root.
pub(super) fn delete(cx: &Cx) -> CommandResult<Reply> {
    cx.at_most(2)?;
    let (document, path) = (Document::open(cx)?, cx.path()?);
    if !document.exists() {
        return Ok(Reply::Integer(0));
    } else if path.is_root() {
        return document.delete().map(|()| Reply::Integer(1));
    }
    let before = document.needed()?;
    let mut root = cx.parse(&before)?;
    let found = outermost(places(cx, &path, &root)?);
    root.remove(&found);
    match (found.len(), root.children()) {
        (0, _) => {}
        (_, 0) => document.delete()?,
        _ => document.save(cx.print(&root, before.len())?, "json.del")?,
    }
    Ok(Reply::count(found.len()))
}

pub(super) fn clear(cx: &Cx) -> CommandResult<Reply> {
    cx.at_most(2)?;
    let (document, path) = (Document::open(cx)?, cx.path()?);
    let before = document.needed()?;
    let mut root = cx.parse(&before)?;
    let is_full = |value: &Value<'_>| match value {
        Value::Number(number) => number.to_f64() != 0.0,
        _ => value.children() > 0,
    };
    let found = cx
        .select(&path, &root)?
        .into_iter()
        .filter(|(_, value)| is_full(value));
    let found = outermost(found.map(|(place, _)| place).collect());
    for place in &found {
        match root.at(place) {
            Some(Value::Array(elements)) => elements.clear(),
            Some(Value::Object(members)) => members.clear(),
            Some(Value::Number(number)) => *number = Number::Signed(0),
            _ => {}
        }
    }
    if !found.is_empty() {
        document.save(cx.print(&root, before.len())?, cx.name())?;
    }
    Ok(Reply::count(found.len()))
}
