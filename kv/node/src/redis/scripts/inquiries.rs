//! What a program asks of other servers besides keys. It cannot wait, so a run that asks something
//! new is undone, the reply is fetched, and it runs again.

use crate::redis::command_context::is_temporary;
use bytes::Bytes;
use kv_redis::Reply;
use kv_redis::table::Remote;
use std::sync::Mutex;
use world::net::BoxFuture;
use world::sync::lock;

/// Most different ones of a program.
const MAX_INQUIRIES: usize = 64;

/// A command without keys.
#[derive(Clone, PartialEq)]
pub(in crate::redis) struct Inquiry {
    pub(in crate::redis) remote: Remote,
    pub(in crate::redis) database: u8,
    /// Those behind its name.
    pub(in crate::redis) args: Vec<Bytes>,
}

/// Carries one out, as the connection would.
pub(in crate::redis) type Ask = Box<dyn Fn(Inquiry) -> BoxFuture<Reply> + Send + Sync>;

#[derive(Default)]
pub(super) struct Inquiries {
    known: Mutex<Vec<(Inquiry, Reply)>>,
    wanted: Mutex<Option<Inquiry>>,
}

impl Inquiries {
    /// The reply of a moment before the run. The error ends the run.
    pub(super) fn reply(&self, asked: &Inquiry) -> Result<Reply, String> {
        let known = lock(&self.known);
        if let Some((_, reply)) = known.iter().find(|(own, _)| own == asked) {
            return Ok(reply.clone());
        } else if known.len() < MAX_INQUIRIES {
            lock(&self.wanted).get_or_insert_with(|| asked.clone());
        }
        Err(format!(
            "a transaction or script may have {MAX_INQUIRIES} different commands without keys"
        ))
    }

    /// Fetches what a run has lacked. False: nothing. The error ends the whole transaction, which
    /// must not commit its other commands around one that the cluster could not answer.
    pub(super) async fn supply(&self, ask: &Ask) -> Result<bool, Reply> {
        let Some(asked) = lock(&self.wanted).take() else {
            return Ok(false);
        };
        let reply = ask(asked.clone()).await;
        if is_temporary(&reply) {
            return Err(reply);
        }
        lock(&self.known).push((asked, reply));
        Ok(true)
    }
}
