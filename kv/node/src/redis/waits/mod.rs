//! The blocked commands of a server. [`queues`] gives them their turns, and [`following`] hears
//! from the groups what the awaited keys hold.

mod following;
mod interrupt;
mod queues;

pub(super) use interrupt::Interrupt;

use bytes::Bytes;
use following::Following;
use kv_engine::Cluster;
use kv_redis::blocking::Blocking;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::sync::Notify;
use world::sync::lock;

pub(super) use following::PAUSE;

pub(super) struct Waits {
    tickets: AtomicU64,
    following: Arc<Following>,
}

/// A blocked command's place in the wait queues of all its keys.
pub(super) struct Place<'a> {
    following: &'a Following,
    ticket: u64,
    woken: Arc<Notify>,
    /// For each distinct key, how many keys the command names up to its first mention. A command
    /// may repeat a key.
    reaches: Vec<usize>,
}

impl Waits {
    /// `commands` is the client that the commands use.
    pub(super) fn new(commands: Cluster) -> Arc<Waits> {
        Arc::new(Waits {
            tickets: AtomicU64::default(),
            following: Following::new(commands),
        })
    }

    /// The rank of a command that arrives now.
    pub(super) fn ticket(&self) -> u64 {
        self.tickets.fetch_add(1, Relaxed)
    }

    /// See [`queues::WaitQueues::awaited_keys`].
    pub(super) fn awaited_keys(&self) -> (usize, usize) {
        lock(&self.following.queues).awaited_keys()
    }

    /// In a cluster that has `shards`.
    pub(super) fn enqueue(&self, command: &Blocking, ticket: u64, shards: u32) -> Place<'_> {
        let rivalry = (command.kind as u8, command.rivals.clone().ok_or(ticket));
        let (mut known, woken) = (BTreeSet::new(), Arc::<Notify>::default());
        let firsts = (1..)
            .zip(&command.keys)
            .filter(|(_, key)| known.insert(*key));
        let (reaches, keys): (Vec<usize>, _) = firsts
            .map(|(reach, key)| (reach, Bytes::copy_from_slice(key)))
            .unzip();
        let following = &self.following;
        let new = lock(&following.queues).join(ticket, keys, command.kind, rivalry, woken.clone());
        new.into_iter()
            .for_each(|key| following.assign(key, shards));
        Place {
            following,
            ticket,
            woken,
            reaches,
        }
    }
}

impl Place<'_> {
    /// Waits until a try may find something. Returns at how many of the command's first keys.
    pub(super) async fn next_turn(&self) -> usize {
        loop {
            if let Some(turn) = lock(&self.following.queues).turn(self.ticket) {
                return self.reaches[turn.len() - 1];
            }
            self.woken.notified().await;
        }
    }

    /// The try of this turn has found nothing.
    pub(super) fn found_nothing(&self) {
        world::mark!("blocked: a try finds nothing");
        let mut queues = lock(&self.following.queues);
        queues.found_nothing(self.ticket);
        queues.rest(self.ticket);
    }

    /// Ends a turn whose try was not executed. The command waits for its next turn.
    pub(super) fn failed(&self) {
        lock(&self.following.queues).rest(self.ticket);
    }

    /// Lets the next waiter try.
    pub(super) fn let_pass(&self) {
        lock(&self.following.queues).let_pass(self.ticket);
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        lock(&self.following.queues).leave(self.ticket);
    }
}
