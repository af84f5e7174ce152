//! Scores and other doubles as text, in the forms of C's `strtod` and `printf`.

/// Reads a decimal number or an infinity. `None`: it is none, or out of a double's range.
pub fn parse(text: &[u8]) -> Option<f64> {
    let number = parse_clamped(text)?;
    let mut digits = text.iter().take_while(|byte| !b"eE".contains(byte));
    let is_clamped = (number == 0.0 || number.is_infinite())
        && digits.any(|digit| (b'1'..=b'9').contains(digit));
    (!is_clamped).then_some(number)
}

/// The same, but a number out of range becomes an infinity or zero.
pub(crate) fn parse_clamped(text: &[u8]) -> Option<f64> {
    let number: f64 = str::from_utf8(text).ok()?.parse().ok()?;
    (!number.is_nan()).then_some(number)
}

/// Reads a number like `0x1f` or `-0x1.8p3`, which has at most 32 digits.
pub(crate) fn parse_hexadecimal(text: &[u8]) -> Option<f64> {
    let text = str::from_utf8(text).ok()?.to_ascii_lowercase();
    let sign = if text.starts_with('-') { -1.0 } else { 1.0 };
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(&text);
    let rest = unsigned.strip_prefix("0x")?;
    let (mantissa, exponent) = rest.split_once('p').unwrap_or((rest, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole, fraction].concat();
    if digits.len() > 32 || digits.starts_with('+') {
        return None;
    }
    let digits = u128::from_str_radix(&digits, 16).ok()?;
    let exponent = i64::from(exponent.parse::<i32>().ok()?) - 4 * fraction.len() as i64;
    // The power is built from its bits, because the result of `powi` depends on the platform.
    let biased = u64::try_from(exponent + 1023)
        .ok()
        .filter(|biased| (1..2047).contains(biased))?;
    Some(sign * digits as f64 * f64::from_bits(biased << 52))
}

/// As Redis prints a score from 7.2 on.
pub fn score(number: f64) -> String {
    match number == 0.0 && number.is_sign_negative() {
        true => "-0".to_owned(),
        false => shortest(number),
    }
}

/// As Redis 7.0 prints a score: `%.17g`.
pub fn text(number: f64) -> String {
    general(number, 17)
}

/// As Redis passes a script's number to a command: a whole number with all its digits, and any
/// other with the fewest digits that mean it.
pub fn shortest(number: f64) -> String {
    if !number.is_finite() {
        return text(number);
    } else if number.fract() == 0.0 && number.abs() <= (i64::MAX / 2) as f64 {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:e}");
    let (mantissa, exponent) = scientific.split_once('e').expect("it has an exponent");
    let exponent: i32 = exponent.parse().expect("a number");
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    let is_plain = match exponent + 1 - digits {
        zeros @ 0.. => zeros <= 7,
        decimals => -decimals < 7 || exponent.abs() < 4,
    };
    match is_plain {
        true => number.to_string(),
        false => format!("{mantissa}e{exponent:+}"),
    }
}

/// `%.*g` with this many significant digits, from 1 on.
pub fn general(number: f64, digits: usize) -> String {
    if !number.is_finite() {
        return number.to_string().to_lowercase();
    }
    let whole = 1.0..10u64.pow(digits.min(18) as u32) as f64;
    if number.fract() == 0.0 && whole.contains(&number.abs()) {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:.*e}", digits - 1);
    let (mantissa, exponent) = scientific.split_once('e').expect("it has an exponent");
    let exponent: i32 = exponent.parse().expect("a number");
    let mantissa = trimmed(mantissa);
    if !(-4..digits as i32).contains(&exponent) {
        return format!("{mantissa}e{exponent:+03}");
    }
    // The digits are the same without an exponent. Moving the point is cheaper than finding them.
    let (first, rest) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let (sign, first) = first.split_at(first.len() - 1);
    let zeros = |count| "0".repeat(count);
    match usize::try_from(exponent) {
        Ok(point) if point < rest.len() => {
            [sign, first, &rest[..point], ".", &rest[point..]].concat()
        }
        Ok(point) => [sign, first, rest, &zeros(point - rest.len())].concat(),
        Err(_) => [sign, "0.", &zeros((-1 - exponent) as usize), first, rest].concat(),
    }
}

/// `%.*f` without zeros at the end.
pub(crate) fn fixed(number: f64, decimals: usize) -> String {
    trimmed(&format!("{number:.decimals$}")).to_owned()
}

fn trimmed(text: &str) -> &str {
    match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.'),
        false => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_form_is_that_of_redis() {
        for shown in [
            "19.99",
            "-0.1",
            "0.000001",
            "1e-7",
            "0.0012345678",
            "1.2345678e-4",
            "1234.5678901",
            "1.23456789012e+4",
            "1700000000000000000",
            "1e+19",
            "12345678901230000000",
            "-inf",
        ] {
            assert_eq!(shortest(shown.parse().expect("a number")), shown);
        }
        assert_eq!(shortest(-0.0), "0");
    }

    #[test]
    fn scores_are_printed_as_printf_does() {
        for (given, shown) in [
            ("0.1", "0.10000000000000001"),
            ("-3.0", "-3"),
            ("0", "0"),
            ("-0", "-0"),
            ("-120.5", "-120.5"),
            ("-0.00048828125", "-0.00048828125"),
            ("1e16", "10000000000000000"),
            ("1e17", "1e+17"),
            ("1e-5", "1.0000000000000001e-05"),
            ("+Infinity", "inf"),
        ] {
            assert_eq!(parse(given.as_bytes()).map(text).as_deref(), Some(shown));
        }
        for wrong in ["", " 1", "nan", "1e400", "1e-400", "1x"] {
            assert_eq!(parse(wrong.as_bytes()), None, "{wrong}");
        }
    }
}
