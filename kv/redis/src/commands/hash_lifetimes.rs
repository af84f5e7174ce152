//! The deadlines of the fields of hashes.

use super::base::arguments::{Options, integer};
use super::base::context::{CommandResult, Cx, at_least, each, fail, int, is};
use super::base::operation::Level;
use super::base::row::{Command, command};
use super::expiry::Unit;
use crate::Kind::Hash;
use crate::Reply;
use crate::collection::db::for_each;
use crate::collection::{Collection, LATEST};
use bytes::Bytes;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("hexpire", -6, "write fast", (1, 1, 1), "write hash fast", "7.4.0", "hash", "Let fields expire in some seconds")
        .like("H e|e|0 nx|xx|gt|lt? F")
        .using(&["RW update"]).dated().executed(Level(4), |cx| expire(cx, Unit::EX)),
    command("hexpireat", -6, "write fast", (1, 1, 1), "write hash fast", "7.4.0", "hash", "Let fields expire at a Unix time")
        .like("8: H t nx|xx|gt|lt~ F; 8: H t F nx|xx|gt|lt?")
        .using(&["RW update"]).dated().executed(Level(4), |cx| expire(cx, Unit::EXAT)),
    command("hpexpire", -6, "write fast", (1, 1, 1), "write hash fast", "7.4.0", "hash", "HEXPIRE in milliseconds")
        .like("H j F")
        .using(&["RW update"]).dated().executed(Level(4), |cx| expire(cx, Unit::PX)),
    command("hpexpireat", -6, "write fast", (1, 1, 1), "write hash fast", "7.4.0", "hash", "HEXPIREAT in milliseconds")
        .like("H w F")
        .using(&["RW update"]).dated().executed(Level(4), |cx| expire(cx, Unit::PXAT)),
    command("httl", -5, "readonly fast", (1, 1, 1), "read hash fast", "7.4.0", "hash", "Return the seconds that fields have left")
        .like("~: H F")
        .using(&["RO access"]).tips("nondeterministic_output").dated().executed(Level(4), |cx| report(cx, cx.unix_ms(), 1000)),
    command("hpttl", -5, "readonly fast", (1, 1, 1), "read hash fast", "7.4.0", "hash", "HTTL in milliseconds")
        .like("~: H F")
        .using(&["RO access"]).tips("nondeterministic_output").dated().executed(Level(4), |cx| report(cx, cx.unix_ms(), 1)),
    command("hexpiretime", -5, "readonly fast", (1, 1, 1), "read hash fast", "7.4.0", "hash", "Return the Unix times at which fields expire")
        .like("8~: H F")
        .using(&["RO access"]).executed(Level(4), |cx| report(cx, 0, 1000)),
    command("hpexpiretime", -5, "readonly fast", (1, 1, 1), "read hash fast", "7.4.0", "hash", "HEXPIRETIME in milliseconds")
        .like("8~: H F")
        .using(&["RO access"]).executed(Level(4), |cx| report(cx, 0, 1)),
    command("hpersist", -5, "write fast", (1, 1, 1), "write hash fast", "7.4.0", "hash", "Remove the deadlines of fields")
        .like("8: H F")
        .using(&["RW update"]).executed(Level(4), persist),
    command("hgetex", -5, "write fast", (1, 1, 1), "write hash fast", "8.0.0", "hash", "Return the values of fields, and change their deadlines")
        .like("8: H exat,t|persist~ F; H ex,e F")
        .using(&["RW access update"]).dated().returns_elements().executed(Level(4), get_and_expire),
    command("hsetex", -6, "write denyoom fast", (1, 1, 1), "write hash fast", "8.0.0", "hash", "Set fields with a deadline")
        .like("8: H fnx|fxx~ exat,t|keepttl~ fields 2 m m m m; H ex,e fields 1 m m")
        .using(&["RW update"]).dated().executed(Level(4), set_and_expire),
];

const NO_FIELD: Reply = Reply::Integer(-2);
const NO_DEADLINE: Reply = Reply::Integer(-1);

/// The fields of a command that has nothing else behind its key.
pub(super) fn only_fields<'a>(cx: &Cx<'a>) -> CommandResult<&'a [Bytes]> {
    if !is(&cx.args[1], "fields") {
        return fail("Mandatory argument FIELDS is missing or not at the right position");
    }
    let count = at_least(
        1,
        &cx.args[2],
        "Number of fields must be a positive integer",
    )?;
    match &cx.args[3..] {
        fields if fields.len() as u64 == count => Ok(fields),
        _ => fail("The `numfields` parameter must match the number of arguments"),
    }
}

/// The fields among options, with `width` words each. `option` takes any other, unless it returns
/// false. `no_count` is the error for a wrong number of fields.
fn fields_among<'a>(
    rest: &'a [Bytes],
    width: usize,
    no_count: &str,
    mut option: impl FnMut(&[u8], &mut Options<'a>) -> CommandResult<bool>,
) -> CommandResult<&'a [Bytes]> {
    let (mut options, mut fields) = (Options { rest }, None);
    while let ([word, ..], Some(name)) = (options.rest, options.next()) {
        match (&name[..], options.rest) {
            (b"fields", _) if fields.is_some() => {
                return fail("FIELDS keyword specified multiple times");
            }
            (b"fields", [] | [_]) => {
                return fail("FIELDS requires at least numfields and one field argument");
            }
            (b"fields", [count, behind @ ..]) => {
                let words = (at_least(1, count, no_count)? as usize).saturating_mul(width);
                let Some((own, rest)) = behind.split_at_checked(words) else {
                    return fail("wrong number of arguments");
                };
                (fields, options.rest) = (Some(own), rest);
            }
            _ if option(&name, &mut options)? => {}
            _ => {
                return fail(format!(
                    "unknown argument: {}",
                    word[..word.len().min(128)].escape_ascii()
                ));
            }
        }
    }
    fields.ok_or_else(|| Reply::error("missing FIELDS argument"))
}

/// The time of day that an argument means.
fn moment(cx: &Cx, unit: Unit, given: &[u8]) -> CommandResult<u64> {
    match integer(given)? {
        ..0 => fail("invalid expire time, must be >= 0"),
        given => match unit.moment(given, cx.clock()) {
            Some(at @ ..=LATEST) => Ok(at as u64),
            _ => fail(format!("invalid expire time in '{}' command", cx.name())),
        },
    }
}

/// A hash whose fields get a deadline, or lose theirs.
struct Timing<'a> {
    hash: Collection<'a>,
    deadline: Option<u64>,
    is_over: bool,
    is_changed: bool,
}

impl<'a> Timing<'a> {
    fn new(cx: &Cx, hash: Collection<'a>, deadline: Option<u64>) -> Timing<'a> {
        let is_over = deadline.is_some_and(|at| at <= cx.unix_ms());
        Timing {
            hash,
            deadline,
            is_over,
            is_changed: false,
        }
    }

    /// For a field that exists. Returns whether it has changed.
    fn apply(&mut self, field: &[u8]) -> CommandResult<bool> {
        let is_changed = match self.is_over {
            true => self.hash.remove_field(field)?.is_some(),
            false => self
                .hash
                .set_deadline(field, self.deadline)?
                .or(self.deadline)
                .is_some(),
        };
        self.is_changed |= is_changed;
        Ok(is_changed)
    }

    fn event(&self) -> &'static str {
        match self.deadline {
            Some(_) if self.is_over => "hdel",
            Some(_) => "hexpire",
            None => "hpersist",
        }
    }

    fn save(self, reply: Reply) -> CommandResult<Reply> {
        let event = self.event();
        self.hash
            .save_changed(self.is_changed.into(), event)
            .map(|_| reply)
    }
}

fn expire(cx: &Cx, unit: Unit) -> CommandResult<Reply> {
    let (hash, new) = (cx.open(Hash)?, moment(cx, unit, &cx.args[1])?);
    let mut conditions = Vec::new();
    let no_count = "Parameter `numFields` should be greater than 0";
    let fields = fields_among(&cx.args[2..], 1, no_count, |name, _| {
        let is_known = matches!(name, b"nx" | b"xx" | b"gt" | b"lt");
        conditions.extend(is_known.then(|| name[0]));
        Ok(is_known)
    })?;
    if conditions.iter().any(|one| *one != conditions[0]) {
        return fail("Multiple condition flags specified");
    }
    let mut timing = Timing::new(cx, hash, Some(new));
    let replies = each(fields, |field| {
        if timing.hash.field(field)?.is_none() {
            return Ok(NO_FIELD);
        }
        let old = timing.hash.deadline(field)?;
        let holds = match conditions.first() {
            Some(b'n') => old.is_none(),
            Some(b'x') => old.is_some(),
            Some(b'g') => old.is_some_and(|old| new > old),
            Some(_) => old.is_none_or(|old| new < old),
            None => true,
        };
        let is_done = holds && timing.apply(field)?;
        Ok(int(u64::from(is_done) << u32::from(timing.is_over)))
    })?;
    timing.save(replies)
}

/// The deadlines, counted from a time of day in units of so many milliseconds.
fn report(cx: &Cx, since: u64, unit: u64) -> CommandResult<Reply> {
    let hash = cx.open(Hash)?;
    each(only_fields(cx)?, |field| {
        Ok(match (hash.field(field)?, hash.deadline(field)?) {
            (None, _) => NO_FIELD,
            (_, None) => NO_DEADLINE,
            (_, Some(at)) => int(at.saturating_sub(since).max(1).div_ceil(unit)),
        })
    })
}

fn persist(cx: &Cx) -> CommandResult<Reply> {
    let mut timing = Timing::new(cx, cx.open(Hash)?, None);
    let replies = each(only_fields(cx)?, |field| {
        Ok(match timing.hash.field(field)? {
            None => NO_FIELD,
            Some(_) if timing.apply(field)? => Reply::Integer(1),
            Some(_) => NO_DEADLINE,
        })
    })?;
    timing.save(replies)
}

/// Takes an option that names a deadline, or the one that is called `other`, into `given`.
fn lifetime(
    cx: &Cx,
    name: &[u8],
    options: &mut Options<'_>,
    other: &str,
    given: &mut Option<Option<u64>>,
) -> CommandResult<bool> {
    let unit = Unit::of(name);
    if unit.is_none() && !is(name, other) {
        return Ok(false);
    } else if given.is_some() {
        return fail(format!(
            "Only one of EX, PX, EXAT, PXAT or {other} arguments can be specified"
        ));
    }
    let parse = |unit| {
        moment(
            cx,
            unit,
            options.value().or_else(|_| fail("missing expire time"))?,
        )
    };
    *given = Some(unit.map(parse).transpose()?);
    Ok(true)
}

fn get_and_expire(cx: &Cx) -> CommandResult<Reply> {
    let (hash, mut given) = (cx.open(Hash)?, None);
    let fields = fields_among(
        &cx.args[1..],
        1,
        "invalid number of fields",
        |name, options| lifetime(cx, name, options, "PERSIST", &mut given),
    )?;
    let mut timing = Timing::new(cx, hash, given.flatten());
    let values = each(fields, |field| {
        let value = timing.hash.field(field)?;
        if value.is_some() && given.is_some() {
            timing.apply(field)?;
        }
        Ok(Reply::value(value))
    })?;
    timing.save(values)
}

fn set_and_expire(cx: &Cx) -> CommandResult<Reply> {
    // Whether the key, and each field, must exist or must not.
    let (mut given, mut of_key, mut of_fields) = (None, None, None);
    let words = fields_among(
        &cx.args[1..],
        2,
        "invalid number of fields",
        |name, options| {
            let (condition, names) = match name {
                b"nx" | b"xx" => (&mut of_key, "XX or NX"),
                b"fnx" | b"fxx" => (&mut of_fields, "FXX or FNX"),
                _ => return lifetime(cx, name, options, "KEEPTTL", &mut given),
            };
            match condition.replace(name.ends_with(b"xx")) {
                Some(_) => fail(format!("Only one of {names} arguments can be specified")),
                None => Ok(true),
            }
        },
    )?;
    let (hash, pairs) = (cx.open(Hash)?, words.as_chunks().0);
    let mut holds = of_key.is_none_or(|exists| exists == hash.exists());
    if let Some(exists) = of_fields {
        for_each(pairs, |[field, _]| {
            hash.field(field)
                .map(|found| holds &= found.is_some() == exists)
        })?;
    }
    if !holds {
        return Ok(Reply::Integer(0));
    }
    let mut timing = Timing::new(cx, hash, given.flatten());
    for_each(pairs, |[field, value]| {
        timing.hash.vacate(field)?;
        timing.hash.main.set(field, value)?;
        if given != Some(None) {
            timing.apply(field)?;
        }
        Ok(())
    })?;
    timing.hash.notify("hset");
    if timing.deadline.is_some() {
        timing.hash.notify(timing.event());
    }
    timing.hash.save().map(|()| Reply::Integer(1))
}

#[cfg(test)]
mod tests {
    use crate::collection::{Lifetimes, expire_fields};
    use crate::memory::Memory;
    use crate::testing::{check, run, run_words};
    use crate::{Keyspace, Kind, Reply};

    fn lifetimes(db: &mut Memory, key: &'static str) -> Option<(u64, u64)> {
        let Ok(head) = db.get(&key.into());
        Lifetimes::of(Kind::Hash, &head?).map(|of| (of.first, of.end))
    }

    #[test]
    fn a_field_is_gone_for_every_command_at_its_deadline() {
        let db = &mut Memory::default();
        check(
            db,
            "hset h a 1 b 2 c 3 => 3; hpexpire h 10 fields 3 a b x => [1 1 -2]",
        );
        db.unix_ms = 9;
        check(db, "hlen h => 3; hpttl h fields 2 a c => [1 -1]");
        db.unix_ms = 10;
        check(
            db,
            "hlen h => 1; hget h a => nil; hgetall h => [c 3]; hkeys h => [c]; hvals h => [3]",
        );
        check(
            db,
            "hscan h 0 => [0 [c 3]]; hrandfield h -2 => [c c]; httl h fields 1 a => [-2]",
        );
        check(
            db,
            "hdel h a => 0; hpersist h fields 1 a => [-2]; hsetex h fxx fields 1 a 5 => 0",
        );
        check(
            db,
            "hincrby h a 5 => 5; hsetnx h b 6 => 1; httl h fields 2 a b => [-1 -1]",
        );
        assert_eq!(lifetimes(db, "h"), None);
    }

    #[test]
    fn only_an_increment_and_keepttl_keep_a_deadline() {
        let db = &mut Memory::default();
        check(
            db,
            "hsetex h px 10 fields 4 a 1 b 1 c 1 d 1 => 1; hpexpire h 20 gt fields 1 d => [1]",
        );
        assert_eq!(lifetimes(db, "h"), Some((10, 20)));
        check(
            db,
            "hset h a 2 => 0; hincrby h b 1 => 2; hsetex h keepttl fields 1 c 2 => 1",
        );
        check(db, "hpexpiretime h fields 4 a b c d => [-1 10 10 20]");
        assert_eq!(lifetimes(db, "h"), Some((10, u64::MAX)));
        check(
            db,
            "hgetex h px 0 fields 4 a b c d => [2 2 2 1]; exists h => 0",
        );
    }

    #[test]
    fn a_large_hash_is_dumped_with_its_deadlines_and_expires_in_steps() {
        let db = &mut Memory::default();
        for n in 1..=2000 {
            run(db, &format!("hsetex h pxat {n} fields 1 {n:0300} v"));
        }
        let Reply::Bulk(payload) = run(db, "dump h") else {
            panic!("it exists")
        };
        let restore = ["restore".into(), "g".into(), "0".into(), payload];
        assert_eq!(run_words(db, &restore), Reply::ok());
        db.unix_ms = 1500;
        let steps = [(); 3].map(|()| expire_fields(db, &"g".into(), 1000));
        assert_eq!(steps, [Ok(1000), Ok(500), Ok(0)]);
        assert_eq!(lifetimes(db, "g"), Some((1501, 2000)));
        check(db, "hlen g => 500; hlen h => 500");
    }
}
