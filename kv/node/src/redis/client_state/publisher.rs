//! Delays a command that may publish messages until the shards know this server's subscribers.
//! Dispatch passes each command through here. Clients such as redis-py do not await the
//! confirmation of a `SUBSCRIBE` before they publish, and still expect to get the message.
//!
//! A shard passes a message only to servers that have subscribed there. The [`Hub`] does that for
//! all connections of this server, and its [`Registry`] is the table of their subscriptions, with
//! the numbered *changes* that some shard has not confirmed yet. A `SUBSCRIBE` has these stages:
//!
//! 1. It is *announced*: its connection has parsed it, but it may wait for earlier commands.
//! 2. It has *begun*: it is still announced, but waits only for the cluster.
//! 3. It is *joining*: it is in the registry, but some shard has not confirmed the change.
//!
//! A *named* message is one whose channel is known in advance, as with `PUBLISH`. Scripts, keyspace
//! notifications, and transactions that are not one plain write send *unnamed* ones.

use super::{ClientState, Completion, Dispatched, Phase};
use crate::redis::command_context::CommandContext;
use crate::redis::pubsub::{Hub, Registry};
use kv_redis::Reply;
use kv_redis::channels::Message;
use kv_redis::table::{Action, Command, Control};
use kv_wire::Op;
use world::clock::{Duration, Instant, now, timeout};

/// Longest time for which a PUBLISH waits until its shard knows that a subscriber has left.
const LEAVING: Duration = Duration::from_millis(100);
/// Longest time for which a new subscriber holds up commands that only might send it a message. The
/// subscriber may be waiting for a group that is down, and that those commands do not need.
const JOINING: Duration = Duration::from_millis(250);

/// Longest time for which an announced SUBSCRIBE that has not begun holds up a named message. It
/// may never begin, if its client does not read the replies to earlier commands.
const WAITING: Duration = Duration::from_secs(2);

/// The messages that a command may send.
struct PossibleMessages {
    /// The messages that the command names.
    messages: Vec<Message>,
    /// Besides the named messages, the command may send any other. If false, only keyspace
    /// notifications.
    any: bool,
    /// Subscribers that begin to join after this moment do not hold the command up. It is the time
    /// of the dispatch, until `wait` moves it past the announced `SUBSCRIBE`s.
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
            // The numbers of the last join and the last leave that match the message. `lacks` says
            // that the message's shard has not confirmed such a change.
            let changes = registry.last_changes(message);
            changes.iter().any(|last| registry.lacks(message, *last))
        };
        self.messages.iter().any(overtakes)
            || self.may_overtake_unnamed(registry)
            || self.is_wanted(registry)
            || self.may_be_wanted(registry)
    }

    /// Whether an announced `SUBSCRIBE` matches a named message, so that the command must wait. One
    /// that has not begun counts only until it is [`WAITING`] old.
    fn is_wanted(&self, registry: &Registry) -> bool {
        let want = |message| registry.announced.want(self.announced, WAITING, message);
        self.messages.iter().any(want)
    }

    /// Whether an announced `SUBSCRIBE` that is less than [`JOINING`] old may match an unnamed
    /// message.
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
            // By now the `SUBSCRIBE`s that have not begun are too old to count. The others are
            // awaited for as long as the command's time lasts.
            context.in_time(is_unwanted()).await?;
        }
        // The `SUBSCRIBE`s that were awaited above are joining now, and must count below.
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
    /// Orders a dispatched command after the pending changes of the subscribers, by delaying it if
    /// its messages could overtake one.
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
            // Any command with Redis's flag `write` may cause keyspace notifications.
            Dispatched::Later(..) | Dispatched::Script(_) if any || command.has("write") => {
                (&[][..], any)
            }
            _ => return dispatched,
        };
        let hub = &self.port.shared.hub;
        let sends = {
            let registry = hub.registry();
            // The usual case: nothing is announced, and the shards have confirmed all changes.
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
        // Turn the command into a future. `alone` does that for a script, so `other` never occurs.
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
