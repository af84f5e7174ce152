//! Everybody finds the controllers and the groups after their servers were replaced.

use kv_admin::diagnosis::unreached;
use kv_client::api::{Request, Response};
use kv_client::{Client, Event, Watched};
use kv_redis::Reply;
use sim_tests::sim::nodes::Launch;
use sim_tests::sim::nodes::eventually;
use sim_tests::sim::redis::{Connection, command, redis_address};
use sim_tests::sim::{KvCluster, KvOptions, RedisPort};
use std::time::Duration;
use tokio::time::sleep;

const LONG: Duration = Duration::from_secs(30);

/// Runs a test on the clients' node, with two groups.
async fn on<F: Future<Output = ()> + Send + 'static>(test: impl FnOnce(KvCluster) -> F) {
    let options = KvOptions {
        groups: 2,
        shards: 2,
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2]).await;
    cluster.settled().await;
    cluster.nodes.run(test(cluster.clone())).await;
    cluster.nodes.finish().await;
}

/// Replaces the members of a group, each as soon as the last is done. `first`: the number of the
/// first of them. Their successors are at the places ten times as high.
async fn replace_all(cluster: &KvCluster, group: u64, first: u64, they_die: bool) {
    for old in first..first + 3 {
        cluster.start_joining(group, 10 * old);
        cluster.replace(group, old, 10 * old).await;
        if they_die {
            cluster.retire(group, old);
        }
    }
}

async fn reaches_both_groups(cluster: &KvCluster, client: &Client) {
    for shard in 0..2 {
        let put = client.put(&cluster.key_of(shard, 1), b"v").await;
        put.unwrap_or_else(|error| panic!("shard {shard}: {error}"));
    }
}

async fn forwards(cluster: &KvCluster, server: (u64, u64)) {
    let mut redis = cluster.redis_of(RedisPort::Proxy, &[server]);
    for key in [0, 1].map(|shard| cluster.key_of(shard, 0)) {
        let set = redis
            .pipeline(&key, &[command(&[b"SET", &key, b"v"])])
            .await;
        assert_eq!(set, [Ok(Reply::ok())], "at {server:?}");
    }
}

#[simulated::test]
async fn removed_servers_that_run_lead_to_the_present_ones() {
    on(|cluster| async move {
        let first = cluster.address(0, 1);
        for (group, first) in [(1, 1), (0, 1), (1, 4), (0, 4)] {
            replace_all(&cluster, group, first, false).await;
        }
        // Whom they have last heard of in their logs.
        for (group, place) in [0, 1]
            .into_iter()
            .flat_map(|g| [10, 20, 30].map(|p| (g, p)))
        {
            cluster.retire(group, place);
        }
        let client = Client::builder([first]).build().expect("an address");
        reaches_both_groups(&cluster, &client).await;
        forwards(&cluster, (1, 1)).await;

        let present = [40, 50, 60].map(|place| cluster.address(1, place));
        eventually("it says where its group is", LONG, || async {
            let status = cluster.replica(1, 1).await.expect("it runs");
            let why = status.not_voting.unwrap_or_default();
            status.leader.is_none() && why.ends_with(&present.join(", "))
        })
        .await;
        // That is all that a client of an earlier release goes by.
        let told = cluster.ask(1, 1, &Request::Open { shard: 0 }, LONG).await;
        assert!(
            matches!(&told, Some(Response::NotLeader(Some((_, at)))) if present.contains(at)),
            "{told:?}"
        );
    })
    .await;
}

#[simulated::test]
async fn idle_clients_and_servers_find_controllers_that_were_replaced_at_once() {
    on(|cluster| async move {
        let (idle, watcher) = (cluster.client(), cluster.client());
        idle.config().await.expect("they answer");
        let key = cluster.key_of(0, 1);
        let mut watch = watcher.watch(Watched::key(&key)).await.expect("it begins");
        replace_all(&cluster, 0, 1, true).await;
        replace_all(&cluster, 1, 1, true).await;
        cluster.move_shard(1, 1).await;
        cluster.move_shard(0, 2).await;
        cluster.wait_settled().await;
        forwards(&cluster, (2, 1)).await;
        reaches_both_groups(&cluster, &idle).await;
        let event = watch.next().await;
        assert!(matches!(event, Ok(Event::Put { .. })), "{event:?}");
    })
    .await;
}

#[simulated::test]
async fn new_controllers_find_servers_that_were_down_meanwhile() {
    on(|cluster| async move {
        // Until a new server has recorded its cluster, it trusts only the controllers of its flags.
        sleep(Duration::from_secs(2)).await;
        (1..=2).for_each(|group| cluster.kill_group(group));
        replace_all(&cluster, 0, 1, true).await;
        (1..=2).for_each(|group| cluster.start_group(group));
        cluster.move_shard(0, 2).await;
        cluster.move_shard(1, 1).await;
        cluster.wait_settled().await;
    })
    .await;
}

#[simulated::test]
async fn a_client_finds_a_replaced_group_without_the_controllers() {
    on(|cluster| async move {
        let client = cluster.client();
        reaches_both_groups(&cluster, &client).await;
        replace_all(&cluster, 1, 1, true).await;
        sleep(Duration::from_secs(4)).await;
        cluster.kill_group(0);
        reaches_both_groups(&cluster, &client).await;
    })
    .await;
}

#[simulated::test]
async fn cluster_ports_name_a_replaced_group_without_the_controllers() {
    on(|cluster| async move {
        let owners = cluster.config().await.shards;
        let shard = owners.iter().position(|owner| *owner == Some(1));
        let key = cluster.key_of(shard.expect("it has one") as u32, 0);
        let reply = async |(group, place), words: [&[u8]; 2]| {
            let address = redis_address(RedisPort::Cluster, group, place);
            let mut redis = Connection::open(&address).await.expect("it is open");
            (redis.send(&[command(&words)]).await).expect("it is open");
            format!("{:?}", redis.reply().await.expect("a reply"))
        };
        let asked = [(2, 1), (2, 2), (2, 3), (1, 1)];
        for server in asked {
            reply(server, [b"CLUSTER", b"SLOTS"]).await;
        }
        replace_all(&cluster, 1, 1, false).await;
        sleep(Duration::from_secs(4)).await;
        cluster.kill_group(0);
        let present = [10, 20, 30].map(|place| redis_address(RedisPort::Cluster, 1, place));
        let mut leading = Vec::new();
        for server in asked {
            let said = reply(server, [b"GET", &key]).await;
            assert!(said.contains("MOVED"), "{server:?}: {said}");
            if present.iter().any(|at| said.contains(at)) {
                leading.push(server.0);
            }
        }
        // The followers of the other group name their own leader.
        assert_eq!(leading, [2, 1]);
    })
    .await;
}

#[simulated::test]
async fn a_member_that_was_down_hears_of_its_removal() {
    on(|cluster| async move {
        cluster.nodes.kill(cluster.key(1, 3));
        cluster.start_joining(1, 30);
        cluster.replace(1, 3, 30).await;
        // Longer than its leader tries to tell it.
        sleep(Duration::from_secs(15)).await;
        cluster.nodes.start(cluster.key(1, 3));
        eventually("it says so", LONG, || async {
            let why = cluster.replica(1, 3).await.and_then(|it| it.not_voting);
            why.is_some_and(|why| why.contains("removed") && why.contains("10.0.1.30:7000"))
        })
        .await;
    })
    .await;
}

#[simulated::test]
async fn the_doctor_notices_a_working_group_that_a_new_client_does_not_reach() {
    on(|cluster| async move {
        let (survey, at) = (cluster.survey().await, cluster.nodes.client_node());
        let examine = || {
            let (cluster, survey) = (cluster.clone(), survey.clone());
            at.launch(async move { unreached(&cluster.client(), &survey).await })
        };
        assert_eq!(examine().await.expect("no panic"), []);
        for server in cluster.group(2) {
            cluster.nodes.cut_client(&at, server);
        }
        let findings = examine().await.expect("no panic");
        assert_eq!(
            Vec::from_iter(findings.iter().map(|it| it.group)),
            [Some(2)]
        );
    })
    .await;
}
