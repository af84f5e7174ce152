//! The blocked commands of a server. For each awaited key one request waits at the key's group. A
//! change wakes the oldest of those who take from each other, and the next follows its try.
//! Nothing here decides who gets an element: that is the try, an ordinary write.

use bytes::Bytes;
use kv_client::step::Stepped;
use kv_client::txn::{Call, Presence};
use kv_client::{Client, slot};
use kv_redis::blocking::Blocking;
use kv_redis::{Kind, Reply};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;
use world::clock::{Duration, sleep};
use world::sync::lock;

/// Pause after a request that has failed.
pub(super) const PAUSE: Duration = Duration::from_millis(100);
/// No key is like this, so the first request is answered at once.
const UNSEEN: Presence = Some((0, Kind::String));

pub(super) struct Waits {
    /// One of its own: the requests that are held must not fill the connections of commands.
    client: Client,
    /// The one that the commands use.
    commands: Client,
    tickets: AtomicU64,
    keys: Mutex<BTreeMap<Bytes, Awaited>>,
}

struct Awaited {
    seen: Presence,
    lines: BTreeMap<Rivalry, Line>,
}

/// The kind, and the name of the rivals or else the ticket of a waiter that has none.
type Rivalry = (u8, Result<Bytes, u64>);

struct Line {
    /// The key was like this before a try that found nothing.
    exhausted: Presence,
    waiters: BTreeMap<u64, Arc<Waiter>>,
}

#[derive(Default)]
struct Waiter {
    woken: Notify,
    /// Its try takes long, and the next one does not wait for that.
    is_slow: AtomicBool,
}

impl Line {
    fn first(&self) -> Option<&Arc<Waiter>> {
        self.waiters
            .values()
            .find(|waiter| !waiter.is_slow.load(Relaxed))
    }

    fn wake(&self) {
        self.first().inspect(|first| first.woken.notify_one());
    }
}

/// A place in the lines of all keys of a command.
pub(super) struct Place<'a> {
    waits: &'a Waits,
    command: &'a Blocking,
    ticket: u64,
    rivalry: Rivalry,
    waiter: Arc<Waiter>,
}

impl Waits {
    pub(super) fn new(client: Client, commands: Client) -> Arc<Waits> {
        let client = client.with_timeout(4 * kv_client::feed::HOLD);
        Arc::new(Waits {
            client,
            commands,
            tickets: AtomicU64::default(),
            keys: Mutex::default(),
        })
    }

    /// The rank of a command that arrives now.
    pub(super) fn ticket(&self) -> u64 {
        self.tickets.fetch_add(1, Relaxed)
    }

    pub(super) fn line_up<'a>(
        self: &'a Arc<Self>,
        command: &'a Blocking,
        ticket: u64,
    ) -> Place<'a> {
        let rivalry = (command.kind as u8, command.rivals.clone().ok_or(ticket));
        let (waiter, mut keys) = (Arc::<Waiter>::default(), lock(&self.keys));
        for key in command.keys.iter().map(|key| Bytes::copy_from_slice(key)) {
            let awaited = keys.entry(key).or_insert_with_key(|key| {
                world::sync::spawn(self.clone().follow_key(key.clone()));
                Awaited {
                    seen: UNSEEN,
                    lines: BTreeMap::new(),
                }
            });
            let new = || Line {
                exhausted: UNSEEN,
                waiters: BTreeMap::new(),
            };
            let line = awaited.lines.entry(rivalry.clone()).or_insert_with(new);
            line.waiters.insert(ticket, waiter.clone());
        }
        Place {
            waits: self,
            command,
            ticket,
            rivalry,
            waiter,
        }
    }

    /// Ends with the first answer for which nobody waits.
    async fn follow_key(self: Arc<Self>, key: Bytes) {
        // The command has just reached the key. This client may have been idle for long, and would
        // wait out a whole hold at a former leader that has fallen silent.
        self.client.route_like(&self.commands, &key);
        let mut seen = UNSEEN;
        loop {
            let asked = async {
                let shard = slot::shard(&key, self.client.config().await?.shards.len() as u32);
                self.client
                    .call(shard, Call::Await(key.clone(), seen))
                    .await
            };
            match asked.await {
                Ok(Stepped::Seen(now)) => seen = now,
                _ => sleep(PAUSE).await,
            }
            let mut keys = lock(&self.keys);
            let Some(awaited) = keys
                .get_mut(&key)
                .filter(|awaited| !awaited.lines.is_empty())
            else {
                keys.remove(&key);
                return;
            };
            awaited.seen = seen;
            awaited.lines.values().for_each(Line::wake);
        }
    }
}

impl Place<'_> {
    fn each_line(&self, mut visit: impl FnMut(Presence, &mut Line)) {
        let mut keys = lock(&self.waits.keys);
        for key in &self.command.keys {
            if let Some(Awaited { seen, lines }) = keys.get_mut(key)
                && let Some(line) = lines.get_mut(&self.rivalry)
            {
                visit(*seen, line);
                if line.waiters.is_empty() {
                    lines.remove(&self.rivalry);
                }
            }
        }
    }

    /// Waits until a try may find something. Returns what its keys are like.
    pub(super) async fn next_turn(&self) -> Vec<Presence> {
        self.waiter.is_slow.store(false, Relaxed);
        loop {
            let (mut all, mut is_due, wanted) = (Vec::new(), false, self.command.kind);
            self.each_line(|seen, line| {
                // The readers of a group are told when their stream is gone.
                let matters =
                    wanted == Kind::Stream || seen.is_some_and(|(_, kind)| kind == wanted);
                let is_first = line
                    .first()
                    .is_some_and(|first| Arc::ptr_eq(first, &self.waiter));
                is_due |= matters && is_first && seen != line.exhausted;
                all.push(seen);
            });
            if is_due {
                return all;
            }
            self.waiter.woken.notified().await;
        }
    }

    /// The try after this turn has found nothing.
    pub(super) fn found_nothing(&self, turn: Vec<Presence>) {
        world::mark!("blocked: a try finds nothing");
        let mut before = turn.into_iter();
        self.each_line(|_, line| line.exhausted = before.next().unwrap_or(UNSEEN));
    }

    /// Lets the next waiters try, until its own next turn.
    pub(super) fn let_pass(&self) {
        self.waiter.is_slow.store(true, Relaxed);
        self.each_line(|_, line| line.wake());
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.each_line(|_, line| {
            line.waiters.remove(&self.ticket);
            line.wake();
        });
    }
}

/// Ends the wait of a connection from outside.
#[derive(Default)]
pub(super) struct Interrupt {
    is_blocked: AtomicBool,
    /// The client has closed the connection, or the server stops.
    is_gone: AtomicBool,
    reply: Mutex<Option<Reply>>,
    changed: Notify,
}

impl Interrupt {
    pub(super) fn is_blocked(&self) -> bool {
        self.is_blocked.load(Relaxed)
    }

    pub(super) fn set_blocked(&self, is: bool) {
        *lock(&self.reply) = None;
        self.is_blocked.store(is, Relaxed);
    }

    /// Returns whether the connection is blocked. A try that is under way may still succeed.
    pub(super) fn unblock(&self, reply: Reply) -> bool {
        let mut next = lock(&self.reply);
        *next = Some(reply);
        self.changed.notify_one();
        self.is_blocked.swap(false, Relaxed)
    }

    /// No command of the connection waits any more.
    pub(super) fn hang_up(&self) {
        if !self.is_gone.swap(true, Relaxed) {
            self.changed.notify_one();
        }
    }

    /// Resolves when the client has closed the connection, or the server stops.
    pub(super) async fn gone(&self) {
        while !self.is_gone.load(Relaxed) {
            self.changed.notified().await;
        }
    }

    /// The reply with which the wait ends.
    pub(super) async fn reply(&self) -> Reply {
        while !self.is_gone.load(Relaxed) {
            if let Some(reply) = lock(&self.reply).take() {
                return reply;
            }
            self.changed.notified().await;
        }
        Reply::NullArray
    }
}
