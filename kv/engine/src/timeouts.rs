//! How long commands wait for other servers. Each Redis connection has one [`Timeouts`], and each
//! command a [`CommandTime`], from which the engine gets a [`StepDeadline`] before every wait. A
//! *step* here is any one such wait, also for a read. It need not be a log entry.
//!
//! A client that hears nothing for some seconds sends its command again, and the server cannot tell
//! that from a new command. So each reply of a pipeline should follow the one before it sooner than
//! clients give up. The *spare time* in these rules is an eighth of the timeout.
//!
//! - A command has the timeout, counted from the reply before it. A command that takes many steps
//!   continues beyond that while each step is answered within the spare time.
//! - A connection may hold back a transaction's `QUEUED` replies, and send them one by one so that
//!   its client does not give up. The timeout of the `EXEC` then counts from the last of them.
//! - A client that is known to wait longer has three times the timeout for each command.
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
/// Less time than this is not worth another request. A command with so little left joins no shared
/// entry or query, and is not retried after a request that it shared has timed out.
pub(crate) const LEAST_TIME: Duration = Duration::from_millis(50);
/// The spare time is the timeout divided by this.
const SPARE: u32 = 8;
/// The factor by which [`Timeouts::extend`] multiplies the timeout.
const EXTENDED: u32 = 3;

/// What a command waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaitTarget {
    /// The controllers, until they have sent this process its first configuration.
    Controllers,
    /// A group, on the proxy port. `None`: no group has the shard.
    Group(Option<GroupId>),
    /// Several groups, or groups that are not known in advance.
    AllGroups,
    /// A shard at this server's own replica, which executes the commands of the cluster port.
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
    /// A step that had only the spare time has run out of time too, so later steps fail at once,
    /// whatever their target.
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

    /// Triples the timeout for the rest of the connection's life, for a client that is known to
    /// wait so long.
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
        // A client that multiplexes many tasks on one connection may always have commands under
        // way. It then never catches up, so the record of overdue commands also expires.
        state
            .overdue
            .take_if(|overdue| overdue.since.elapsed() > self.timeout);
        let (since, spare) = (
            began.max(state.replied.unwrap_or(began)),
            self.timeout / SPARE,
        );
        let whole = self.timeout * if state.is_extended { EXTENDED } else { 1 };
        // The new `spare` is a flag: whether the step gets only the spare time.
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
        /// The moment until which held-back `QUEUED` replies keep the client from giving up. The
        /// timeout counts from there.
        kept_waiting: Option<Instant>,
    },
    /// The command belongs to no connection, and each of its steps has this timeout.
    PerStep(Duration),
    /// The command is a call of the Rust client, with this deadline, and this priority in lock
    /// queues.
    Until(Instant, Priority),
}

impl CommandTime {
    /// The command's plain timeout, without any extension, or the time left for a call of the Rust
    /// client. Shorter waits are fractions of it. Deadlines come from [`CommandTime::allow`].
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
