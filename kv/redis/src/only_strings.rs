//! Which operations take only strings. They are refused before they see a collection's head.

use crate::collection::wrong_type;
use crate::level::COLLECTIONS;
use crate::op::{Condition, SetReply};
use crate::{Keyspace, Kind, Read, Reply, Write};
use bytes::Bytes;

fn refusal<K: Keyspace>(db: &mut K, keys: &[&Bytes]) -> Result<Option<Reply>, K::Error> {
    // Below level 3 there are only strings, and a read of a key would count against its limits.
    for key in if db.level() < COLLECTIONS { &[] } else { keys } {
        if db.stat(key)?.is_some_and(|stat| stat.kind != Kind::String) {
            return Ok(Some(wrong_type()));
        }
    }
    Ok(None)
}

impl Read {
    pub(crate) fn refusal<K: Keyspace>(&self, db: &mut K) -> Result<Option<Reply>, K::Error> {
        use Read::*;
        match self {
            Get(_)
            | Length(_)
            | GetRange(..)
            | GetVersion(_)
            | GetBit(..)
            | BitCount(..)
            | BitPosition(..)
            | BitField(..)
            | PfCount(_)
            | Refused { .. } => refusal(db, &self.key_list()),
            CommonSubsequence { .. } => Ok(refusal(db, &self.key_list())?
                .map(|_| Reply::error("The specified keys must contain string values"))),
            GetAll(_)
            | Exists(_)
            | Touch(_)
            | Type(_)
            | Remaining { .. }
            | Deadline { .. }
            | Dump(_)
            | Encoding(_)
            | Constant(..)
            | Memory(_)
            | Versions(_)
            | Watch(_)
            | Sizes
            | Family(_)
            | Words(_) => Ok(None),
        }
    }
}

impl Write {
    pub(crate) fn refusal<K: Keyspace>(&self, db: &mut K) -> Result<Option<Reply>, K::Error> {
        use Write::*;
        match self {
            Set {
                reply: SetReply::Before,
                ..
            }
            | Set {
                condition: Condition::Equal(_) | Condition::Unequal(_) | Condition::Digest(..),
                ..
            }
            | Append(..)
            | SetRange(..)
            | Increment(..)
            | IncrementFloat(..)
            | GetDelete(_)
            | GetExpire(..)
            | DeleteEqual(..)
            | SetBit(..)
            | BitField(..)
            | PfAdd(..)
            | PfMerge(..) => refusal(db, &self.key_list()),
            BitOp(..) => refusal(db, &self.key_list()[1..]),
            Set { .. }
            | SetAll(_)
            | SetAllAbsent(_)
            | Delete(_)
            | Rename { .. }
            | Copy { .. }
            | Expire { .. }
            | Persist(_)
            | Restore { .. }
            | ExpireAt { .. }
            | Flush
            | FlushDatabase(_)
            | Family(_)
            | Words(_) => Ok(None),
        }
    }
}
