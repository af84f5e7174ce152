//! A script or a transaction on its way to another server. Fields and variants are the wire format.

use crate::op::Op;
use bytes::Bytes;
use ctrler_client::users::Grant;
use kv_redis::Reply;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeSet;

/// Steps that take effect together.
#[derive(Serialize, Deserialize)]
pub struct EncodedProgram<'a> {
    /// `None`: its user may do everything with keys.
    pub grants: Option<BTreeSet<Grant>>,
    /// The feature level whose behaviour the commands of its scripts have.
    pub level: u32,
    /// Its steps.
    pub steps: Vec<ShippedStep<'a>>,
}

/// One command of a [`EncodedProgram`].
#[derive(Serialize, Deserialize)]
pub enum ShippedStep<'a> {
    /// One on keys.
    Op(Cow<'a, Op>),
    /// One whose reply is known.
    Reply(Cow<'a, Reply>),
    /// A script or a function.
    Script {
        /// That of its source.
        digest: Cow<'a, str>,
        /// A long one is sent only on demand.
        source: Option<Bytes>,
        /// The name of the function, if the source is a library.
        function: Option<Cow<'a, str>>,
        /// Its `KEYS`.
        keys: Cow<'a, [Bytes]>,
        /// Its `ARGV`.
        args: Cow<'a, [Bytes]>,
        /// That of its random numbers.
        seed: u64,
        /// The database in which it begins.
        database: u8,
        /// It may write.
        writes: bool,
    },
}
