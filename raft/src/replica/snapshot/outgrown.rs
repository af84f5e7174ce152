//! A member whose disk has no space for the state of its group.
//!
//! A group goes on writing while a majority has room, and may outgrow the disk of another member.
//! That member then stores no entry, so
//! the group can lose one member fewer. It still votes and answers, and would look healthy if it
//! did not say so.

use raft_protocol::Index;
use world::clock::Instant;
use world::log_backoff::LogBackoff;

/// The newest snapshot that this member has refused for lack of space.
#[derive(Debug, Default)]
pub(crate) struct Outgrown {
    /// The last index that it covers; 0 if there is none.
    index: Index,
    /// Its least length, bytes.
    bytes: u64,
    warnings: LogBackoff,
}

impl Outgrown {
    /// Takes in that a snapshot at `index` with `bytes` bytes did not fit, while `applied` was the
    /// last applied index. True if that should be logged.
    pub(crate) fn refused(
        &mut self,
        index: Index,
        bytes: u64,
        applied: Index,
        at: Instant,
    ) -> bool {
        if applied >= self.index {
            self.warnings.over();
        }
        (self.index, self.bytes) = (index, bytes);
        self.warnings.is_due(at)
    }

    /// What an operator has to know, until this member has applied what the snapshot covers.
    pub(crate) fn advice(&self, applied: Index) -> Option<String> {
        (applied < self.index).then(|| {
            format!(
                "its disk had no space for the state of the group, of {} bytes or more: enlarge \
                 the disk, or delete keys",
                self.bytes
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use world::clock::now;

    #[test]
    fn it_is_said_until_the_member_has_caught_up_and_logged_once() {
        let mut outgrown = Outgrown::default();
        assert_eq!(outgrown.advice(0), None);
        assert!(outgrown.refused(10, 5000, 4, now()));
        assert!(!outgrown.refused(12, 7000, 4, now()), "offered again");
        assert!(outgrown.advice(11).is_some_and(|a| a.contains("7000")));
        assert_eq!(outgrown.advice(12), None);
        assert!(outgrown.refused(30, 9000, 12, now()), "it begins again");
    }
}
