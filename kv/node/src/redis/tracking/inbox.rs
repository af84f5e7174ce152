//! The invalidations that wait for one connection. Too many become one of all keys.

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::task::Context;
use world::sync::lock;

/// Most bytes of a queue, with some on top of each name.
const MAX_BYTES: usize = 4 << 20;

/// The names in one message. `None`: all.
pub(in crate::redis) type Names = Option<Vec<Bytes>>;

fn bytes(names: &Names) -> usize {
    names.iter().flatten().map(|name| name.len() + 64).sum()
}

/// Messages, each with the number of the command whose reply must be sent before it.
#[derive(Default)]
struct Queue {
    messages: VecDeque<(u64, Names)>,
    bytes: usize,
}

impl Queue {
    fn push(&mut self, behind: u64, mut names: Names) {
        self.bytes += bytes(&names);
        if self.bytes > MAX_BYTES {
            (*self, names) = Default::default();
        } else if names.is_none() && matches!(self.messages.back(), Some((_, None))) {
            self.messages.pop_back();
        }
        self.messages.push_back((behind, names));
    }

    fn pop(&mut self, finished: u64) -> Option<Names> {
        self.messages.front().filter(|first| first.0 <= finished)?;
        let (_, names) = self.messages.pop_front()?;
        self.bytes -= bytes(&names);
        if self.messages.is_empty() {
            self.messages.shrink_to(4);
        }
        Some(names)
    }
}

/// Who has asked for a message.
#[derive(Clone, Copy)]
pub(in crate::redis) enum Origin {
    /// This connection.
    Own,
    /// Another, with `REDIRECT`.
    Other,
}

#[derive(Default)]
pub(in crate::redis) struct Inbox {
    queues: Mutex<[Queue; 2]>,
    is_used: AtomicBool,
    waker: AtomicWaker,
    /// The number of the last command that the connection has begun. A client may cache its reply,
    /// so a message that arrives meanwhile must follow that.
    begun: AtomicU64,
}

impl Inbox {
    pub(in crate::redis) fn begin(&self, number: u64) {
        self.begun.store(number, SeqCst);
    }

    pub(in crate::redis) fn put(&self, origin: Origin, names: Names) {
        lock(&self.queues)[origin as usize].push(self.begun.load(SeqCst), names);
        self.is_used.store(true, SeqCst);
        self.waker.wake();
    }

    /// Whether it has ever had a message. The task is woken by the next.
    pub(in crate::redis) fn is_used(&self, cx: &Context<'_>) -> bool {
        self.waker.register(cx.waker());
        self.is_used.load(SeqCst)
    }

    pub(in crate::redis) fn has_any(&self) -> bool {
        self.is_used.load(SeqCst)
            && lock(&self.queues)
                .iter()
                .any(|queue| !queue.messages.is_empty())
    }

    /// The next message that may be sent when the commands up to a number have their replies.
    pub(in crate::redis) fn take(&self, origin: Origin, finished: u64) -> Option<Names> {
        lock(&self.queues)[origin as usize].pop(finished)
    }

    /// Drops a name once, from the messages that have arrived since a command began.
    pub(in crate::redis) fn withdraw(&self, name: &Bytes, since: u64) {
        let queue = &mut lock(&self.queues)[Origin::Own as usize];
        let later = queue
            .messages
            .iter_mut()
            .rev()
            .take_while(|(behind, _)| *behind >= since);
        for names in later.filter_map(|(_, names)| names.as_mut()) {
            if let Some(at) = names.iter().position(|one| one == name) {
                queue.bytes -= bytes(&Some(vec![names.remove(at)]));
                return;
            }
        }
    }
}
