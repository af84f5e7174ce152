//! The commands on the arrays in a document.

use super::document::{Document, Done, Lacks, no_key, no_path, replies, text, wrong_value};
use crate::Reply;
use crate::commands::base::arguments::integer;
use crate::commands::base::context::{CommandResult, Cx, fail};
use bytes::Bytes;
use kv_json::Value;

/// The position of an index among `len` elements. One beyond an end means the element at that end.
fn nearest(index: i64, len: usize) -> usize {
    let from_start = if index < 0 { len as i64 + index } else { index };
    from_start.min(len as i64 - 1).max(0) as usize
}

/// Changes each array at the path. `change` also gets the `added` values.
fn each_array(
    cx: &Cx,
    added: &[Bytes],
    change: impl for<'t> Fn(&mut Vec<Value<'t>>, &[Value<'t>]) -> CommandResult<Done>,
) -> CommandResult<Reply> {
    let (document, path) = (Document::open(cx)?, cx.path()?);
    let before = document.needed()?;
    let added = added
        .iter()
        .map(|text| cx.parse(text))
        .collect::<CommandResult<Vec<_>>>()?;
    let weight = added.iter().map(Value::weight).sum();
    let all = document.change(&before, &path, weight, |value| match value {
        Value::Array(elements) => {
            cx.db.spend(size_of_val(&elements[..]) as u64)?;
            change(elements, &added)
        }
        _ => Ok(Done::OtherType),
    })?;
    replies(all, &path, "not an array")
}

pub(super) fn append(cx: &Cx) -> CommandResult<Reply> {
    each_array(cx, &cx.args[2..], |elements, added| {
        elements.extend_from_slice(added);
        Ok(Done::Changed(Reply::count(elements.len())))
    })
}

pub(super) fn insert(cx: &Cx) -> CommandResult<Reply> {
    let index = integer(&cx.args[2])?;
    each_array(cx, &cx.args[3..], |elements, added| {
        let len = elements.len() as i64;
        let at = if index < 0 { len + index } else { index };
        if !(0..=len).contains(&at) {
            return fail("index out of bounds");
        }
        elements.splice(at as usize..at as usize, added.iter().cloned());
        Ok(Done::Changed(Reply::count(elements.len())))
    })
}

pub(super) fn pop(cx: &Cx) -> CommandResult<Reply> {
    cx.at_most(3)?;
    let index = cx.args.get(2).map_or(Ok(-1), |index| integer(index))?;
    each_array(cx, &[], |elements, _| match elements.len() {
        0 => Ok(Done::Nothing(Reply::Null)),
        len => text(&elements.remove(nearest(index, len))).map(Done::Changed),
    })
}

pub(super) fn trim(cx: &Cx) -> CommandResult<Reply> {
    let (start, stop) = (integer(&cx.args[2])?, integer(&cx.args[3])?);
    each_array(cx, &[], |elements, _| {
        let len = elements.len();
        let first = if start < 0 {
            nearest(start, len)
        } else {
            start as usize
        };
        elements.truncate(nearest(stop, len) + 1);
        elements.drain(..first.min(elements.len()));
        Ok(Done::Changed(Reply::count(elements.len())))
    })
}

/// The end is not included, and 0 stands for none.
pub(super) fn index(cx: &Cx) -> CommandResult<Reply> {
    cx.at_most(5)?;
    let bound = |at: usize| cx.args.get(at).map_or(Ok(0), |bound| integer(bound));
    let (sought, start, end) = (cx.parse(&cx.args[2])?, bound(3)?, bound(4)?);
    let document = Document::open(cx)?;
    if !document.exists() {
        return no_path();
    }
    let lacks = Lacks {
        key: no_path,
        path: no_path,
        kind: || wrong_value("array"),
    };
    document.read(lacks, |value| {
        let Value::Array(all) = value else {
            return Ok(None);
        };
        cx.copies(value.weight())?;
        let len = all.len() as i64;
        let end = if end <= 0 { len + end } else { end.min(len) };
        let mut within = nearest(start, all.len()) as i64..end;
        let found = within.find(|at| all[*at as usize].equals(&sought, false));
        Ok(Some(Reply::Integer(found.unwrap_or(-1))))
    })
}

pub(super) fn len(cx: &Cx) -> CommandResult<Reply> {
    let lacks = Lacks {
        key: no_key,
        path: no_path,
        kind: || fail("Path does not exist or not an array"),
    };
    Document::open(cx)?.read(lacks, |value| {
        Ok(matches!(value, Value::Array(_)).then(|| Reply::count(value.children())))
    })
}
