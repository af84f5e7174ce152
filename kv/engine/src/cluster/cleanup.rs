//! Runs asynchronous cleanup for destructors: releasing locks, leaving lock queues, and awaiting
//! the outcomes of abandoned requests.
//!
//! A future may be dropped where no task can be spawned: outside of a runtime, or while one shuts
//! down. So a destructor only hands its work to a task that was started before.

use super::Cluster;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use world::Boxed;
use world::sync::spawn;

/// The inbox of the cleanup task. It needs no bound, because each sender has only a few items, and
/// the task spawns each without waiting for it.
pub(super) type Inbox = UnboundedSender<Boxed<'static, ()>>;

/// A [`Cluster`] whose cleanup task is known to have been started.
#[derive(Clone)]
pub(super) struct Cleanup(Cluster);

impl Cleanup {
    /// Starts the cluster's cleanup task, unless it runs already. Call this where tasks can be
    /// spawned.
    pub(super) fn new(cluster: &Cluster) -> Cleanup {
        cluster.inner.cleanups.get_or_init(|| {
            let (inbox, mut receiver) = unbounded_channel();
            spawn(async move {
                while let Some(work) = receiver.recv().await {
                    spawn(work);
                }
            });
            inbox
        });
        Cleanup(cluster.clone())
    }

    pub(super) fn cluster(&self) -> &Cluster {
        &self.0
    }

    /// Runs `work` in the background. After the runtime has ended it is lost, as if the process had
    /// died.
    pub(super) fn run(&self, work: impl Future<Output = ()> + Send + 'static) {
        if let Some(inbox) = self.0.inner.cleanups.get() {
            let _ = inbox.send(Box::pin(work));
        }
    }
}
