//! What hashes, sets and sorted sets do in the same way: scans, and drawing members.

use super::base::arguments::{Options, integer, syntax};
use super::base::context::{CommandResult, Cx, array, bulks, fail, is, symmetric};
use super::base::executor::{Function, Revision};
use super::base::operation::Level;
use crate::collection::Collection;
use crate::collection::sorted::score_in;
use crate::collection::table::{CURSOR_BITS, HASH_BITS, Pair, pair};
use crate::collection::tree::Item;
use crate::level::{FURTHER_OPTIONS, SHORT_CURSORS};
use crate::{Kind, Reply, number};
use std::collections::BTreeSet;
use world::glob;

/// Most members that one step of a scan looks at.
const MAX_STEP: i64 = 10_000;
/// Redis keeps up to so many integers of a set in their order.
const SORTED_INTEGERS: usize = 512;

/// Puts all members into the order that Redis has for a small collection.
pub(super) fn arrange(kind: Kind, all: &mut [Pair]) {
    let integer = |(name, _): &Pair| number::integer(name);
    match kind {
        Kind::SortedSet => all.sort_by(|a, b| (&a.1, &a.0).cmp(&(&b.1, &b.0))),
        Kind::Set
            if all.len() <= SORTED_INTEGERS && all.iter().all(|one| integer(one).is_some()) =>
        {
            all.sort_by_cached_key(integer);
        }
        _ => {}
    }
}

/// `HSCAN`, `SSCAN`, `ZSCAN`.
pub(super) fn scan(cx: &Cx, kind: Kind) -> CommandResult<Reply> {
    scan_with(cx, kind, false)
}

/// `NOVALUES` of `HSCAN`, and `NOSCORES` of `ZSCAN`.
pub(super) const fn only_names(run: Function) -> Revision {
    Revision {
        level: Level(FURTHER_OPTIONS),
        needed_by: |args| {
            let mut options = args.iter().skip(2).step_by(2);
            options.any(|word| is(word, "novalues") || is(word, "noscores"))
        },
        corrects: false,
        run,
    }
}

/// Cursors of [`CURSOR_BITS`].
pub(super) const fn short_cursors(run: Function) -> Revision {
    Revision {
        level: Level(SHORT_CURSORS),
        ..Revision::corrected(run)
    }
}

/// `is_new`: it knows the options of [`only_names`].
pub(super) fn scan_with(cx: &Cx, kind: Kind, is_new: bool) -> CommandResult<Reply> {
    let Some(cursor) = str::from_utf8(&cx.args[1])
        .ok()
        .and_then(|text| text.parse().ok())
    else {
        return fail("invalid cursor");
    };
    let found = cx.open(kind)?;
    let (mut options, mut pattern, mut count) = (
        Options {
            rest: &cx.args[2..],
        },
        None,
        10,
    );
    let mut shown = kind;
    while let Some(option) = options.next().filter(|_| found.exists()) {
        match &option[..] {
            b"novalues" | b"noscores" if is_new => match (kind, option == b"novalues") {
                (Kind::Hash, true) | (Kind::SortedSet, false) => shown = Kind::Set,
                (_, true) => return fail("NOVALUES option can only be used in HSCAN"),
                (_, false) => return fail("NOSCORES option can only be used in ZSCAN"),
            },
            b"match" => pattern = Some(options.value()?),
            b"count" => count = integer(options.value()?)?.min(MAX_STEP),
            _ => return syntax(),
        }
        if count < 1 {
            return syntax();
        }
    }
    let bits = match cx.has_level(SHORT_CURSORS) {
        true => CURSOR_BITS,
        false => HASH_BITS,
    };
    let ((mut pairs, next), mut words) = (found.main.scan(cursor, count as u64, bits)?, Vec::new());
    arrange(kind, &mut pairs);
    for (name, value) in pairs {
        cx.db
            .spend(pattern.map_or(0, |pattern| pattern.len() * name.len()) as u64)?;
        if pattern.is_none_or(|pattern| glob::matches(pattern, &name, false))
            && !found.has_expired(&name)?
        {
            words.push(name);
            match shown {
                Kind::Hash => words.push(value),
                Kind::SortedSet => words.push(cx.score_text(score_in(&value)?).into()),
                _ => {}
            }
        }
    }
    Ok(array([Reply::bulk(next.to_string()), bulks(words)]))
}

/// Up to `count` different members, each choice as likely as any other (Floyd's algorithm).
pub(super) fn draw_distinct(
    cx: &Cx,
    from: &Collection<'_>,
    count: u64,
) -> CommandResult<Vec<Pair>> {
    if count >= from.len() {
        let mut all = from.main.pairs()?;
        arrange(from.kind, &mut all);
        return Ok(all);
    }
    let mut drawn = BTreeSet::new();
    let draw = |last: u64| {
        let at = Some(cx.draw(last + 1))
            .filter(|at| !drawn.contains(at))
            .unwrap_or(last);
        drawn.insert(at);
        pair(Item::from(&from.main.get(at)?))
    };
    (from.len() - count..from.len()).map(draw).collect()
}

/// `HRANDFIELD`, `SRANDMEMBER`, `ZRANDMEMBER`. `with` is the option that asks for the values.
pub(super) fn random(cx: &Cx, kind: Kind, with: Option<&str>) -> CommandResult<Reply> {
    let open = || -> CommandResult<_> {
        let mut all = cx.open(kind)?;
        all.remove_expired(u64::MAX).map(|_| all)
    };
    let (count, options) = match &cx.args[1..] {
        [] => {
            return Ok(Reply::value(
                draw_distinct(cx, &open()?, 1)?.pop().map(|one| one.0),
            ));
        }
        [_, _, ..] if with.is_none() => return syntax(),
        [count, options @ ..] => (symmetric(count)?, options),
    };
    match options {
        [] => {}
        [option] if with.is_some_and(|with| is(option, with)) => {
            if count.abs() > i64::MAX / 2 {
                return fail("value is out of range");
            }
        }
        _ => return syntax(),
    }
    let from = open()?;
    let drawn = if count < 0 && from.len() > 0 {
        cx.db.spend(count.unsigned_abs().saturating_mul(1024))?;
        (count..0)
            .map(|_| pair(Item::from(&from.main.get(cx.draw(from.len()))?)))
            .collect::<CommandResult<_>>()?
    } else {
        draw_distinct(cx, &from, count.unsigned_abs())?
    };
    if options.is_empty() {
        return Ok(bulks(drawn.into_iter().map(|one| one.0)));
    }
    let shown = |(name, value): Pair| match kind {
        Kind::SortedSet => Ok([Reply::Bulk(name), cx.score(score_in(&value)?)]),
        _ => Ok([name, value].map(Reply::Bulk)),
    };
    Ok(cx.pairs(
        drawn
            .into_iter()
            .map(shown)
            .collect::<CommandResult<Vec<_>>>()?,
    ))
}
