//! How a command's [`Priority`] in lock queues is attached to a [`Cluster`] handle.
//!
//! The priority is fixed when the command begins, and is carried by the clones that make its calls.
//! So the command keeps its rank through all routes and retries.

use super::Cluster;
use crate::priority::Priority;
use crate::timeouts::CommandTime;
use world::clock::{Instant, now};

impl Cluster {
    /// The priority of the command that this handle serves, or else of a command that begins now.
    pub fn priority(&self) -> Priority {
        self.priority.unwrap_or_else(|| self.priority_at(now()))
    }

    /// Returns a clone whose calls all have this priority, whatever routes and retries they take.
    pub fn with_priority(&self, priority: Priority) -> Cluster {
        Cluster {
            priority: Some(priority),
            ..self.clone()
        }
    }

    /// Returns a clone for a command that begins now. If this handle already serves a command, the
    /// clone keeps that priority.
    pub fn for_command(&self) -> Cluster {
        self.with_priority(self.priority())
    }

    /// The priority of the command that has this [`CommandTime`].
    pub(crate) fn priority_of(&self, time: &CommandTime) -> Priority {
        match time {
            CommandTime::OfConnection { at, .. } => self.priority_at(*at),
            CommandTime::PerStep(_) => self.priority(),
            CommandTime::Until(_, priority) => *priority,
        }
    }

    fn priority_at(&self, began: Instant) -> Priority {
        self.inner.tickets.at(began)
    }

    /// The microseconds since the command with this priority began.
    pub(crate) fn age_of(&self, priority: Priority) -> u64 {
        priority.age(self.priority_at(now()))
    }

    /// The priority of another server's command that began `age` microseconds ago.
    pub(crate) fn priority_by_age(&self, age: u64) -> Priority {
        self.priority_at(now()).earlier_by(age)
    }

    /// The [time](kv_wire::lock_queue::Ticket::time) in the tickets of a command with this
    /// priority.
    pub(crate) fn ticket_time(&self, priority: Priority) -> u64 {
        self.inner.tickets.time_of(priority)
    }
}
