//! The jobs that wait for a round, and which of them go together.
//!
//! Each [`Lane`] runs one round at a time, with all that waits. So a crowd makes rounds larger, and
//! no line. Only a round that is full begins beside the last, and waits for it by its ticket.

use super::bundle::Bundle;
use super::notes::Notes;
use super::plan::Load;
use super::transact::Transactor;
use crate::failure::Failure;
use crate::shared::PATIENT;
use bytes::Bytes;
use ctrler_client::config::{GroupId, ShardId};
use kv_wire::capacity::MAX_KEYS;
use kv_wire::line::{Queue, Ticket};
use kv_wire::round::{Home, Report};
use kv_wire::slot;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;
use world::Boxed;
use world::clock::{Instant, now, timeout};
use world::random::random_u64;
use world::sync::{lock, spawn};

/// Jobs that wait for each other's rounds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    /// Those of a home.
    Home(Home),
    /// Those that the group of this shard has blocked.
    Aside(ShardId),
    /// Those with this first key that need more than a light run.
    Heavy(Option<Bytes>),
}

/// A lane, and whether its jobs are blocking pops. A round has the time of its most hurried job,
/// which is too little for those.
pub(super) type Track = (Lane, bool);

pub(super) struct Waiting {
    pub(super) bundle: Bundle,
    pub(super) ticket: Ticket,
    pub(super) deadline: Instant,
    pub(super) done: oneshot::Sender<Result<Report, Failure>>,
}

/// The lanes of one server. Each connection, and each request to a home, has one bundle here.
pub(super) struct Rounds {
    pub(super) transactor: Transactor,
    /// A track is here while its task runs.
    tracks: Mutex<BTreeMap<Track, Vec<Waiting>>>,
    /// The keys that jobs which need locks have changed lately.
    pub(super) hot: Notes,
    /// The groups that have been silent to a round, and have not answered since.
    pub(super) silent: Mutex<BTreeSet<Option<GroupId>>>,
}

pub(super) fn late() -> Failure {
    Failure::unavailable("other transactions on its keys took all the time")
}

/// How many of the first fit into one round.
fn fit(all: &[Waiting]) -> usize {
    let mut load = Load::default();
    all.iter()
        .take_while(|one| load.add(one.bundle.open()))
        .count()
}

impl Rounds {
    pub(super) fn new(transactor: Transactor) -> Arc<Rounds> {
        Arc::new(Rounds {
            transactor,
            tracks: Mutex::default(),
            hot: Notes::default(),
            silent: Mutex::default(),
        })
    }

    /// Lets jobs wait for a round. After an error other than an unknown outcome, none is done.
    pub(super) async fn submit(
        self: &Arc<Self>,
        lane: Lane,
        bundle: Bundle,
        ticket: Ticket,
        deadline: Instant,
    ) -> Result<Report, Failure> {
        let ((done, mut report), left) = (
            oneshot::channel(),
            deadline.saturating_duration_since(now()),
        );
        let waiting = Waiting {
            bundle,
            ticket,
            deadline,
            done,
        };
        self.add((lane, left > PATIENT), vec![waiting]);
        let stops = |_| Err(Failure::unknown("the server stops"));
        if let Ok(report) = timeout(left, &mut report).await {
            return report.unwrap_or_else(stops);
        }
        for all in lock(&self.tracks).values_mut() {
            for one in all.extract_if(.., |one| one.deadline <= now()) {
                let _ = one.done.send(Err(late()));
            }
        }
        report.await.unwrap_or_else(stops)
    }

    /// Lets bundles wait, in the order of their tickets.
    pub(super) fn add(self: &Arc<Self>, track: Track, more: Vec<Waiting>) {
        let mut tracks = lock(&self.tracks);
        let begin = |track: &Track| {
            spawn(self.clone().work_off(track.clone()));
            Vec::new()
        };
        let all = tracks.entry(track.clone()).or_insert_with_key(begin);
        for one in more {
            all.insert(all.partition_point(|other| other.ticket <= one.ticket), one);
        }
        // Rounds without locks would only find each other's changes.
        let goes_beside = matches!(
            track.0,
            Lane::Home(Home { locks: true, .. }) | Lane::Heavy(_)
        );
        while let Some(count) = goes_beside
            .then(|| fit(all))
            .filter(|count| *count < all.len())
        {
            world::mark!("jobs: a full round begins beside the last");
            spawn(
                self.clone()
                    .run(track.clone(), all.drain(..count).collect(), random_u64()),
            );
        }
    }

    fn work_off(self: Arc<Self>, track: Track) -> Boxed<'static, ()> {
        Box::pin(async move {
            if let (Lane::Aside(shard), _) = track {
                return self.wait_aside(track, shard).await;
            }
            while let Some(round) = self.with_waiting(&track, |all| all.drain(..fit(all)).collect())
            {
                self.clone().run(track.clone(), round, random_u64()).await;
            }
        })
    }

    /// `None`: nobody waits on the track, and its task must end.
    fn with_waiting<T>(
        &self,
        track: &Track,
        take: impl FnOnce(&mut Vec<Waiting>) -> T,
    ) -> Option<T> {
        let mut tracks = lock(&self.tracks);
        let all = tracks.get_mut(track)?;
        all.retain(|one| !one.done.is_closed());
        if all.is_empty() {
            tracks.remove(track);
            return None;
        }
        Some(take(all))
    }

    /// Keeps one place for all jobs that the group of a shard has blocked, with the oldest of their
    /// tickets. Those whose keys have no lasting lock any more go on as a round, in that place.
    async fn wait_aside(self: Arc<Self>, track: Track, shard: ShardId) {
        let (cluster, mut ticket) = (&self.transactor.cluster, self.transactor.cluster.ticket());
        let shards = cluster.shards().await.unwrap_or(0);
        let wanted = |all: &mut Vec<Waiting>| {
            let (group, mut keys, mut last) =
                (cluster.group_of(shard), BTreeSet::new(), all[0].ticket);
            for one in all.iter() {
                let own = one.bundle.open().flat_map(|plan| plan.known_keys());
                keys.extend(own.filter(|key| cluster.group_of(slot::shard(key, shards)) == group));
                last = one.ticket;
                if keys.len() >= MAX_KEYS / 2 {
                    break;
                }
            }
            (Vec::from_iter(keys), all[0].ticket.time, last)
        };
        while let Some((keys, time, last)) = self.with_waiting(&track, wanted) {
            ticket.time = time;
            let queue = Queue {
                keys,
                ticket,
                is_in_order: false,
                is_patient: true,
            };
            let lasting = match cluster.poll_line(shard, queue).await {
                Ok(Some(standing)) => BTreeSet::from_iter(standing.lasting),
                Err(Failure::Unavailable(_)) => continue,
                // A round finds out what else is wrong.
                Ok(None) | Err(_) => BTreeSet::new(),
            };
            lock(&self.silent).remove(&cluster.group_of(shard));
            let mut load = Load::default();
            let is_free = |one: &mut Waiting| {
                let mut keys = one.bundle.open().flat_map(|plan| plan.known_keys());
                one.ticket <= last
                    && !keys.any(|key| lasting.contains(&key))
                    && load.add(one.bundle.open())
            };
            let free = lock(&self.tracks)
                .get_mut(&track)
                .map(|all| Vec::from_iter(all.extract_if(.., is_free)));
            if let Some(free) = free.filter(|free| !free.is_empty()) {
                let name = std::mem::replace(&mut ticket.name, random_u64());
                self.clone().run(track.clone(), free, name).await;
            }
        }
        cluster.leave_line(shard, ticket).await;
    }
}
