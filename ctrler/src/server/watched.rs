//! Shows a running server to what watches it from the same process, such as its HTTP port.

use raft::{Machine, Replica};
use std::sync::{Arc, Mutex};
use world::net::Usage;
use world::sync::lock;

/// A server whose replica runs.
pub struct Watched<M: Machine> {
    /// Its replica.
    pub replica: Replica<M>,
    /// Its connections.
    pub usage: Usage,
}

/// The place where a server shows itself. Clones share it.
pub struct Watch<M: Machine>(Arc<Mutex<Option<Arc<Watched<M>>>>>);

impl<M: Machine> Default for Watch<M> {
    fn default() -> Self {
        Watch(Arc::default())
    }
}

impl<M: Machine> Clone for Watch<M> {
    fn clone(&self) -> Self {
        Watch(self.0.clone())
    }
}

impl<M: Machine> Watch<M> {
    /// The server; `None` while it recovers its directory, and after its end.
    pub fn get(&self) -> Option<Arc<Watched<M>>> {
        lock(&self.0).clone()
    }

    /// Shows a server until the result is dropped.
    pub fn show(&self, replica: Replica<M>, usage: Usage) -> impl Drop + use<M> {
        *lock(&self.0) = Some(Arc::new(Watched { replica, usage }));
        Shown(self.clone())
    }
}

struct Shown<M: Machine>(Watch<M>);

impl<M: Machine> Drop for Shown<M> {
    fn drop(&mut self) {
        lock(&self.0.0).take();
    }
}
