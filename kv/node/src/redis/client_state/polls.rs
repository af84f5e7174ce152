//! Executes a [poll of a stream](kv_redis::polls) that does not block. If the poll is
//! [quiet](crate::redis::quiet_polls), its dry run comes first, and usually has the reply.
//!
//! Only a poll that arrives by itself comes here. One in a pipeline shares the log entry of the
//! pipeline's writes, and a dry run before each would cost a round trip for each.

use super::{ClientState, Completion, Dispatched, Phase, PipelinedWrite};
use kv_redis::level::DRY_RUNS;
use kv_redis::polls::StreamPoll;
use kv_wire::api::Op;

impl ClientState {
    /// `Some` if an operation is a poll that has arrived by itself, and may have a dry run.
    pub(super) fn lone_poll(&self, op: &kv_redis::Op) -> Option<StreamPoll> {
        let poll = self.is_lone.then(|| StreamPoll::of(op))?;
        poll.filter(|_| self.port.context.level() >= DRY_RUNS)
    }

    /// Dispatches `op`, which is that poll.
    pub(super) fn dispatch_poll(&self, poll: StreamPoll, op: kv_redis::Op) -> Dispatched {
        let (shared, id) = (self.port.shared.clone(), poll.id());
        let context = shared.quiet_polls.is_quiet(id).then(|| self.context());
        let write = self.write_one(PipelinedWrite {
            ops: vec![Op::Redis(op)],
            queued: None,
            prior_attempt: self.prior_attempt,
            pop: None,
        });
        let command = async move {
            if let Some(context) = context
                && let Some(reply) = Box::pin(context.reply_of_dry_run(&poll)).await
            {
                return Completion::counted(reply);
            }
            let completion = write.await;
            let reply = completion.reply.reply();
            let is_empty = reply.is_some_and(|reply| poll.has_found_nothing(reply));
            shared.quiet_polls.record_write(id, is_empty);
            completion
        };
        Dispatched::Later(Phase::Alone, Box::pin(command))
    }
}
