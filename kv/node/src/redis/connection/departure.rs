//! Tells a client that has given up from one that has only half-closed its connection. The
//! [timers](super::timers) report the state of the socket while a command is under way, and end the
//! connection if the client has left. This file does no I/O.
//!
//! Both kinds of client end their TCP stream. One that half-closes does so right after its last
//! request, and still reads the replies. One that gives up has waited for them first, and will send
//! its requests again on a new connection.

use world::clock::{Duration, Instant};

/// A client whose stream is still open this long after its last byte is waiting for replies.
pub(super) const WAITING_AFTER: Duration = Duration::from_secs(1);
/// Time between two checks of the socket while a command is under way.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// What is known about a client's stream since its last byte arrived.
pub(super) struct Departure {
    /// When the last byte is known to have arrived.
    arrived: Instant,
    /// When the socket was last checked.
    checked: Instant,
    /// The bytes that were waiting in the socket at the last check.
    unread: u64,
    /// The stream has stayed open for [`WAITING_AFTER`] after its last byte.
    has_waited: bool,
}

impl Departure {
    /// Starts afresh for a client whose latest bytes have arrived `now`.
    pub(super) fn new(now: Instant) -> Departure {
        Departure {
            arrived: now,
            checked: now,
            unread: 0,
            has_waited: false,
        }
    }

    /// Whether it is time to check the socket again.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        now >= self.checked + CHECK_INTERVAL
    }

    /// Records that a read has found the end of a stream which had been silent from `since` on.
    pub(super) fn ended_after_silence(&mut self, since: Instant, now: Instant) {
        self.has_waited |= now >= since + WAITING_AFTER;
    }

    /// Whether the end of the stream means that the client has given up.
    pub(super) fn has_waited(&self) -> bool {
        self.has_waited
    }

    /// Records a check of the socket, and returns whether the client has given up. The socket has
    /// `unread` bytes, and `has_ended` says whether the end of the stream follows them. Up to
    /// `closing` bytes may be part of that end, as with TLS, and do not count as a new request.
    pub(super) fn has_left(
        &mut self,
        unread: u64,
        has_ended: bool,
        closing: u64,
        now: Instant,
    ) -> bool {
        if unread > self.unread + if has_ended { closing } else { 0 } {
            *self = Departure::new(now);
        }
        (self.checked, self.unread) = (now, unread);
        self.has_waited |= !has_ended && now >= self.arrived + WAITING_AFTER;
        has_ended && self.has_waited
    }
}

#[test]
fn only_a_client_that_ends_its_stream_after_a_wait_has_left() {
    // Each check: milliseconds since the last read, unread bytes, and whether the stream has ended.
    for (checks, has_left) in [
        (&[(0, 0, true), (5000, 0, true)][..], false),
        (&[(5000, 0, true)], false),
        (&[(1000, 0, false), (5000, 0, false)], false),
        (&[(1000, 0, false), (5000, 0, true)], true),
        (
            &[(250, 90, false), (1250, 90, false), (5000, 90, true)],
            true,
        ),
        (&[(1000, 0, false), (1250, 90, true)], false),
        (
            &[(1000, 0, false), (1250, 90, false), (1500, 90, true)],
            false,
        ),
        (&[(1000, 0, false), (1250, 24, true)], true),
    ] {
        let start = world::testing::block_on_test(async { world::clock::now() });
        let (mut departure, mut verdict) = (Departure::new(start), false);
        for &(ms, unread, has_ended) in checks {
            let at = start + Duration::from_millis(ms);
            verdict = departure.has_left(unread, has_ended, 24, at);
        }
        assert_eq!(verdict, has_left, "{checks:?}");
    }
}
