//! Shows a running server to what watches it from the same process, such as its HTTP port.

use crate::access::Guard;
use crate::autopilot::{Desk, Overview};
use raft::{Machine, Replica};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock};
use world::net::Usage;
use world::sync::lock;

/// A server whose replica runs.
pub struct Watched<M: Machine> {
    /// Its replica.
    pub replica: Replica<M>,
    /// Its connections.
    pub usage: Usage,
    /// Its users.
    pub guard: Guard,
    desk: Option<Arc<Desk>>,
}

impl<M: Machine> Watched<M> {
    /// What the autopilot does, if this is the leader of the controllers.
    pub async fn autopilot(&self) -> Option<Overview> {
        self.desk.as_ref()?.overview(0).await.ok()
    }
}

/// The place where a server shows itself. Clones share it.
pub struct Watch<M: Machine> {
    server: Arc<Mutex<Option<Arc<Watched<M>>>>>,
    /// Where the watcher listens.
    port: Arc<OnceLock<SocketAddr>>,
}

impl<M: Machine> Default for Watch<M> {
    fn default() -> Self {
        Watch {
            server: Arc::default(),
            port: Arc::default(),
        }
    }
}

impl<M: Machine> Clone for Watch<M> {
    fn clone(&self) -> Self {
        Watch {
            server: self.server.clone(),
            port: self.port.clone(),
        }
    }
}

impl<M: Machine> Watch<M> {
    /// The server; `None` while it recovers its directory, and after its end.
    pub fn get(&self) -> Option<Arc<Watched<M>>> {
        lock(&self.server).clone()
    }

    /// Where the watcher listens. The server reports that as one of its ports.
    pub fn port(&self) -> &OnceLock<SocketAddr> {
        &self.port
    }

    /// Shows a server until the result is dropped.
    pub fn show(&self, replica: Replica<M>, usage: Usage, guard: Guard) -> impl Drop + use<M> {
        self.show_with(replica, usage, guard, None)
    }

    pub(super) fn show_with(
        &self,
        replica: Replica<M>,
        usage: Usage,
        guard: Guard,
        desk: Option<Arc<Desk>>,
    ) -> impl Drop + use<M> {
        *lock(&self.server) = Some(Arc::new(Watched {
            replica,
            usage,
            guard,
            desk,
        }));
        Shown(self.clone())
    }
}

struct Shown<M: Machine>(Watch<M>);

impl<M: Machine> Drop for Shown<M> {
    fn drop(&mut self) {
        lock(&self.0.server).take();
    }
}
