//! A server that waits for a group.
//!
//! Its directory has an identity without one. When the autopilot gives it a group, that is synced
//! first. The server then runs as with `--join`, or as the only member of a new group.

use super::{CHANNEL, Request};
use crate::report::{self, Health, Sight};
use bytes::Bytes;
use ctrler_client::config::GroupId;
use ctrler_client::{Client, api};
use raft::identity::{self, Identity, SPARE};
use raft::replica::{Fatal, Options};
use serde::{Deserialize, Serialize};
use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tracing::{info, warn};
use world::Boxed;
use world::clock::{now, sleep};
use world::codec::encode;
use world::disk::{DirLock, Disk};
use world::log_backoff::LogBackoff;
use world::net::{BoxFuture, Hello, Server, Service};
use world::sync::lock;

/// The time between two questions to the controllers.
const POLL: Duration = Duration::from_secs(1);
/// Time limit of one.
const DEADLINE: Duration = Duration::from_secs(3);

/// The answer to [`Request::Offer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Assignment {
    Wait,
    /// It waits for its admission to this group.
    Member(GroupId),
    /// It begins this group.
    Founder(GroupId),
    /// It was given up before it heard of its group. No disk is assigned twice.
    Spent,
}

/// A server that may be a spare.
pub struct Spare<'a> {
    /// Where it listens.
    pub listen: &'a str,
    /// The addresses of the controllers.
    pub ctrlers: &'a [String],
    /// It runs their program.
    pub is_controller: bool,
    /// Its directory.
    pub disk: &'a Disk,
}

/// The directory of a spare that has no group yet. It is locked until this is dropped.
pub struct Unassigned {
    own: Identity,
    address: String,
    waiting: Arc<Waiting>,
    _lock: DirLock,
}

impl Unassigned {
    /// What answers on the spare's own port.
    pub fn service(&self) -> Arc<dyn Service> {
        self.waiting.clone()
    }

    /// The addresses of the controllers when they last answered, unless the flags name them all.
    pub fn controllers(&self) -> &[String] {
        &self.own.later.controllers
    }
}

/// Puts the group and the number of a directory into the options of its replica.
fn assign(options: &mut Options, own: &Identity, address: String) {
    (options.group, options.node) = (own.group, own.id());
    options.peers = [(own.id(), address)].into();
}

impl<'a> Spare<'a> {
    /// If the options have the group [`SPARE`], waits until the directory has a real one, and puts
    /// that into them. A server that has more to do meanwhile takes these steps itself.
    pub fn wait(self, options: &'a mut Options) -> Boxed<'a, Result<(), Fatal>> {
        Box::pin(async move {
            if !self.must_wait(options).await {
                return Ok(());
            }
            let server = Server::bind(self.listen, options.limits.clone()).await;
            let server = server.map_err(|error| Fatal::Other(error.to_string()))?;
            let unassigned = self.open(options, &server).await?;
            let serving = server.serve(unassigned.service());
            tokio::select! {
                biased;
                assigned = self.offer(&unassigned, options) => assigned,
                () = serving => Err(Fatal::Other("the port was closed".into())),
            }
        })
    }

    /// Whether both the options and the directory are those of a spare without a group. If the
    /// directory has got one, puts that into the options.
    pub async fn must_wait(&self, options: &mut Options) -> bool {
        let own = options.peers.get(&0).filter(|_| options.group == SPARE);
        let Some(address) = own.cloned() else {
            return false;
        };
        let disk = self.disk.clone();
        match self.disk.job(move || identity::read(&disk)).await {
            Ok(own) if own.group != SPARE => assign(options, &own, address),
            _ => return true,
        }
        false
    }

    /// Opens the directory of a spare that [must wait](Spare::must_wait), and has bound its ports.
    pub async fn open(&self, options: &Options, server: &Server) -> Result<Unassigned, Fatal> {
        let address = options.peers.get(&0).cloned().unwrap_or_default();
        let disk = self.disk.clone();
        let opened = self.disk.job(move || identity::open(&disk, SPARE, 0));
        let (own, _lock) = opened.await?;
        info!(listen = %server.local_addr(), "spare started");
        let sight = Sight::of_spare(options, None, own.disk, &address, self.is_controller);
        let waiting = Arc::new(Waiting(Mutex::new(sight)));
        self.measure(options, &waiting).await;
        Ok(Unassigned {
            own,
            address,
            waiting,
            _lock,
        })
    }

    /// Offers the spare to the controllers until they give it a group, which it puts into the
    /// directory and then into the options.
    pub async fn offer(&self, spare: &Unassigned, options: &mut Options) -> Result<(), Fatal> {
        let own = self.ask(spare.own.clone(), options, &spare.waiting).await?;
        assign(options, &own, spare.address.clone());
        Ok(())
    }

    /// An operator may enlarge its disk, and other programs may fill it. One that fails fits no
    /// group.
    async fn measure(&self, options: &Options, waiting: &Waiting) {
        let disk = self.disk.clone();
        let usage = self.disk.job(move || disk.usage()).await;
        let (mut sight, mut health) = (lock(&waiting.0), Health::default());
        match usage {
            Ok(usage) => {
                sight.server.capacity = usage.size.unwrap_or(u64::MAX);
                health.room = usage.free.saturating_sub(options.store.reserve_bytes);
            }
            Err(_) => sight.server.capacity = 0,
        }
        sight.health = Some(health);
    }

    async fn ask(
        &self,
        mut own: Identity,
        options: &Options,
        waiting: &Waiting,
    ) -> Result<Identity, Fatal> {
        let given = [self.ctrlers, &own.later.controllers].concat();
        let ctrlers = Client::new(given, Arc::new(Hello::server));
        let mut warnings = LogBackoff::default();
        while own.group == SPARE {
            crate::access::secret::fetch(&ctrlers, self.disk).await;
            sleep(POLL).await;
            self.measure(options, waiting).await;
            let server = lock(&waiting.0).server.clone();
            let request = Request::Offer(server, self.is_controller);
            let answer = ctrlers.call_leader(CHANNEL, &request, false, DEADLINE);
            let answer = answer.await;
            // All that the flags name may be gone by its next start, or when it begins a group.
            let found = ctrlers.controllers();
            let has_news =
                found != own.later.controllers && found.iter().any(|at| !self.ctrlers.contains(at));
            if has_news && answer.is_ok() {
                own.later.controllers = found;
            }
            match answer {
                Ok(Assignment::Wait) if has_news => {}
                Ok(Assignment::Wait) => continue,
                Ok(Assignment::Member(group)) => own.group = group,
                Ok(Assignment::Founder(group)) => (own.group, own.node) = (group, 1),
                // The directory has never been more than empty.
                Ok(Assignment::Spent) => own.disk = world::random::random_u128(),
                Err(error) => {
                    if warnings.is_due(now()) {
                        warn!(%error, "the controllers do not know of this spare");
                    }
                    continue;
                }
            }
            let (disk, new) = (self.disk.clone(), own.clone());
            self.disk.job(move || identity::save(&disk, &new)).await?;
            lock(&waiting.0).server.disk = own.disk;
        }
        info!(group = own.group, "this spare has got a group");
        Ok(own)
    }
}

/// The port of a spare. It has no data, and knows no users.
struct Waiting(Mutex<Sight>);

impl Service for Waiting {
    fn welcome(&self, _: &Hello) -> Result<Hello, String> {
        Ok(Hello::server())
    }

    fn mail(&self, _: &Hello, _: u8, _: Bytes) {}

    fn call(&self, _: &Hello, channel: u8, _: Duration, body: Bytes) -> BoxFuture<Bytes> {
        Box::pin(ready(match (channel, report::Request::from_bytes(&body)) {
            (report::CHANNEL, Some(report::Request::Sight)) => {
                report::Response::Sight(Box::new(lock(&self.0).clone())).to_bytes()
            }
            (report::CHANNEL, Some(report::Request::Health)) => {
                let health = lock(&self.0).health.clone().unwrap_or_default();
                report::Response::Health(Box::new(health)).to_bytes()
            }
            (report::CHANNEL, Some(report::Request::Removal)) => {
                report::Response::Removal(false).to_bytes()
            }
            // Controllers and members have the same bytes for it.
            _ => encode(&api::Response::Malformed("a spare without a group".into())),
        }))
    }
}
