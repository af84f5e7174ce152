//! The commands on the numbers, booleans and strings in a document.

use super::document::{Document, Done, Lacks, no_key, no_path, replies, text, wrong_value};
use super::reads::number;
use crate::Reply;
use crate::commands::base::context::{CommandResult, Cx, array, fail, int};
use kv_json::Value;

/// `JSON.NUMINCRBY`, or else `JSON.NUMMULTBY`. RESP2 has the results as JSON.
pub(super) fn combine(cx: &Cx, adds: bool) -> CommandResult<Reply> {
    let (document, path) = (Document::open(cx)?, cx.path()?);
    let Value::Number(by) = cx.parse(&cx.args[2])? else {
        return fail("bad input number");
    };
    let all = document.change(&document.needed()?, &path, 0, |value| {
        let Value::Number(old) = value else {
            return Ok(Done::OtherType);
        };
        *old = old.combine(by, adds)?;
        Ok(Done::Changed(if cx.is_v3() {
            number(*old)
        } else {
            text(value)?
        }))
    })?;
    if cx.is_v3() {
        return Ok(array(all.into_iter().map(|one| one.unwrap_or(Reply::Null))));
    } else if path.is_legacy() {
        return replies(all, &path, "does not contains a number");
    }
    let texts = Vec::from_iter(all.iter().map(|one| match one {
        Some(Reply::Bulk(text)) => &text[..],
        _ => b"null",
    }));
    Ok(Reply::bulk([b"[", &texts.join(&b',')[..], b"]"].concat()))
}

pub(super) fn toggle(cx: &Cx) -> CommandResult<Reply> {
    let (document, path) = (Document::open(cx)?, cx.path()?);
    let all = document.change(&document.needed()?, &path, 0, |value| {
        let Value::Bool(is) = value else {
            return Ok(Done::OtherType);
        };
        *is = !*is;
        Ok(Done::Changed(if path.is_legacy() {
            text(value)?
        } else {
            int(*is)
        }))
    })?;
    replies(all, &path, "not a bool")
}

/// Its path may be left out.
pub(super) fn append(cx: &Cx) -> CommandResult<Reply> {
    cx.at_most(3)?;
    let (path, more) = match cx.args {
        [_, path, more] => (&path[..], more),
        _ => (&b"."[..], &cx.args[1]),
    };
    let (document, path) = (Document::open(cx)?, cx.parse_path(path)?);
    let Value::String(more) = cx.parse(more)? else {
        return wrong_value("string");
    };
    let all = document.change(&document.needed()?, &path, more.len(), |value| {
        let Value::String(old) = value else {
            return Ok(Done::OtherType);
        };
        old.to_mut().push_str(&more);
        Ok(Done::Changed(Reply::count(old.len())))
    })?;
    replies(all, &path, "not a string")
}

/// In bytes.
pub(super) fn len(cx: &Cx) -> CommandResult<Reply> {
    let lacks = Lacks {
        key: no_key,
        path: no_path,
        kind: || wrong_value("string"),
    };
    Document::open(cx)?.read(lacks, |value| match value {
        Value::String(text) => Ok(Some(Reply::count(text.len()))),
        _ => Ok(None),
    })
}
