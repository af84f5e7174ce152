//! Where new writers of an index wait: for a search that finds no quiet moment, and for the
//! indexer. No result depends on it.

use kv_machine::command::Command;
use kv_machine::searches::Searches;
use kv_search::Definition;
use kv_thresholds::Threshold;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;
use world::clock::{Duration, Instant, now, timeout};
use world::fair_gate::FairGate;
use world::sync::lock;

/// How long a hold lasts at most, and how long a write waits for all holds.
const HOLD: Duration = Duration::from_millis(100);
/// A write waits up to so long for each [`Threshold::DueKeys`] keys that are due.
const BRAKE: Duration = Duration::from_millis(50);
/// The most that this adds up to.
const LONGEST_BRAKE: Duration = Duration::from_millis(500);

/// An index whose new writers wait, and until when.
type Hold = (Arc<Definition>, Instant);

#[derive(Default)]
struct Shared {
    holds: Mutex<Vec<Arc<Hold>>>,
    /// Number of the holds, and of the writes that wait. Every write looks.
    users: AtomicUsize,
    released: Notify,
    /// Writes keep their order, so one that waits holds up those behind it.
    line: FairGate,
}

#[derive(Default)]
pub(in crate::server) struct WriteThrottle(Arc<Shared>);

/// A hold, or a write in the line.
pub(super) struct ThrottleGuard(Arc<Shared>, Option<Arc<Hold>>);

impl Drop for ThrottleGuard {
    fn drop(&mut self) {
        if let Some(own) = &self.1 {
            lock(&self.0.holds).retain(|hold| !Arc::ptr_eq(hold, own));
            self.0.released.notify_waiters();
        }
        self.0.users.fetch_sub(1, SeqCst);
    }
}

impl WriteThrottle {
    fn enter(&self, hold: Option<Arc<Hold>>) -> ThrottleGuard {
        self.0.users.fetch_add(1, SeqCst);
        lock(&self.0.holds).extend(hold.clone());
        ThrottleGuard(self.0.clone(), hold)
    }

    /// Holds the new writers of an index back.
    pub(super) fn hold(&self, definition: Arc<Definition>) -> ThrottleGuard {
        world::mark!("search: it holds writers back");
        self.enter(Some(Arc::new((definition, now() + HOLD))))
    }

    /// Whether a command has to [pass](WriteThrottle::pass).
    pub(in crate::server) fn concerns(&self, searches: &Searches, command: &Command) -> bool {
        (self.0.users.load(SeqCst) > 0 || searches.due() > Threshold::DueKeys.get())
            && matches!(
                command,
                Command::Write { .. } | Command::Execute { .. } | Command::Step { .. }
            )
    }

    /// Lets it through, behind the earlier ones, and in at most `most`. Returns how long that took.
    pub(in crate::server) async fn pass(
        &self,
        searches: &Searches,
        command: &Command,
        most: Duration,
    ) -> Duration {
        let (began, keys, _user) = (now(), command.first_keys(), self.enter(None));
        let left = |wait: Duration| (began + wait.min(most)).saturating_duration_since(now());
        let waiting = async {
            let is_indexed = || keys.iter().any(|key| searches.covers(key));
            while let (progress, due) = (searches.next_progress(), searches.due())
                && due > Threshold::DueKeys.get()
                && is_indexed()
                && let times = (due / Threshold::DueKeys.get()) as u32
                && timeout(left(LONGEST_BRAKE.min(BRAKE * times)), progress)
                    .await
                    .is_ok()
            {
                world::mark!("index: a write waits for the indexer");
            }
            while let released = self.0.released.notified()
                && let Some(end) = self.held_until(&keys)
                && let wait = left(HOLD).min(end.saturating_duration_since(now()))
                && !wait.is_zero()
            {
                world::mark!("search: a write waits for it");
                let _ = timeout(wait, released).await;
            }
        };
        self.0.line.pass(waiting).await;
        began.elapsed()
    }

    fn held_until(&self, keys: &[&bytes::Bytes]) -> Option<Instant> {
        let holds = lock(&self.0.holds);
        let covers = |own: &Definition| keys.iter().any(|key| own.covers(key));
        holds
            .iter()
            .filter(|hold| covers(&hold.0))
            .map(|hold| hold.1)
            .max()
    }
}
