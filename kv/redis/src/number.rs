//! Numbers as Redis reads and writes them.

use num_bigint::BigUint;
use std::cmp::Ordering;

/// A whole number, written in the one way that Redis accepts: no white space, no plus sign, no
/// leading zeros.
pub fn integer(text: &[u8]) -> Option<i64> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    match digits {
        [b'0'] if text.len() == 1 => {}
        [b'1'..=b'9', ..] => {}
        _ => return None,
    }
    // Counted downwards, because the lowest number has no positive counterpart.
    let add = |sum: i64, byte: &u8| {
        let digit = byte.is_ascii_digit().then(|| i64::from(byte - b'0'))?;
        sum.checked_mul(10)?.checked_sub(digit)
    };
    let negative = digits.iter().try_fold(0, add)?;
    match digits.len() < text.len() {
        true => Some(negative),
        false => negative.checked_neg(),
    }
}

/// Bits of a mantissa of x87's extended precision, in which Redis does `INCRBYFLOAT`.
const MANTISSA: u32 = 64;
/// Largest binary exponent of such a number.
const MAX_EXPONENT: i64 = 16_384;
/// Smallest one, of a number with a single bit.
const MIN_EXPONENT: i64 = -16_444;
/// Digits of the longest text that Redis reads as a number.
const MAX_TEXT: usize = 5 * 1024;

/// A number of extended precision (a C `long double` on x86): `mantissa` times two to the power of
/// `exponent`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extended {
    is_negative: bool,
    /// Its highest bit is set, except in [`ZERO`].
    mantissa: u64,
    exponent: i64,
}

/// The only form of zero. Its exponent is below that of any other number.
const ZERO: Extended = Extended {
    is_negative: false,
    mantissa: 0,
    exponent: 2 * MIN_EXPONENT,
};

/// What a text is as a number with a fraction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Float {
    /// A number.
    Finite(Extended),
    /// `inf` or `-inf`.
    Infinite,
}

/// Reads a decimal number. `None`: it is none, or too large or too small for extended precision.
pub fn float(text: &[u8]) -> Option<Float> {
    if text.len() >= MAX_TEXT {
        return None;
    }
    let (negative, rest) = match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        rest => (false, rest),
    };
    if rest.eq_ignore_ascii_case(b"inf") || rest.eq_ignore_ascii_case(b"infinity") {
        return Some(Float::Infinite);
    }
    let (digits, scale) = decimal(rest)?;
    if digits.clone().all(|digit| digit == 0) {
        return Some(Float::Finite(ZERO));
    }
    let (whole, exponent) =
        short_binary(digits.clone(), scale).or_else(|| long_binary(digits, scale))?;
    Extended::nearest(negative, whole, exponent).map(Float::Finite)
}

/// Converts digits times a power of ten into a whole number and an exponent of two, as
/// [`Extended::nearest`] takes them. `None`: that needs more than 128 bits. A digit is above 0.
fn short_binary(mut digits: impl Iterator<Item = u8>, scale: i64) -> Option<(u128, i64)> {
    // Such a divisor has at most 60 bits, so the quotient has at least 68.
    let divisor = (-18..=0)
        .contains(&scale)
        .then(|| 10u128.pow(-scale as u32))?;
    let add = |sum: u128, digit: u8| sum.checked_mul(10)?.checked_add(digit.into());
    let whole = digits.try_fold(0, add)?;
    let shift = whole.leading_zeros();
    let (quotient, remainder) = ((whole << shift) / divisor, (whole << shift) % divisor);
    Some((quotient | u128::from(remainder > 0), -i64::from(shift)))
}

/// Like [`short_binary`], for any digits. `None`: the number is out of range.
fn long_binary(digits: impl Iterator<Item = u8>, scale: i64) -> Option<(u128, i64)> {
    // Beyond any exponent of ten that extended precision has, whatever the digits.
    if !(-10_000..=10_000).contains(&scale) {
        return None;
    }
    let power = |exponent: i64| BigUint::from(10u8).pow(exponent.max(0) as u32);
    let dividend = BigUint::from_radix_be(&Vec::from_iter(digits), 10)? * power(scale);
    let divisor = power(-scale);
    // The quotient gets 127 or 128 bits.
    let shift = 127 + divisor.bits() as i64 - dividend.bits() as i64;
    let dividend = dividend << shift.max(0) as u64;
    let divisor = divisor << (-shift).max(0) as u64;
    let quotient = &dividend / &divisor;
    let is_inexact = &quotient * &divisor != dividend;
    let quotient = u128::try_from(quotient).ok()?;
    Some((quotient | u128::from(is_inexact), -shift))
}

/// The digits of a decimal number as a whole number, and the power of ten to multiply it by.
fn decimal(text: &[u8]) -> Option<(impl Iterator<Item = u8> + Clone, i64)> {
    let end = text.iter().position(|byte| matches!(byte, b'e' | b'E'));
    let (number, exponent) = match end {
        Some(end) => {
            let exponent = std::str::from_utf8(&text[end + 1..]).ok()?;
            let digits = exponent.strip_prefix(['+', '-']).unwrap_or(exponent);
            if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
                return None;
            }
            // A longer exponent is beyond every range.
            let exponent = exponent.parse().unwrap_or(match exponent.starts_with('-') {
                true => i64::from(i32::MIN),
                false => i64::from(i32::MAX),
            });
            (&text[..end], exponent)
        }
        None => (text, 0),
    };
    let point = number.iter().position(|byte| *byte == b'.');
    let (whole, fraction) = match point {
        Some(point) => (&number[..point], &number[point + 1..]),
        None => (number, &[][..]),
    };
    let digits = whole.iter().chain(fraction);
    if whole.len() + fraction.len() == 0 || !digits.clone().all(u8::is_ascii_digit) {
        return None;
    }
    Some((
        digits.map(|digit| digit - b'0'),
        exponent.saturating_sub(fraction.len() as i64),
    ))
}

/// `whole` divided by two to the power of `bits`, rounded to the nearest, halves to the even one.
fn halved(whole: u128, bits: u32) -> u128 {
    let cut = whole.unbounded_shr(bits);
    let has_half = bits > 0 && whole.unbounded_shr(bits - 1) & 1 == 1;
    let is_up = has_half && (whole.trailing_zeros() < bits - 1 || cut & 1 == 1);
    cut + u128::from(is_up)
}

/// `%.*f` without zeros at the end, of `mantissa` times two to the power of `exponent`. `None`: the
/// exponent is positive, or the digits need more than 128 bits.
pub(crate) fn fixed(
    is_negative: bool,
    mantissa: u64,
    exponent: i64,
    decimals: usize,
) -> Option<String> {
    let unit = 10u128.checked_pow(u32::try_from(decimals).ok()?)?;
    let scaled = unit.checked_mul(mantissa.into())?;
    let mut buffer = itoa::Buffer::new();
    let digits = buffer.format(halved(scaled, u32::try_from(-exponent).ok()?));
    let (whole, fraction) = digits.split_at(digits.len().saturating_sub(decimals));
    let (zeros, fraction) = (decimals - fraction.len(), fraction.trim_end_matches('0'));
    let mut text = String::with_capacity(3 + whole.len() + decimals);
    text.extend(is_negative.then_some('-'));
    text.push_str(if whole.is_empty() { "0" } else { whole });
    if !fraction.is_empty() {
        text.push('.');
        text.extend(std::iter::repeat_n('0', zeros));
        text.push_str(fraction);
    }
    Some(text)
}

impl Extended {
    /// The number that is nearest to `whole` times two to the power of `exponent`; `None` when it
    /// is infinite, or too small. If bits were cut off `whole`, it has at least two more than a
    /// mantissa, and the lowest is set.
    fn nearest(is_negative: bool, whole: u128, exponent: i64) -> Option<Extended> {
        if whole == 0 {
            return Some(ZERO);
        }
        let zeros = whole.leading_zeros();
        let rounded = halved(whole << zeros, u128::BITS - MANTISSA);
        let carry = (rounded >> MANTISSA) as u32;
        let exponent = exponent + i64::from(u128::BITS - MANTISSA + carry) - i64::from(zeros);
        let fits = (MIN_EXPONENT..=MAX_EXPONENT).contains(&(i64::from(MANTISSA) + exponent));
        fits.then_some(Extended {
            is_negative,
            mantissa: (rounded >> carry) as u64,
            exponent,
        })
    }

    /// What orders the absolute values of numbers.
    fn magnitude(&self) -> (i64, u64) {
        (self.exponent, self.mantissa)
    }

    /// The sum, rounded; `None` when it is infinite.
    pub fn plus(&self, other: &Extended) -> Option<Extended> {
        // This shift leaves one bit for a carry.
        const SHIFT: u32 = u128::BITS - MANTISSA - 1;
        let (large, small) = match self.magnitude() < other.magnitude() {
            true => (other, self),
            false => (self, other),
        };
        let [base, addend] = [large, small].map(|number| u128::from(number.mantissa) << SHIFT);
        let distance = (large.exponent - small.exponent) as u32;
        let is_cut = addend > 0 && addend.trailing_zeros() < distance;
        let addend = addend.unbounded_shr(distance) | u128::from(is_cut);
        let sum = match large.is_negative == small.is_negative {
            true => base + addend,
            false => base - addend,
        };
        Extended::nearest(large.is_negative, sum, large.exponent - i64::from(SHIFT))
    }

    /// The same with the other sign.
    pub fn negated(&self) -> Extended {
        Extended {
            is_negative: !self.is_negative && self.mantissa > 0,
            ..*self
        }
    }
}

impl PartialOrd for Extended {
    fn partial_cmp(&self, other: &Extended) -> Option<Ordering> {
        Some(match (self.is_negative, other.is_negative) {
            (false, false) => self.magnitude().cmp(&other.magnitude()),
            (true, true) => other.magnitude().cmp(&self.magnitude()),
            (false, true) => Ordering::Greater,
            (true, false) => Ordering::Less,
        })
    }
}

/// As `%.17Lf`, without zeros at the end.
impl std::fmt::Display for Extended {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match fixed(self.is_negative, self.mantissa, self.exponent, 17).as_deref() {
            Some("-0") => f.write_str("0"),
            Some(text) => f.write_str(text),
            // Any mantissa times 10^17 fits into 128 bits, so the exponent is positive.
            None => {
                let sign = if self.is_negative { "-" } else { "" };
                let whole = BigUint::from(self.mantissa) << self.exponent as u64;
                write!(f, "{sign}{whole}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_have_one_form() {
        for (text, number) in [("0", 0), ("-1", -1), ("9223372036854775807", i64::MAX)] {
            assert_eq!(integer(text.as_bytes()), Some(number));
        }
        assert_eq!(integer(b"-9223372036854775808"), Some(i64::MIN));
        for text in [
            "",
            "-",
            "-0",
            "00",
            "01",
            "+1",
            " 1",
            "1 ",
            "1.0",
            "9223372036854775808",
        ] {
            assert_eq!(integer(text.as_bytes()), None, "{text:?}");
        }
    }

    fn sum(one: &str, other: &str) -> String {
        match (float(one.as_bytes()), float(other.as_bytes())) {
            (Some(Float::Finite(one)), Some(Float::Finite(other))) => one
                .plus(&other)
                .map_or("infinite".into(), |sum| sum.to_string()),
            (one, other) => format!("{one:?} {other:?}"),
        }
    }

    /// Results of a Redis server on x86.
    #[test]
    fn sums_are_those_of_extended_precision() {
        assert_eq!(sum("10.50", "0.1"), "10.6");
        assert_eq!(sum("5.0e3", "2.0e2"), "5200");
        assert_eq!(sum("0.1", "0.2"), "0.3");
        assert_eq!(sum("3", "1.000000000000000005"), "4.00000000000000001");
        assert_eq!(sum("-1", "1"), "0");
        assert_eq!(sum("1", "-1.5"), "-0.5");
        assert_eq!(sum("17179869184", "1.5"), "17179869185.5");
        assert_eq!(sum("1e4932", "1e4932"), "infinite");
    }

    /// 2^64 + 1 lies halfway between two numbers, so the smallest rest decides how it is rounded.
    #[test]
    fn halves_go_to_the_even_number_unless_anything_follows_them() {
        let (down, up) = ("18446744073709551616", "18446744073709551618");
        assert_eq!(sum("18446744073709551617", "0"), down);
        assert_eq!(sum("18446744073709551617.000000000000000001", "0"), up);
        let long = format!("18446744073709551617.{}", "0".repeat(60));
        assert_eq!(sum(&long, "0"), down);
        assert_eq!(sum(&(long + "1"), "0"), up);
        assert_eq!(sum(down, "1"), down);
        assert_eq!(sum(down, "1.0000000000000000002"), up);
        assert_eq!(sum("18446744073709551620", "-1.0000000000000000002"), up);
        assert_eq!(sum("18446744073709551615", "0.5"), down);
        assert_eq!(sum("-1e-30", "0"), "0");
    }

    #[test]
    fn what_is_no_number_is_refused() {
        for text in [
            "", "-", ".", "1e", "1 ", " 1", "abc", "1.2.3", "nan", "1e5000", "1e-6000",
        ] {
            assert_eq!(float(text.as_bytes()), None, "{text:?}");
        }
        assert!(matches!(float(b"-inf"), Some(Float::Infinite)));
        assert!(matches!(float(b".5e+1"), Some(Float::Finite(_))));
    }
}
