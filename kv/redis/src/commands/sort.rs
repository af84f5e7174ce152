//! `SORT`.

use super::base::arguments::{Options, integer, syntax};
use super::base::context::{CommandResult, Cx, array, fail};
use super::base::movable::Movable;
use super::base::operation::Level;
use super::base::row::{Command, command};
use crate::collection::Collection;
use crate::collection::tree::ITEM_WORK;
use crate::limits::window;
use crate::{Kind, Reply, database, double};
use bytes::Bytes;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("sort", -2, "write denyoom movablekeys", (1, 1, 1), "write set sortedset list slow dangerous", "1.0.0", "generic", "Return or store the elements of a collection in an order")
        .like("7: L|S|Z alpha desc~ limit,i,i~ get,#~ store,L?").copies()
        .using(&["RO access"]).movable("OW update", Movable::Stored(2)).returns_elements().roams_if(roams)
        .executed(Level(3), sort),
    command("sort_ro", -2, "readonly movablekeys", (1, 1, 1), "read set sortedset list slow dangerous", "7.0.0", "generic", "SORT that stores nothing")
        .like("7: O|N by nosort desc? limit,i,i?")
        .using(&["RO access"]).roams_if(roams).executed(Level(3), sort),
];

#[derive(Default)]
struct Sorting<'a> {
    descending: bool,
    as_text: bool,
    limit: Option<(i64, i64)>,
    by: Option<&'a Bytes>,
    get: Vec<&'a Bytes>,
}

impl Sorting<'_> {
    fn parse(args: &[Bytes], may_store: bool) -> CommandResult<Sorting<'_>> {
        let (mut options, mut sorting) = (Options { rest: &args[1..] }, Sorting::default());
        while let Some(option) = options.next() {
            match &option[..] {
                b"asc" => sorting.descending = false,
                b"desc" => sorting.descending = true,
                b"alpha" => sorting.as_text = true,
                b"limit" if options.rest.len() >= 2 => {
                    sorting.limit = Some((integer(options.value()?)?, integer(options.value()?)?));
                }
                b"store" if may_store => _ = options.value()?,
                b"by" => sorting.by = Some(options.value()?),
                b"get" => sorting.get.push(options.value()?),
                _ => return syntax(),
            }
        }
        Ok(sorting)
    }

    fn sorted(&self, cx: &Cx, elements: Vec<Bytes>) -> CommandResult<Vec<Bytes>> {
        cx.db.spend(2 * ITEM_WORK * elements.len() as u64)?;
        let mut all = Vec::with_capacity(elements.len());
        for element in elements {
            let weight = look_up(cx, self.by.map_or(b"#", |by| by), &element)?;
            all.push(match weight.as_deref().map(<[u8]>::trim_ascii_start) {
                _ if self.as_text => (0.0, weight, element),
                None | Some([]) => (0.0, Some(element.clone()), element),
                Some(text) => match double::parse(text) {
                    Some(number) => (number + 0.0, Some(element.clone()), element),
                    None => return fail("One or more scores can't be converted into double"),
                },
            });
        }
        all.sort_by(|a, b| {
            let (a, b) = if self.descending { (b, a) } else { (a, b) };
            a.0.total_cmp(&b.0).then_with(|| a.1.cmp(&b.1))
        });
        Ok(all.into_iter().map(|one| one.2).collect())
    }
}

/// Whether these arguments have a pattern of other keys.
fn roams(args: &[Bytes]) -> bool {
    Sorting::parse(args, true).is_ok_and(|of| {
        of.get
            .iter()
            .chain(&of.by)
            .any(|pattern| pattern.contains(&b'*'))
    })
}

/// The string, or the field behind `->`, that a pattern names for an element.
fn look_up(cx: &Cx, pattern: &[u8], element: &Bytes) -> CommandResult<Option<Bytes>> {
    cx.db
        .spend(ITEM_WORK + (pattern.len() + element.len()) as u64)?;
    let Some(star) = pattern.iter().position(|byte| *byte == b'*') else {
        return Ok((pattern == b"#").then(|| element.clone()));
    };
    cx.db.roam()?;
    let rest = &pattern[star + 1..];
    let arrow = rest.windows(3).position(|three| three.starts_with(b"->"));
    let name = [
        &pattern[..star],
        element,
        &rest[..arrow.unwrap_or(rest.len())],
    ]
    .concat();
    let key = database::key(database::of(&cx.args[0]), &name.into());
    match (cx.db.stat(&key)?, arrow) {
        (Some(stat), None) if stat.kind == Kind::String => cx.db.read(&key, stat.len).map(Some),
        (Some(stat), Some(at)) if stat.kind == Kind::Hash => {
            Collection::open(cx.db, &key, Kind::Hash)?.field(&rest[at + 2..])
        }
        _ => Ok(None),
    }
}

fn sort(cx: &Cx) -> CommandResult<Reply> {
    let mut sorting = Sorting::parse(cx.args, cx.signature.writes)?;
    let kind = cx
        .kind(&cx.args[0])?
        .filter(|kind| matches!(kind, Kind::Set | Kind::SortedSet));
    let source = cx.open(kind.unwrap_or(Kind::List))?;
    let mut as_stored = sorting.by.is_some_and(|by| !by.contains(&b'*'));
    if as_stored && source.kind == Kind::Set {
        (as_stored, sorting.by, sorting.as_text) = (false, None, true);
    }
    let (skipped, count) = sorting
        .limit
        .map_or((0, u64::MAX), |(a, b)| (a.max(0) as u64, b as u64));
    let read = |range, reverse| match source.kind {
        Kind::Set => source.main.names(),
        Kind::SortedSet => Ok(source
            .ranked(range, reverse)?
            .into_iter()
            .map(|one| one.0)
            .collect()),
        _ => source.main.items(range, reverse),
    };
    let elements: Vec<Bytes> = if as_stored {
        read(
            window(0..source.len(), skipped, count, sorting.descending),
            sorting.descending,
        )?
    } else {
        let sorted = sorting
            .sorted(cx, read(0..source.len(), false)?)?
            .into_iter();
        sorted.skip(skipped as usize).take(count as usize).collect()
    };
    let mut values = Vec::new();
    for element in elements {
        for pattern in &sorting.get {
            values.push(look_up(cx, pattern, &element)?);
        }
        values.extend(sorting.get.is_empty().then_some(Some(element)));
    }
    let [target] = cx.movable_keys() else {
        return Ok(array(values.into_iter().map(Reply::value)));
    };
    let mut result = Collection::new(cx.db, target, Kind::List);
    result
        .main
        .splice(0..0, values.into_iter().map(Option::unwrap_or_default))?;
    result.save_result("sortstore")
}
