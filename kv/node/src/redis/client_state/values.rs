//! Writes that may return a long value. A write cannot be repeated when there is memory for its
//! reply, so it takes one of the port's few permits first, while unread replies leave room. Without
//! one, it may still run under locks, and is taken back if its reply then finds no
//! [room](kv_engine::Room).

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

/// How long a write of one group waits for a permit before it takes locks, which cost more. Those
/// who have the permits may be waiting for a lock, or for a group that is down.
const PATIENCE: Duration = Duration::from_millis(250);

impl ClientState {
    pub(super) fn write_with_value(
        &self,
        ops: Vec<Op>,
        reply: impl FnOnce(Vec<Outcome>) -> Reply + Send + 'static,
    ) -> Dispatched {
        let (port, store) = (self.port.clone(), self.store_for(&ops));
        let command = async move {
            let (reply, memory) = match carry_out(&port, &store, ops).await {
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

async fn carry_out(
    port: &Port,
    store: &CommandContext,
    ops: Vec<Op>,
) -> Result<(Vec<Outcome>, Option<Box<Charge>>), Reply> {
    let has_room = || !store.account().has_many_replies();
    let mut permit = port.values.try_acquire().ok().filter(|_| has_room());
    if permit.is_none() && store.context().has_sessions() {
        if has_room() && !store.told(store.context().spans_groups(&ops).await)? {
            permit = await_permit(port, PATIENCE.min(store.timeout() / 4)).await;
            permit.take_if(|_| !has_room());
        }
        if permit.is_none() {
            world::mark!("write: it has no memory for a long reply, and tries without");
            let room = store.room(Threshold::LongReply.get());
            if let Some(outcomes) = Box::pin(store.write_within(&ops, &room)).await? {
                return Ok((outcomes, room.take()));
            }
        }
    }
    if permit.is_none() {
        let allowed = store.allow(WaitTarget::Memory)?;
        permit = Some(await_permit(port, allowed.left()).await.ok_or_else(|| {
            allowed.ran_out();
            store.unavailable("too many commands that change keys and return values are under way")
        })?);
        store.await_readers(&allowed).await?;
    }
    let outcomes = store.write(ops).await?;
    drop(permit);
    Ok((outcomes, None))
}

async fn await_permit(port: &Port, time: Duration) -> Option<SemaphorePermit<'_>> {
    port.pressure.note(Limited::Value);
    let permit = timeout(time, port.values.acquire()).await;
    // The semaphore is never closed.
    permit.ok()?.ok()
}
