//! Delays a command that may publish messages until the shards know this server's subscribers.
//! Dispatch passes each command through here. Clients such as redis-py do not await the
//! confirmation of a `SUBSCRIBE` before they publish, and still expect to get the message.

use super::{ClientState, Completion, Dispatched, Phase};
use crate::redis::command_context::CommandContext;
use crate::redis::pubsub::{Hub, Registry};
use kv_redis::Reply;
use kv_redis::channels::Message;
use kv_redis::table::{Action, Command, Control};
use kv_wire::Op;
use world::clock::{Duration, Instant, now, timeout};

/// Longest time for which a PUBLISH lets a subscriber leave first.
const LEAVING: Duration = Duration::from_millis(100);
/// Longest time for which a new subscriber holds up commands that only might send it a message. The
/// subscriber may be waiting for a group that is down, and that those commands do not need.
const JOINING: Duration = Duration::from_millis(250);

/// Longest time for which a SUBSCRIBE that has not begun holds up a message. Its client may have
/// stopped taking the replies before it.
const WAITING: Duration = Duration::from_secs(2);

/// The messages that a command may send.
struct PossibleMessages {
    /// The messages that the command names.
    messages: Vec<Message>,
    /// The command may send any other message too. If false, only keyspace notifications.
    any: bool,
    /// When the command was read. Subscribers that begin to join later do not hold it up.
    since: Instant,
    /// The number of the last `SUBSCRIBE` that was announced before the command.
    announced: u64,
}

impl PossibleMessages {
    /// Whether a subscriber that is joining could miss a message that the command does not name.
    fn may_overtake_unnamed(&self, registry: &Registry) -> bool {
        registry.is_joining(self.since, JOINING, self.any)
    }

    /// Whether any message could reach its shard before an earlier change of the subscribers.
    fn may_overtake(&self, registry: &Registry) -> bool {
        let overtakes = |message| {
            let changes = registry.last_changes(message);
            changes.iter().any(|last| registry.lacks(message, *last))
        };
        self.messages.iter().any(overtakes)
            || self.may_overtake_unnamed(registry)
            || self.is_wanted(registry)
            || self.may_be_wanted(registry)
    }

    /// Whether a `SUBSCRIBE` that is not in the registry yet matches one of the named messages.
    fn is_wanted(&self, registry: &Registry) -> bool {
        let want = |message| registry.announced.want(self.announced, WAITING, message);
        self.messages.iter().any(want)
    }

    /// Whether a `SUBSCRIBE` that is not in the registry yet may match an unnamed message.
    fn may_be_wanted(&self, registry: &Registry) -> bool {
        registry
            .announced
            .want_some(self.announced, JOINING, self.any)
    }

    /// Waits until the messages overtake no change of the subscribers, or the limits above have
    /// passed. Fails if the command's time is over while a subscriber would still miss a named
    /// message.
    async fn wait(mut self, hub: &Hub, context: &CommandContext) -> Result<(), Reply> {
        let _ = timeout(JOINING, hub.until(|registry| !self.may_be_wanted(registry))).await;
        let is_unwanted = || hub.until(|registry| !self.is_wanted(registry));
        if timeout(WAITING, is_unwanted()).await.is_err() {
            // By now only the `SUBSCRIBE`s that have begun still count.
            context.in_time(is_unwanted()).await?;
        }
        self.since = now();
        for message in &self.messages {
            let [joined, left] = hub.registry().last_changes(message);
            let has = |number| hub.until(move |registry| !registry.lacks(message, number));
            context.in_time(has(joined)).await?;
            let _ = timeout(LEAVING, has(left)).await;
        }
        let joined = hub.until(|registry| !self.may_overtake_unnamed(registry));
        let _ = timeout(JOINING, joined).await;
        Ok(())
    }
}

impl ClientState {
    /// Delays a dispatched command if its messages could overtake a change of the subscribers.
    pub(super) fn after_subscription_changes(
        &self,
        command: &Command,
        dispatched: Dispatched,
    ) -> Dispatched {
        let any = matches!(
            command.action,
            Action::Script(..) | Action::Control(Control::Exec)
        );
        let (ops, any) = match &dispatched {
            Dispatched::Write(write) => (&write.ops[..], false),
            Dispatched::Later(..) | Dispatched::Script(_) if any || command.has("write") => {
                (&[][..], any)
            }
            _ => return dispatched,
        };
        let hub = &self.port.shared.hub;
        let sends = {
            let registry = hub.registry();
            if registry.is_settled() {
                return dispatched;
            }
            let message = |op: &Op| match op {
                Op::Redis(op) => op.message().cloned(),
                _ => None,
            };
            let sends = PossibleMessages {
                messages: ops.iter().filter_map(message).collect(),
                any,
                since: now(),
                announced: registry.announced.last(),
            };
            if !sends.may_overtake(&registry) {
                return dispatched;
            }
            sends
        };
        world::mark!("pubsub: a write waits for a change of the subscribers");
        let command = match self.alone(dispatched) {
            Dispatched::Write(write) => self.write_one(write),
            Dispatched::Later(_, command) => command,
            other => return other,
        };
        let (hub, context) = (hub.clone(), self.context());
        let command = async move {
            match sends.wait(&hub, &context).await {
                Ok(()) => command.await,
                Err(refusal) => Completion {
                    counted: true,
                    ..Completion::reply(refusal)
                },
            }
        };
        Dispatched::Later(Phase::Alone, Box::pin(command))
    }
}
