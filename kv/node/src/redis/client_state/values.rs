//! Executes the writes that may return a long value, and bounds the memory of their replies.
//!
//! Unlike a read, a write cannot be repeated when there is memory for its reply. So it first takes
//! one of the port's few permits, while unread replies leave room. Without a permit it may still
//! run under locks, where it is rolled back if its reply exceeds its [reply
//! budget](kv_engine::ReplyBudget).

use super::{ClientState, Completion, Dispatched, Phase};
use crate::redis::command_context::CommandContext;
use crate::redis::port::Port;
use kv_engine::timeouts::WaitTarget;
use kv_redis::Reply;
use kv_thresholds::Threshold;
use kv_wire::api::{Op, Outcome};
use tokio::sync::SemaphorePermit;
use world::account::Charge;
use world::clock::{Duration, timeout};
use world::net::Limited;

/// How long a write within one group waits for a permit before it takes locks, which cost more. The
/// holders of the permits may be waiting for a lock, or for a group that is down.
const PERMIT_WAIT: Duration = Duration::from_millis(250);

impl ClientState {
    /// Dispatches a write that may return a long value. `reply` makes the reply from its outcomes.
    pub(super) fn write_with_value(
        &self,
        ops: Vec<Op>,
        reply: impl FnOnce(Vec<Outcome>) -> Reply + Send + 'static,
    ) -> Dispatched {
        let (port, context) = (self.port.clone(), self.context_for_write(&ops));
        let command = async move {
            let (reply, memory) = match execute_write(&port, &context, ops).await {
                Ok((outcomes, memory)) => (reply(outcomes), memory),
                Err(error) => (error, None),
            };
            Completion {
                counted: true,
                memory,
                ..Completion::reply(reply)
            }
        };
        Dispatched::Later(Phase::Alone, Box::pin(command))
    }
}

/// Executes the write, with a permit or under locks. Returns its outcomes, and their memory charge
/// if it has one.
async fn execute_write(
    port: &Port,
    context: &CommandContext,
    ops: Vec<Op>,
) -> Result<(Vec<Outcome>, Option<Box<Charge>>), Reply> {
    let has_room = || !context.account().has_many_replies();
    let mut permit = port.values.try_acquire().ok().filter(|_| has_room());
    // Locks need a session, which commands of the cluster port do not have.
    if permit.is_none() && context.engine().has_sessions() {
        // A write across groups takes locks anyway, so it gains nothing by waiting here.
        if has_room() && !context.or_refusal(context.engine().spans_groups(&ops).await)? {
            permit = await_permit(port, PERMIT_WAIT.min(context.timeout() / 4)).await;
            permit.take_if(|_| !has_room());
        }
        if permit.is_none() {
            world::mark!("write: it has no memory for a long reply, and tries without");
            let budget = context.reply_budget(Threshold::LongReply.get());
            if let Some(outcomes) = Box::pin(context.write_within(&ops, &budget)).await? {
                return Ok((outcomes, budget.take()));
            }
        }
    }
    // Locks were no option, or the reply did not fit. Only a permit is left.
    if permit.is_none() {
        let deadline = context.step_deadline(WaitTarget::Memory)?;
        permit = Some(await_permit(port, deadline.left()).await.ok_or_else(|| {
            // Makes the later commands of the pipeline fail fast.
            deadline.ran_out();
            context
                .unavailable("too many commands that change keys and return values are under way")
        })?);
        context.await_readers(&deadline).await?;
    }
    let outcomes = context.write(ops).await?;
    drop(permit);
    Ok((outcomes, None))
}

/// Waits for a permit. `None` if none is free within `time`.
async fn await_permit(port: &Port, time: Duration) -> Option<SemaphorePermit<'_>> {
    // Counts in the metrics that this limit was met.
    port.pressure.note(Limited::Value);
    let permit = timeout(time, port.values.acquire()).await;
    // The semaphore is never closed.
    permit.ok()?.ok()
}
