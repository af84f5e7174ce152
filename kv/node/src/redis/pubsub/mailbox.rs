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
/// Places that an empty mailbox keeps. Like its connection's task, they are not charged.
const IDLE_CAPACITY: usize = 4;

/// A message, which its mailboxes share.
pub(in crate::redis) struct SharedMessage {
    pub(in crate::redis) message: Message,
    /// The key or channel that a subscriber must have the right to read, if any.
    pub(in crate::redis) subject: Option<Bytes>,
    memory: Charge,
}

impl SharedMessage {
    pub(super) fn new(
        account: &Account,
        message: Message,
        subject: Option<Bytes>,
    ) -> Arc<SharedMessage> {
        let texts = [&message.channel, &message.payload]
            .into_iter()
            .chain(&subject);
        let mut memory = account.charge(Use::Messages);
        memory.set(OVERHEAD + texts.map(Bytes::len).sum::<usize>());
        Arc::new(SharedMessage {
            message,
            subject,
            memory,
        })
    }

    /// The most bytes that may wait in one mailbox now. `None`: nothing is left.
    fn most_behind(&self) -> Option<usize> {
        let left = (self.memory.account()).left_for_messages(self.memory.bytes());
        Some(left?.min(MAX_BEHIND))
    }
}

/// A message, and why connections get it. Those with the same filter share it.
pub(in crate::redis) struct Delivery {
    pub(in crate::redis) filter: Filter,
    pub(in crate::redis) shared_message: Arc<SharedMessage>,
    _memory: Charge,
}

impl Delivery {
    pub(super) fn new(filter: &Filter, shared_message: &Arc<SharedMessage>) -> Arc<Delivery> {
        let mut memory = shared_message.memory.account().charge(Use::Messages);
        memory.set(size_of::<Delivery>());
        Arc::new(Delivery {
            filter: filter.clone(),
            shared_message: shared_message.clone(),
            _memory: memory,
        })
    }

    /// What the client is sent.
    pub(in crate::redis) fn to_push(&self) -> Vec<Reply> {
        let (Filter { kind, name }, message) = (self.filter.clone(), &self.shared_message.message);
        let pattern = (kind == Kind::Pattern).then_some(name);
        let head = [kind.word("message").into()].into_iter().chain(pattern);
        head.chain([message.channel.clone(), message.payload.clone()])
            .map(Reply::Bulk)
            .collect()
    }
}

enum Mail {
    Delivery(Arc<Delivery>),
    /// Somebody waits until all before it is taken.
    Receipt(oneshot::Sender<()>),
}

struct State {
    waiting: VecDeque<Mail>,
    /// The charge for the queue itself. Each [`SharedMessage`] has a charge of its own.
    memory: Charge,
    /// Filters whose confirmation is yet to be sent. Their first message holds up all after it.
    unconfirmed: BTreeSet<Filter>,
    bytes: usize,
    is_closed: bool,
    waker: Option<Waker>,
}

impl State {
    fn settle(&mut self) {
        let bytes = self.waiting.capacity().saturating_sub(IDLE_CAPACITY) * size_of::<Mail>();
        if bytes != self.memory.bytes() {
            self.memory.set(bytes);
        }
    }

    fn holds(&self, mail: &Mail) -> bool {
        matches!(mail, Mail::Delivery(one) if self.unconfirmed.contains(&one.filter))
    }
}

pub(in crate::redis) struct Mailbox {
    pub(super) id: u64,
    state: Mutex<State>,
}

impl Mailbox {
    pub(super) fn new(id: u64, account: &Account) -> Mailbox {
        let state = Mutex::new(State {
            waiting: VecDeque::new(),
            memory: account.charge(Use::Messages),
            unconfirmed: BTreeSet::new(),
            bytes: 0,
            is_closed: false,
            waker: None,
        });
        Mailbox { id, state }
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = lock(&self.state);
        change(&mut state);
        if state.is_closed {
            (state.waiting, state.bytes) = Default::default();
        }
        state.settle();
        if let Some(waker) = state.waker.take() {
            waker.wake();
        }
    }

    pub(super) fn put(&self, delivery: Arc<Delivery>) {
        let limit = delivery.shared_message.most_behind();
        self.change(|state| {
            // The first does not count: one message may be longer than the limit.
            let first = match state.waiting.front() {
                Some(Mail::Delivery(first)) if limit.is_some() => {
                    first.shared_message.memory.bytes()
                }
                _ => 0,
            };
            state.is_closed |= state.bytes - first > limit.unwrap_or(0);
            state.bytes += delivery.shared_message.memory.bytes();
            state.waiting.push_back(Mail::Delivery(delivery));
        });
    }

    pub(super) fn close(&self) {
        self.change(|state| state.is_closed = true);
    }

    /// Holds back the messages of new filters until their confirmation has been sent.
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

    pub(in crate::redis) fn take(&self) -> Option<Arc<Delivery>> {
        let mut state = lock(&self.state);
        loop {
            match state.waiting.pop_front() {
                Some(mail) if state.holds(&mail) => break state.waiting.push_front(mail),
                Some(Mail::Delivery(delivery)) => {
                    state.bytes -= delivery.shared_message.memory.bytes();
                    return Some(delivery);
                }
                Some(Mail::Receipt(receipt)) => _ = receipt.send(()),
                None => break state.waiting.shrink_to(IDLE_CAPACITY),
            }
        }
        state.settle();
        None
    }
}
