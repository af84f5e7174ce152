//! Runs what has to follow when the owner of locks or of places in lock queues is dropped.
//!
//! A future may be dropped where no task can be spawned: outside of a runtime, or while one ends.
//! So a destructor only hands its work to a task that was started before.

use super::Cluster;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use world::Boxed;
use world::sync::spawn;

/// The inbox of that task. Each owner sends at most a few items, and the task never waits.
pub(super) type Inbox = UnboundedSender<Boxed<'static, ()>>;

/// A cluster whose task for cleanups runs.
#[derive(Clone)]
pub(super) struct Cleanup(Cluster);

impl Cleanup {
    pub(super) fn new(cluster: &Cluster) -> Cleanup {
        cluster.inner.cleanups.get_or_init(|| {
            let (inbox, mut all) = unbounded_channel();
            spawn(async move {
                while let Some(work) = all.recv().await {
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

    /// Lets work run by itself. After the end of the runtime it is lost, as that of a dead process.
    pub(super) fn run(&self, work: impl Future<Output = ()> + Send + 'static) {
        if let Some(inbox) = self.0.inner.cleanups.get() {
            let _ = inbox.send(Box::pin(work));
        }
    }
}
