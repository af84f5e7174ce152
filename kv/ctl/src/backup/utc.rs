//! Times of day as text, in UTC.

use time::{Duration, UtcDateTime};

/// Year, month, day, hour, minute and second of a time in milliseconds since 1970. The calendar
/// ends with the year 9999.
fn fields(unix_ms: u64) -> [i32; 6] {
    let at = UtcDateTime::UNIX_EPOCH.saturating_add(Duration::seconds((unix_ms / 1000) as i64));
    let ((year, month, day), (hour, minute, second)) = (at.to_calendar_date(), at.as_hms());
    let [month, day, hour, minute, second] =
        [month as u8, day, hour, minute, second].map(i32::from);
    [year, month, day, hour, minute, second]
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
