//! Tells a client that has given up from one that has only closed its own direction. Pure.
//!
//! Both end the stream. The second does so right behind its last request, and still takes the
//! replies. The first has waited for them, and will send its requests again on a new connection.

use world::clock::{Duration, Instant};

/// A client whose stream is still open this long after its last byte is waiting for replies.
pub(super) const WAITS: Duration = Duration::from_secs(1);
/// Time between two looks at the socket while a command is under way.
pub(super) const LOOK: Duration = Duration::from_millis(250);

pub(super) struct Departure {
    /// When the last byte is known to have arrived.
    arrived: Instant,
    looked: Instant,
    /// Bytes in the socket at that look.
    unread: u64,
    has_waited: bool,
}

impl Departure {
    /// For a client of which bytes were read now.
    pub(super) fn new(now: Instant) -> Departure {
        Departure {
            arrived: now,
            looked: now,
            unread: 0,
            has_waited: false,
        }
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        now >= self.looked + LOOK
    }

    /// Takes in that a read has found the end of a stream which had brought nothing `since` then.
    pub(super) fn ended_after_silence(&mut self, since: Instant, now: Instant) {
        self.has_waited |= now >= since + WAITS;
    }

    /// Whether the end of the stream means that the client has given up.
    pub(super) fn has_waited(&self) -> bool {
        self.has_waited
    }

    /// Takes in a look at the socket, and returns whether the client has given up. At most
    /// `closing` bytes may come with the end, as with TLS.
    pub(super) fn has_left(
        &mut self,
        (unread, has_ended): (u64, bool),
        closing: u64,
        now: Instant,
    ) -> bool {
        if unread > self.unread + if has_ended { closing } else { 0 } {
            *self = Departure::new(now);
        }
        (self.looked, self.unread) = (now, unread);
        self.has_waited |= !has_ended && now >= self.arrived + WAITS;
        has_ended && self.has_waited
    }
}

#[test]
fn only_a_client_that_ends_its_stream_after_a_wait_has_left() {
    // Each look: milliseconds since the last read, unread bytes, and whether the stream has ended.
    for (looks, has_left) in [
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
        for &(ms, unread, has_ended) in looks {
            let at = start + Duration::from_millis(ms);
            verdict = departure.has_left((unread, has_ended), 24, at);
        }
        assert_eq!(verdict, has_left, "{looks:?}");
    }
}
