//! I14 for keys, on the healed cluster: what is deleted leaves the disks, although a key with a
//! time to live keeps their group busy.

use super::machines::Machines;
use crate::sim::nodes::Key;
use kv_client::PutOptions;
use std::time::Duration;
use tokio::time::sleep;
use world::random::random_u64;

/// The keys that are deleted. Small limits flush and merge so many.
const JUNK_KEYS: usize = 12;
/// The bytes of each key that is deleted.
const JUNK_BYTES: usize = 32 << 10;
/// Limit for it. A group rests after 10 s.
const LIMIT: Duration = Duration::from_secs(30);

/// # Panics
/// When half of what was deleted is not free in time.
pub(super) async fn frees(machines: &Machines) {
    let cluster = &machines.cluster;
    let (client, failed) = (cluster.client(), "I17: a write fails in the healed cluster");
    let hour = PutOptions::new().ttl(Duration::from_secs(3600));
    let (limited, junk) = (cluster.key_of(0, 3), || {
        (4..4 + JUNK_KEYS).map(|n| cluster.key_of(0, n))
    });
    client.put_with(&limited, b"", hour).await.expect(failed);
    for key in junk() {
        let noise = Vec::from_iter((0..JUNK_BYTES / 8).flat_map(|_| random_u64().to_le_bytes()));
        client.put(&key, &noise).await.expect(failed);
    }
    sleep(Duration::from_secs(1)).await;
    let owner = cluster.config().await.shards[0].expect("I17: a shard has an owner");
    let mut members = cluster.group(owner);
    members.retain(|key| machines.serves(*key) && !machines.lost().contains(key));
    let runs = |key: &Key| -> u64 {
        let files = cluster.nodes.disk(*key).files().into_iter();
        files
            .filter(|(name, _)| name.ends_with(".run"))
            .map(|(_, bytes)| bytes)
            .sum()
    };
    let most = members.iter().map(runs).max().unwrap_or(0);
    let deletes = junk().map(|key| kv_client::Op::Delete { key: key.into() });
    client.batch(deletes.collect()).await.expect(failed);
    let (goal, since) = (
        most.saturating_sub((JUNK_KEYS * JUNK_BYTES / 2) as u64),
        world::clock::now(),
    );
    while let Some(full) = members.iter().find(|key| runs(key) > goal) {
        let (name, left) = (cluster.nodes.name(*full), runs(full));
        assert!(
            since.elapsed() < LIMIT,
            "I14: {name} keeps {left} of {most} bytes, {LIMIT:?} after {JUNK_KEYS} × {JUNK_BYTES} were deleted"
        );
        sleep(Duration::from_millis(500)).await;
    }
}
