//! The commands that read values of any type, and objects.

use super::document::{Document, Lacks, MAX_REPLY, no_key, no_path, wrong_value};
use crate::commands::base::arguments::wrong_number;
use crate::commands::base::context::{CommandResult, Cx, array, each, fail, is};
use crate::{Kind, Reply};
use bytes::Bytes;
use kv_json::{Number, Path, Style, Value};
use std::collections::BTreeSet;

/// For the commands that take a value of any type.
const NULL: Lacks = Lacks {
    key: || Ok(Reply::Null),
    path: no_path,
    kind: no_path,
};

pub(super) fn get(cx: &Cx) -> CommandResult<Reply> {
    let (mut style, mut paths, mut named) = (Style::default(), Vec::new(), BTreeSet::new());
    let (mut words, mut are_several) = (cx.args[1..].iter(), false);
    while let Some(word) = words.next() {
        let mut value = || words.next().ok_or_else(|| wrong_number(cx.name()));
        match word {
            _ if is(word, "indent") => style.indent = value()?,
            _ if is(word, "newline") => style.newline = value()?,
            _ if is(word, "space") => style.space = value()?,
            _ if is(word, "noescape") => {}
            _ if is(word, "format") => return fail("the option FORMAT is not supported"),
            _ => {
                are_several = !paths.is_empty();
                paths.extend(
                    named
                        .insert(word)
                        .then(|| cx.parse_path(word))
                        .transpose()?,
                );
            }
        }
    }
    let Some(text) = Document::open(cx)?.text()? else {
        return Ok(Reply::Null);
    };
    let printed = match paths.first() {
        _ if are_several => Some(by_paths(cx, &text, &paths, style)?),
        Some(path) => at_path(cx, &text, path, style)?,
        None => at_path(cx, &text, &Path::parse(b".")?, style)?,
    };
    printed.map_or_else(no_path, |text| Ok(Reply::Bulk(text)))
}

/// `None`: the path is of the older dialect, and matches nothing.
fn at_path(
    cx: &Cx,
    text: &Bytes,
    path: &Path<'_>,
    style: Style<'_>,
) -> CommandResult<Option<Bytes>> {
    if path.is_root() && style == Style::default() {
        return Ok(Some(match path.is_legacy() {
            true => text.clone(),
            false => [b"[", &text[..], b"]"].concat().into(),
        }));
    }
    let root = cx.parse(text)?;
    let printed = match (
        &cx.shown(path, &root, path.is_legacy())?[..],
        path.is_legacy(),
    ) {
        ([], true) => return Ok(None),
        ([first, ..], true) => style.print(first, MAX_REPLY)?,
        (all, false) => style.print_all(all, MAX_REPLY)?,
    };
    cx.db
        .spend(printed.len() as u64)
        .map(|()| Some(printed.into()))
}

/// An object with a member for each path. One with `$` makes all of that dialect.
fn by_paths(cx: &Cx, text: &Bytes, paths: &[Path<'_>], style: Style<'_>) -> CommandResult<Bytes> {
    let (root, is_legacy) = (cx.parse(text)?, paths.iter().all(Path::is_legacy));
    let mut members = Vec::new();
    for path in paths {
        match cx.shown(path, &root, is_legacy)? {
            none if none.is_empty() && is_legacy => return no_path(),
            found => members.push((path.text(), found)),
        }
    }
    let printed = style.print_named(&members, !is_legacy, MAX_REPLY)?;
    cx.db.spend(printed.len() as u64).map(|()| printed.into())
}

pub(super) fn get_several(cx: &Cx) -> CommandResult<Reply> {
    let (keys, path) = cx.args.split_at(cx.args.len() - 1);
    let path = cx.parse_path(&path[0])?;
    each(keys, |key| {
        if cx.kind(key)? != Some(Kind::Json) {
            return Ok(Reply::Null);
        }
        let text = Document::of(cx, key)?.needed()?;
        cx.copies(text.len())?;
        at_path(cx, &text, &path, Style::default()).map(Reply::value)
    })
}

pub(super) fn kind(cx: &Cx) -> CommandResult<Reply> {
    let lacks = Lacks {
        path: NULL.key,
        ..NULL
    };
    let reply =
        Document::open(cx)?.read(lacks, |value| Ok(Some(Reply::bulk(value.type_name()))))?;
    Ok(if cx.is_v3() { array([reply]) } else { reply })
}

pub(super) fn resp(cx: &Cx) -> CommandResult<Reply> {
    Document::open(cx)?.read(NULL, |value| nested(cx, value).map(Some))
}

fn nested(cx: &Cx, value: &Value<'_>) -> CommandResult<Reply> {
    let string = |text: &str| cx.copies(text.len()).map(|()| Reply::bulk(text));
    let list = |first: &str, rest: &mut dyn Iterator<Item = CommandResult<Reply>>| {
        let first = std::iter::once(Ok(Reply::Simple(first.into())));
        first
            .chain(rest)
            .collect::<CommandResult<_>>()
            .map(Reply::Array)
    };
    // It limits the memory of a reply, which has an allocation or two for each value.
    cx.copies(128)?;
    match value {
        Value::Null => Ok(Reply::Null),
        Value::Bool(value) => Ok(Reply::Simple(value.to_string())),
        Value::Number(value) => Ok(number(*value)),
        Value::String(text) => string(text),
        Value::Array(all) => list("[", &mut all.iter().map(|one| nested(cx, one))),
        Value::Object(all) => list(
            "{",
            &mut all
                .iter()
                .flat_map(|(name, one)| [string(name), nested(cx, one)]),
        ),
    }
}

pub(super) fn number(number: Number) -> Reply {
    match number {
        Number::Signed(exact) => Reply::Integer(exact),
        // The shortest digits, as from Redis 7.2 on.
        other => {
            let text = Style::default().print(&Value::Number(Number::Float(other.to_f64())), 99);
            let text = String::from_utf8(text.unwrap_or_default()).unwrap_or_default();
            Reply::Double(text.strip_suffix(".0").unwrap_or(&text).to_owned())
        }
    }
}

pub(super) fn names(cx: &Cx) -> CommandResult<Reply> {
    let lacks = Lacks {
        key: no_key,
        path: NULL.key,
        kind: || fail("Path does not exist or not an object"),
    };
    Document::open(cx)?.read(lacks, |value| match value {
        Value::Object(all) => each(all, |(name, _)| {
            cx.copies(name.len()).map(|()| Reply::bulk(&**name))
        })
        .map(Some),
        _ => Ok(None),
    })
}

pub(super) fn members(cx: &Cx) -> CommandResult<Reply> {
    let lacks = Lacks {
        key: || fail("Path does not exist or not an object"),
        path: NULL.key,
        kind: || wrong_value("object"),
    };
    Document::open(cx)?.read(lacks, |value| {
        Ok(matches!(value, Value::Object(_)).then(|| Reply::count(value.children())))
    })
}

/// The bytes of the compact text.
pub(super) fn memory(cx: &Cx) -> CommandResult<Reply> {
    let lacks = Lacks {
        key: || Ok(array([])),
        ..NULL
    };
    let size = |value: &Value<'_>| Ok(Some(Reply::count(cx.print(value, 0)?.len())));
    match Document::open(cx)?.read(lacks, size)? {
        Reply::Null => Ok(Reply::Integer(0)),
        sizes => Ok(sizes),
    }
}
