//! The invalidations that wait for one connection. Too many become one of all keys.

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::Context;
use world::account::{Account, Charge, Use};
use world::sync::lock;

/// Most bytes of a queue, with some on top of each name.
const MAX_BYTES: usize = 4 << 20;
/// A queue may have so many however little the account has left.
const MIN_BYTES: usize = 2 << 10;
/// Bytes charged for a message besides its names.
const MESSAGE_BYTES: usize = 192;

/// The names in one message. `None`: all.
pub(in crate::redis) type Names = Option<Vec<Bytes>>;

fn bytes(names: &[Bytes]) -> usize {
    names.iter().map(|name| name.len() + 64).sum()
}

/// Messages, by the number of the command whose reply must be sent before them, and their own.
#[derive(Default)]
struct Queue {
    messages: BTreeMap<(u64, u64), Names>,
    bytes: usize,
    last: u64,
}

impl Queue {
    fn push(&mut self, after: u64, names: Names) {
        let before = self
            .messages
            .range((after, 0)..=(after, self.last))
            .next_back();
        if names.is_some() || before.is_none_or(|(_, before)| before.is_some()) {
            (self.bytes, self.last) = (
                self.bytes + bytes(names.as_deref().unwrap_or_default()),
                self.last + 1,
            );
            self.messages.insert((after, self.last), names);
        }
    }

    fn pop(&mut self, finished: u64) -> Option<Names> {
        let first = self
            .messages
            .first_entry()
            .filter(|first| first.key().0 <= finished)?;
        self.bytes -= bytes(first.get().as_deref().unwrap_or_default());
        Some(first.remove())
    }
}

/// The commands of a connection that have no reply yet. A client may cache a reply, so a message
/// about one of its names must follow it. Each is known by its number; 0 is none.
#[derive(Default)]
struct UnderWay {
    /// The last for each name, and all in their order.
    by_name: BTreeMap<Bytes, u64>,
    order: VecDeque<(u64, Bytes)>,
    /// The last command that may read or change any name. Messages about that follow its reply.
    open: u64,
    last: u64,
}

struct State {
    queues: [Queue; 2],
    under_way: UnderWay,
    /// The charge for the memory of the queues.
    memory: Charge,
}

impl State {
    fn settle(&mut self) {
        let bytes = |queue: &Queue| queue.bytes + MESSAGE_BYTES * queue.messages.len();
        self.memory.set(self.queues.iter().map(bytes).sum());
    }

    fn put(&mut self, origin: Origin, names: Names) {
        let left = self.memory.account().left_for_messages(0).unwrap_or(0);
        let most = left.clamp(MIN_BYTES, MAX_BYTES);
        let (queue, idle) = (&mut self.queues[origin as usize], UnderWay::default());
        let under_way = match origin {
            Origin::Own => &self.under_way,
            Origin::Other => &idle,
        };
        match names {
            Some(names) if queue.bytes + bytes(&names) <= most => {
                let mut parts = BTreeMap::<_, Vec<_>>::new();
                for name in names {
                    let last = under_way.by_name.get(&name).copied().unwrap_or(0);
                    parts
                        .entry(last.max(under_way.open))
                        .or_default()
                        .push(name);
                }
                parts
                    .into_iter()
                    .for_each(|(after, names)| queue.push(after, Some(names)));
            }
            names => {
                if names.is_some() {
                    *queue = Queue::default();
                }
                // For what is cached already, and for what is about to be.
                queue.push(under_way.open, None);
                queue.push(under_way.last, None);
            }
        }
        self.settle();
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

pub(in crate::redis) struct Inbox {
    state: Mutex<State>,
    is_used: AtomicBool,
    waker: AtomicWaker,
}

impl Inbox {
    pub(in crate::redis) fn new(account: &Account) -> Inbox {
        Inbox {
            state: Mutex::new(State {
                queues: Default::default(),
                under_way: UnderWay::default(),
                memory: account.charge(Use::Messages),
            }),
            is_used: AtomicBool::new(false),
            waker: AtomicWaker::new(),
        }
    }

    /// A command about some names begins, or about any if it `is_open`.
    pub(in crate::redis) fn begin(
        &self,
        number: u64,
        names: impl Iterator<Item = Bytes>,
        is_open: bool,
    ) {
        let under_way = &mut lock(&self.state).under_way;
        for name in names {
            under_way.by_name.insert(name.clone(), number);
            under_way.order.push_back((number, name));
        }
        (under_way.last, under_way.open) = (number, if is_open { number } else { under_way.open });
    }

    /// The commands up to a number have their replies.
    pub(in crate::redis) fn end(&self, finished: u64) {
        let under_way = &mut lock(&self.state).under_way;
        if under_way.last <= finished {
            return *under_way = UnderWay::default();
        }
        while let Some((number, name)) = under_way.order.front().filter(|first| first.0 <= finished)
        {
            if under_way.by_name.get(name) == Some(number) {
                under_way.by_name.remove(name);
            }
            under_way.order.pop_front();
        }
    }

    pub(in crate::redis) fn put(&self, origin: Origin, names: Names) {
        lock(&self.state).put(origin, names);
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
            && lock(&self.state)
                .queues
                .iter()
                .any(|queue| !queue.messages.is_empty())
    }

    /// The next message that may be sent when the commands up to a number have their replies.
    pub(in crate::redis) fn take(&self, origin: Origin, finished: u64) -> Option<Names> {
        let mut state = lock(&self.state);
        let names = state.queues[origin as usize].pop(finished)?;
        state.settle();
        Some(names)
    }

    /// Drops a name once, from the messages that have arrived since a command began.
    pub(in crate::redis) fn withdraw(&self, name: &Bytes, since: u64) {
        let queue = &mut lock(&self.state).queues[Origin::Own as usize];
        let later = queue.messages.range_mut((since, 0)..).rev();
        for names in later.filter_map(|(_, names)| names.as_mut()) {
            if let Some(at) = names.iter().position(|one| one == name) {
                queue.bytes -= bytes(&[names.remove(at)]);
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_queues_of_many_connections_stay_within_their_share_of_the_account() {
        let account = Account::new(8 << 20);
        let [quick, slow @ ..] = [(); 50].map(|()| Inbox::new(&account));
        let (name, mut most) = (|| Some(vec![Bytes::from("name")]), 0);
        for _ in 0..2000 {
            for inbox in slow.iter().chain([&quick]) {
                inbox.put(Origin::Own, name());
            }
            assert_eq!(quick.take(Origin::Own, 0), Some(name()));
            most = most.max(account.used());
        }
        assert!((3 << 20..=4 << 20).contains(&most), "{most}");
        for inbox in &slow {
            assert_eq!(inbox.take(Origin::Own, 0), Some(None));
            while inbox.take(Origin::Own, 0).is_some() {}
        }
        assert_eq!(account.used(), 0);
    }

    #[test]
    fn a_message_waits_only_for_replies_that_may_have_its_names() {
        let inbox = Inbox::new(&Account::default());
        let due =
            |finished| Vec::from_iter(std::iter::from_fn(|| inbox.take(Origin::Own, finished)));
        let only = |name: &'static str| Some(vec![Bytes::from(name)]);
        inbox.begin(1, ["a".into()].into_iter(), false);
        inbox.begin(2, ["b".into()].into_iter(), false);
        inbox.put(Origin::Own, Some(["b", "a", "c"].map(Bytes::from).into()));
        inbox.put(Origin::Own, None);
        assert_eq!(due(0), [only("c"), None]);
        assert_eq!(due(1), [only("a")]);
        assert_eq!(due(2), [only("b"), None]);
        inbox.end(2);
        inbox.begin(3, [].into_iter(), true);
        inbox.put(Origin::Own, None);
        assert_eq!([due(2), due(3)], [vec![], vec![None]]);
    }
}
