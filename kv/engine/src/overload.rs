//! What the engine asks of [admission control](world::admission).
//!
//! A shared entry or query asks once for all its commands, and a run of jobs before its first
//! attempt. The later steps of a transaction never ask, or two servers could wait for each other.

use crate::failure::Failure;
use kv_thresholds::Threshold;
use world::account::Account;
use world::admission::{Class, Gate, Refusal, Request, Work};
use world::clock::{Duration, Instant, now};

/// Admitted work should take the timeout divided by this.
pub(crate) const TARGET: u32 = 8;

/// The margin of a write is the timeout divided by this. It is less than a pipeline's spare time.
pub(crate) const MARGIN: u32 = 10;

/// Whether any work waits for admission or for memory.
pub(crate) fn has_waiters(gate: &Gate, account: &Account) -> bool {
    account.waiting() > 0 || (Work::ALL.iter()).any(|(work, _)| gate.counts(*work).waiting > 0)
}

/// The weight of a script that a leader runs in a query. So the lowest limit admits as many of them
/// as of scripts that need locks.
pub(crate) fn script_weight() -> usize {
    (Threshold::AdmittedCommands.get() / Threshold::AdmittedJobs.get()).max(1)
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
