//! The encoding of a *program*: a script or a `MULTI` that another server is to execute.
//!
//! The server of the client's connection encodes the program, and sends it either for optimistic
//! execution ([`Question::Programs`](crate::question::Question::Programs)) or to the leader that
//! commits conflicting transactions in batches ([`EncodedJob`](crate::txn_batch::EncodedJob)). The
//! order of fields and variants is the wire format.

use crate::op::Op;
use bytes::Bytes;
use ctrler_client::users::Grant;
use kv_redis::Reply;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeSet;

/// Commands that take effect atomically.
#[derive(Serialize, Deserialize)]
pub struct EncodedProgram<'a> {
    /// The rights of the program's user. `None` means that the user may do everything with keys.
    pub grants: Option<BTreeSet<Grant>>,
    /// The feature level that determines how the commands of the program's scripts behave.
    pub level: u32,
    pub steps: Vec<EncodedStep<'a>>,
}

/// One command of an [`EncodedProgram`]. It is unrelated to a [`Step`](crate::step::Step).
#[derive(Serialize, Deserialize)]
pub enum EncodedStep<'a> {
    /// A command on keys.
    Op(Cow<'a, Op>),
    /// A command whose reply the sender already knows.
    Reply(Cow<'a, Reply>),
    /// A script or a function.
    Script {
        /// The digest of the source.
        digest: Cow<'a, str>,
        /// The source. A long one is left out until the receiver asks for it.
        source: Option<Bytes>,
        /// The name of the function, if the source is a library.
        function: Option<Cow<'a, str>>,
        /// The script's `KEYS`.
        keys: Cow<'a, [Bytes]>,
        /// The script's `ARGV`.
        args: Cow<'a, [Bytes]>,
        /// The seed of the script's random numbers.
        seed: u64,
        /// The database in which the script begins.
        database: u8,
        /// Whether the script may write.
        writes: bool,
    },
}
