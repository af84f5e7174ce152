//! Who may take how much of a disk. Pure.
//!
//! Two thresholds apply to its free bytes. Below the first one it is *short*: the log is kept short
//! and the state is flushed early. The second one is the *floor*: below it the disk is *nearly
//! full*, commands that make the state grow are refused, and the rest is left to the other claims.

/// Bytes that a byte of a command takes in the state, at most: its row, and the older one that
/// stays until a merge. (It takes another byte in the log.)
pub(crate) const STATE_COST: u64 = 2;
/// On a short disk, a limit is at most the free bytes divided by this, and at least the floor
/// divided by it. So several such limits fit below the floor.
const SHARE: u64 = 8;
/// Bytes that a merge leaves for the manifest, and for the last pages of its files.
const MANIFEST_ROOM: u64 = 8 << 10;

/// How little free space the disk has. It decides how many dead bytes the runs may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// There is enough: up to a third of the live bytes.
    None,
    /// Up to an eighth.
    Short,
    /// Up to a sixty-fourth.
    NearlyFull,
}

/// What needs space, in the order of priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    /// A flush, and the log, which stop the server when they find none.
    Flush,
    Merge,
    /// The runs of a received snapshot.
    Install,
    /// A new command that makes the state grow.
    Write,
}

impl Claim {
    /// Bytes that it has to leave to those before it, of `free` ones on a disk with this `floor`.
    pub(crate) fn leaves(self, floor: u64, free: u64) -> u64 {
        match self {
            Claim::Flush => 0,
            // Only a merge frees space. If it insisted on more than is left, none would be freed.
            Claim::Merge => (floor / 4).min(free / 2).max(MANIFEST_ROOM),
            // It makes space when the old state goes.
            Claim::Install => floor / 4,
            Claim::Write => floor,
        }
    }
}

/// Whether a pin has to give up the `kept` bytes of replaced runs: when they are more than the
/// `free` ones, and below the floor from an eighth of that on. Closing one for less would end
/// every transfer from a full disk.
pub(crate) fn pin_yields(kept: u64, floor: u64, free: u64) -> bool {
    kept > free || (free < floor && kept > floor / 8)
}

/// The two thresholds, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    pub(crate) short: u64,
    pub(crate) floor: u64,
}

impl Policy {
    /// The store begins to save space before the disk is nearly full: at twice the floor.
    pub(crate) fn shortage(self, free: u64) -> Shortage {
        match free {
            _ if free >= self.short => Shortage::None,
            _ if free >= 2 * self.floor => Shortage::Short,
            _ => Shortage::NearlyFull,
        }
    }

    /// The part of the free bytes that one thing may take at a time; at least 1.
    pub(crate) fn share(self, free: u64) -> usize {
        let share = free.max(self.floor) / SHARE;
        usize::try_from(share).unwrap_or(usize::MAX).max(1)
    }

    /// Whether `available` bytes are too few for `commands` bytes of commands.
    pub(crate) fn refuses(self, available: u64, commands: usize) -> bool {
        let taken = (commands as u64).saturating_mul(1 + STATE_COST);
        available.saturating_sub(taken) < Claim::Write.leaves(self.floor, available)
    }

    /// The live bytes of a state that a disk of `size` bytes holds above the floor, with the third
    /// of them that may be dead.
    pub(crate) fn capacity(self, size: u64) -> u64 {
        size.saturating_sub(self.floor) / 4 * 3
    }
}
