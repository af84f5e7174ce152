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
use serde::{Deserialize, Serialize, Serializer};
use std::borrow::Cow;
use std::collections::BTreeSet;
use world::codec::decode_start;

/// Commands that take effect atomically.
#[derive(Serialize, Deserialize)]
pub struct EncodedProgram<'a> {
    /// The rights of the program's user. `None` means that the user may do everything with keys.
    pub grants: Option<BTreeSet<Grant>>,
    /// The feature level that determines how the commands of the program's scripts behave.
    pub level: u32,
    #[serde(borrow)]
    pub steps: Vec<EncodedStep<'a>>,
}

impl EncodedProgram<'_> {
    /// Whether no step can write, whatever it finds.
    pub fn only_reads(&self) -> bool {
        self.steps.iter().all(|step| match step {
            EncodedStep::Op(op) => matches!(**op, Op::Redis(kv_redis::Op::Read(_))),
            EncodedStep::Reply(_) => true,
            EncodedStep::Script { writes, .. } => !writes,
        })
    }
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
        digest: &'a str,
        /// The source. A long one is left out until the receiver asks for it.
        #[serde(borrow)]
        source: Option<Source<'a>>,
        /// The name of the function, if the source is a library.
        #[serde(borrow)]
        function: Option<&'a str>,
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

/// The source of a script. It is borrowed, because a receiver that knows the digest ignores it.
#[derive(Deserialize)]
pub struct Source<'a>(pub &'a [u8]);

/// A derived implementation would write the source byte by byte.
impl Serialize for Source<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

/// The code that a program runs first.
#[derive(Debug, PartialEq, Eq)]
pub struct FirstScript<'a> {
    /// The digest of the source.
    pub digest: &'a str,
    /// The name of the function, if the source is a library.
    pub function: Option<&'a str>,
}

/// The first fields of an [`EncodedStep`], with its variants in the same order.
#[derive(Deserialize)]
enum StepStart<'a> {
    Op,
    Reply,
    Script {
        digest: &'a str,
        #[serde(borrow)]
        _source: Option<&'a [u8]>,
        #[serde(borrow)]
        function: Option<&'a str>,
    },
}

impl FirstScript<'_> {
    /// Decodes only the start of an [`EncodedProgram`]. `None`: its first step is no script.
    pub fn of(program: &[u8]) -> Option<FirstScript<'_>> {
        // The grants, the level, the number of steps, and the first step.
        let start: (Option<BTreeSet<Grant>>, u32, u64, StepStart<'_>) = decode_start(program)?;
        match start.3 {
            StepStart::Script {
                digest, function, ..
            } => Some(FirstScript { digest, function }),
            StepStart::Op | StepStart::Reply => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program(steps: Vec<EncodedStep<'_>>) -> Bytes {
        world::codec::encode(&EncodedProgram {
            grants: Some(BTreeSet::new()),
            level: kv_redis::level::NEWEST,
            steps,
        })
    }

    #[test]
    fn a_source_is_encoded_like_owned_bytes_and_decoded_without_a_copy() {
        let encoded = world::codec::encode(&Bytes::from_static(b"source"));
        assert_eq!(world::codec::encode(&Source(b"source")), encoded);
        let Source(decoded) = world::codec::try_decode(&encoded).expect("it is a source");
        assert!(std::ptr::eq(decoded, &encoded[1..]));
    }

    #[test]
    fn the_start_of_a_program_names_its_first_script() {
        let script = || EncodedStep::Script {
            digest: "digest",
            source: Some(Source(b"source")),
            function: Some("name"),
            keys: vec![Bytes::from_static(b"key")].into(),
            args: Vec::new().into(),
            seed: 7,
            database: 1,
            writes: true,
        };
        let first = FirstScript {
            digest: "digest",
            function: Some("name"),
        };
        assert_eq!(FirstScript::of(&program(vec![script()])), Some(first));
        let reply = EncodedStep::Reply(Cow::Owned(Reply::ok()));
        assert_eq!(FirstScript::of(&program(vec![reply, script()])), None);
    }
}
