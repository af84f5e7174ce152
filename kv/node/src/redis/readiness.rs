//! Whether a write would succeed, which `PING` waits for: scripts and health checks take its reply
//! for that promise.
//!
//! The condition has to hold only once in a server's life. So `PING` then depends on no other
//! server, and does not make a load balancer drop all servers during an election.

use super::command_context::CommandContext;
use crate::server::service::KvService;
use ctrler::joined::{JoinedGroups, NO_CONTROLLER};
use ctrler_client::Client;
use ctrler_client::level::LOWEST_SERVED;
use kv_redis::Reply;
use std::convert::Infallible;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use world::clock::sleep;
use world::sync::lock;

/// Pause between two checks of a `PING` that waits.
const POLL: Duration = Duration::from_millis(20);
/// Pause between two questions to other servers.
const PAUSE: Duration = Duration::from_millis(250);
/// Time limit for one answer of theirs.
const ANSWER: Duration = Duration::from_secs(1);

/// Whether this server has been able to serve a write since its start.
pub(super) struct Readiness {
    service: KvService,
    has_held: AtomicBool,
    /// Why no other group served when they were last asked.
    obstacle: Mutex<String>,
}

impl Readiness {
    pub(super) fn new(service: KvService) -> Readiness {
        Readiness {
            service,
            has_held: AtomicBool::new(false),
            obstacle: Mutex::new(NO_CONTROLLER.to_owned()),
        }
    }

    /// Whether a write would succeed, or would have earlier. It asks no other server.
    pub(super) fn holds(&self) -> bool {
        if !self.has_held.load(Relaxed) && self.own_group_serves() {
            self.has_held.store(true, Relaxed);
        }
        self.has_held.load(Relaxed)
    }

    /// Whether this member's group has joined and has a leader. That takes no controller.
    fn own_group_serves(&self) -> bool {
        let (replica, shared) = (&self.service.replica, &self.service.shared);
        // A new leader takes writes only when it has applied the entries of earlier terms.
        let is_led = match replica.is_elected() {
            true => replica.is_leader(),
            false => replica.leader().0.is_some(),
        };
        let has_joined = shared.shards() > 0 && shared.level() >= LOWEST_SERVED;
        is_led && has_joined && !replica.is_catching_up()
    }

    /// Asks other groups until this server is ready. Its ports lead to them while its own group
    /// serves nothing.
    pub(super) async fn follow(&self, ctrlers: Client) -> Infallible {
        let groups = JoinedGroups::new(ctrlers);
        loop {
            sleep(PAUSE).await;
            if self.holds() {
                break;
            }
            groups.refresh(ANSWER).await;
            let served = groups.check_served(ANSWER).await;
            match served {
                Ok(()) => self.has_held.store(true, Relaxed),
                Err(obstacle) => *lock(&self.obstacle) = obstacle,
            }
        }
        // Closes the connections to those groups.
        drop(groups);
        std::future::pending().await
    }

    /// Waits for readiness within a command's time. The error is `LOADING`, which Redis answers
    /// while it starts, and after which its clients try again.
    pub(super) async fn wait(&self, context: &CommandContext) -> Result<(), Reply> {
        let ready = async {
            while !self.holds() {
                sleep(POLL).await;
            }
        };
        context.in_time(ready).await.map_err(|_| {
            let obstacle = lock(&self.obstacle);
            Reply::Error(format!("LOADING a write would fail, because {obstacle}"))
        })
    }
}
