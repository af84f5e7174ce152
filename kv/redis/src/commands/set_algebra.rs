//! Unions, intersections and differences of sets and of sorted sets. A set's scores are 1.

use super::base::arguments::{Options, integer, syntax};
use super::base::context::{CommandResult, Cx, at_least, fail, float_or, is};
use super::base::executor::Revision;
use super::base::movable::Movable;
use super::base::operation::Level;
use super::base::row::{Command, command};
use super::{sets, sorted_ranges};
use crate::collection::Collection;
use crate::collection::db::for_each;
use crate::collection::sorted::{Scored, score_in};
use crate::collection::table::pair;
use crate::collection::tree::ITEM_WORK;
use crate::level::FURTHER_OPTIONS;
use crate::{Kind, Reply};
use Operator::{Difference, Intersection, Union};
use Use::{Count, Return, Store};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("sdiff", -2, "readonly", (1, -1, 1), "read set slow", "1.0.0", "set", "Return the members that only the first set has")
        .like("7: S S?")
        .using(&["RO access"]).tips("nondeterministic_output_order")
        .executed(Level(3), |cx| of_sets(cx, Difference, Return)),
    command("sdiffstore", -3, "write denyoom", (1, -1, 1), "write set slow", "1.0.0", "set", "Store what SDIFF returns")
        .like("7: S S S?").copies()
        .using(&["OW update", "RO access"]).executed(Level(3), |cx| of_sets(cx, Difference, Store)),
    command("sinter", -2, "readonly", (1, -1, 1), "read set slow", "1.0.0", "set", "Return the members that all sets have")
        .like("7: S S?")
        .using(&["RO access"]).tips("nondeterministic_output_order")
        .executed(Level(3), |cx| of_sets(cx, Intersection, Return)),
    command("sintercard", -3, "readonly movablekeys", (0, 0, 0), "read set slow", "7.0.0", "set", "Count what SINTER returns")
        .like("7: 2 S S limit,i?")
        .movable("RO access", Movable::Counted(1)).returns_elements().executed(Level(3), count_common),
    command("sinterstore", -3, "write denyoom", (1, -1, 1), "write set slow", "1.0.0", "set", "Store what SINTER returns")
        .like("7: S S S?").copies()
        .using(&["RW update", "RO access"]).executed(Level(3), |cx| of_sets(cx, Intersection, Store)),
    command("sunion", -2, "readonly", (1, -1, 1), "read set slow", "1.0.0", "set", "Return the members that any set has")
        .like("7: S S?")
        .using(&["RO access"]).tips("nondeterministic_output_order")
        .executed(Level(3), |cx| of_sets(cx, Union, Return)),
    command("sunionstore", -3, "write denyoom", (1, -1, 1), "write set slow", "1.0.0", "set", "Store what SUNION returns")
        .like("7: S S S?").copies()
        .using(&["OW update", "RO access"]).executed(Level(3), |cx| of_sets(cx, Union, Store)),
    command("zdiff", -3, "readonly movablekeys", (0, 0, 0), "read sortedset slow", "6.2.0", "sorted-set", "SDIFF with scores")
        .like("7: 2 Z Z|S withscores?")
        .movable("RO access", Movable::Counted(1)).returns_elements()
        .executed(Level(3), |cx| of_sorted(cx, Difference, Return)),
    command("zdiffstore", -4, "write denyoom movablekeys", (1, 1, 1), "write sortedset slow", "6.2.0", "sorted-set", "Store what ZDIFF returns")
        .like("7: Z 2 Z Z|S").copies()
        .using(&["OW update"]).movable("RO access", Movable::Counted(2)).returns_elements()
        .executed(Level(3), |cx| of_sorted(cx, Difference, Store)),
    command("zinter", -3, "readonly movablekeys", (0, 0, 0), "read sortedset slow", "6.2.0", "sorted-set", "SINTER with scores")
        .like("7: 2 Z Z|S weights,2,0.5|weights,1,x~ aggregate,min|aggregate,max~ withscores~; 8: 2 Z Z|S weights,2,3~ aggregate,count|aggregate,max~ withscores")
        .movable("RO access", Movable::Counted(1)).returns_elements()
        .revised(Level(3), |cx| of_sorted(cx, Intersection, Return), &[Revision::of_options(counts, |cx| of_sorted(cx, Intersection, Return))]),
    command("zintercard", -3, "readonly movablekeys", (0, 0, 0), "read sortedset slow", "7.0.0", "sorted-set", "Count what ZINTER returns")
        .like("7: 2 Z Z")
        .movable("RO access", Movable::Counted(1)).returns_elements()
        .executed(Level(3), |cx| of_sorted(cx, Intersection, Count)),
    command("zinterstore", -4, "write denyoom movablekeys", (1, 1, 1), "write sortedset slow", "2.0.0", "sorted-set", "Store what ZINTER returns")
        .like("7: Z 2 Z Z|S").copies()
        .using(&["OW update"]).movable("RO access", Movable::Counted(2)).returns_elements()
        .revised(Level(3), |cx| of_sorted(cx, Intersection, Store), &[Revision::of_options(counts, |cx| of_sorted(cx, Intersection, Store))]),
    command("zunion", -3, "readonly movablekeys", (0, 0, 0), "read sortedset slow", "6.2.0", "sorted-set", "SUNION with scores")
        .like("7: 2 Z Z|S weights,2,0.5|weights,1,x~ aggregate,min|aggregate,max~ withscores~; 8: 2 Z Z|S weights,2,3~ aggregate,count|aggregate,max~ withscores")
        .movable("RO access", Movable::Counted(1)).returns_elements()
        .revised(Level(3), |cx| of_sorted(cx, Union, Return), &[Revision::of_options(counts, |cx| of_sorted(cx, Union, Return))]),
    command("zunionstore", -4, "write denyoom movablekeys", (1, 1, 1), "write sortedset slow", "2.0.0", "sorted-set", "Store what ZUNION returns")
        .like("7: Z 2 Z Z|S").copies()
        .using(&["OW update"]).movable("RO access", Movable::Counted(2)).returns_elements()
        .revised(Level(3), |cx| of_sorted(cx, Union, Store), &[Revision::of_options(counts, |cx| of_sorted(cx, Union, Store))]),
];

fn counts(args: &[Bytes]) -> bool {
    args.windows(2)
        .any(|pair| is(&pair[0], "aggregate") && is(&pair[1], "count"))
}

#[derive(Clone, Copy, PartialEq)]
enum Operator {
    Union,
    Intersection,
    Difference,
}

/// What becomes of the result.
#[derive(Clone, Copy, PartialEq)]
enum Use {
    Return,
    Store,
    Count,
}

/// A set that is looked into is read whole unless it has this many times more members than lookups.
const LOOKUP: u64 = 8;

struct Operand<'a> {
    set: Collection<'a>,
    weight: f64,
    /// Each member has the score 1.
    is_counted: bool,
}

impl Operand<'_> {
    fn weighted(&self, value: &[u8]) -> CommandResult<f64> {
        Ok(self.weight
            * if self.set.kind == Kind::Set || self.is_counted {
                1.0
            } else {
                score_in(value)?
            })
    }
}

struct Formula<'a> {
    operands: Vec<Operand<'a>>,
    aggregate: fn(f64, f64) -> f64,
    /// Most members of the result; 0: any number.
    limit: u64,
    with_scores: bool,
}

fn or_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score + 0.0 }
}

impl<'a> Formula<'a> {
    fn new() -> Formula<'a> {
        Formula {
            operands: Vec::new(),
            aggregate: |a, b| or_zero(a + b),
            limit: 0,
            with_scores: false,
        }
    }

    /// Takes sets, and keys of this kind.
    fn open(mut self, cx: &Cx<'a>, keys: &[Bytes], kind: Kind) -> CommandResult<Formula<'a>> {
        for key in keys {
            let kind = cx
                .kind(key)?
                .filter(|own| *own == Kind::Set)
                .unwrap_or(kind);
            self.operands.push(Operand {
                set: Collection::open(cx.db, key, kind)?,
                weight: 1.0,
                is_counted: false,
            });
        }
        Ok(self)
    }

    fn options(
        mut self,
        cx: &Cx,
        rest: &[Bytes],
        operator: Operator,
        used: Use,
    ) -> CommandResult<Formula<'a>> {
        let (mut options, has_scores) = (Options { rest }, operator != Difference && used != Count);
        while let Some(option) = options.next() {
            match &option[..] {
                b"weights" if has_scores && options.rest.len() >= self.operands.len() => {
                    for operand in &mut self.operands {
                        operand.weight = float_or(options.value()?, "weight value is not a float")?;
                    }
                }
                b"aggregate" if has_scores => {
                    let name = options.next();
                    let is_counted =
                        cx.has_level(FURTHER_OPTIONS) && name.as_deref() == Some(b"count");
                    self.operands
                        .iter_mut()
                        .for_each(|one| one.is_counted = is_counted);
                    self.aggregate = match name.as_deref() {
                        _ if is_counted => Formula::new().aggregate,
                        Some(b"sum") => Formula::new().aggregate,
                        Some(b"min") => f64::min,
                        Some(b"max") => f64::max,
                        _ => return syntax(),
                    }
                }
                b"withscores" if used == Return => self.with_scores = true,
                b"limit" if used == Count => {
                    self.limit = at_least(0, options.value()?, "LIMIT can't be negative")?
                }
                _ => return syntax(),
            }
        }
        Ok(self)
    }

    fn evaluate(&mut self, cx: &Cx, operator: Operator) -> CommandResult<Vec<Scored>> {
        if operator != Difference {
            self.operands.sort_by_key(|operand| operand.set.len());
        }
        match operator {
            Union => self.union(cx),
            _ => self.filter(cx, operator == Intersection),
        }
    }

    fn union(&self, cx: &Cx) -> CommandResult<Vec<Scored>> {
        // A coordinator finds the pages of all in the same runs, and computes once.
        let mut read = Vec::new();
        for_each(&self.operands, |operand| {
            cx.db.spend(2 * ITEM_WORK * operand.set.len())?;
            operand.set.main.pairs().map(|pairs| read.push(pairs))
        })?;
        let mut all: Vec<Scored> = Vec::new();
        for (operand, pairs) in self.operands.iter().zip(read) {
            for (member, value) in pairs {
                all.push((member, or_zero(operand.weighted(&value)?)));
            }
        }
        all.sort_by(|a, b| a.0.cmp(&b.0));
        all.dedup_by(|next, sum| {
            let is_same = next.0 == sum.0;
            if is_same {
                sum.1 = (self.aggregate)(sum.1, next.1);
            }
            is_same
        });
        Ok(all)
    }

    /// The members of the first operand that are in all others if `common`, and else in none.
    fn filter(&self, cx: &Cx, common: bool) -> CommandResult<Vec<Scored>> {
        let (first, mut others, mut kept) = (&self.operands[0], Vec::new(), Vec::new());
        let is_read = |set: &Collection| self.limit == 0 && set.len() < LOOKUP * first.set.len();
        let sets = self.operands.iter().map(|operand| &operand.set);
        for_each(sets.filter(|set| is_read(set)), |set| {
            set.main.prefetch(0..set.len())
        })?;
        for other in &self.operands[1..] {
            let mut whole = None;
            if is_read(&other.set) {
                cx.db
                    .spend(ITEM_WORK * (other.set.len() + first.set.len()))?;
                whole = Some(BTreeMap::from_iter(other.set.main.pairs()?));
            }
            others.push((other, whole));
        }
        first
            .set
            .main
            .each(0..first.set.len(), false, &mut |item| {
                let (member, value) = pair(item)?;
                let mut score = or_zero(first.weighted(&value)?);
                for (other, whole) in &others {
                    let value = match whole {
                        Some(whole) => whole.get(&member).cloned(),
                        None => other.set.main.value(&member)?,
                    };
                    match value {
                        Some(value) if common => {
                            score = (self.aggregate)(score, other.weighted(&value)?)
                        }
                        None if !common => {}
                        _ => return Ok(true),
                    }
                }
                kept.push((member, or_zero(score)));
                Ok(kept.len() as u64 != self.limit)
            })?;
        Ok(kept)
    }
}

fn of_sets(cx: &Cx, operator: Operator, used: Use) -> CommandResult<Reply> {
    let keys = &cx.args[usize::from(used == Store)..];
    let members = Formula::new()
        .open(cx, keys, Kind::Set)?
        .evaluate(cx, operator)?;
    let members = members.into_iter().map(|one| (one.0, Bytes::new()));
    if used == Return {
        return Ok(sets::shown(members.collect()));
    }
    let mut result = Collection::new(cx.db, &cx.args[0], Kind::Set);
    result.main.set_all(members)?;
    result.save_result(cx.name())
}

fn count_common(cx: &Cx) -> CommandResult<Reply> {
    at_least(1, &cx.args[0], "numkeys should be greater than 0")?;
    let keys @ [_, ..] = cx.movable_keys() else {
        return fail("Number of keys can't be greater than number of args");
    };
    let formula = Formula::new().options(cx, &cx.args[1 + keys.len()..], Intersection, Count)?;
    Ok(Reply::count(
        formula
            .open(cx, keys, Kind::Set)?
            .evaluate(cx, Intersection)?
            .len(),
    ))
}

fn of_sorted(cx: &Cx, operator: Operator, used: Use) -> CommandResult<Reply> {
    let args = &cx.args[usize::from(used == Store)..];
    if integer(&args[0])? < 1 {
        return fail(format!(
            "at least 1 input key is needed for '{}' command",
            cx.name()
        ));
    }
    let keys @ [_, ..] = cx.movable_keys() else {
        return syntax();
    };
    let formula = Formula::new().open(cx, keys, Kind::SortedSet)?;
    let mut formula = formula.options(cx, &args[1 + keys.len()..], operator, used)?;
    let mut members = formula.evaluate(cx, operator)?;
    match used {
        Count => Ok(Reply::count(members.len())),
        Store => sorted_ranges::store(cx, &cx.args[0], &members, cx.name()),
        Return => {
            members.sort_by(|a, b| a.1.total_cmp(&b.1).then_with(|| a.0.cmp(&b.0)));
            Ok(sorted_ranges::shown(cx, members, formula.with_scores))
        }
    }
}
