//! The subscriptions of one connection: executes `SUBSCRIBE` and its relatives, and hands the
//! connection the messages to send. The server's [`Hub`] registers the subscriptions with the
//! shards, and puts arriving messages into the connection's [`Mailbox`]. A *filter* is a channel or
//! a pattern.
//!
//! The hub's *registry* has the filters of all connections. `Hub::change` changes it, and wakes the
//! task that tells the shards. The *Sentinel port* is an optional port that answers as Redis
//! Sentinel does. Its events, such as `+switch-master`, arise in the server itself.

use super::change::Change;
use super::{ClientState, Completion, Dispatched, Output, Phase};
use crate::redis::acl;
use crate::redis::port::Port;
use crate::redis::pubsub::{Announced, Hub, Mailbox};
use bytes::Bytes;
use ctrler::access::{Denied, Rights};

use kv_redis::channels::{Filter, Kind};
use kv_redis::table::{self, Action, Command, Control, Pubsub, Remote};
use kv_redis::{Protocol, Reply};
use kv_wire::api::check_key;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::Context;
use world::sync::lock;

/// Longest pattern, bytes. Every member matches it against each message of its shards, while it
/// applies the log.
const MAX_PATTERN: usize = 1 << 10;

/// A connection's subscriptions. Dropping it removes them from the hub.
pub(super) struct Subscriber {
    hub: Arc<Hub>,
    mailbox: Arc<Mailbox>,
    /// The channels and patterns that the connection has subscribed to.
    filters: BTreeSet<Filter>,
    /// The number of filters of each [`Kind`], in its order: patterns, channels, sharded channels.
    counts: [usize; 3],
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.give_up(self.filters.iter().cloned().collect());
    }
}

impl Subscriber {
    /// Removes filters here and from the hub, without waiting for the shards.
    fn give_up(&mut self, filters: Vec<Filter>) {
        for filter in &filters {
            self.counts[filter.kind as usize] -= usize::from(self.filters.remove(filter));
        }
        self.hub
            .change(|registry| drop(registry.leave(&self.mailbox, filters)));
    }

    /// The number of subscriptions that a confirmation of this kind reports.
    fn count(&self, kind: Kind) -> usize {
        let [patterns, channels, sharded] = self.counts;
        if kind == Kind::Sharded {
            sharded
        } else {
            patterns + channels
        }
    }
}

fn confirmation(word: String, name: Option<Bytes>, count: usize) -> Vec<Reply> {
    vec![Reply::bulk(word), Reply::value(name), Reply::count(count)]
}

/// The completion of a command with this output, after which [`ClientState::confirm`] drops these
/// filters.
fn subscription_completion(reply: Output, dropped: Vec<Filter>) -> Completion {
    Completion {
        reply,
        change: Some(Box::new(Change::Channels(dropped))),
        // The command was not answered at once, so the statistics have yet to record its end.
        counted: true,
        ..Completion::reply(Reply::Null)
    }
}

/// Checks that a channel or pattern is valid, and that the user may listen to it. Every user may
/// hear the events of a Sentinel port.
fn check_filter(port: &Port, rights: &Rights, kind: Kind, name: &[u8]) -> Result<(), Reply> {
    check_key(name).map_err(Reply::error)?;
    match kind {
        Kind::Pattern if name.len() > MAX_PATTERN => Err(Reply::error(format_args!(
            "a pattern may have {MAX_PATTERN} bytes, not {}",
            name.len()
        ))),
        _ if port.is_sentinel => Ok(()),
        _ => acl::may_listen(rights, kind, name),
    }
}

fn pubsub_action(request: &[Bytes]) -> Option<Pubsub> {
    match table::named(request)?.action {
        Action::Remote(Remote::Pubsub(action)) => Some(action),
        _ => None,
    }
}

impl ClientState {
    /// Whether a request subscribes or unsubscribes.
    pub(in crate::redis) fn changes_subscriptions(request: &[Bytes]) -> bool {
        matches!(
            pubsub_action(request),
            Some(Pubsub::Subscribe(_) | Pubsub::Unsubscribe(_))
        )
    }

    /// Lets this server's [publishers](super::publisher) know of a request that subscribes, and
    /// cannot begin yet. They hold back matching messages until the [`Announced`] is dropped, but
    /// for at most two seconds while the request has not begun.
    pub(in crate::redis) fn announce(&self, request: &[Bytes]) -> Option<Announced> {
        let Pubsub::Subscribe(kind) = pubsub_action(request)? else {
            return None;
        };
        let names = request[1..].iter().cloned();
        // `self.rights` are those of the last dispatched request, so they are looked up anew. After
        // its start, a server has `NotYet` got the users from the controllers. The request then
        // waits for them, and may turn out to be allowed.
        let rights = self.present_rights();
        let allowed = names.filter(|name| match &rights {
            Ok(rights) => check_filter(&self.port, rights, kind, name).is_ok(),
            Err(denied) => matches!(denied, Denied::NotYet),
        });
        Some((self.port.hub).announce(allowed.map(|name| Filter { kind, name })))
    }

    fn subscriber(&mut self) -> &mut Subscriber {
        self.subscriber.get_or_insert_with(|| {
            Box::new(Subscriber {
                hub: self.port.hub.clone(),
                mailbox: self.port.hub.registry().mailbox(),
                filters: BTreeSet::new(),
                counts: [0; 3],
            })
        })
    }

    /// Dispatches a command that subscribes. It is confirmed only once the shards have the
    /// subscriptions, so the client misses no message that is published afterwards.
    pub(super) fn subscribe(&mut self, kind: Kind, names: &[Bytes]) -> Dispatched {
        if let Err(refusal) = names
            .iter()
            .try_for_each(|name| check_filter(&self.port, &self.rights, kind, name))
        {
            return self.now(refusal);
        }
        let is_sentinel = self.port.is_sentinel;
        let sentinel = is_sentinel.then(|| self.port.shared.sentinel.clone());
        let (context, subscriber) = (self.context(), self.subscriber());
        let (mut new, mut confirmations) = (Vec::new(), Vec::new());
        for name in names {
            // A copy: the request's buffer is not kept.
            let filter = Filter {
                kind,
                name: Bytes::copy_from_slice(name),
            };
            if subscriber.filters.insert(filter.clone()) {
                subscriber.counts[kind as usize] += 1;
                new.push(filter);
            }
            confirmations.push(confirmation(
                kind.word("subscribe"),
                Some(name.clone()),
                subscriber.count(kind),
            ));
        }
        let (hub, mailbox) = (subscriber.hub.clone(), subscriber.mailbox.clone());
        // No message for a new filter may reach the client before the confirmation.
        mailbox.pause(new.iter().cloned());
        // A request that has waited in the retry queue brings its announcement along.
        let announced =
            (self.announced.take()).unwrap_or_else(|| hub.announce(new.iter().cloned()));
        let command = async move {
            // From now on, a matching `PUBLISH` waits for this command until its own timeout.
            announced.begin();
            let join = async {
                // No shard hears of the subscribers of a Sentinel port, so any number will do.
                let shards = if is_sentinel {
                    1
                } else {
                    context.shards().await?
                };
                let registered =
                    hub.change(|registry| registry.join(&mailbox, new.clone(), shards));
                // Publishers now find the subscriptions in the registry.
                drop(announced);
                // Starts the checks for a new master, which `+switch-master` reports.
                sentinel.inspect(|sentinel| sentinel.watch());
                let (mut registered, mut later) = (registered.map_err(Reply::error)?, None);
                // The timeout begins anew, in the context `later`, as long as the shards make
                // progress with a long queue of changes. `backlog` is the sequence number of the
                // oldest change in the queue, or `None` if the queue is short.
                let outcome = loop {
                    let before = hub.registry().backlog();
                    match later
                        .as_ref()
                        .unwrap_or(&context)
                        .in_time(&mut registered)
                        .await
                    {
                        Err(_) if before.is_some() && before != hub.registry().backlog() => {
                            later = Some(context.with_new_timeout(context.timeout()));
                        }
                        outcome => break outcome?,
                    }
                };
                // The hub may have dropped the change, or have failed to register it.
                outcome.map_err(Reply::error)?.map_err(Reply::error)
            };
            match join.await {
                Ok(()) => {
                    // Earlier messages precede the confirmation, up to the first paused one.
                    mailbox.drained().await;
                    subscription_completion(Output::Pushes(confirmations), Vec::new())
                }
                Err(error) => subscription_completion(Output::Reply(error), new),
            }
        };
        Dispatched::Later(Phase::Alone, Box::pin(command))
    }

    /// Dispatches a command that unsubscribes from these names, or without names from all of its
    /// kind.
    pub(super) fn unsubscribe(&mut self, kind: Kind, mut names: Vec<Bytes>) -> Dispatched {
        let (context, subscriber) = (self.context(), self.subscriber());
        if names.is_empty() {
            let of_kind = subscriber
                .filters
                .iter()
                .filter(|filter| filter.kind == kind);
            names.extend(of_kind.map(|filter| filter.name.clone()));
        }
        let (word, mut dropped) = (kind.word("unsubscribe"), BTreeSet::new());
        let mut confirmations = Vec::new();
        for name in names {
            dropped.extend(
                subscriber
                    .filters
                    .get(&Filter {
                        kind,
                        name: name.clone(),
                    })
                    .cloned(),
            );
            confirmations.push(confirmation(
                word.clone(),
                Some(name),
                subscriber.count(kind) - dropped.len(),
            ));
        }
        if confirmations.is_empty() {
            confirmations.push(confirmation(word, None, subscriber.count(kind)));
        }
        let (dropped, mailbox) = (Vec::from_iter(dropped), subscriber.mailbox.clone());
        let registered = subscriber
            .hub
            .change(|registry| registry.leave(&mailbox, dropped.clone()));
        let command = async move {
            // The command succeeds for the client in any case. A group that is down hears of it
            // later.
            let _ = context.in_time(registered).await;
            mailbox.drained().await;
            subscription_completion(Output::Pushes(confirmations), dropped)
        };
        Dispatched::Later(Phase::Alone, Box::pin(command))
    }

    /// Ends a command that subscribes or unsubscribes: drops these filters, and lets the messages
    /// through that have waited for the confirmation.
    pub(super) fn confirm(&mut self, dropped: Vec<Filter>) {
        let subscriber = self.subscriber();
        subscriber.give_up(dropped);
        subscriber.mailbox.resume();
        let counts = subscriber.counts;
        lock(&self.client.info).filters = counts;
        self.subscriber
            .take_if(|subscriber| subscriber.filters.is_empty());
    }

    /// Restricts a RESP2 subscriber, which could not tell ordinary replies from messages. Returns
    /// the reply that it gets instead, or `None` if the command may be dispatched.
    pub(super) fn while_subscribed(&self, command: &Command, request: &[Bytes]) -> Option<Reply> {
        match (command.action, request) {
            _ if self.subscriber.is_none() || self.protocol == Protocol::V3 => None,
            (Action::Remote(Remote::Pubsub(Pubsub::Subscribe(_) | Pubsub::Unsubscribe(_))), _)
            | (Action::Control(Control::Quit | Control::Reset), _) => None,
            (_, [_] | [_, _]) if command.name == "ping" => {
                let text = request.get(1).cloned().unwrap_or_default();
                Some(Reply::Array(vec![Reply::bulk("pong"), Reply::Bulk(text)]))
            }
            _ => Some(Reply::error(format_args!(
                "Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET \
                 are allowed in this context",
                command.name
            ))),
        }
    }

    pub(in crate::redis) fn is_subscriber(&self) -> bool {
        self.subscriber.is_some()
    }

    /// Whether the connection has lost no message, as it does if its mailbox overflows or the hub
    /// misses some. Also registers the task's waker for the next message.
    pub(in crate::redis) fn keeps_up(&self, cx: &Context<'_>) -> bool {
        self.subscriber
            .as_ref()
            .is_none_or(|subscriber| subscriber.mailbox.is_open(cx))
    }

    /// The next message that the user may read, or `None` if none is waiting. `Err` means that the
    /// user has lost the right to listen, and the connection must end.
    pub(in crate::redis) fn next_message(&self) -> Option<Result<Output, ()>> {
        let subscriber = self.subscriber.as_ref()?;
        loop {
            let delivery = subscriber.mailbox.take()?;
            let Some(Filter { kind, name }) = subscriber.filters.get(&delivery.filter) else {
                continue;
            };
            let may_listen =
                |rights: &Rights| check_filter(&self.port, rights, *kind, name).is_ok();
            let Some(rights) = self.present_rights().ok().filter(may_listen) else {
                return Some(Err(()));
            };
            // The *subject* is the key that a keyspace notification is about, or else the channel.
            // A pattern may match subjects that the user may not read, and those are skipped.
            if (delivery.shared_message.subject.iter()).all(|subject| {
                acl::may_hear(&rights, &delivery.shared_message.message.channel, subject)
            }) {
                return Some(Ok(Output::Pushes(vec![delivery.to_push()])));
            }
        }
    }
}
