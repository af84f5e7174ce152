//! Answers calls on the channel of reports, and takes the samples.

use super::history::{History, PERIOD};
use super::overload::Meter;
use super::round_trips::RoundTrips;
use super::storage::StorageMeter;
use super::{Activity, Arriving, Backups, OldLock, Report, Request, Response, Sight, Tls};
use bytes::Bytes;
use ctrler_client::leases::Leases;
use raft::{Machine, Replica};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::clock::{Instant, now, sleep_until, unix_ms};
use world::net::credentials::installed_tls;
use world::net::tls::Mode;
use world::net::{Hello, Usage};
use world::sync::lock;

/// Makes the reports of one server.
pub struct Reporter<M: Machine> {
    replica: Replica<M>,
    started: Instant,
    exposed: Vec<String>,
    history: Mutex<History>,
    meter: Mutex<Meter>,
    storage: Mutex<StorageMeter>,
    round_trips: RoundTrips,
    leases: Mutex<Leases>,
}

impl<M: Machine> Reporter<M> {
    /// The reporter of the server that runs `replica` and listens on these addresses.
    pub fn new(
        replica: Replica<M>,
        usage: &Usage,
        listening: impl IntoIterator<Item = SocketAddr>,
    ) -> Self {
        let is_exposed = |address: &SocketAddr| !address.ip().to_canonical().is_loopback();
        let exposed = listening.into_iter().filter(is_exposed);
        Reporter {
            replica,
            started: now(),
            exposed: exposed.map(|address| address.to_string()).collect(),
            history: Mutex::default(),
            meter: Mutex::new(Meter::new(usage)),
            storage: Mutex::new(StorageMeter::new()),
            round_trips: RoundTrips::default(),
            leases: Mutex::default(),
        }
    }

    /// The setting for leases that the replica acts on.
    pub(crate) fn leases(&self) -> Leases {
        *lock(&self.leases)
    }

    /// Gives the replica a setting for leases. It is reported only once it is in force.
    pub(crate) fn set_leases(&self, new: Leases) {
        self.replica.set_leases(new.is_on);
        *lock(&self.leases) = new;
    }

    /// Takes a sample at the end of each [`PERIOD`].
    pub async fn sample(&self) -> Infallible {
        let period = PERIOD.as_millis() as i64;
        loop {
            // A timer that fires a little early by the time of day must not end a second sample.
            let slack = period / 10;
            let left = period - (unix_ms() + slack).rem_euclid(period) + slack;
            // Nor does a timer that is late move the sample into the next period.
            let end = now() + Duration::from_millis(left as u64);
            sleep_until(end).await;
            let totals = Activity::of(self.replica.measures());
            lock(&self.history).push(totals, end);
            lock(&self.meter).sample(end);
            lock(&self.storage).sample(self.replica.measures(), end);
        }
    }

    /// Answers a call. `shards` is what a member knows from its state. It is awaited only for a
    /// report.
    pub async fn answer(
        &self,
        body: &[u8],
        shards: impl Future<Output = (Option<Backups>, Vec<Arriving>, Option<OldLock>)>,
    ) -> Bytes {
        let response = match Request::from_bytes(body) {
            Some(Request::Clock) => Response::Clock(unix_ms()),
            Some(Request::Report {
                round_trips,
                history_ms,
            }) => {
                let history = Duration::from_millis(history_ms.into());
                let (backups, arrivals, lock) = shards.await;
                let report = self.report(round_trips, history).await;
                Response::Report(Box::new(Report {
                    backups,
                    arrivals,
                    lock,
                    ..report
                }))
            }
            Some(Request::Quota) => Response::Quota(None),
            Some(Request::Archive) => Response::Archive(None),
            Some(Request::Sight) => Response::Sight(Box::new(Sight::of(&self.replica))),
            Some(Request::Overload) => Response::Overload(lock(&self.meter).read(now())),
            Some(Request::Storage) => {
                Response::Storage(lock(&self.storage).read(self.replica.measures()))
            }
            Some(Request::Transfers) => Response::Transfers(self.replica.transfers()),
            Some(Request::Removal) => Response::Removal(self.replica.successors().is_some()),
            Some(Request::Leases) => Response::Leases(self.leases()),
            Some(Request::IsShort) => Response::IsShort(self.replica.status().disk_short),
            Some(Request::Health) => Response::Health(Box::new(self.replica.health())),
            Some(
                Request::Hottest | Request::Largest(..) | Request::Families | Request::Indexes,
            )
            | None => Response::Unknown,
        };
        response.to_bytes()
    }

    async fn report(&self, measures: bool, age: Duration) -> Report {
        let round_trips = match measures {
            true => self.round_trips().await,
            false => Vec::new(),
        };
        let (machine, memory) = (world::machine::id(), world::memory::resident());
        let history = lock(&self.history);
        Report {
            unix_ms: unix_ms(),
            uptime_ms: now().saturating_duration_since(self.started).as_millis() as u64,
            machine,
            memory,
            exposed: self.exposed.clone(),
            tls: tls(),
            syncs: history.syncs(),
            round_trips,
            samples: history.within(age, now()),
            ..Report::default()
        }
    }

    async fn round_trips(&self) -> Vec<(u64, Result<u64, String>)> {
        let known = self.replica.members();
        let others = known.members.into_iter().filter(|m| m.node != known.node);
        let others = others.filter_map(|m| Some((m.node, m.address?)));
        let cluster = self.replica.identity().cluster;
        let hello = move || Hello {
            cluster,
            ..Hello::server()
        };
        self.round_trips.to(others.collect(), Arc::new(hello)).await
    }
}

fn tls() -> Option<Tls> {
    let tls = installed_tls()?;
    Some(Tls {
        required: tls.mode() != Mode::Prefer,
        certificate_ends: tls.chain_ends()?.saturating_mul(1000),
        authority_ends: tls.authority_ends().saturating_mul(1000),
    })
}
