//! The reply to EXEC, from the outcomes of its transaction.

use crate::redis::command_context::CommandContext;
use kv_redis::Reply;
use kv_wire::api::Outcome;

/// What the reply to EXEC is made of, besides the outcomes.
pub(super) struct Queued {
    /// A place for each command. The outcomes fill the empty ones.
    pub(super) replies: Vec<Option<Reply>>,
    /// So many outcomes come first, and are those of watched keys.
    pub(super) expectations: usize,
}

impl Queued {
    /// The reply to EXEC.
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
