//! Watches the free space of this member's disk, and logs when it runs short.

use super::Report;
use crate::replica::shared::Shared;
use std::sync::Arc;
use std::time::Duration;
use world::clock::sleep;

/// How often the free space is measured, besides by the log as it grows.
const INTERVAL: Duration = Duration::from_secs(1);

/// Measures the free space until the task is dropped. The disk may fill up, or be given space,
/// while this replica writes nothing. An error is ignored: the next write will fail too and end the
/// replica.
pub(crate) async fn run(shared: Arc<Shared>) {
    loop {
        if shared.space.ledger.refresh().await.is_ok() {
            note(&shared);
        }
        sleep(INTERVAL).await;
    }
}

/// Logs it if too little is free, or enough again.
fn note(shared: &Shared) {
    let (site, free) = (shared.site, shared.space.free());
    let (path, reserve) = (shared.disk.path(""), shared.options.log.reserve_bytes);
    let path = path.display();
    match shared.space.measured() {
        Report::Nothing => {}
        Report::Short => {
            tracing::warn!(
                group = site.group,
                node = site.node,
                "the disk of {path} runs short: {free} bytes are free, and {reserve} should stay free; \
                 the server continues with a short log, and below {} free bytes it refuses writes that \
                 make the state grow: free some space",
                shared.options.store.reserve_bytes
            );
        }
        Report::Over => tracing::info!(
            group = site.group,
            node = site.node,
            "the disk of {path} has enough space again: {free} bytes are free"
        ),
    }
}
