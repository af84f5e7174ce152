//! The kinds of values that a key can hold.

use serde::{Deserialize, Serialize};

/// What a key holds. Rows and backups contain the numbers, and logs the order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// Bytes.
    #[default]
    String = 1,
    /// Fields with values.
    Hash = 2,
    /// Elements in a sequence.
    List = 3,
    /// Members.
    Set = 4,
    /// Members in the order of their scores.
    SortedSet = 5,
    /// Entries in the order of their ids, and the groups that read them.
    Stream = 6,
    /// A JSON document. Level 5.
    Json = 7,
}

impl Kind {
    /// Whether an index can have such keys.
    pub fn is_document(self) -> bool {
        matches!(self, Kind::Hash | Kind::Json)
    }

    /// All kinds.
    pub const ALL: [Kind; 7] = [
        Kind::String,
        Kind::Hash,
        Kind::List,
        Kind::Set,
        Kind::SortedSet,
        Kind::Stream,
        Kind::Json,
    ];

    /// The kind with this number.
    pub fn numbered(number: u8) -> Option<Kind> {
        Kind::ALL.into_iter().find(|kind| *kind as u8 == number)
    }

    /// The kind with this [name](Kind::name), in any case.
    pub fn named(name: &[u8]) -> Option<Kind> {
        Kind::ALL
            .into_iter()
            .find(|kind| name.eq_ignore_ascii_case(kind.name().as_bytes()))
    }

    /// What `TYPE` calls it.
    pub fn name(self) -> &'static str {
        match self {
            Kind::String => "string",
            Kind::Hash => "hash",
            Kind::List => "list",
            Kind::Set => "set",
            Kind::SortedSet => "zset",
            Kind::Stream => "stream",
            Kind::Json => "ReJSON-RL",
        }
    }

    /// For callers that know only strings.
    ///
    /// # Errors
    /// The reason names any other kind.
    pub fn expect_string(self) -> Result<(), String> {
        match self {
            Kind::String => Ok(()),
            _ => Err(format!(
                "the key holds a {}, not a string: use a Redis client",
                self.name()
            )),
        }
    }
}
