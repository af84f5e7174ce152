//! The size of a database, and which keys it gives up to keep it. Logs and rows contain these
//! types, so variants are only appended.

use serde::{Deserialize, Serialize};
use std::fmt;

/// Which keys go first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Order {
    /// Those that were least recently used.
    Lru,
    /// Those that are least frequently used.
    Lfu,
    /// Any.
    Random,
    /// Those that expire first.
    Ttl,
    /// Those that were least recently modified.
    Lrm,
}

/// A value of `maxmemory-policy`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Policy {
    /// No key goes.
    #[default]
    NoEviction,
    /// Any may.
    AllKeys(Order),
    /// Only keys with a deadline do.
    Volatile(Order),
}

impl Policy {
    /// All that have a name.
    pub fn all() -> impl Iterator<Item = Policy> {
        use Order::{Lfu, Lrm, Lru, Random, Ttl};
        let volatile = [Lru, Lfu, Random, Ttl, Lrm]
            .map(Policy::Volatile)
            .into_iter();
        volatile
            .chain([Lru, Lfu, Random, Lrm].map(Policy::AllKeys))
            .chain([Policy::NoEviction])
    }

    /// The one with this name, in any case.
    pub fn named(name: &[u8]) -> Option<Policy> {
        Policy::all().find(|policy| name.eq_ignore_ascii_case(policy.to_string().as_bytes()))
    }

    /// Whether it may take a key that `expires`, or does not.
    pub fn takes(self, expires: bool) -> bool {
        matches!(
            (self, expires),
            (Policy::AllKeys(_), _) | (Policy::Volatile(_), true)
        )
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (keys, order) = match self {
            Policy::NoEviction => return f.write_str("noeviction"),
            Policy::AllKeys(order) => ("allkeys", order),
            Policy::Volatile(order) => ("volatile", order),
        };
        write!(f, "{keys}-{}", format!("{order:?}").to_lowercase())
    }
}

/// The setting of one database in one shard. Of two, the higher one holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Limit {
    /// Above all that its author has found.
    pub stamp: u64,
    /// Bytes of the database in the whole cluster, as `MEMORY USAGE` counts them. 0: any number.
    pub bytes: u64,
    /// What happens beyond that.
    pub policy: Policy,
}

impl Limit {
    /// Set in the stamps from feature level 5 on.
    pub const BINDING: u64 = 1 << 63;

    /// Whether writes get `OOM` beyond it. One that an earlier level has stored refuses none.
    pub fn refuses(self) -> bool {
        self.policy == Policy::NoEviction && self.bytes > 0 && self.stamp >= Limit::BINDING
    }

    /// Whether the size of its database must be known.
    pub fn needs_size(self) -> bool {
        self.refuses() || self.order().is_some()
    }

    /// The order in which keys go. `None`: none does.
    pub fn order(self) -> Option<Order> {
        match self.policy {
            Policy::AllKeys(order) | Policy::Volatile(order) if self.bytes > 0 => Some(order),
            _ => None,
        }
    }
}

/// Bytes that the store keeps of a key besides itself and its value, about.
const KEY_BYTES: u64 = 64;

/// The size of a key whose value has so many bytes, with its pages.
pub fn size(key: &[u8], value: u64) -> u64 {
    key.len() as u64 + value + KEY_BYTES
}
