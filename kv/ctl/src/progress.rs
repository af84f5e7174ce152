//! How far the copying of data is.

use crate::table::size;
use kv_admin::diagnosis::time;
use std::fmt;
use std::time::Duration;

/// A transfer's progress, shown as "1.0 GiB of 4.0 GiB, 50.0 MiB/s, about 61 s left".
pub(crate) struct Progress {
    pub(crate) done: u64,
    pub(crate) bytes: u64,
    /// 0: it is not known yet.
    pub(crate) bytes_per_second: u64,
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", size(self.done), size(self.bytes))?;
        let missing = self.bytes.saturating_sub(self.done);
        let Some(seconds) = missing.checked_div(self.bytes_per_second) else {
            return Ok(());
        };
        let left = time(Duration::from_secs(seconds.max(1)));
        write!(f, ", {}/s, about {left} left", size(self.bytes_per_second))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_is_left_out_until_there_is_a_rate() {
        let text = |bytes_per_second| {
            let (done, bytes) = (1 << 30, 4 << 30);
            Progress {
                done,
                bytes,
                bytes_per_second,
            }
            .to_string()
        };
        assert_eq!(text(0), "1.0 GiB of 4.0 GiB");
        assert_eq!(
            text(50 << 20),
            "1.0 GiB of 4.0 GiB, 50.0 MiB/s, about 61 s left"
        );
    }
}
