//! Feature levels of commands. Level 2 is the first that had any.
//!
//! Level 3 keeps times of day, gives absent keys a version, empties a shard in one write, and
//! replaces a HyperLogLog as a whole. A group at level 2 gets each command in its older form.

use crate::op::{Lifetime, Op, Read, Write};

/// The highest level.
pub const NEWEST: u32 = 3;

impl Op {
    /// The lowest level at which it may be in a log.
    pub fn level(&self) -> u32 {
        let newer = match self {
            Op::Read(read) => read.older().is_some() || *read == Read::Sizes,
            Op::Write(write) => write.names_time_of_day() || *write == Write::Flush,
        };
        if newer { 3 } else { 2 }
    }

    /// What comes closest to it at level 2, when it is `now_unix_ms` by the time of day. `None`:
    /// nothing does.
    pub fn older(&self, now_unix_ms: i64) -> Option<Op> {
        let mut write = match self {
            Op::Read(Read::Sizes) | Op::Write(Write::Flush) => return None,
            Op::Read(read) => return Some(Op::Read(read.older().unwrap_or_else(|| read.clone()))),
            Op::Write(write) => write.clone(),
        };
        match &mut write {
            Write::Set { lifetime, .. }
            | Write::Restore { lifetime, .. }
            | Write::GetExpire(_, lifetime) => {
                if let Lifetime::Until(unix_ms) = *lifetime {
                    *lifetime = Lifetime::Limited(unix_ms.saturating_sub(now_unix_ms));
                }
            }
            Write::ExpireAt {
                key,
                unix_ms,
                condition,
            } => {
                write = Write::Expire {
                    key: key.clone(),
                    remaining_ms: unix_ms.saturating_sub(now_unix_ms),
                    condition: *condition,
                };
            }
            _ => {}
        }
        Some(Op::Write(write))
    }
}

impl Read {
    /// Its form at level 2, if that is another one.
    pub fn older(&self) -> Option<Read> {
        match self {
            Read::Watch(keys) => Some(Read::Versions(keys.clone())),
            _ => None,
        }
    }
}

impl Write {
    /// Whether it names a time of day, so that its keyspace must know the present one.
    pub fn names_time_of_day(&self) -> bool {
        match self {
            Write::Set { lifetime, .. }
            | Write::Restore { lifetime, .. }
            | Write::GetExpire(_, lifetime) => matches!(lifetime, Lifetime::Until(_)),
            Write::ExpireAt { .. } => true,
            _ => false,
        }
    }
}
