//! How long commands wait for other servers.
//!
//! A client that gets no reply sends its command again, and that is a new command. So a reply comes
//! before clients give up, also the last reply of a pipeline:
//!
//! - A command has the timeout, counted from the reply before it. One that takes many steps
//!   continues beyond that while each step is answered within the spare time.
//! - A transaction whose first replies are held back has it from the last of those.
//! - A client that is known to wait longer has `EXTENDED` timeouts for each command.
//! - Once a command has run out of time, those that the client has sent behind it do not wait for
//!   the same place again. For other places they have the spare time.
//! - Once the spare time has run out too, they wait for nothing.

use crate::priority::Priority;
use ctrler_client::config::{GroupId, ShardId};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::clock::{Instant, now};
use world::sync::lock;

/// Time for a command unless a flag sets another. It outlasts a change of leader and a shard's
/// move, and with the spare time it is less than the 5 s after which common clients give up.
pub const TIMEOUT: Duration = Duration::from_secs(4);
/// With less time than this left, no write is sent.
pub(crate) const LEAST_TIME: Duration = Duration::from_millis(50);
/// The spare time is the timeout divided by this.
const SPARE: u32 = 8;
/// The number of timeouts that a command has after [`Timeouts::extend`].
const EXTENDED: u32 = 3;

/// What a command waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaitTarget {
    /// The server's first configuration.
    Controllers,
    /// A group, on the proxy port. `None`: no group has the shard.
    Group(Option<GroupId>),
    /// Every group.
    AllGroups,
    /// A shard, on the cluster port.
    Shard(ShardId),
    /// Memory for a long reply.
    Memory,
}

/// The time that the commands of one connection have.
pub struct Timeouts {
    timeout: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// When the last reply was ready.
    replied: Option<Instant>,
    overdue: Option<Overdue>,
    is_extended: bool,
}

/// Commands have run out of time, and others were sent behind them.
struct Overdue {
    since: Instant,
    /// What they waited for: at most one place for each command that was under way.
    places: BTreeSet<WaitTarget>,
    /// One of them had only the spare time.
    spent: bool,
}

/// The time that one step of a command has.
pub struct StepDeadline {
    until: Instant,
    place: WaitTarget,
    spare: bool,
    /// Those of its connection.
    timeouts: Option<Arc<Timeouts>>,
}

impl Timeouts {
    /// For a new connection.
    pub fn new(timeout: Duration) -> Arc<Timeouts> {
        Arc::new(Timeouts {
            timeout,
            state: Mutex::default(),
        })
    }

    /// Gives each command `EXTENDED` timeouts, for a client that is known to wait so long.
    pub fn extend(&self) {
        lock(&self.state).is_extended = true;
    }

    /// A reply is ready: the client does not wait without hearing anything.
    pub fn replied(&self, at: Instant) {
        lock(&self.state).replied = Some(at);
    }

    /// All that the client has sent is answered. What it sends next has the whole time.
    pub fn caught_up(&self) {
        lock(&self.state).overdue = None;
    }

    /// The time for a step of a command that was begun at `begun`. `None`: it has none.
    pub fn allow(self: &Arc<Self>, begun: Instant, place: WaitTarget) -> Option<StepDeadline> {
        let mut state = lock(&self.state);
        // A connection that many tasks of a client share may never catch up.
        state
            .overdue
            .take_if(|overdue| overdue.since.elapsed() > self.timeout);
        let (since, spare) = (
            begun.max(state.replied.unwrap_or(begun)),
            self.timeout / SPARE,
        );
        let whole = self.timeout * if state.is_extended { EXTENDED } else { 1 };
        let (until, spare) = match &state.overdue {
            Some(overdue) if overdue.spent || overdue.places.contains(&place) => return None,
            Some(_) => (since + spare, true),
            None if since.elapsed() + spare > whole => (now() + spare, true),
            None => (since + whole, false),
        };
        Some(StepDeadline {
            until,
            place,
            spare,
            timeouts: Some(self.clone()),
        })
    }
}

/// The time that one command has.
#[derive(Clone)]
pub enum CommandTime {
    /// That of its connection.
    Begun {
        /// Those of the connection.
        timeouts: Arc<Timeouts>,
        /// When the command was begun.
        at: Instant,
        /// Its client gets other replies until then, so its timeout counts from there.
        kept_waiting: Option<Instant>,
    },
    /// It belongs to no connection: each step has this timeout.
    PerStep(Duration),
    /// It is a call of the Rust client, which ends at this moment and has this priority.
    Until(Instant, Priority),
}

impl CommandTime {
    /// How long a command may wait for other servers.
    pub fn timeout(&self) -> Duration {
        match self {
            CommandTime::Begun { timeouts, .. } => timeouts.timeout,
            CommandTime::PerStep(timeout) => *timeout,
            CommandTime::Until(end, _) => end.saturating_duration_since(now()),
        }
    }

    /// The time that the next step may wait for a place. `None`: it has none.
    pub fn allow(&self, place: WaitTarget) -> Option<StepDeadline> {
        let until = match self {
            CommandTime::Begun {
                timeouts,
                at,
                kept_waiting,
            } => return timeouts.allow(kept_waiting.map_or(*at, |end| end.max(*at)), place),
            CommandTime::PerStep(timeout) => now() + *timeout,
            CommandTime::Until(end, _) => *end,
        };
        Some(StepDeadline {
            until,
            place,
            spare: false,
            timeouts: None,
        })
    }
}

impl StepDeadline {
    /// The time that is left.
    pub fn left(&self) -> Duration {
        self.until.saturating_duration_since(now())
    }

    /// When it ends.
    pub(crate) fn until(&self) -> Instant {
        self.until
    }

    /// The step has waited without success.
    pub fn ran_out(&self) {
        let Some(timeouts) = &self.timeouts else {
            return;
        };
        let mut state = lock(&timeouts.state);
        let overdue = state.overdue.get_or_insert_with(|| Overdue {
            since: now(),
            places: BTreeSet::new(),
            spent: false,
        });
        overdue.places.insert(self.place);
        overdue.spent |= self.spare;
    }

    /// Notes a step that has ended without a result, if too little time is left for another.
    pub fn failed(&self) {
        if self.left() <= LEAST_TIME {
            self.ran_out();
        }
    }
}
