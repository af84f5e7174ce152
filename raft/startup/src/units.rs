//! Times and sizes as people type them.

use std::time::Duration;

/// Parses a time: seconds (10, 0.5), a number with a unit (500ms, 30S, 7d), or several with falling
/// units (1h30m). Zero is a time; the caller checks its own range.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    duration(text).ok_or_else(|| {
        format!("{text:?} is not a time: expected seconds, or a time such as 500ms, 30s or 1h30m")
    })
}

/// Parses the value of `--redis-timeout`.
pub fn parse_redis_timeout(text: &str) -> Result<Duration, String> {
    let timeout = parse_duration(text)?;
    match (Duration::from_millis(100)..=Duration::from_secs(3600)).contains(&timeout) {
        true => Ok(timeout),
        false => Err(format!("{text:?} is out of range: expected 100ms to 1h")),
    }
}

fn duration(text: &str) -> Option<Duration> {
    let mut rest = text.trim();
    let (mut seconds, mut last) = (0.0, None);
    loop {
        let (number, unit, after) = quantity(rest)?;
        let scale = match unit.as_str() {
            "ms" => 0.001,
            // "1h30" could mean minutes or seconds.
            "" if last.is_none() && after.is_empty() => 1.0,
            "s" | "sec" => 1.0,
            "m" | "min" => 60.0,
            "h" => 3600.0,
            "d" => 86_400.0,
            _ => return None,
        };
        if last.is_some_and(|last| last <= scale) {
            return None;
        }
        (seconds, last, rest) = (seconds + number * scale, Some(scale), after);
        if rest.is_empty() {
            return Duration::try_from_secs_f64(seconds).ok();
        }
    }
}

/// Parses a size into bytes: a number of bytes, or a number with a unit in any case (64k, 128M,
/// 128mb, 128Mi, 1.5GiB). All units are powers of 1024.
pub fn parse_size(text: &str) -> Result<u64, String> {
    size(text).ok_or_else(|| {
        format!("{text:?} is not a size: expected a size such as 512K, 128M or 1.5G")
    })
}

fn size(text: &str) -> Option<u64> {
    let (number, unit, "") = quantity(text.trim())? else {
        return None;
    };
    let shift = match unit.strip_suffix('b').unwrap_or(&unit) {
        "" if number.fract() == 0.0 => 0,
        "k" | "ki" => 10,
        "m" | "mi" => 20,
        "g" | "gi" => 30,
        "t" | "ti" => 40,
        _ => return None,
    };
    let bytes = number * (1u64 << shift) as f64;
    (bytes < u64::MAX as f64).then_some(bytes as u64)
}

/// Splits a number and its unit, in lower case and possibly empty, from the rest of `text`.
fn quantity(text: &str) -> Option<(f64, String, &str)> {
    let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.');
    let (number, rest) = text.split_at(digits.unwrap_or(text.len()));
    let rest = rest.trim_start();
    let letters = rest.find(|c: char| !c.is_ascii_alphabetic());
    let (unit, rest) = rest.split_at(letters.unwrap_or(rest.len()));
    Some((
        number.parse().ok()?,
        unit.to_ascii_lowercase(),
        rest.trim_start(),
    ))
}

/// Parses the permissions of a unix socket, in octal. Without its own permission, a server could
/// not tell after a crash that the socket is dead.
pub fn parse_socket_mode(text: &str) -> Result<u32, String> {
    match u32::from_str_radix(text, 8) {
        Ok(mode @ 0o600..=0o777) => Ok(mode),
        _ => Err("expected permissions in octal from 600 to 777, such as 660".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_type_them() {
        for (text, ms) in [
            ("10", 10_000),
            ("0.5", 500),
            (".5s", 500),
            ("2.", 2000),
            ("0", 0),
            ("500ms", 500),
            ("500MS", 500),
            ("30S", 30_000),
            ("5 min", 300_000),
            ("1h30m", 5_400_000),
            ("1H 30M 1s", 5_401_000),
            ("1m500ms", 60_500),
            ("7d", 604_800_000),
        ] {
            let time = Duration::from_millis(ms);
            assert_eq!(parse_duration(text), Ok(time), "{text}");
        }
        let long = "9".repeat(400);
        for wrong in [
            "", "s", "-1", "+1", "1e3", "inf", "1h30", "1 30s", "30m1h", "1s1s", "1.2.3", "1w",
            "1é", &long,
        ] {
            let error = parse_duration(wrong).expect_err(wrong);
            assert!(error.contains("such as 500ms"), "{error}");
        }
    }

    #[test]
    fn sizes_are_read_as_people_type_them() {
        for text in [
            "128M",
            "128m",
            "128mb",
            "128Mi",
            "128MiB",
            "128 MB",
            "0.125G",
            "131072k",
            "134217728",
            "134217728B",
        ] {
            assert_eq!(parse_size(text), Ok(128 << 20), "{text}");
        }
        for wrong in ["", "M", "-1M", "1.5", "1X", "1ib", "1G1M", "99999999T"] {
            let error = parse_size(wrong).expect_err(wrong);
            assert!(error.contains("such as 512K"), "{error}");
        }
    }
}
