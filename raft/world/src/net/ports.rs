//! Accepts the connections of all ports of a server, within limits that the ports share.

use super::Limits;
use super::budget::Budget;
use super::listener::Listener;
use super::pressure::{Limited, Pressure};
use super::slots::{Admission, OpenConnections, Slot, Slots};
use super::socket::{Socket, prepare};
use crate::account::Account;
use crate::admission::Gate;
use crate::clock::{Duration, Instant, now, sleep};
use crate::log_backoff::LogBackoff;
use crate::sync::lock;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::task::{AbortHandle, yield_now};
use tracing::warn;

/// Pause after a failed accept, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Shortest time between two warnings of a server: garbage on the port must not fill a disk with
/// logs.
const WARN_EVERY: Duration = Duration::from_secs(1);

/// Distinct refusals that are remembered, so that each is logged at growing intervals.
const REFUSALS: usize = 64;

/// What all ports of a server share: the limits of its connections and of their memory.
pub(super) struct Ports {
    pub(super) limits: Limits,
    pub(super) budget: Budget,
    pub(super) account: Account,
    pub(super) gate: Gate,
    pub(super) pressure: Pressure,
    pub(super) slots: Slots,
    /// Connections accepted so far.
    pub(super) accepted: AtomicU64,
    warnings: Mutex<Warnings>,
}

impl Ports {
    pub(super) fn new(limits: Limits) -> Ports {
        let pressure = Pressure::default();
        Ports {
            budget: Budget::new(&limits, pressure.clone()),
            account: Account::with_watermark(limits.account, limits.watermark),
            gate: Gate::default(),
            pressure,
            limits,
            slots: Slots::default(),
            accepted: AtomicU64::new(0),
            warnings: Mutex::default(),
        }
    }

    /// The connections of all ports. Dropping this closes them.
    pub(super) fn open_connections(&self) -> OpenConnections {
        OpenConnections(self.slots.clone())
    }

    /// Accepts connections and starts a task for each that gets a slot, until the future is
    /// dropped.
    pub(super) async fn accept(
        &self,
        listener: &Listener,
        start: impl Fn(Socket, SocketAddr, Slot) -> AbortHandle,
    ) {
        let next = || async {
            loop {
                let (stream, peer) = listener.accept().await?;
                // It fails when the peer has reset the connection already.
                if let Ok(stream) = prepare(stream) {
                    return Ok((stream, peer));
                }
            }
        };
        self.admit(next, listener.local_addr(), start).await;
    }

    /// The same for the connections that `next` accepts.
    pub(super) async fn admit<S, F: Future<Output = io::Result<(S, SocketAddr)>>>(
        &self,
        next: impl Fn() -> F,
        addr: SocketAddr,
        start: impl Fn(S, SocketAddr, Slot) -> AbortHandle,
    ) {
        loop {
            let (stream, peer) = match next().await {
                Ok(accepted) => accepted,
                Err(e) => {
                    self.warn(|| format!("{addr}: cannot accept a connection: {e}"));
                    sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let number = self.accepted.fetch_add(1, Ordering::Relaxed);
            let start = |slot| start(stream, peer, slot);
            match self.slots.take(number, &self.limits, start) {
                Admission::Free => {}
                Admission::Evicted => {
                    self.warn(|| format!("{peer}: replaces a connection that sent no hello"));
                    // The evicted task must run once more to close its socket.
                    yield_now().await;
                }
                Admission::Full => self.pressure.note(Limited::Rejected),
            }
        }
    }
}

/// Limits how often a server logs warnings.
#[derive(Default)]
struct Warnings {
    /// When the last warning was logged.
    last: Option<Instant>,
    /// Warnings since then that were not logged.
    suppressed: u64,
    /// Refused peers and the reasons.
    refused: BTreeMap<(IpAddr, String), LogBackoff>,
}

impl Ports {
    /// Logs a refusal at growing intervals: a refused peer comes back every second.
    pub(super) fn refused(&self, addr: SocketAddr, reason: String) {
        let due = {
            let mut warnings = lock(&self.warnings);
            let key = (addr.ip(), reason.clone());
            if warnings.refused.len() >= REFUSALS && !warnings.refused.contains_key(&key) {
                warnings.refused.clear();
            }
            warnings.refused.entry(key).or_default().is_due(now())
        };
        if due {
            self.warn(|| format!("{addr}: refused: {reason}"));
        }
    }

    /// Logs a warning, unless another was logged less than [`WARN_EVERY`] ago.
    pub(super) fn warn(&self, text: impl FnOnce() -> String) {
        let mut warnings = lock(&self.warnings);
        let at = now();
        if warnings
            .last
            .is_some_and(|last| at.duration_since(last) < WARN_EVERY)
        {
            warnings.suppressed += 1;
            return;
        }
        warnings.last = Some(at);
        match std::mem::take(&mut warnings.suppressed) {
            0 => warn!("{}", text()),
            n => warn!("{} ({n} earlier warnings were not logged)", text()),
        }
    }
}
