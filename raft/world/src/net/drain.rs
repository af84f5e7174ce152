//! Decides whether a peer reads the replies that wait for it.
//!
//! The kernel reports progress in large steps, of up to a third of its send buffer. So progress is
//! measured over many ticks.

/// Bytes that a peer must take, while replies wait for it, before the server's timeout ends.
pub(super) const LEAST_TAKEN: usize = 64 << 10;

/// The progress of a peer since replies began to wait for the socket, or since it last took enough.
#[derive(Debug, Default)]
pub(super) struct Drain {
    ticks: u32,
    taken: usize,
}

impl Drain {
    /// To be called at every tick. False when the peer takes too little.
    ///
    /// `taken` is the number of bytes that the socket accepted since the last tick; `emptied`,
    /// whether nothing was left to write at some moment since then. The peer must take
    /// [`LEAST_TAKEN`] bytes within `timeout` ticks.
    pub(super) fn tick(&mut self, taken: usize, emptied: bool, timeout: u32) -> bool {
        if emptied {
            *self = Drain::default();
            return true;
        }
        self.ticks += 1;
        self.taken += taken;
        if self.taken >= LEAST_TAKEN {
            *self = Drain::default();
        }
        self.ticks < timeout
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ticks until a peer is given up that takes `taken` bytes per tick; at most 1000.
    fn ticks(taken: usize, timeout: u32) -> u32 {
        let mut drain = Drain::default();
        (1..1000)
            .find(|_| !drain.tick(taken, false, timeout))
            .unwrap_or(1000)
    }

    #[test]
    fn who_takes_next_to_nothing_is_given_up() {
        assert_eq!(ticks(0, 80), 80);
        assert_eq!(ticks(512, 80), 80);
        assert_eq!(ticks(LEAST_TAKEN / 80 - 1, 80), 80);
        assert_eq!(ticks(LEAST_TAKEN / 80 + 1, 80), 1000);
        // With a shorter timeout it must take the same amount in less time.
        assert_eq!(ticks(LEAST_TAKEN / 80 + 1, 20), 20);
        assert_eq!(ticks(LEAST_TAKEN / 20 + 1, 20), 1000);
    }

    #[test]
    fn a_peer_that_takes_everything_or_enough_gets_a_new_timeout() {
        let mut drain = Drain::default();
        for _ in 0..3 {
            for _ in 0..79 {
                assert!(drain.tick(0, false, 80));
            }
            assert!(drain.tick(0, true, 80));
            for _ in 0..79 {
                assert!(drain.tick(0, false, 80));
            }
            assert!(drain.tick(LEAST_TAKEN, false, 80));
        }
        // The timeout may shrink while a peer is being measured.
        for _ in 0..40 {
            assert!(drain.tick(0, false, 80));
        }
        assert!(!drain.tick(0, false, 20));
    }
}
