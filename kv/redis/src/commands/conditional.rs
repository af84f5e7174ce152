//! The writes of strings that Redis 8 has added: with comparisons, bounds and shared lifetimes.

use super::base::arguments::{Options, integer, syntax, wrong_number};
use super::base::context::{CommandResult, Cx, array, at_least, fail, int, integer_or, tally};
use super::base::movable::Movable;
use super::base::operation::Level;
use super::base::row::{Command, command};
use super::expiry::{Unit, deadline};
use crate::channels::Classes;
use crate::collection::db::for_each;
use crate::collection::wrong_type;
use crate::number::{self, Extended, Float};
use crate::op::Lifetime;
use crate::{Kind, Reply, Stat};
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("delex", -2, "write fast", (1, 1, 1), "write string fast", "8.4.0", "string", "Delete a key, if its value passes a comparison")
        .like("8: T|H ifeq,m|ifne,m|ifdne,0123456789abcdef?")
        .using(&["RW delete"]).executed(Level(4), delete),
    command("digest", 2, "readonly fast", (1, 1, 1), "read string fast", "8.4.0", "string", "Return the XXH3 hash of a string")
        .like("8: T")
        .using(&["RO access"]).executed(Level(4), |cx| Ok(Reply::value(string(cx, &cx.args[0])?.map(|(value, _)| digest(&value).into())))),
    command("increx", -2, "write denyoom fast", (1, 1, 1), "write string fast", "8.8.0", "string", "Add to a number within bounds, and set its lifetime")
        .like("8: T byint,i? lbound,i~ ubound,i~ saturate? exat,t|persist? enx?; 8: T byfloat 0.5|-2.25 lbound,i? ubound,i? saturate?; T ex,e enx?")
        .using(&["RW access update"]).dated().executed(Level(4), increment),
    command("msetex", -4, "write denyoom movablekeys", (0, 0, 0), "write string slow", "8.4.0", "string", "Set several keys with one condition and lifetime")
        .like("8: 2 T m T m nx|xx~ exat,t|keepttl~; 2 T m T m ex,e")
        .movable("OW update", Movable::Pairs(1)).dated().executed(Level(4), set_all),
];

fn digest(value: &[u8]) -> String {
    format!("{:016x}", xxh3_64(value))
}

pub(super) fn has_digest(value: &[u8], given: &[u8]) -> CommandResult<bool> {
    match given.len() {
        16 => Ok(given.eq_ignore_ascii_case(digest(value).as_bytes())),
        _ => fail("must be exactly 16 hexadecimal characters"),
    }
}

fn string(cx: &Cx, key: &Bytes) -> CommandResult<Option<(Bytes, Stat)>> {
    match cx.db.stat(key)? {
        Some(stat) if stat.kind != Kind::String => Err(wrong_type()),
        Some(stat) => Ok(Some((cx.db.read(key, stat.len)?, stat))),
        None => Ok(None),
    }
}

fn remove(cx: &Cx, key: &Bytes) -> CommandResult<bool> {
    let existed = cx.db.delete(key)?;
    if existed {
        cx.db.notify(Classes::GENERIC, "del", key);
    }
    Ok(existed)
}

/// Sets a key, or deletes it when its time is over.
fn store(
    cx: &Cx,
    key: &Bytes,
    value: Bytes,
    lifetime: Lifetime,
    event: &'static str,
) -> CommandResult<()> {
    let Ok(at) = deadline(cx.db.now(), lifetime, cx.db.stat(key)?) else {
        return remove(cx, key).map(drop);
    };
    cx.db.set(key, value, at, lifetime != Lifetime::Keep)?;
    cx.db.notify(Classes::STRING, event, key);
    if matches!(lifetime, Lifetime::Limited(_) | Lifetime::Until(_)) {
        cx.db.notify(Classes::GENERIC, "expire", key);
    }
    Ok(())
}

fn delete(cx: &Cx) -> CommandResult<Reply> {
    let (key, condition, given) = match cx.args {
        [key] => return remove(cx, key).map(int),
        [key, condition, given] => (key, condition.to_ascii_lowercase(), given),
        _ => return Err(wrong_number(cx.name())),
    };
    if cx.kind(key)?.is_some_and(|kind| kind != Kind::String) {
        return fail("Key should be of string type if conditions are specified");
    }
    let Some((value, _)) = string(cx, key)? else {
        return Ok(Reply::Integer(0));
    };
    let is_same = match &condition[..] {
        b"ifeq" | b"ifne" => value == given,
        b"ifdeq" | b"ifdne" => has_digest(&value, given)?,
        _ => return fail("Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"),
    };
    Ok(int(
        is_same == condition.ends_with(b"eq") && remove(cx, key)?
    ))
}

fn set_all(cx: &Cx) -> CommandResult<Reply> {
    at_least(1, &cx.args[0], "invalid numkeys value")?;
    let words @ [_, ..] = cx.movable_keys() else {
        return fail("wrong number of key-value pairs");
    };
    let mut options = Options {
        rest: &cx.args[1 + words.len()..],
    };
    let (mut exist, mut keeps, mut given) = (None, false, None);
    while let Some(option) = options.next() {
        match (&option[..], Unit::of(&option)) {
            (b"nx", _) if exist != Some(true) => exist = Some(false),
            (b"xx", _) if exist != Some(false) => exist = Some(true),
            (b"keepttl", _) if given.is_none() => keeps = true,
            (_, Some(unit)) if !keeps && given.is_none_or(|(before, _)| before == unit) => {
                given = Some((unit, options.value()?));
            }
            _ => return syntax(),
        }
    }
    let lifetime = match given {
        Some((unit, given)) => unit.lifetime(given, cx.clock(), cx.name())?,
        None if keeps => Lifetime::Keep,
        None => Lifetime::Unlimited,
    };
    let pairs = words.as_chunks().0;
    if let Some(exist) = exist
        && tally(pairs, |[key, _]| Ok(cx.kind(key)?.is_some() != exist))? > 0
    {
        return Ok(Reply::Integer(0));
    }
    for_each(pairs, |[key, value]| {
        store(cx, key, value.clone(), lifetime, "set")
    })?;
    Ok(Reply::Integer(1))
}

/// The options of `INCREX`.
#[derive(Default)]
struct Increment<'a> {
    by: Option<By>,
    bounds: [Option<&'a Bytes>; 2],
    saturates: bool,
    lifetime: Option<Lifetime>,
    /// `ENX`.
    keeps_deadline: bool,
}

const CROSSED: &str = "LBOUND can't be greater than UBOUND";

/// What `INCREX` adds.
enum By {
    Integer(i64),
    Float(Extended),
}

impl By {
    fn parse(text: &Bytes, is_float: bool) -> CommandResult<By> {
        if !is_float {
            return named_integer(text, "Increment").map(By::Integer);
        }
        let by = named_float(text, "Increment")?.map(By::Float);
        by.ok_or_else(|| Reply::error("BYFLOAT increment cannot be Infinity"))
    }
}

fn named_integer(text: &Bytes, name: &str) -> CommandResult<i64> {
    integer_or(text, &format!("{name} is not an integer or out of range"))
}

/// `None`: it is infinite.
fn named_float(text: &Bytes, name: &str) -> CommandResult<Option<Extended>> {
    match number::float(text) {
        Some(Float::Finite(number)) => Ok(Some(number)),
        Some(_) => Ok(None),
        None => fail(format!("{name} is not a valid float")),
    }
}

/// The new number and what was added, as replies, and its text unless it stays.
type Sum = ([Reply; 2], Option<String>);

impl<'a> Increment<'a> {
    fn parse(cx: &Cx<'a>) -> CommandResult<Increment<'a>> {
        let (mut options, mut own) = (
            Options {
                rest: &cx.args[1..],
            },
            Increment::default(),
        );
        while let Some(option) = options.next() {
            let is_repeated = match (&option[..], Unit::of(&option)) {
                (b"byint" | b"byfloat", _) if own.by.is_none() => {
                    own.by = Some(By::parse(options.value()?, option == b"byfloat")?);
                    false
                }
                (b"lbound", _) => own.bounds[0].replace(options.value()?).is_some(),
                (b"ubound", _) => own.bounds[1].replace(options.value()?).is_some(),
                (b"saturate", _) => std::mem::replace(&mut own.saturates, true),
                (b"enx", _) => std::mem::replace(&mut own.keeps_deadline, true),
                (b"persist", _) => own.lifetime.replace(Lifetime::Unlimited).is_some(),
                (_, Some(unit)) => {
                    let lifetime = unit.lifetime(options.value()?, cx.clock(), cx.name())?;
                    own.lifetime.replace(lifetime).is_some()
                }
                _ => return syntax(),
            };
            if is_repeated {
                return syntax();
            }
        }
        match (own.keeps_deadline, own.lifetime) {
            (true, Some(Lifetime::Unlimited)) => syntax(),
            _ => Ok(own),
        }
    }

    /// The bounds, each read with its name.
    fn bounds<T: PartialOrd>(
        &self,
        read: impl Fn(&Bytes, &str) -> CommandResult<Option<T>>,
    ) -> CommandResult<[Option<T>; 2]> {
        let bound = |at: usize, name| self.bounds[at].map_or(Ok(None), |text| read(text, name));
        match [bound(0, "LBOUND")?, bound(1, "UBOUND")?] {
            [Some(least), Some(most)] if least > most => fail(CROSSED),
            bounds => Ok(bounds),
        }
    }

    fn of_integers(
        &self,
        by: i64,
        before: impl FnOnce() -> CommandResult<Bytes>,
    ) -> CommandResult<Sum> {
        let [least, most] = self.bounds(|text, name| named_integer(text, name).map(Some))?;
        let before = integer(&before()?)?;
        let wanted = i128::from(before) + i128::from(by);
        let sum = wanted.clamp(
            least.unwrap_or(i64::MIN).into(),
            most.unwrap_or(i64::MAX).into(),
        );
        if sum != wanted && !self.saturates {
            return Ok(([before, 0].map(Reply::Integer), None));
        }
        let added = (sum as i64).checked_sub(before);
        let added = added.ok_or_else(|| Reply::error("applied increment would overflow"))?;
        Ok((
            [sum as i64, added].map(Reply::Integer),
            Some(sum.to_string()),
        ))
    }

    fn of_floats(
        &self,
        by: &Extended,
        before: impl FnOnce() -> CommandResult<Bytes>,
    ) -> CommandResult<Sum> {
        let finite = |number: Option<Extended>, why| number.ok_or_else(|| Reply::error(why));
        let [least, most] = self.bounds(named_float)?;
        let is_negative = |at: usize| self.bounds[at].map(|text| text.starts_with(b"-"));
        // An infinite bound on the wrong side.
        if least.is_none() && is_negative(0) == Some(false)
            || most.is_none() && is_negative(1) == Some(true)
        {
            return fail(CROSSED);
        }
        let infinite = "increment would produce NaN or Infinity";
        let before = finite(named_float(&before()?, "value")?, infinite)?;
        let wanted = finite(before.plus(by), infinite)?;
        let bound = least
            .filter(|least| wanted < *least)
            .or(most.filter(|most| wanted > *most));
        if bound.is_some() && !self.saturates {
            return Ok(([before.to_string(), "0".into()].map(Reply::Double), None));
        }
        let sum = bound.unwrap_or(wanted);
        let added = finite(sum.plus(&before.negated()), infinite)?;
        Ok((
            [sum.to_string(), added.to_string()].map(Reply::Double),
            Some(sum.to_string()),
        ))
    }
}

fn increment(cx: &Cx) -> CommandResult<Reply> {
    let (own, key) = (Increment::parse(cx)?, &cx.args[0]);
    // Redis judges the numbers among the options first.
    let before = || match (own.keeps_deadline, own.lifetime) {
        (true, None) => fail("ENX flag requires an expiration"),
        _ => Ok(string(cx, key)?.map_or("0".into(), |(value, _)| value)),
    };
    let ((replies, sum), event) = match own.by.as_ref().unwrap_or(&By::Integer(1)) {
        By::Float(by) => (own.of_floats(by, before)?, "incrbyfloat"),
        By::Integer(by) => (own.of_integers(*by, before)?, "incrby"),
    };
    if let Some(sum) = sum {
        let keeps =
            own.keeps_deadline && cx.db.stat(key)?.is_some_and(|stat| stat.deadline.is_some());
        let lifetime = own.lifetime.filter(|_| !keeps).unwrap_or(Lifetime::Keep);
        store(cx, key, sum.into(), lifetime, event)?;
    }
    Ok(array(replies))
}

#[cfg(test)]
mod tests {
    use crate::memory::Memory;
    use crate::testing::check;

    #[test]
    fn a_comparison_decides_whether_a_string_changes() {
        let db = &mut Memory::default();
        check(
            db,
            "set s x => OK; digest s => eaf06c6480b2cd11; set s y ifdne eaf06c6480b2cd11 => nil",
        );
        check(
            db,
            "delex s ifne x => 0; delex s ifdeq 12 => ERR; delex s ifdeq EAF06C6480B2CD11 => 1",
        );
        check(
            db,
            "msetex 2 a 1 b 2 nx px 50 => 1; msetex 2 c 3 b 4 nx => 0; exists c => 0; pttl b => 50",
        );
    }

    #[test]
    fn a_counter_stays_within_its_bounds() {
        let db = &mut Memory::default();
        check(
            db,
            "increx n px 9 enx => [1 1]; increx n byint 5 ubound 3 px 70 => [1 0]; pttl n => 9",
        );
        check(
            db,
            "increx n byint 5 ubound 3 saturate px 70 enx => [3 2]; pttl n => 9",
        );
        check(
            db,
            "increx n byfloat -9 lbound 1.5 saturate persist => [1.5 -1.5]; pttl n => -1",
        );
        check(
            db,
            "increx n byfloat 1 ubound -inf => ERR; increx n byfloat 1 lbound -inf => [2.5 1]",
        );
    }
}
