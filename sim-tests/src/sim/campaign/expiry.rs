//! I30 on the healed cluster: a key that nobody asks for is deleted after its deadline.
//!
//! The histories cannot show that. Under faults a key may live for any time beyond its deadline.

use super::machines::Machines;
use crate::campaign::plan::Options;
use crate::history::Call;
use crate::sim::redis::recording::RecordingRedis;
use crate::sim::{RedisPort, crowd};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_client::slot;
use raft::protocol::Role;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Life of the key, ms. An idle leader must advance the log time once per second of it.
const LIFE_MS: u64 = 2500;
/// Limit for the whole check.
const LIMIT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(200);

/// Sets a key of this shard with a deadline, and waits until it has expired, and the shard stores
/// only keys that live. (A write of unknown outcome may still add one meanwhile.)
///
/// # Panics
/// When that does not happen in time, or the log time stood still until then.
pub(super) async fn deletes(
    machines: &Machines,
    options: &Options,
    redis: &mut RecordingRedis,
    shard: ShardId,
) {
    let key = machines.cluster.key_of(shard, 2);
    let entries = timeout(LIMIT, async {
        let before = owner(machines, shard).await;
        while redis
            .perform(&key, Call::PutFor("brief".into(), LIFE_MS))
            .await
            .is_err()
        {
            sleep(POLL).await;
        }
        sleep(Duration::from_millis(LIFE_MS)).await;
        loop {
            sleep(POLL).await;
            let Some(living) = living(machines).await else {
                continue;
            };
            let after = owner(machines, shard).await;
            if !living.iter().any(|it| *it == key) && after.keys <= count(&living, shard, options) {
                return after.applied - before.applied;
            }
        }
    });
    let Ok(entries) = entries.await else {
        panic!("I30: shard {shard}: a key for {LIFE_MS} ms was not set and deleted in {LIMIT:?}");
    };
    // One entry sets the key, and one deletes it. A disk that stalls may leave no time for more.
    assert!(
        entries > 2 || options.stall_ppm > 0,
        "I30: the log time of shard {shard} stood still for {LIFE_MS} ms: after a change of leader \
         its keys would live that much longer"
    );
}

/// Waits until no shard stores a key that has expired, although nobody reads or writes there.
///
/// # Panics
/// When that does not happen in time.
pub(super) async fn reaps(machines: &Machines, options: &Options) {
    let mut left = Vec::from_iter(0..options.shards);
    let reaped = timeout(LIMIT, async {
        while !left.is_empty() {
            sleep(POLL).await;
            let Some(living) = living(machines).await else {
                continue;
            };
            while let Some(&shard) = left.last()
                && owner(machines, shard).await.keys <= count(&living, shard, options)
            {
                left.pop();
            }
        }
    });
    let is_reaped = reaped.await.is_ok();
    assert!(
        is_reaped,
        "I30: shard {:?} keeps expired keys for {LIMIT:?}",
        left.last()
    );
}

fn count(keys: &[Bytes], shard: ShardId, options: &Options) -> u64 {
    let is_here = |key: &&Bytes| slot::shard(key, options.shards) == shard;
    keys.iter().filter(is_here).count() as u64
}

/// The keys of all databases, and the hidden ones that hold scripts. `None`: a shard has not
/// answered.
async fn living(machines: &Machines) -> Option<Vec<Bytes>> {
    let servers = super::health::well(machines);
    let mut scanner = machines.cluster.redis_of(RedisPort::Proxy, &servers);
    let (client, mut all) = (
        machines.cluster.client(),
        Vec::from_iter(scanner.scan(1000).await.ok()?),
    );
    let code = [kv_redis::database::CODE];
    for database in (1..=crowd::LAST_DATABASE).chain(code) {
        let mut pages = client.keys(b"").in_database(database);
        while let Some(page) = pages.next().await.ok()? {
            all.extend(page);
        }
    }
    Some(all)
}

/// What the leader of a shard's group reports.
struct Owner {
    keys: u64,
    applied: u64,
}

/// Waits for a leader that has the shard, and has applied its whole log.
async fn owner(machines: &Machines, shard: ShardId) -> Owner {
    loop {
        for (group, node) in super::health::well(machines) {
            if let Some(page) = machines.cluster.status(group, node).await
                && page.replica.role == Role::Leader
                && page.replica.applied == page.replica.last
                && let Some(held) = page.shards.iter().find(|held| held.shard == shard)
            {
                let (keys, applied) = (held.keys, page.replica.applied);
                return Owner { keys, applied };
            }
        }
        sleep(POLL).await;
    }
}
