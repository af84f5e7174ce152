//! The pause and the deadline of something that is tried again.

use super::{Duration, Instant, now, sleep};

/// Spaces attempts, and ends them at a deadline. The caller judges their outcomes.
#[derive(Clone, Copy, Debug)]
pub struct Retry {
    pause: Duration,
    deadline: Option<Instant>,
}

impl Retry {
    /// Attempts with this pause between them, without an end.
    pub fn every(pause: Duration) -> Retry {
        let deadline = None;
        Retry { pause, deadline }
    }

    /// The same, for this long from now.
    pub fn within(self, time: Duration) -> Retry {
        let deadline = now().checked_add(time);
        Retry { deadline, ..self }
    }

    /// The time until the deadline.
    pub fn left(&self) -> Duration {
        let left = |at: Instant| at.saturating_duration_since(now());
        self.deadline.map_or(Duration::MAX, left)
    }

    /// Whether to try again, after the pause. The last attempt begins at the deadline.
    #[must_use]
    pub async fn again(&self) -> bool {
        let left = self.left();
        if !left.is_zero() {
            sleep(self.pause.min(left)).await;
        }
        !left.is_zero()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::block_on_test;

    #[test]
    fn a_long_pause_ends_at_the_deadline_and_so_do_the_attempts() {
        block_on_test(async {
            let retry = Retry::every(Duration::from_secs(3600)).within(Duration::from_millis(200));
            let mut attempts = 1;
            while retry.again().await {
                attempts += 1;
            }
            assert!(attempts <= 2 && retry.left().is_zero());
            assert!(Retry::every(Duration::ZERO).again().await);
        });
    }
}
