//! Wakes the pulls that wait for new entries of a feed's topic. The state machine notifies when it
//! appends an entry. This is in one member's memory, and a lost notification only delays a pull.

use kv_wire::feed::Topic;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use world::sync::lock;

/// The awaited topics, each with its number of pulls. The limits of the ports bound those.
#[derive(Debug, Default)]
pub struct TopicNotifier(Mutex<BTreeMap<Topic, (Arc<Notify>, usize)>>);

/// A pull's registration for the notifications of a topic. It ends when it is dropped.
pub struct TopicSignal<'a> {
    notifier: &'a TopicNotifier,
    topic: &'a Topic,
    notify: Arc<Notify>,
}

impl TopicNotifier {
    /// Registers a pull for the notifications of a topic.
    pub fn of<'a>(&'a self, topic: &'a Topic) -> TopicSignal<'a> {
        let mut all = lock(&self.0);
        let (notify, pulls) = all.entry(topic.clone()).or_default();
        *pulls += 1;
        TopicSignal {
            notifier: self,
            topic,
            notify: notify.clone(),
        }
    }

    pub(crate) fn notify(&self, topic: &Topic) {
        if let Some((notify, _)) = lock(&self.0).get(topic) {
            notify.notify_waiters();
        }
    }
}

impl TopicSignal<'_> {
    /// Resolves at the next notification after this call, even if it is polled only later.
    pub fn next_notification(&self) -> Notified<'_> {
        self.notify.notified()
    }
}

impl Drop for TopicSignal<'_> {
    fn drop(&mut self) {
        let mut all = lock(&self.notifier.0);
        match all.get_mut(self.topic) {
            Some((_, pulls @ 2..)) => *pulls -= 1,
            _ => drop(all.remove(self.topic)),
        }
    }
}
