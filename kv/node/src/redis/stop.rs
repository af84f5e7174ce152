//! How the connections of a server end when it stops, or is [cut off](super::cut_off).
//!
//! A client that loses its connection sends again what has no reply: its last command, or its whole
//! pipeline. So the ports accept no more, and each connection is closed when it is quiet, with all
//! that it has taken answered. [`connection`](super::connection) says when that is.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::warn;
use world::clock::timeout;
use world::sync::lock;

/// Time after which a server stops although connections are left. It is less than the 10 s after
/// which container runtimes kill a server by default.
const LIMIT: Duration = Duration::from_secs(8);

/// The server's end: it asks the ports to stop.
pub(crate) struct Stop {
    /// Has no permits. It is closed to ask.
    asked: Arc<Semaphore>,
    /// Has one permit, which all [`Running`] share.
    running: Arc<Semaphore>,
}

/// What a port and each connection hold until they have ended.
#[derive(Clone)]
pub(crate) struct Running {
    asked: Arc<Semaphore>,
    _running: Arc<Option<OwnedSemaphorePermit>>,
}

impl Stop {
    pub(crate) fn new() -> (Stop, Running) {
        let (asked, running) = (Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(1)));
        let held = Running {
            asked: asked.clone(),
            _running: Arc::new(running.clone().try_acquire_owned().ok()),
        };
        (Stop { asked, running }, held)
    }

    /// Asks, and waits until all ports and connections have ended, for at most [`LIMIT`].
    pub(crate) async fn drain(self) {
        self.asked.close();
        if timeout(LIMIT, self.running.acquire()).await.is_err() {
            warn!("connections of Redis clients have not ended within {LIMIT:?}, and are cut off");
        }
    }
}

impl Running {
    /// What makes further ones, as long as the server waits for any.
    pub(super) fn downgrade(&self) -> impl Fn() -> Option<Running> + use<> {
        let (asked, running) = (self.asked.clone(), Arc::downgrade(&self._running));
        move || {
            let (asked, _running) = (asked.clone(), running.upgrade()?);
            Some(Running { asked, _running })
        }
    }

    /// Resolves when the server stops.
    pub(super) async fn stops(&self) {
        let _ = self.asked.acquire().await;
    }
}

/// Asks the connections that are open to end, while the ports accept further ones.
pub(super) struct Dismissal {
    /// Has no permits. It is closed to ask, and replaced.
    asked: Mutex<Arc<Semaphore>>,
    is_cut_off: AtomicBool,
}

impl Dismissal {
    pub(super) fn new() -> Arc<Dismissal> {
        Arc::new(Dismissal {
            asked: Mutex::new(Arc::new(Semaphore::new(0))),
            is_cut_off: AtomicBool::new(false),
        })
    }

    /// Each call with `true` asks.
    pub(super) fn set_cut_off(&self, is: bool) {
        self.is_cut_off.store(is, Relaxed);
        if is {
            std::mem::replace(&mut *lock(&self.asked), Arc::new(Semaphore::new(0))).close();
        }
    }

    pub(super) fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Relaxed)
    }

    /// Resolves when it asks the next time.
    pub(super) async fn next(&self) {
        let asked = lock(&self.asked).clone();
        let _ = asked.acquire().await;
    }
}
