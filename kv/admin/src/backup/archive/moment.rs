//! Times of day as an archive shows and takes them.

use time::format_description::well_known::Rfc3339;
use time::{Duration, OffsetDateTime, UtcDateTime};

/// "2024-02-29T13:05:09.120Z", for a time in milliseconds since 1970.
pub fn format(unix_ms: u64) -> String {
    let since = Duration::milliseconds(unix_ms.min(i64::MAX as u64) as i64);
    let at = UtcDateTime::UNIX_EPOCH.saturating_add(since);
    let ((year, month, day), (hour, minute, second, ms)) =
        (at.to_calendar_date(), at.as_hms_milli());
    let month = month as u8;
    format!("{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z")
}

/// Parses a time of RFC 3339, which may lack its seconds, or end in " UTC". One without a zone is
/// not guessed.
pub fn parse(text: &str) -> Option<u64> {
    let mut text = text.trim().replacen(" UTC", "Z", 1);
    if text.get(16..).is_some_and(|zone| !zone.starts_with(':')) {
        text.insert_str(16, ":00");
    }
    let at = OffsetDateTime::parse(&text, &Rfc3339).ok()?;
    u64::try_from(at.unix_timestamp_nanos() / 1_000_000).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_its_zone() {
        assert_eq!(format(1_709_211_909_120), "2024-02-29T13:05:09.120Z");
        assert_eq!(parse("2024-02-29T13:05:09.120Z"), Some(1_709_211_909_120));
        for text in ["2024-02-29 13:05:00 UTC", "2024-02-29T14:05+01:00"] {
            assert_eq!(parse(text), Some(1_709_211_900_000), "{text}");
        }
        for text in [
            "2024-02-29T13:05:09",
            "2024-02-29T13:05",
            "2024-02-30T13:05Z",
            "1969-01-01T00:00Z",
            "",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
