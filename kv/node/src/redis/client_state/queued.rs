//! Assembles the reply to `EXEC` once the engine has returned the outcomes of the transaction.

use crate::redis::command_context::CommandContext;
use kv_redis::Reply;
use kv_wire::api::Outcome;

/// The parts of the reply to `EXEC` that are known before the transaction is executed.
pub(super) struct QueuedReplies {
    /// One entry for each command. The outcomes fill those that are `None`, in order.
    pub(super) replies: Vec<Option<Reply>>,
    /// The number of keys under `WATCH`. Their outcomes come first, and are not part of the reply.
    pub(super) expectations: usize,
}

impl QueuedReplies {
    /// The reply to `EXEC`. It is a null array if a watched key has changed.
    pub(super) fn reply(self, outcomes: Vec<Outcome>) -> Reply {
        if outcomes.contains(&Outcome::Changed) {
            return Reply::NullArray;
        }
        // A limit may be met at a watched key, whose outcome is not shown.
        if let Some(Outcome::TooLarge(reason)) = outcomes
            .iter()
            .take(self.expectations)
            .find(|outcome| matches!(outcome, Outcome::TooLarge(_)))
        {
            return Reply::error(reason);
        }
        let mut outcomes = outcomes
            .into_iter()
            .skip(self.expectations)
            .map(CommandContext::reply);
        let missing = || Reply::error("the server gave no reply to this command");
        let fill = |reply: Option<Reply>| reply.or_else(|| outcomes.next()).unwrap_or_else(missing);
        Reply::Array(self.replies.into_iter().map(fill).collect())
    }
}
