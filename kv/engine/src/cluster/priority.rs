//! How the calls of a command get its [`Priority`].

use super::Cluster;
use crate::priority::Priority;
use crate::timeouts::CommandTime;
use world::clock::{Instant, now};

impl Cluster {
    /// The priority of the command that this clone works for, or else of one that begins now.
    pub fn priority(&self) -> Priority {
        self.priority.unwrap_or_else(|| self.priority_at(now()))
    }

    /// A clone whose calls all have one priority, through whatever routes and attempts they go.
    pub fn with_priority(&self, priority: Priority) -> Cluster {
        Cluster {
            priority: Some(priority),
            ..self.clone()
        }
    }

    /// A clone for a command that begins now, unless this one works for a command already.
    pub fn for_command(&self) -> Cluster {
        self.with_priority(self.priority())
    }

    /// The priority of the command that has this time.
    pub(crate) fn priority_of(&self, time: &CommandTime) -> Priority {
        match time {
            CommandTime::Begun { at, .. } => self.priority_at(*at),
            CommandTime::PerStep(_) => self.priority(),
            CommandTime::Until(_, priority) => *priority,
        }
    }

    fn priority_at(&self, began: Instant) -> Priority {
        self.inner.tickets.at(began)
    }

    /// The microseconds since a command has begun.
    pub(crate) fn age_of(&self, priority: Priority) -> u64 {
        priority.age(self.priority_at(now()))
    }

    /// The priority of another server's command, which has begun so many microseconds ago.
    pub(crate) fn priority_by_age(&self, age: u64) -> Priority {
        self.priority_at(now()).earlier_by(age)
    }

    /// The [time](kv_wire::line::Ticket::time) of the tickets of a command.
    pub(crate) fn ticket_time(&self, priority: Priority) -> u64 {
        self.inner.tickets.time_of(priority)
    }
}
