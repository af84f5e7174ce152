//! What the engine asks of [admission control](world::admission).
//!
//! A shared entry or query asks once for all its commands, a write that goes alone for itself, and
//! a run of jobs before its first attempt. The later steps of a transaction never ask, or two
//! servers could wait for each other.

use crate::failure::Failure;
use kv_thresholds::Threshold;
use kv_wire::api::Op;
use world::account::Account;
use world::admission::{Class, Gate, Refusal, Request, Work};
use world::clock::{Duration, Instant, now};

/// Admitted work should take the timeout divided by this.
pub(crate) const TARGET: u32 = 8;

/// The lowest limit of [`Work::Copies`]. Each of them can take all the work of a log entry.
pub(crate) const LEAST_COPIES: usize = 8;

/// The time before its deadline in which a write is not sent for the first time. Under overload,
/// answers are slow, and it would end in `UNKNOWN`. `timeout` is that of an ordinary command, and
/// `needed` the time that recent writes suggest.
pub(crate) fn margin(
    gate: &Gate,
    account: &Account,
    timeout: Duration,
    needed: Duration,
) -> Duration {
    if gate.is_refusing() {
        needed.clamp(timeout / 4, timeout / 2)
    } else if account.waiting() > 0 || gate.has_waiters() {
        // Less than the spare time of a pipeline, since they may wait for one group that is down.
        timeout / 10
    } else {
        needed.min(timeout / 10)
    }
}

/// The weight of a script that a leader runs in a query. So the lowest limit admits as many of them
/// as of scripts that need locks.
pub(crate) fn script_weight() -> usize {
    (Threshold::AdmittedCommands.get() / Threshold::AdmittedJobs.get()).max(1)
}

/// Whether a write copies or combines stored values.
pub(crate) fn copies(ops: &[Op]) -> bool {
    (ops.iter()).any(|op| matches!(op, Op::Redis(kv_redis::Op::Write(write)) if write.copies()))
}

/// The weight of so many writes with so many bytes. Each KiB weighs as much as a command.
pub(crate) fn write_weight(commands: usize, bytes: usize) -> usize {
    commands + (bytes >> 10)
}

/// The request of so many commands that have time until `deadline`. `timeout` is that of an
/// ordinary command. Half of their time is for waiting, so that they can finish in the rest.
pub(crate) fn request(
    class: Class,
    commands: usize,
    timeout: Duration,
    deadline: Instant,
) -> Request {
    let least = match class.0 {
        Work::Reads | Work::Writes => Threshold::AdmittedCommands.get(),
        Work::Copies => LEAST_COPIES,
        Work::Transactions => Threshold::AdmittedJobs.get(),
        Work::Computations => Threshold::AdmittedJobs.get() / 2,
        Work::Searches => Threshold::AdmittedJobs.get() / 4,
    };
    Request {
        class,
        flow: 0,
        commands,
        weight: commands,
        least,
        target: timeout / TARGET,
        patience: deadline.saturating_duration_since(now()) / 2,
        deadline,
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Failure {
        Failure::unavailable(refusal)
    }
}
