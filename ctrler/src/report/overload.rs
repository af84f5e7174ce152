//! The work that a server has admitted and refused lately, and the memory that it has charged to
//! clients.

use super::last_minute::LastMinute;
use serde::{Deserialize, Serialize};
use world::account::{Account, MEMORY, Use};
use world::admission::{Gate, Work};
use world::clock::Instant;
use world::net::Usage;

/// The state of a server's admission control and of its account of memory. Kinds of work and uses
/// of memory go by their names in metrics, so that a later release can add some.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overload {
    /// The commands of each kind of work that were refused in the last minute, and under
    /// [`MEMORY`] those that found none.
    pub refused: Vec<(String, u64)>,
    /// The commands that wait for admission.
    pub waiting: u64,
    /// The bytes that are charged for each use.
    pub charged: Vec<(String, u64)>,
    /// The bytes that the account can cover.
    pub limit: u64,
    /// For how long every sample has found work that waits for memory, milliseconds.
    pub memory_wait_ms: u64,
    /// The commands of each kind of work that were admitted in the last minute.
    pub admitted: Vec<(String, u64)>,
}

impl Overload {
    /// The refused commands of all kinds.
    pub fn all_refused(&self) -> u64 {
        (self.refused.iter()).fold(0, |sum, (_, count)| sum.saturating_add(*count))
    }

    /// The charged bytes of all uses.
    pub fn all_charged(&self) -> u64 {
        (self.charged.iter()).fold(0, |sum, (_, bytes)| sum.saturating_add(*bytes))
    }
}

const KINDS: usize = Work::ALL.len() + 1;

/// Commands of each kind of work since the start, and then those that have found no memory.
type Totals = [u64; KINDS];

/// Samples a gate and an account, which keep no history.
pub(super) struct Meter {
    gate: Gate,
    account: Account,
    admissions: LastMinute<KINDS>,
    refusals: LastMinute<KINDS>,
    memory_waits_since: Option<Instant>,
}

impl Meter {
    pub(super) fn new(usage: &Usage) -> Meter {
        Meter {
            gate: usage.gate().clone(),
            account: usage.account().clone(),
            admissions: LastMinute::new(),
            refusals: LastMinute::new(),
            memory_waits_since: None,
        }
    }

    pub(super) fn sample(&mut self, now: Instant) {
        self.admissions.push(self.admitted(), now);
        self.refusals.push(self.refused(), now);
        let since = self.memory_waits_since.unwrap_or(now);
        self.memory_waits_since = (self.account.waiting() > 0).then_some(since);
    }

    pub(super) fn read(&self, now: Instant) -> Overload {
        let names = || Work::ALL.iter().map(|(_, name)| *name);
        let admitted = names().zip(self.admissions.lately(self.admitted()));
        let refused = (names().chain([MEMORY])).zip(self.refusals.lately(self.refused()));
        let waiting = Work::ALL.map(|(work, _)| self.gate.counts(work).waiting);
        let charged = Use::ALL.map(|(of, name)| (name.into(), self.account.used_for(of) as u64));
        let waited = now.saturating_duration_since(self.memory_waits_since.unwrap_or(now));
        Overload {
            refused: refused.map(|(name, count)| (name.into(), count)).collect(),
            waiting: waiting.iter().sum(),
            charged: charged.into(),
            limit: self.account.limit() as u64,
            memory_wait_ms: waited.as_millis() as u64,
            admitted: admitted.map(|(name, count)| (name.into(), count)).collect(),
        }
    }

    fn admitted(&self) -> Totals {
        let of = |(work, _): &(Work, _)| self.gate.counts(*work).admitted;
        std::array::from_fn(|place| Work::ALL.get(place).map_or(0, of))
    }

    fn refused(&self) -> Totals {
        std::array::from_fn(|place| match Work::ALL.get(place) {
            Some((work, _)) => self.gate.counts(*work).refused,
            None => self.account.refused(),
        })
    }
}
