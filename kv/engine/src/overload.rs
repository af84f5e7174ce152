//! How the engine describes its work to [admission control](world::admission), which delays or
//! refuses work when a server is overloaded.
//!
//! A shared entry or query asks for admission once for all its commands. A write that goes alone
//! asks for itself, and the consecutive jobs of a connection ask together, before their first
//! attempt. The later steps of a transaction never ask, because two servers could then wait for
//! each other.

use crate::failure::Failure;
use kv_thresholds::Threshold;
use kv_wire::api::Op;
use world::account::Account;
use world::admission::{Class, Gate, Refusal, Request, Work};
use world::clock::{Duration, Instant, now};

/// The target latency of admitted work is the command timeout divided by this.
pub(crate) const TARGET: u32 = 8;

/// The lowest admission limit for [`Work::Copies`]: writes such as `COPY` and `BITOP`, whose size
/// says nothing of their work. A single such write can take all the work that a log entry may do.
pub(crate) const LEAST_COPIES: usize = 8;

/// The time that a write must have left to be sent for the first time. Under overload answers are
/// slow, and a write that is sent later would end in `UNKNOWN`. `timeout` is the timeout of an
/// ordinary command, and `needed` is the time that recent writes suggest.
pub(crate) fn margin(
    gate: &Gate,
    account: &Account,
    timeout: Duration,
    needed: Duration,
) -> Duration {
    if gate.is_refusing() {
        needed.clamp(timeout / 4, timeout / 2)
    } else if account.waiting() > 0 || gate.has_waiters() {
        // This stays below the spare time of a pipeline, since the waiters may only be waiting for
        // one group that is down.
        timeout / 10
    } else {
        needed.min(timeout / 10)
    }
}

/// The admission weight of a script that a leader executes in a query. It is chosen so that the
/// lowest limit admits as many of these as of scripts that need locks.
pub(crate) fn script_weight() -> usize {
    (Threshold::AdmittedCommands.get() / Threshold::AdmittedJobs.get()).max(1)
}

/// Whether a write copies or combines stored values.
pub(crate) fn copies(ops: &[Op]) -> bool {
    (ops.iter()).any(|op| matches!(op, Op::Redis(kv_redis::Op::Write(write)) if write.copies()))
}

/// The admission weight of so many writes with so many bytes. Each KiB weighs as much as a command.
pub(crate) fn write_weight(commands: usize, bytes: usize) -> usize {
    commands + (bytes >> 10)
}

/// Builds the admission request for so many commands that must end by `deadline`. `timeout` is the
/// timeout of an ordinary command. They may wait for half of their remaining time, so that they can
/// finish in the rest.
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
        // Flows take turns while they wait. All work is of one flow, unless the caller sets
        // another.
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
