//! Every member weighs the databases that have a limit, so that a new leader knows their sizes. The
//! leader deletes keys of those that are too large, and the others tell it what they have read.
//! Without such a database the task sleeps.

use super::local::Local;
use super::peers;
use super::service::KvService;
use futures_util::future::join_all;
use kv_engine::Cluster;
use kv_machine::KvMachine;
use kv_machine::command::Command;
use kv_machine::inspect::inspect;
use kv_machine::member_shared::MemberShared;
use kv_machine::query::{Chosen, Query};
use kv_redis::database::COUNT;
use kv_wire::feed::{Call, FeedReply, FeedRequest};
use raft::Replica;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::clock::{now, sleep};
use world::codec::encode_versioned;
use world::sync::lock;

/// Time between two checks for keys to evict, after one has found none.
const TICK: Duration = Duration::from_millis(20);
/// Time between two checks for keys to weigh. It is also the time in which the table of uses
/// follows their number.
const WEIGHING: Duration = Duration::from_millis(250);
/// Time between two reports of a follower's reads. A leader also waits this long for each group
/// before it asks for their sizes again.
const TELLING: Duration = Duration::from_millis(100);
/// Most commands of one eviction pass.
const MAX_WIDTH: usize = 8;
/// Time limit for one command.
const PROPOSE: Duration = Duration::from_secs(5);
/// Time limit for one request to another server.
const ANSWER: Duration = Duration::from_secs(1);

/// See [`Chosen::elsewhere`].
type Sizes = Mutex<[Option<u64>; COUNT as usize]>;

/// Runs until the future is dropped.
pub(super) async fn run(service: KvService, controllers: Vec<String>) {
    let (limits, local) = (
        service.shared.limits(),
        Arc::new(Local::new(service.clone())),
    );
    limits.raised().await;
    let client =
        Cluster::new(local.settings(controllers, &Default::default())).with_timeout(ANSWER);
    loop {
        let elsewhere = Sizes::default();
        tokio::select! {
            biased;
            () = keep_sizes(&service, &elsewhere) => limits.raised().await,
            never = survey(&service, &client, &elsewhere) => match never {},
            never = tell_reads(&service) => match never {},
        }
    }
}

/// Ends when no database has a limit.
async fn keep_sizes(service: &KvService, elsewhere: &Sizes) {
    let KvService {
        replica,
        shared,
        headroom,
        ..
    } = service;
    let (mut chosen, mut may_evict) = (Box::<Chosen>::default(), true);
    loop {
        let has_limits = shared.limits().evict() || shared.limits().refuse();
        let is_weighing = inspect(replica, Query::Weigh).await == Some(1u64);
        let weighed = now();
        // What is weighed may be too much already.
        loop {
            let began = now();
            let leads = replica.is_leader() && shared.limits().evict();
            let usage = async {
                match leads {
                    true => inspect(replica, Query::Usage).await,
                    false => None,
                }
            };
            chosen.lacking = headroom.check_quota(usage, may_evict).await;
            chosen.elsewhere = *lock(elsewhere);
            let has_evicted = evict(replica, shared, &mut chosen).await;
            may_evict = has_evicted
                || chosen.lacking == 0
                || is_weighing
                || !chosen.bytes.iter().all(|bytes| *bytes == 0);
            if is_weighing {
                break;
            } else if !has_limits {
                return;
            } else if !has_evicted {
                // Samples in which no key may go take at most a twentieth of the time.
                sleep((20 * began.elapsed()).clamp(TICK, WEIGHING)).await;
            }
            if weighed.elapsed() >= WEIGHING {
                break;
            }
        }
    }
}

/// Asks, while this member leads, what the other groups have of the databases that evict. The last
/// answer stands while one is down.
async fn survey(service: &KvService, client: &Cluster, elsewhere: &Sizes) -> Infallible {
    loop {
        let mut groups = 1;
        for database in
            (0..COUNT).filter(|number| service.shared.limits().of(*number).order().is_some())
        {
            if !service.replica.is_leader() {
                *lock(elsewhere) = Default::default();
                break;
            }
            let Ok(config) = client.config().await else {
                break;
            };
            groups = config.groups.len().max(1) as u32;
            // The client's configuration cannot tell which shards are elsewhere: it is renewed only
            // when a request fails, and none is sent for a shard that seems to be here.
            let own = inspect::<BTreeMap<u32, u64>>(&service.replica, Query::RowBytes);
            let Some(own) = own.await else {
                break;
            };
            let others = (0..config.shards.len() as u32).filter(|shard| !own.contains_key(shard));
            let request = FeedRequest::new(Call::Limit(database), others);
            let size = |reply| match reply {
                FeedReply::Limit(_, bytes) => bytes,
                _ => 0,
            };
            if let Ok(all) = client.ask_feeds(request).await {
                lock(elsewhere)[usize::from(database)] = Some(all.into_iter().map(size).sum());
            }
        }
        sleep(TELLING * groups).await;
    }
}

async fn tell_reads(service: &KvService) -> Infallible {
    let KvService {
        replica,
        shared,
        forwarder,
        ..
    } = service;
    loop {
        sleep(TELLING).await;
        let reads = shared.limits().own_reads.take();
        let leader = replica
            .leader()
            .0
            .filter(|leader| *leader != replica.identity().node);
        if let Some(leader) = leader.filter(|_| !reads.is_empty())
            && let Some(address) = replica.address(leader)
        {
            let (link, used) = (forwarder.link(leader, address), peers::Request::Used(reads));
            let _ = link
                .call(peers::CHANNEL, encode_versioned(&used), ANSWER)
                .await;
        }
    }
}

/// One eviction pass: proposes up to [`MAX_WIDTH`] commands at once. Returns whether they have
/// deleted keys.
async fn evict(
    replica: &Replica<KvMachine>,
    shared: &MemberShared,
    chosen: &mut Box<Chosen>,
) -> bool {
    let (mut commands, before) = (Vec::new(), shared.evicted.get());
    chosen.bytes = Default::default();
    while commands.len() < MAX_WIDTH
        && replica.is_leader()
        && let Some(next) = inspect(replica, Query::Victims(chosen.clone())).await
    {
        *chosen = next;
        match std::mem::take(&mut chosen.victims) {
            victims if victims.is_empty() => break,
            victims => commands.push(Command::Evict(victims).to_bytes()),
        }
    }
    join_all(
        commands
            .into_iter()
            .map(|command| replica.propose_own(command, PROPOSE)),
    )
    .await;
    shared.evicted.get() > before
}
