//! Times of day as text, in UTC.

/// Year, month, day, hour, minute and second of a time in milliseconds since 1970.
fn fields(unix_ms: u64) -> [u64; 6] {
    /// The calendar repeats after 400 years.
    const CYCLE_DAYS: u64 = 146_097;
    let (days, second) = (unix_ms / 86_400_000, unix_ms / 1000 % 86_400);
    let (mut year, mut day) = (1970 + 400 * (days / CYCLE_DAYS), days % CYCLE_DAYS);
    let leap = |year: u64| {
        u64::from(year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400)))
    };
    while day >= 365 + leap(year) {
        day -= 365 + leap(year);
        year += 1;
    }
    let mut month = 1;
    for length in [31, 28 + leap(year), 31, 30, 31, 30, 31, 31, 30, 31, 30] {
        if day < length {
            break;
        }
        (month, day) = (month + 1, day - length);
    }
    let (hour, minute) = (second / 3600, second / 60 % 60);
    [year, month, day + 1, hour, minute, second % 60]
}

/// "2024-02-29 13:05:09 UTC"
pub(crate) fn readable(unix_ms: u64) -> String {
    let [year, month, day, hour, minute, second] = fields(unix_ms);
    format!("{year}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02} UTC")
}

/// "20240229T130509Z"
pub(super) fn compact(unix_ms: u64) -> String {
    let [year, month, day, hour, minute, second] = fields(unix_ms);
    format!("{year}{month:02}{day:02}T{hour:02}{minute:02}{second:02}Z")
}

/// Whether [`compact`] may have made this text.
pub(super) fn is_compact(text: &str) -> bool {
    let shape = text
        .chars()
        .map(|c| if c.is_ascii_digit() { '0' } else { c });
    shape.eq("00000000T000000Z".chars())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leap_days_and_the_ends_of_years_are_right() {
        assert_eq!(readable(0), "1970-01-01 00:00:00 UTC");
        assert_eq!(readable(1_709_211_909_999), "2024-02-29 13:05:09 UTC");
        assert_eq!(compact(1_735_689_599_000), "20241231T235959Z");
        assert_eq!(compact(4_107_542_400_000), "21000301T000000Z");
        assert!(is_compact(&compact(0)) && !is_compact("19700101T000000Z.old"));
    }
}
