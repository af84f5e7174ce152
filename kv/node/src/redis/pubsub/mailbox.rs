//! The messages that wait for one connection. No publisher waits for it: one that falls behind is
//! closed, because it could not tell which messages it has missed.

use bytes::Bytes;
use kv_redis::Reply;
use kv_redis::channels::{Filter, Kind, Message};
use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};
use std::task::{Context, Waker};
use tokio::sync::oneshot;
use world::account::{Account, Charge, Use};
use world::sync::lock;

/// A connection for which more bytes wait is closed by its next message.
const MAX_BEHIND: usize = 8 << 20;
/// Bytes counted for a message besides its texts.
const OVERHEAD: usize = 256;

/// A message, which its mailboxes share.
pub(in crate::redis) struct Letter {
    pub(in crate::redis) message: Message,
    /// The key or channel that a subscriber must have the right to read, if any.
    pub(in crate::redis) subject: Option<Bytes>,
    memory: Charge,
}

impl Letter {
    pub(super) fn new(account: &Account, message: Message, subject: Option<Bytes>) -> Arc<Letter> {
        let texts = [&message.channel, &message.payload]
            .into_iter()
            .chain(&subject);
        let mut memory = account.charge(Use::Messages);
        memory.set(OVERHEAD + texts.map(Bytes::len).sum::<usize>());
        Arc::new(Letter {
            message,
            subject,
            memory,
        })
    }

    /// The most bytes that may wait in one mailbox now. Messages may take half of the account, and
    /// one mailbox as much as is left of that. So those that are furthest behind are closed first.
    /// `None`: nothing is left.
    fn most_behind(&self) -> Option<usize> {
        let account = self.memory.account();
        let others = account.used_for(Use::Messages) - self.memory.bytes();
        Some((account.limit() / 2).checked_sub(others)?.min(MAX_BEHIND))
    }
}

/// A message, and why a connection gets it.
pub(in crate::redis) struct Delivery {
    pub(in crate::redis) filter: Filter,
    pub(in crate::redis) letter: Arc<Letter>,
}

impl Delivery {
    /// What the client is sent.
    pub(in crate::redis) fn into_push(self) -> Vec<Reply> {
        let (Filter { kind, name }, message) = (self.filter, &self.letter.message);
        let pattern = (kind == Kind::Pattern).then_some(name);
        let head = [kind.word("message").into()].into_iter().chain(pattern);
        head.chain([message.channel.clone(), message.payload.clone()])
            .map(Reply::Bulk)
            .collect()
    }
}

enum Mail {
    Delivery(Delivery),
    /// Somebody waits until all before it is taken.
    Receipt(oneshot::Sender<()>),
}

#[derive(Default)]
struct State {
    waiting: VecDeque<Mail>,
    /// Filters whose confirmation is yet to be sent. Their first message holds up all behind it.
    unconfirmed: BTreeSet<Filter>,
    bytes: usize,
    is_closed: bool,
    waker: Option<Waker>,
}

impl State {
    fn holds(&self, mail: &Mail) -> bool {
        matches!(mail, Mail::Delivery(one) if self.unconfirmed.contains(&one.filter))
    }
}

pub(in crate::redis) struct Mailbox {
    pub(super) id: u64,
    state: Mutex<State>,
}

impl Mailbox {
    pub(super) fn new(id: u64) -> Mailbox {
        Mailbox {
            id,
            state: Mutex::default(),
        }
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = lock(&self.state);
        change(&mut state);
        if state.is_closed {
            (state.waiting, state.bytes) = Default::default();
        }
        if let Some(waker) = state.waker.take() {
            waker.wake();
        }
    }

    pub(super) fn put(&self, delivery: Delivery) {
        let limit = delivery.letter.most_behind();
        self.change(|state| {
            // The first does not count: one message may be longer than the limit.
            let first = match state.waiting.front() {
                Some(Mail::Delivery(first)) if limit.is_some() => first.letter.memory.bytes(),
                _ => 0,
            };
            state.is_closed |= state.bytes - first > limit.unwrap_or(0);
            state.bytes += delivery.letter.memory.bytes();
            state.waiting.push_back(Mail::Delivery(delivery));
        });
    }

    pub(super) fn close(&self) {
        self.change(|state| state.is_closed = true);
    }

    /// Keeps the messages of new filters behind a confirmation that is yet to be sent.
    pub(in crate::redis) fn pause(&self, filters: impl Iterator<Item = Filter>) {
        self.change(|state| state.unconfirmed.extend(filters));
    }

    pub(in crate::redis) fn resume(&self) {
        self.change(|state| state.unconfirmed.clear());
    }

    /// Waits until the messages that it has now are taken, up to the first that is held.
    pub(in crate::redis) async fn drained(&self) {
        let (receipt, taken) = oneshot::channel();
        self.change(|state| {
            let held = state.waiting.iter().position(|mail| state.holds(mail));
            let place = held.unwrap_or(state.waiting.len());
            state.waiting.insert(place, Mail::Receipt(receipt));
        });
        let _ = taken.await;
    }

    /// Whether its connection may go on. The task is woken by the next change.
    pub(in crate::redis) fn is_open(&self, cx: &Context<'_>) -> bool {
        let mut state = lock(&self.state);
        state.waker = Some(cx.waker().clone());
        !state.is_closed
    }

    pub(in crate::redis) fn take(&self) -> Option<Delivery> {
        let mut state = lock(&self.state);
        loop {
            match state.waiting.pop_front() {
                Some(mail) if state.holds(&mail) => break state.waiting.push_front(mail),
                Some(Mail::Delivery(delivery)) => {
                    state.bytes -= delivery.letter.memory.bytes();
                    return Some(delivery);
                }
                Some(Mail::Receipt(receipt)) => _ = receipt.send(()),
                None => break state.waiting.shrink_to(4),
            }
        }
        None
    }
}
