//! The forms that operations of level 3 have at level 2. Those of later levels have none.

use crate::op::{Lifetime, Op, Read, Write};

impl Op {
    /// What comes closest to it at level 2, when it is `now_unix_ms` by the time of day. `None`:
    /// nothing does.
    pub fn older(&self, now_unix_ms: i64) -> Option<Op> {
        match self {
            _ if self.level() <= 2 => Some(self.clone()),
            _ if self.level() > 3 => None,
            Op::Read(read) => read.older().map(Op::Read),
            Op::Write(write) => write.clone().older(now_unix_ms).map(Op::Write),
        }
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
    /// Its form with a number of milliseconds in the place of a time of day, if it has one.
    fn older(mut self, now_unix_ms: i64) -> Option<Write> {
        match &mut self {
            Write::Set { lifetime, .. }
            | Write::Restore { lifetime, .. }
            | Write::GetExpire(_, lifetime) => {
                if let Lifetime::Until(unix_ms) = *lifetime {
                    *lifetime = Lifetime::Limited(unix_ms.saturating_sub(now_unix_ms));
                }
                Some(self)
            }
            Write::ExpireAt {
                key,
                unix_ms,
                condition,
            } => Some(Write::Expire {
                key: key.clone(),
                remaining_ms: unix_ms.saturating_sub(now_unix_ms),
                condition: *condition,
            }),
            _ => None,
        }
    }
}
