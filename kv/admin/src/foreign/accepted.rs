//! What a source has accepted and Holdfast would refuse from a client, in words that it takes. The
//! source has decided, so nothing is judged again.

use bytes::Bytes;
use kv_redis::collection::LATEST;
use kv_redis::number;
use std::borrow::Cow;
use std::ops::Range;

/// A request with the same effect.
pub(super) fn in_own_words(words: &[Bytes]) -> Cow<'_, [Bytes]> {
    let (mut own, len) = (Cow::Borrowed(words), words.len());
    let behind = |option: &str, from| {
        let is_it = |place: &usize| words[*place].eq_ignore_ascii_case(option.as_bytes());
        (from..len).find(is_it).map(|place| place + 1)
    };
    let count = |place: usize| usize::try_from(number::integer(words.get(place)?)?).ok();
    let mut rewrite = |places: Range<usize>, step, with: fn(&[u8]) -> Option<String>| {
        for place in (places.start..places.end.min(len)).step_by(step) {
            if let Some(word) = with(&words[place]) {
                own.to_mut()[place] = word.into();
            }
        }
    };
    match &words[0].to_ascii_lowercase()[..] {
        b"zadd" => {
            let is_option = |word: &&Bytes| {
                let mut options = ["nx", "xx", "gt", "lt", "ch", "incr"].into_iter();
                options.any(|option| word.eq_ignore_ascii_case(option.as_bytes()))
            };
            let options = words.iter().skip(2).take_while(is_option).count();
            rewrite(2 + options..len, 2, decimal);
        }
        b"zincrby" => rewrite(2..3, 1, decimal),
        b"zremrangebyscore" => rewrite(2..4, 1, bound),
        b"zrangestore" if behind("byscore", 5).is_some() => rewrite(3..5, 1, bound),
        b"zunionstore" | b"zinterstore" => rewrite(
            count(2).map_or(len, |keys| keys.saturating_add(3))..len,
            1,
            decimal,
        ),
        b"geosearchstore" => rewrite(
            behind("frommember", 3).map_or(3, |member| member + 1)..len,
            1,
            decimal,
        ),
        b"georadius" => rewrite(2..5, 1, decimal),
        b"georadiusbymember" => rewrite(3..4, 1, decimal),
        b"hpexpireat" => rewrite(2..3, 1, deadline),
        b"hsetex" => rewrite(2..behind("fields", 2).unwrap_or(0), 1, deadline),
        b"xsetid" => own.to_mut().push("FORCE".into()),
        _ => {}
    }
    own
}

/// A hexadecimal number, as C's `strtod` reads it.
fn decimal(text: &[u8]) -> Option<String> {
    let (sign, digits) = match text {
        [b'-', rest @ ..] => (-1.0, rest),
        [b'+', rest @ ..] | rest => (1.0, rest),
    };
    let [b'0', b'x' | b'X', digits @ ..] = digits else {
        return None;
    };
    let digits = str::from_utf8(digits).ok()?;
    let (digits, exponent) = digits.split_once(['p', 'P']).unwrap_or((digits, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let (mut mantissa, mut exponent) = (0u128, i64::from(exponent.parse::<i32>().ok()?));
    for digit in whole.chars().chain(fraction.chars()) {
        let digit = u128::from(digit.to_digit(16)?);
        match mantissa >> 120 {
            0 => mantissa = mantissa << 4 | digit,
            // Digits beyond those only decide the rounding.
            _ => (mantissa, exponent) = (mantissa | u128::from(digit > 0), exponent + 4),
        }
    }
    let exponent = (exponent - 4 * fraction.len() as i64).clamp(-2000, 2000) as i32;
    let scaled = mantissa as f64 * 2f64.powi(exponent / 2) * 2f64.powi(exponent - exponent / 2);
    Some(format!("{:e}", sign * scaled))
}

/// An end of a range of scores. `strtod` makes 0 of nothing.
fn bound(text: &[u8]) -> Option<String> {
    let (open, number) = text
        .strip_prefix(b"(")
        .map_or(("", text), |rest| ("(", rest));
    match number {
        [] => Some(format!("{open}0")),
        _ => decimal(number.trim_ascii_start()).map(|number| format!("{open}{number}")),
    }
}

/// Valkey lets fields live for longer than Redis does, which is until the year 4199.
fn deadline(text: &[u8]) -> Option<String> {
    (number::integer(text)? > LATEST).then(|| LATEST.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbers_are_rewritten() {
        for (given, expected) in [
            (
                "zadd 0x1 CH 0x10 0x10 -0X.8p1 m 5 n",
                "zadd 0x1 CH 1.6e1 0x10 -1e0 m 5 n",
            ),
            ("zincrby z 0x1p-1074 0x1", "zincrby z 5e-324 0x1"),
            (
                "zremrangebyscore z ( (0xff",
                "zremrangebyscore z (0 (2.55e2",
            ),
            (
                "zrangestore a z 0x1 2 BYSCORE",
                "zrangestore a z 1e0 2 BYSCORE",
            ),
            (
                "zunionstore a 1 0x2 weights 0x2",
                "zunionstore a 1 0x2 weights 2e0",
            ),
            (
                "hsetex h PXAT 9223372036854775807 FIELDS 1 a 9223372036854775807",
                "hsetex h PXAT 70368744177663 FIELDS 1 a 9223372036854775807",
            ),
            ("XSETID x 1-0", "XSETID x 1-0 FORCE"),
            ("zadd", "zadd"),
        ] {
            let [given, expected] =
                [given, expected].map(|line| Vec::from_iter(line.split(' ').map(Bytes::from)));
            assert_eq!(in_own_words(&given)[..], expected);
        }
    }
}
