//! What happens above Raft, as plain data: commands, calls, coordinators, locks, places in lock
//! queues, and faults. All times are microseconds of simulated time.

use serde::{Deserialize, Serialize};

/// What a span is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    /// A client waits for the reply to a command.
    #[default]
    Command,
    /// A coordinator lives.
    Coordinator,
    /// A server, or the Rust client, waits for the answer to a request.
    Call,
    /// A transaction holds keys.
    Lock,
    /// Somebody has a place in the lock queues of a server.
    Place,
    /// A group applies a commit, or a notice about a transaction.
    Entry,
    /// Something is done to a machine.
    Fault,
    /// A fault site fires.
    Site,
}

/// Something that has a beginning, and perhaps an end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// What it is.
    pub kind: Kind,
    /// When it began.
    pub from_us: u64,
    /// When it ended; `None`: it had not when the run did.
    pub to_us: Option<u64>,
    /// The machine on which it happened; of a lock or an entry, the group.
    pub machine: String,
    /// The server to which a command or a call went.
    pub server: String,
    /// The secret of its transaction.
    pub owner: Option<u64>,
    /// The priority of a place or a coordinator. The lowest goes first.
    pub priority: Option<u64>,
    /// Its keys, [for people](key_name). Of a Redis command: all arguments that may be keys.
    pub keys: Vec<String>,
    /// What it does, for people.
    pub text: String,
    /// How it ended, for people.
    pub outcome: String,
}

/// Bytes of a key that reports show.
pub const KEY_BYTES: usize = 100;

/// A key as reports show it: printable ASCII, with the escapes of the debug form of `Bytes`.
pub fn key_name(key: &[u8]) -> String {
    let shown = &key[..key.len().min(KEY_BYTES)];
    let is_plain = |byte: &u8| matches!(byte, b' '..=b'~') && !b"\\\"".contains(byte);
    let mut name = match shown.iter().all(is_plain) {
        true => String::from_utf8_lossy(shown).into_owned(),
        false => {
            let quoted = format!("{:?}", bytes::Bytes::copy_from_slice(shown));
            quoted[2..quoted.len() - 1].to_owned()
        }
    };
    name.extend((shown.len() < key.len()).then_some('…'));
    name
}

/// The name of a transaction in reports: the last digits of its secret.
pub fn transaction_name(secret: u64) -> String {
    format!("T{:06}", secret % 1_000_000)
}

impl Span {
    /// When it ended, or `now` if it has not.
    pub fn until(&self, now: u64) -> u64 {
        self.to_us.unwrap_or(now).max(self.from_us)
    }

    /// How long it has lasted by `now`.
    pub fn length(&self, now: u64) -> u64 {
        self.until(now) - self.from_us
    }
}
