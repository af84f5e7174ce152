//! Notices a `--join` that names another server. The flag takes the server's own address, unlike
//! the flag of that name in other systems.

use crate::report;
use raft::identity;
use std::sync::Arc;
use std::time::Duration;
use tracing::warn;
use world::clock::sleep;
use world::disk::Disk;
use world::net::{Hello, Limits, Link};

/// Pause between two calls to the address, and the time limit of one.
const ATTEMPT: Duration = Duration::from_secs(1);

/// Runs a server to its end, and says so if another server answers at the address of its `--join`.
/// That is only a warning, because a name may lead to its former server for a while.
pub async fn checking_join(
    join: Option<String>,
    disk: Disk,
    server: impl Future<Output = Result<(), String>>,
) -> Result<(), String> {
    let mut server = Box::pin(server);
    let Some(address) = join else {
        return server.await;
    };
    let mistake = format!(
        "another server answers at --join {address}: this flag takes the address of this server \
         itself. To join a cluster by naming its machines, use `holdfast start --join`"
    );
    let first_answer = async {
        loop {
            sleep(ATTEMPT).await;
            if let Some(is_other) = is_another_server(&address, &disk).await {
                return is_other;
            }
        }
    };
    let ended = tokio::select! {
        biased;
        ended = &mut server => ended,
        is_other = first_answer => {
            if is_other {
                warn!("{mistake}");
            }
            return server.await;
        }
    };
    // If both run on one machine, this server has failed at once, because its port is taken.
    match ended {
        Err(why) if is_another_server(&address, &disk).await == Some(true) => {
            Err(format!("{why}; {mistake}"))
        }
        ended => ended,
    }
}

/// Whether the server at an address has another directory than `disk`. `None`: nobody answers.
async fn is_another_server(address: &str, disk: &Disk) -> Option<bool> {
    let (hello, any) = (Arc::new(Hello::server), Arc::new(|_: &Hello| Ok(())));
    let link = Link::new(address, Limits::default(), hello, any);
    let request = report::Request::Clock.to_bytes();
    link.call(report::CHANNEL, request, ATTEMPT).await.ok()?;
    let theirs = link.peer()?.disk;
    // A server stores its identity before it answers anybody.
    let directory = disk.clone();
    let own = disk.job(move || identity::read(&directory)).await;
    Some(own.ok().is_none_or(|own| own.disk != theirs))
}
