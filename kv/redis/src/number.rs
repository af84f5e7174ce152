//! Numbers as Redis reads and writes them.

use num_bigint::{BigInt, BigUint, Sign};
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
const MANTISSA: u64 = 64;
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
    mantissa: BigInt,
    exponent: i64,
}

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
    let sign = if negative { Sign::Minus } else { Sign::Plus };
    let digits = BigInt::from_biguint(sign, digits);
    if digits.sign() == Sign::NoSign {
        return Some(Float::Finite(Extended {
            mantissa: digits,
            exponent: 0,
        }));
    }
    // Beyond any exponent of ten that extended precision has, whatever the digits.
    if !(-10_000..=10_000).contains(&scale) {
        return None;
    }
    let power = BigUint::from(10u8).pow(scale.unsigned_abs() as u32);
    match scale >= 0 {
        true => Extended::rounded(digits * BigInt::from(power), 0),
        false => Extended::quotient(digits, power),
    }
    .map(Float::Finite)
}

/// The digits of a decimal number as a whole number, and the power of ten to multiply it by.
fn decimal(text: &[u8]) -> Option<(BigUint, i64)> {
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
    let digits = [whole, fraction].concat();
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    Some((
        BigUint::parse_bytes(&digits, 10)?,
        exponent.saturating_sub(fraction.len() as i64),
    ))
}

/// `whole` divided by two to the power of `bits`, rounded to the nearest, halves to the even one.
/// `rest`: something was cut off below already.
fn halved(whole: &BigUint, bits: u64, rest: bool) -> BigUint {
    if bits == 0 {
        return whole.clone();
    }
    let cut = whole >> bits;
    let remainder = whole - (&cut << bits);
    let half = BigUint::from(1u8) << (bits - 1);
    let up = match remainder.cmp(&half) {
        Ordering::Less => false,
        Ordering::Greater => true,
        Ordering::Equal => rest || cut.bit(0),
    };
    if up { cut + 1u8 } else { cut }
}

impl Extended {
    /// The nearest number of extended precision; `None` when it is infinite, or too small.
    fn rounded(whole: BigInt, exponent: i64) -> Option<Extended> {
        Extended::nearest(whole, exponent, false)
    }

    fn nearest(whole: BigInt, exponent: i64, rest: bool) -> Option<Extended> {
        if whole.sign() == Sign::NoSign {
            return Some(Extended {
                mantissa: whole,
                exponent: 0,
            });
        }
        let (sign, magnitude) = whole.into_parts();
        let excess = magnitude.bits().saturating_sub(MANTISSA);
        let mantissa = halved(&magnitude, excess, rest);
        let exponent = exponent + excess as i64;
        let fits = (MIN_EXPONENT..=MAX_EXPONENT).contains(&(mantissa.bits() as i64 + exponent));
        fits.then(|| Extended {
            mantissa: BigInt::from_biguint(sign, mantissa),
            exponent,
        })
    }

    fn quotient(dividend: BigInt, divisor: BigUint) -> Option<Extended> {
        let (sign, magnitude) = dividend.into_parts();
        // As many bits of the quotient as the mantissa has, and two for rounding.
        let shift = (MANTISSA + 2 + divisor.bits()).saturating_sub(magnitude.bits());
        let shifted = magnitude << shift;
        let quotient = &shifted / &divisor;
        let rest = &quotient * &divisor != shifted;
        let whole = BigInt::from_biguint(sign, quotient);
        Extended::nearest(whole, -(shift as i64), rest)
    }

    /// The sum, rounded; `None` when it is infinite.
    pub fn plus(&self, other: &Extended) -> Option<Extended> {
        let exponent = self.exponent.min(other.exponent);
        let shifted = |number: &Extended| &number.mantissa << (number.exponent - exponent) as u64;
        Extended::rounded(shifted(self) + shifted(other), exponent)
    }
}

impl Extended {
    /// The same with the other sign.
    pub fn negated(&self) -> Extended {
        Extended {
            mantissa: -&self.mantissa,
            exponent: self.exponent,
        }
    }
}

impl PartialOrd for Extended {
    fn partial_cmp(&self, other: &Extended) -> Option<std::cmp::Ordering> {
        let exponent = self.exponent.min(other.exponent);
        let shifted = |number: &Extended| &number.mantissa << (number.exponent - exponent) as u64;
        Some(shifted(self).cmp(&shifted(other)))
    }
}

/// As `%.17Lf`, without zeros at the end.
impl std::fmt::Display for Extended {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        const DIGITS: usize = 17;
        let (sign, magnitude) = self.mantissa.clone().into_parts();
        let scaled = magnitude * BigUint::from(10u8).pow(DIGITS as u32);
        let scaled = match self.exponent >= 0 {
            true => scaled << self.exponent as u64,
            false => halved(&scaled, self.exponent.unsigned_abs(), false),
        };
        let digits = format!("{scaled:0>width$}", width = DIGITS + 1);
        let (whole, fraction) = digits.split_at(digits.len() - DIGITS);
        let fraction = fraction.trim_end_matches('0');
        let is_zero = whole == "0" && fraction.is_empty();
        if sign == Sign::Minus && !is_zero {
            f.write_str("-")?;
        }
        f.write_str(whole)?;
        if !fraction.is_empty() {
            write!(f, ".{fraction}")?;
        }
        Ok(())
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
