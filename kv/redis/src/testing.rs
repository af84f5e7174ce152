//! For the tests of families: commands as lines of words.

use crate::commands::base::arguments::{Clock, Parsed};
use crate::memory::Memory;
use crate::table::{self, Action};
use crate::{Op, Reply};
use bytes::Bytes;
use world::codec::encode;

fn parse(line: &str) -> Parsed<Op> {
    let request: Vec<Bytes> = line.split(' ').map(|word| word.to_owned().into()).collect();
    match table::resolve(&request)?.action {
        Action::Parse(parser) => parser.parse(&request, Clock { unix_ms: 0 }),
        _ => panic!("{line} is no command on keys"),
    }
}

/// The reply to a command on keys.
pub(crate) fn run(db: &mut Memory, line: &str) -> Reply {
    match parse(line).map(|op| op.execute(db)) {
        Ok(Ok(reply)) | Err(reply) => reply,
    }
}

/// The bytes of its operation in logs and on the wire, as hex digits.
pub(crate) fn encoded(line: &str) -> String {
    let bytes = encode(&parse(line).expect("a valid command"));
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
