//! The functions of expressions: on numbers, text, Unix times in seconds, and places.

use super::Expression;
use crate::document::{Value, print};
use crate::{CommandResult, fail, geo, shown, unsupported};
use bytes::Bytes;
use kv_redis::geohash::{self, Point};
use std::ops::RangeInclusive;
use time::format_description::{BorrowedFormatItem, parse_strftime_borrowed};
use time::parsing::Parsed;
use time::{Date, Time, UtcDateTime};

/// The most bytes of a text that `format` makes.
const MAX_TEXT: usize = 1 << 20;
/// The most parts that `split` returns.
const MAX_PARTS: usize = 1024;
/// The most bytes that `contains` searches for. Its work is that times the length of its text.
const MAX_SOUGHT: usize = 1024;
/// The most bytes of the format of a time.
const MAX_TIME_FORMAT: usize = 256;

/// The value of a call, or the words of its error.
type Outcome = Result<Value, String>;

#[derive(Debug)]
pub(crate) struct Function {
    name: &'static str,
    body: Body,
}

#[derive(Debug)]
enum Body {
    /// It takes a number. Anything else gives NaN.
    Math(fn(f64) -> f64),
    /// It takes a Unix time from 1970 on. Anything else gives null.
    Date(fn(UtcDateTime) -> i64),
    /// It takes any of these numbers of arguments.
    Other(RangeInclusive<usize>, fn(&[Value]) -> Outcome),
}

const fn function(name: &'static str, body: Body) -> Function {
    Function { name, body }
}

/// The start of the minute, hour or day of a time.
fn start_of(time: UtcDateTime, seconds: i64) -> i64 {
    time.unix_timestamp() / seconds * seconds
}

const DAY: i64 = 24 * 60 * 60;

#[rustfmt::skip]
static FUNCTIONS: &[Function] = &[
    function("abs", Body::Math(f64::abs)),
    function("ceil", Body::Math(f64::ceil)),
    function("exp", Body::Math(f64::exp)),
    function("floor", Body::Math(f64::floor)),
    function("log", Body::Math(f64::ln)),
    function("log2", Body::Math(f64::log2)),
    function("sqrt", Body::Math(f64::sqrt)),
    function("minute", Body::Date(|time| start_of(time, 60))),
    function("hour", Body::Date(|time| start_of(time, 60 * 60))),
    function("day", Body::Date(|time| start_of(time, DAY))),
    function("month", Body::Date(|time| start_of(time, DAY) - DAY * i64::from(time.day() - 1))),
    function("year", Body::Date(|time| time.year().into())),
    function("dayofmonth", Body::Date(|time| time.day().into())),
    function("dayofweek", Body::Date(|time| time.weekday().number_days_from_sunday().into())),
    function("dayofyear", Body::Date(|time| i64::from(time.ordinal()) - 1)),
    function("monthofyear", Body::Date(|time| i64::from(u8::from(time.month())) - 1)),
    function("timefmt", Body::Other(1..=2, format_time)),
    function("parsetime", Body::Other(2..=2, parse_time)),
    function("lower", Body::Other(1..=1, |all| Ok(mapped(&all[0], <[u8]>::to_ascii_lowercase)))),
    function("upper", Body::Other(1..=1, |all| Ok(mapped(&all[0], <[u8]>::to_ascii_uppercase)))),
    function("strlen", Body::Other(1..=1, |all| Ok(count(text(&all[0])?.len())))),
    function("startswith", Body::Other(2..=2, starts_with)),
    function("contains", Body::Other(2..=2, contains)),
    function("substr", Body::Other(3..=3, substring)),
    function("format", Body::Other(1..=usize::MAX, format)),
    function("split", Body::Other(1..=3, split)),
    function("to_number", Body::Other(1..=1, |all| Ok(Value::Number(number(&all[0])?)))),
    function("to_str", Body::Other(1..=1, |all| Ok(Value::Text(printed(&all[0]))))),
    function("geodistance", Body::Other(2..=4, distance)),
];

/// The call of the function with this name, in any case.
pub(super) fn call(name: &[u8], operands: Vec<Expression>) -> CommandResult<Expression> {
    let (name, given) = (shown(name).to_ascii_lowercase(), operands.len());
    let call = match &name[..] {
        "case" => operands.try_into().ok().map(Expression::Case),
        "exists" => <[_; 1]>::try_from(operands)
            .ok()
            .map(|[one]| Expression::Exists(one.into())),
        _ => {
            let Some(function) = FUNCTIONS.iter().find(|function| function.name == name) else {
                return unsupported(format_args!("the function `{name}`"));
            };
            let fits = match &function.body {
                Body::Math(_) | Body::Date(_) => given == 1,
                Body::Other(counts, _) => counts.contains(&given),
            };
            fits.then_some(Expression::Call(function, operands))
        }
    };
    call.map_or_else(
        || fail(format_args!("`{name}` does not take {given} arguments")),
        Ok,
    )
}

impl Function {
    pub(super) fn call(&self, values: &[Value]) -> Outcome {
        match &self.body {
            Body::Math(of) => Ok(Value::Number(values[0].number().map_or(f64::NAN, of))),
            Body::Date(of) => {
                let time = time(&values[0]).filter(|time| time.unix_timestamp() >= 0);
                Ok(time.map_or(Value::Null, |time| Value::Number(of(time) as f64)))
            }
            Body::Other(_, of) => of(values).map_err(|why| format!("{}: {why}", self.name)),
        }
    }
}

fn text(value: &Value) -> Result<&Bytes, String> {
    match value {
        Value::Text(text) => Ok(text),
        _ => Err("an argument is no string".to_owned()),
    }
}

fn number(value: &Value) -> Result<f64, String> {
    (value.number()).ok_or_else(|| "an argument is no number".to_owned())
}

fn time(value: &Value) -> Option<UtcDateTime> {
    let seconds = value.number().filter(|seconds| seconds.is_finite())?;
    UtcDateTime::from_unix_timestamp(seconds.floor() as i64).ok()
}

/// Parses a format of C's `strftime`.
fn time_format(format: &[u8]) -> Result<Vec<BorrowedFormatItem<'_>>, String> {
    let text = str::from_utf8(format)
        .ok()
        .filter(|text| text.len() <= MAX_TIME_FORMAT);
    let text =
        text.ok_or_else(|| format!("a format is text of at most {MAX_TIME_FORMAT} bytes"))?;
    parse_strftime_borrowed(text).map_err(|error| error.to_string())
}

/// Prints a Unix time. Anything else gives null.
fn format_time(all: &[Value]) -> Outcome {
    let given = all.get(1).map(text).transpose()?;
    let format = time_format(given.map_or(b"%FT%TZ", |given| given))?;
    let printed = time(&all[0]).and_then(|time| time.format(&format).ok());
    Ok(printed.map_or(Value::Null, |text| Value::Text(text.into())))
}

/// Reads a date, with or without a time of day. A text of another form gives null.
fn parse_time(all: &[Value]) -> Outcome {
    let (written, format, mut parsed) =
        (text(&all[0])?, time_format(text(&all[1])?)?, Parsed::new());
    let date =
        (parsed.parse_items(written, &format).ok()).and_then(|_| Date::try_from(parsed).ok());
    let time = date.map(|date| {
        date.with_time(parsed.try_into().unwrap_or(Time::MIDNIGHT))
            .as_utc()
    });
    Ok(time.map_or(Value::Null, |time| {
        Value::Number(time.unix_timestamp() as f64)
    }))
}

fn count(count: usize) -> Value {
    Value::Number(count as f64)
}

fn printed(value: &Value) -> Bytes {
    match value {
        Value::Text(text) => text.clone(),
        Value::Number(number) => print(*number).into(),
        Value::Null | Value::List(_) => Bytes::new(),
    }
}

/// Changes a text. Anything else becomes null.
fn mapped(value: &Value, change: fn(&[u8]) -> Vec<u8>) -> Value {
    text(value).map_or(Value::Null, |text| Value::Text(change(text).into()))
}

fn starts_with(all: &[Value]) -> Outcome {
    Ok(count(text(&all[0])?.starts_with(text(&all[1])?).into()))
}

/// Counts the occurrences of a text in another, also those that overlap.
fn contains(all: &[Value]) -> Outcome {
    let (whole, part) = (text(&all[0])?, text(&all[1])?);
    match part.len() {
        0 => Ok(count(whole.len() + 1)),
        len @ ..=MAX_SOUGHT => Ok(count(whole.windows(len).filter(|at| at == part).count())),
        _ => Err(format!("it searches for at most {MAX_SOUGHT} bytes")),
    }
}

/// A negative offset counts from the end. A negative length leaves so many bytes out at the end.
fn substring(all: &[Value]) -> Outcome {
    let (text, offset, len) = (text(&all[0])?, number(&all[1])?, number(&all[2])?);
    let within = |at: f64, len: usize| match at as isize {
        back @ ..0 => len.saturating_add_signed(back),
        at => len.min(at as usize),
    };
    let rest = text.slice(within(offset, text.len())..);
    Ok(Value::Text(rest.slice(..within(len, rest.len()))))
}

/// Replaces each `%s` by the next argument, and `%%` by `%`.
fn format(all: &[Value]) -> Outcome {
    let (mut made, mut bytes, mut values) = (Vec::new(), text(&all[0])?.iter(), all[1..].iter());
    while let Some(byte) = bytes.next() {
        match (*byte == b'%').then(|| bytes.next()) {
            None | Some(Some(b'%')) => made.push(*byte),
            Some(Some(b's')) => match values.next().ok_or("Not enough arguments")? {
                Value::Null => made.extend(b"(null)"),
                value => made.extend(printed(value)),
            },
            Some(_) => return Err("Unknown format specifier".to_owned()),
        }
        if made.len() > MAX_TEXT {
            return Err(format!("its text has more than {MAX_TEXT} bytes"));
        }
    }
    Ok(Value::Text(made.into()))
}

/// Cuts a text at any byte of the second argument, and trims those of the third from each part.
fn split(all: &[Value]) -> Outcome {
    let set = |number: usize, usual: u8| {
        let mut set = [false; 256];
        let given = all.get(number).map(text).transpose()?;
        for byte in given.map_or(&[usual][..], |given| &given[..]) {
            set[usize::from(*byte)] = true;
        }
        Ok::<_, String>(move |byte: &u8| set[usize::from(*byte)])
    };
    let (whole, separates, is_trimmed) = (text(&all[0])?, set(1, b',')?, set(2, b' ')?);
    let parts = whole.split(separates).filter_map(|part| {
        let first = part.iter().position(|byte| !is_trimmed(byte))?;
        let last = part.iter().rposition(|byte| !is_trimmed(byte))?;
        Some(Value::Text(whole.slice_ref(&part[first..=last])))
    });
    Ok(Value::List(parts.take(MAX_PARTS).collect()))
}

/// The metres between two places, each a text or two numbers. It is NaN if one is no place.
fn distance(mut all: &[Value]) -> Outcome {
    let mut place = || -> Option<Point> {
        let first = all.split_off_first()?;
        match first.number() {
            Some(east) => Some([east, all.split_off_first()?.number()?]),
            None => geo::parse(text(first).ok()?).ok(),
        }
    };
    let metres = place()
        .zip(place())
        .map(|(from, to)| geohash::distance(from, to));
    Ok(Value::Number(metres.map_or(f64::NAN, |metres| {
        (metres * 100.0).round() / 100.0
    })))
}
