//! How a member with a full disk stays alive while the others go on writing. Pure.
//!
//! Its leader sends it nothing, so the last bytes of its disk stay free. It is sent entries only
//! when the group cannot do without it, and then the group refuses what makes the state grow. The
//! member itself takes no more than fits.

use crate::space::policy::STATE_COST;
use raft_protocol::Supply;

/// What the leader knows of a follower whose disk is full.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Starved {
    /// Its free bytes.
    pub(crate) free: u64,
    /// The bytes by which its state is larger than the leader's.
    pub(crate) surplus: u64,
    /// The others are no majority with room.
    pub(crate) is_needed: bool,
}

impl Starved {
    /// Deletions may lie behind more log than it can take. A snapshot brings them, if they free
    /// enough to end its shortage.
    pub(crate) fn supply(self, floor: u64) -> Supply {
        if self.surplus > floor.saturating_sub(self.free) + floor / 4 {
            Supply::Snapshot
        } else if self.is_needed {
            Supply::Log
        } else {
            Supply::Nothing
        }
    }
}

/// How many of these entries a follower takes with `free` bytes, while `pending` bytes of others
/// are not applied. Each has its bytes, and whether it is committed. Nobody waits for those, so
/// they leave a part of the `floor`.
pub(crate) fn fitting(
    entries: impl Iterator<Item = (usize, bool)>,
    pending: usize,
    free: u64,
    floor: u64,
) -> usize {
    let mut bytes = pending as u64;
    let fits = |(size, is_committed): &(usize, bool)| {
        // One that is alone takes its place in the log, and that of its row.
        let cost = if bytes == 0 { 2 } else { 1 + STATE_COST };
        bytes += *size as u64;
        cost * bytes + if *is_committed { floor / 4 } else { 0 } <= free
    };
    entries.take_while(fits).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_follower_gets_the_log_if_it_is_needed_and_a_state_that_cures_it() {
        let supply = |surplus, is_needed| {
            let free = 500;
            let starved = Starved {
                free,
                surplus,
                is_needed,
            };
            starved.supply(800)
        };
        assert_eq!(supply(500, false), Supply::Nothing);
        assert_eq!(supply(500, true), Supply::Log);
        assert_eq!(supply(501, false), Supply::Snapshot);
    }

    #[test]
    fn a_follower_takes_what_fits() {
        let takes = |size, is_committed, pending| {
            let entries = std::iter::repeat_n((size, is_committed), 50);
            fitting(entries, pending, 500, 800)
        };
        assert_eq!((takes(10, false, 0), takes(10, true, 0)), (16, 10));
        assert_eq!(takes(10, true, 60), 4);
        assert_eq!((takes(250, false, 0), takes(251, false, 0)), (1, 0));
    }
}
