//! The challenges of MIT 6.5840: moved shards are deleted, and a reconfiguration that cannot finish
//! does not stop the shards that it need not stop.

use ctrler_client::config::{GroupId, ShardId};
use kv_client::api::ShardState;
use kv_client::{Client, ReadError};
use sim_tests::sim::faults::{between, reliable, unreliable_between_groups};
use sim_tests::sim::kv_cluster::small;
use sim_tests::sim::nodes::eventually;
use sim_tests::sim::{KvCluster, KvOptions, Load, Mix};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Limit for the bytes of moved shards to leave the disks of idle groups.
const GONE: Duration = Duration::from_secs(60);

/// The bytes of keys and values that a member reports, and the shards that they are in.
async fn held(cluster: &KvCluster, group: GroupId, node: u64) -> (u64, Vec<ShardId>) {
    let page = cluster.status(group, node).await.expect("answers");
    let bytes = page.shards.iter().map(|s| s.bytes).sum();
    (bytes, page.shards.iter().map(|s| s.shard).collect())
}

/// After moves there is one copy per replica of the owner. The old owners delete their rows, and
/// then their idle disks shrink. (The newest segments of the log stay.)
#[simulated::test]
async fn challenge_1_delete() {
    const KEYS: u64 = 40;
    const VALUE: usize = 64 << 10;
    const EMPTY: u64 = 500 << 10;
    let options = KvOptions {
        groups: 3,
        adjust: Arc::new(|options| {
            small(options);
            options.store.compress = false;
        }),
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1]).await;
    let c = cluster.clone();
    let key = |n| format!("key-{n}").into_bytes();
    cluster
        .nodes
        .run(async move {
            let client = c.client();
            let mut all = 0;
            for n in 0..KEYS {
                let value = [format!("value-{n}-").into_bytes(), vec![b'#'; VALUE]].concat();
                all += (key(n).len() + value.len()) as u64;
                client.put(&key(n), &value).await.expect("put");
            }

            // Everything moves from group 1 to groups 2 and 3.
            c.join(&[2, 3]).await;
            c.settled().await;
            let num = c.leave(&[1]).await;
            c.left(1, num).await;
            one_copy(&c, &[2, 3], all, EMPTY).await;

            // And back to group 1.
            c.join(&[1]).await;
            let num = c.leave(&[2, 3]).await;
            c.left(2, num).await;
            c.left(3, num).await;
            c.settled().await;
            one_copy(&c, &[1], all, EMPTY).await;

            for n in 0..KEYS {
                let value = client.get(&key(n)).await.expect("get").expect("present");
                assert_eq!(value.len(), format!("value-{n}-").len() + VALUE);
            }
        })
        .await;
    cluster.nodes.finish().await;
}

/// The owners hold `all` bytes per replica, the other groups nothing, and the disks shrink to
/// match.
async fn one_copy(cluster: &KvCluster, owners: &[GroupId], all: u64, empty: u64) {
    cluster.swept(&[1, 2, 3]).await;
    for group in 1..=3 {
        cluster.agreed(group).await;
    }
    for node in 1..=3 {
        let mut sum = 0;
        for group in 1..=3 {
            let (bytes, shards) = held(cluster, group, node).await;
            let owns = owners.contains(&group);
            assert!(owns != shards.is_empty(), "{group}.{node}: {shards:?}");
            assert!(owns || bytes == 0, "{group}.{node}: {bytes}");
            sum += bytes;
        }
        assert_eq!(sum, all, "node {node} of all groups");
    }
    for group in 1..=3 {
        let limit = match owners.contains(&group) {
            // Up to a third of the live bytes may be dead.
            true => empty + all + all / 3,
            false => empty,
        };
        for node in cluster.members(group) {
            let disk = &cluster.nodes.disk(cluster.key(group, node));
            let since = world::clock::now();
            while disk.used() > limit {
                let files = disk.files();
                assert!(
                    since.elapsed() < GONE,
                    "{group}.{node}, limit {limit}: {files:?}"
                );
                sleep(Duration::from_millis(500)).await;
            }
        }
    }
}

/// Puts "before" under the first key of every shard, and waits until no shard moves.
async fn fill(cluster: &KvCluster, client: &Client, shards: ShardId) {
    for shard in 0..shards {
        let put = client.put(&cluster.key_of(shard, 0), b"before").await;
        assert_eq!(put, Ok(()), "shard {shard}");
    }
    cluster.settled().await;
}

/// Reads the first key of every shard. It is "before+" if a "+" was `appended` to the shards of its
/// old owner, else "before".
async fn check(
    cluster: &KvCluster,
    client: &Client,
    old_owners: &[Option<GroupId>],
    appended: impl Fn(GroupId) -> bool,
) {
    for (shard, owner) in (0..).zip(old_owners) {
        let expected = match owner.is_some_and(&appended) {
            true => "before+",
            false => "before",
        };
        let value = client.get(&cluster.key_of(shard, 0)).await;
        assert_eq!(value, Ok(Some(expected.into())), "shard {shard}");
    }
}

/// A reconfiguration cannot finish, because the old owner of some shards is down. Shards that it
/// does not concern keep serving.
#[simulated::test]
async fn challenge_2_unaffected() {
    let options = KvOptions {
        groups: 2,
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2]).await;
    let c = cluster.clone();
    cluster
        .nodes
        .run(async move {
            let client = c.client();
            fill(&c, &client, 10).await;
            let owners = c.config().await.shards;

            // Group 1 is removed while it is down: group 2 must get its shards and cannot.
            c.kill_group(1);
            c.leave(&[1]).await;
            sleep(Duration::from_secs(2)).await;

            // Group 2 serves its own shards; the others are unavailable.
            let quick = c.client_within(Duration::from_secs(3));
            for (shard, owner) in owners.iter().enumerate() {
                let key = c.key_of(shard as u32, 0);
                if *owner == Some(2) {
                    assert_eq!(quick.append(&key, b"+").await, Ok(7), "shard {shard}");
                    assert_eq!(quick.get(&key).await, Ok(Some("before+".into())));
                }
            }
            let lost = owners
                .iter()
                .position(|o| *o == Some(1))
                .expect("half of them") as u32;
            let got = quick.get(&c.key_of(lost, 0)).await;
            assert!(matches!(got, Err(ReadError::Unavailable(_))), "{got:?}");

            // Group 1 returns and hands off its shards.
            c.start_group(1);
            check(&c, &client, &owners, |owner| owner == 2).await;
            c.settled().await;
        })
        .await;
    cluster.nodes.finish().await;
}

/// Shards are given to group 3, which `ruin` has made unable to take them. Their old owners keep
/// serving them, and clients that know the configuration find them there.
async fn given_to_the_dead(ruin: impl Fn(&KvCluster) + Send + 'static) {
    let options = KvOptions {
        groups: 3,
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2, 3]).await;
    let c = cluster.clone();
    cluster
        .nodes
        .run(async move {
            let client = c.client_within(Duration::from_secs(5));
            fill(&c, &client, 10).await;
            let owners = c.config().await.shards;
            let mut given = (0u32..).zip(&owners).filter(|(_, o)| **o != Some(3));
            let mut next = || given.next().expect("seven of ten").0;
            let (first, second, third) = (next(), next(), next());

            // The shard is still served, for clients with an old configuration and with the new
            // one.
            ruin(&c);
            c.move_shard(first, 3).await;
            let fresh = c.client_within(Duration::from_secs(5));
            assert_eq!(fresh.append(&c.key_of(first, 0), b"+").await, Ok(7));
            assert_eq!(client.append(&c.key_of(first, 0), b"+").await, Ok(8));
            assert_eq!(
                fresh.get(&c.key_of(first, 0)).await,
                Ok(Some("before++".into()))
            );

            // So it is after later configurations that do not move it.
            c.move_shard(second, 3).await;
            c.move_shard(third, 3).await;
            for shard in [first, second, third] {
                for client in [&fresh, &client] {
                    let key = c.key_of(shard, 1);
                    let length = client.append(&key, b"*").await;
                    assert!(length.is_ok(), "shard {shard}: {length:?}");
                }
                let newcomer = c.client_within(Duration::from_secs(5));
                let value = newcomer.get(&c.key_of(shard, 1)).await;
                assert_eq!(value, Ok(Some("**".into())), "shard {shard}");
            }

            // Group 3 returns and takes its shards.
            c.nodes.heal();
            c.start_group(3);
            c.settled().await;
            assert_eq!(c.config().await.shards[first as usize], Some(3));
            assert_eq!(client.append(&c.key_of(first, 0), b"+").await, Ok(9));
            assert_eq!(client.append(&c.key_of(second, 1), b"+").await, Ok(3));
        })
        .await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn challenge_2_given_to_a_group_that_is_down() {
    given_to_the_dead(|c| c.kill_group(3)).await;
}

#[simulated::test]
async fn challenge_2_given_to_a_group_without_a_majority() {
    given_to_the_dead(|c| {
        for node in c.members(3).into_iter().take(2) {
            c.nodes.kill(c.key(3, node));
        }
    })
    .await;
}

#[simulated::test]
async fn challenge_2_given_to_a_group_that_is_cut_off() {
    given_to_the_dead(|c| {
        for node in c.members(3) {
            c.nodes.isolate(c.key(3, node));
        }
    })
    .await;
}

/// Wound 10: a shard waited for all others of its configuration. Here it serves as soon as it has
/// arrived, while other shards cannot arrive because group `dead`, their old owner, is down.
async fn partial(dead: GroupId) {
    let alive = 4 - dead;
    let options = KvOptions {
        groups: 3,
        shards: 30,
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2, 3]).await;
    let c = cluster.clone();
    cluster
        .nodes
        .run(async move {
            let client = c.client();
            fill(&c, &client, 30).await;
            let owners = c.config().await.shards;
            c.kill_group(dead);
            c.leave(&[1, 3]).await;

            // Group 2 cannot settle this configuration, but the shards of the living group arrive.
            let quick = c.client_within(Duration::from_secs(5));
            for (shard, owner) in owners.iter().enumerate() {
                if *owner != Some(dead) {
                    let key = c.key_of(shard as u32, 0);
                    assert_eq!(quick.append(&key, b"+").await, Ok(7), "shard {shard}");
                }
            }

            // Exactly the dead group's shards are missing.
            c.nodes.assert_no_fatal();
            let c2 = &c;
            eventually(
                "all that can arrive has arrived",
                Duration::from_secs(10),
                || async move {
                    let node = c2.leader(2).await;
                    let Some(page) = c2.status(2, node).await else {
                        return false;
                    };
                    let count = |state| page.shards.iter().filter(|s| s.state == state).count();
                    (count(ShardState::Arriving), count(ShardState::Serving)) == (10, 20)
                },
            )
            .await;

            // It returns, and hands off the rest.
            c.start_group(dead);
            c.settled().await;
            check(&c, &client, &owners, |owner| owner != dead).await;
            let num = c.config().await.num;
            c.left(alive, num).await;
            c.left(dead, num).await;
        })
        .await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn challenge_2_partial_wound_10_low_shards_missing() {
    partial(1).await;
}

#[simulated::test]
async fn challenge_2_partial_wound_10_high_shards_missing() {
    partial(3).await;
}

/// Wounds 3 and 4: a late install or a late release changed a shard that had come back. Here shards
/// move A→B→A→B faster than old copies are deleted, while messages between groups are lost,
/// duplicated and up to three seconds late, and leaders restart. In the end every old copy is
/// deleted.
#[simulated::test]
async fn back_and_forth_wound_3_wound_4() {
    let options = KvOptions {
        groups: 2,
        adjust: Arc::new(small),
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2]).await;
    let load = Load::start(
        &cluster,
        Mix {
            clients: 5,
            keys: 10,
            appends_only: true,
            ..Mix::default()
        },
    );
    load.recorder().progress(30).await;
    unreliable_between_groups();
    for round in 0..12u64 {
        for shard in 0..10 {
            if (round + shard).is_multiple_of(3) {
                cluster
                    .move_shard(shard as u32, 1 + (round + shard / 3) % 2)
                    .await;
            }
        }
        if round % 4 == 3 {
            let key = cluster.key(1 + round / 4 % 2, cluster.leader(1 + round / 4 % 2).await);
            cluster.nodes.restart(key);
        }
        sleep(between(0, 400)).await;
    }

    reliable();
    load.recorder().progress(30).await;
    cluster.settled().await;
    let recorder = load.finish().await;
    assert!(recorder.errors().is_empty(), "{:#?}", recorder.errors());
    cluster.swept(&[1, 2]).await;
    for group in 1..=2 {
        cluster.agreed(group).await;
    }
    cluster.nodes.finish().await;
}
