//! The replies to a program's commands without keys, such as `INFO` or `DBSIZE`, which may need
//! other servers. A program cannot wait. So an execution that needs a new reply is undone, the
//! reply is fetched, and the program is executed again.

use crate::redis::command_context::is_temporary;
use bytes::Bytes;
use kv_redis::Reply;
use kv_redis::table::Remote;
use std::sync::Mutex;
use world::net::BoxFuture;
use world::sync::lock;

/// Most different commands without keys in one program.
const MAX_KEYLESS_COMMANDS: usize = 64;

/// A command without keys, as a transaction or a script has called it.
#[derive(Clone, PartialEq)]
pub(in crate::redis) struct KeylessCommand {
    pub(in crate::redis) remote: Remote,
    pub(in crate::redis) database: u8,
    /// The words after the command's name.
    pub(in crate::redis) args: Vec<Bytes>,
}

/// Executes a command without keys, as the connection would.
pub(in crate::redis) type KeylessExecutor =
    Box<dyn Fn(KeylessCommand) -> BoxFuture<Reply> + Send + Sync>;

/// The replies that were fetched for a program, and the command whose reply it needs next.
#[derive(Default)]
pub(super) struct KeylessReplies {
    known: Mutex<Vec<(KeylessCommand, Reply)>>,
    wanted: Mutex<Option<KeylessCommand>>,
}

impl KeylessReplies {
    /// The reply to a command, as it was fetched before this execution. Without one, the command is
    /// recorded for [`Self::supply`] unless the limit is reached, and the error ends the execution.
    pub(super) fn reply(&self, command: &KeylessCommand) -> Result<Reply, String> {
        let known = lock(&self.known);
        if let Some((_, reply)) = known.iter().find(|(fetched, _)| fetched == command) {
            return Ok(reply.clone());
        } else if known.len() < MAX_KEYLESS_COMMANDS {
            lock(&self.wanted).get_or_insert_with(|| command.clone());
        }
        Err(format!(
            "a transaction or script may have {MAX_KEYLESS_COMMANDS} different commands without keys"
        ))
    }

    /// Whether the last execution was missing a reply.
    pub(super) fn is_missing(&self) -> bool {
        lock(&self.wanted).is_some()
    }

    /// Fetches the reply that the last execution was missing, and returns false if there is none.
    /// The error ends the whole transaction, which must not commit its other commands around one
    /// that the cluster could not answer.
    pub(super) async fn supply(&self, execute: &KeylessExecutor) -> Result<bool, Reply> {
        let Some(command) = lock(&self.wanted).take() else {
            return Ok(false);
        };
        let reply = execute(command.clone()).await;
        if is_temporary(&reply) {
            return Err(reply);
        }
        lock(&self.known).push((command, reply));
        Ok(true)
    }
}
