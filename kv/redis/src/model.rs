//! Whole commands on a [`Memory`]: the model with which replies are compared.

use crate::memory::Memory;
use crate::parse::Clock;
use crate::table::{self, Action};
use crate::{Protocol, Reply, level};
use bytes::Bytes;

impl Memory {
    /// The reply of a server at the newest level to a command on keys, with its name.
    pub fn run(&mut self, request: &[Bytes], protocol: Protocol) -> Reply {
        let unix_ms = self.unix_ms as i64;
        let op = table::resolve(request).and_then(|row| match row.action {
            Action::Parse(parser) => parser.parse(request, Clock { unix_ms }),
            _ => Err(Reply::error("it is no command on keys")),
        });
        let op = op.map(|op| op.corrected(level::NEWEST).for_client(protocol, || 0));
        match op.map(|op| op.execute(self)) {
            Ok(Ok(reply)) | Err(reply) => reply.at(unix_ms),
        }
    }
}
