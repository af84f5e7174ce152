//! How long commands wait for other servers. Each Redis connection has one [`Timeouts`], and each
//! command a [`CommandTime`], from which the engine gets a [`StepDeadline`] before every wait.
//!
//! A client that gets no reply sends its command again, and the server cannot tell that from a new
//! command. So every reply, also the last of a pipeline, should come before clients give up. The
//! *spare time* in these rules is a small fraction of the timeout.
//!
//! - A command has the timeout, counted from the reply before it. A command that takes many steps
//!   continues beyond that while each step is answered within the spare time.
//! - If the first replies to a transaction are held back, its timeout counts from the last of them.
//! - A client that is known to wait longer has `EXTENDED` timeouts for each command.
//! - Once a command has run out of time, the commands pipelined after it do not wait for the same
//!   [`WaitTarget`] again. For other targets they have the spare time.
//! - Once the spare time has run out too, they wait for nothing.

use crate::priority::Priority;
use ctrler_client::config::{GroupId, ShardId};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::clock::{Instant, now};
use world::sync::lock;

/// The timeout of a command, unless a flag sets another. It outlasts a change of leader and a
/// shard's move. With the spare time it is still less than the 5 s after which common clients give
/// up.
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

/// The timeout state that the commands of one connection share.
pub struct Timeouts {
    timeout: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// When the last reply was ready.
    replied: Option<Instant>,
    overdue: Option<OverdueCommands>,
    is_extended: bool,
}

/// Records that commands of a connection have run out of time, so that those pipelined after them
/// fail fast.
struct OverdueCommands {
    since: Instant,
    /// What the commands waited for: at most one target for each command that was under way.
    targets: BTreeSet<WaitTarget>,
    /// A step that had only the spare time has run out of time too.
    spent: bool,
}

/// The deadline of one step of a command.
pub struct StepDeadline {
    until: Instant,
    target: WaitTarget,
    /// The step has only the spare time.
    spare: bool,
    /// The timeouts of the command's connection, which are told if the step runs out of time.
    /// `None` if it has no connection.
    timeouts: Option<Arc<Timeouts>>,
}

impl Timeouts {
    /// Creates the state for a new connection.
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

    /// Records that a reply is ready. The client hears something then, so the timeout of the next
    /// command counts from there.
    pub fn replied(&self, at: Instant) {
        lock(&self.state).replied = Some(at);
    }

    /// Records that all the client's commands are answered. Its next one has the whole timeout
    /// again.
    pub fn caught_up(&self) {
        lock(&self.state).overdue = None;
    }

    /// Returns the deadline for a step of a command that began at `began`. `None` means that the
    /// step must fail without waiting, because earlier commands have used up the time.
    pub fn allow(self: &Arc<Self>, began: Instant, target: WaitTarget) -> Option<StepDeadline> {
        let mut state = lock(&self.state);
        // A connection that many tasks of a client share may never catch up, so the record of
        // overdue commands also expires.
        state
            .overdue
            .take_if(|overdue| overdue.since.elapsed() > self.timeout);
        let (since, spare) = (
            began.max(state.replied.unwrap_or(began)),
            self.timeout / SPARE,
        );
        let whole = self.timeout * if state.is_extended { EXTENDED } else { 1 };
        let (until, spare) = match &state.overdue {
            Some(overdue) if overdue.spent || overdue.targets.contains(&target) => return None,
            Some(_) => (since + spare, true),
            // The command has used nearly all its time, so each further step gets the spare time.
            None if since.elapsed() + spare > whole => (now() + spare, true),
            None => (since + whole, false),
        };
        Some(StepDeadline {
            until,
            target,
            spare,
            timeouts: Some(self.clone()),
        })
    }
}

/// Where the deadlines of one command come from.
#[derive(Clone)]
pub enum CommandTime {
    /// The command belongs to a connection, and shares that connection's time.
    OfConnection {
        /// The timeouts of the connection.
        timeouts: Arc<Timeouts>,
        /// When the command began.
        at: Instant,
        /// The client gets other replies until this moment, so the timeout counts from there.
        kept_waiting: Option<Instant>,
    },
    /// The command belongs to no connection, and each of its steps has this timeout.
    PerStep(Duration),
    /// The command is a call of the Rust client, with this deadline and this priority.
    Until(Instant, Priority),
}

impl CommandTime {
    /// How long the command may wait for other servers.
    pub fn timeout(&self) -> Duration {
        match self {
            CommandTime::OfConnection { timeouts, .. } => timeouts.timeout,
            CommandTime::PerStep(timeout) => *timeout,
            CommandTime::Until(end, _) => end.saturating_duration_since(now()),
        }
    }

    /// Returns the deadline for the command's next step, which waits for `target`. `None` means
    /// that the step must fail without waiting.
    pub fn allow(&self, target: WaitTarget) -> Option<StepDeadline> {
        let until = match self {
            CommandTime::OfConnection {
                timeouts,
                at,
                kept_waiting,
            } => return timeouts.allow(kept_waiting.map_or(*at, |end| end.max(*at)), target),
            CommandTime::PerStep(timeout) => now() + *timeout,
            CommandTime::Until(end, _) => *end,
        };
        Some(StepDeadline {
            until,
            target,
            spare: false,
            timeouts: None,
        })
    }
}

impl StepDeadline {
    /// The time until the deadline.
    pub fn left(&self) -> Duration {
        self.until.saturating_duration_since(now())
    }

    /// The deadline as an instant.
    pub(crate) fn until(&self) -> Instant {
        self.until
    }

    /// Records that the step has waited in vain, so that the connection's later commands fail fast.
    pub fn ran_out(&self) {
        let Some(timeouts) = &self.timeouts else {
            return;
        };
        let mut state = lock(&timeouts.state);
        let overdue = state.overdue.get_or_insert_with(|| OverdueCommands {
            since: now(),
            targets: BTreeSet::new(),
            spent: false,
        });
        overdue.targets.insert(self.target);
        overdue.spent |= self.spare;
    }

    /// Records a step that has ended without a result. It counts as having run out of time if too
    /// little is left for another.
    pub fn failed(&self) {
        if self.left() <= LEAST_TIME {
            self.ran_out();
        }
    }
}
