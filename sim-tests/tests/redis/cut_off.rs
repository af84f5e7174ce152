//! A server lets go of its clients when others could serve them, and only then.

use super::counts::on;
use super::*;
use sim_tests::campaign::fault::Sickness;
use sim_tests::sim::nodes::Key;
use tokio::time::timeout;

/// By then a server that is cut off has closed its connections.
const SOON: Duration = Duration::from_secs(15);

/// An idle, a blocked and a subscribed connection to the first server of group 1.
async fn clients(cluster: &KvCluster) -> [Connection; 3] {
    let [mut idle, mut blocked, mut subscribed] = [proxy(1).await, proxy(1).await, proxy(1).await];
    let [one, other] = two_keys(cluster).await;
    pipe(&mut idle, &format!("get {one};get {other}")).await;
    let pop = commands(&format!("brpop {one} {other} 0"));
    blocked.send(&pop).await.expect("it is open");
    ask(&mut subscribed, "subscribe news").await;
    sleep(Duration::from_secs(3)).await;
    [idle, blocked, subscribed]
}

/// Whether each is closed within `limit`.
pub(super) async fn are_closed(all: [Connection; 3], limit: Duration) -> Vec<bool> {
    let waits = all.map(|mut connection| {
        let end = async move { while connection.reply().await.is_ok() {} };
        world::sync::spawn(async move { timeout(limit, end).await.is_ok() })
    });
    let mut closed = Vec::new();
    for wait in waits {
        closed.push(wait.await.expect("no panic"));
    }
    closed
}

/// Clients still reach both sides.
pub(super) fn part(cluster: &KvCluster, one: &[Key], other: &[Key]) {
    for (a, b) in one.iter().flat_map(|a| other.iter().map(move |b| (*a, *b))) {
        cluster.nodes.cut(a, b);
        cluster.nodes.cut(b, a);
    }
}

fn all_but(cluster: &KvCluster, these: &[Key]) -> Vec<Key> {
    Vec::from_iter(cluster.all().into_iter().filter(|key| !these.contains(key)))
}

#[simulated::test]
async fn a_server_that_is_cut_off_lets_go_of_every_client() {
    on(2, |cluster| async move {
        let own = cluster.key(1, 1);
        let machine = [own, cluster.key(0, 1), cluster.key(2, 1)];
        let peers = [cluster.key(1, 2), cluster.key(1, 3)];
        for (side, others) in [
            (&[own][..], all_but(&cluster, &[own])),
            (&machine, all_but(&cluster, &machine)),
            (&[own], peers.into()),
            (&[own], cluster.group(2)),
        ] {
            let all = clients(&cluster).await;
            part(&cluster, side, &others);
            assert_eq!(are_closed(all, SOON).await, [true; 3], "from {others:?}");
            let asked = "sentinel get-master-addr-by-name mymaster";
            let sentinel = Connection::open(&redis_address(RedisPort::Sentinel, 1, 1)).await;
            let named = ask(&mut sentinel.expect("the port is open"), asked).await;
            let own = Reply::Array(["10.0.1.1", "9000"].map(Reply::bulk).into());
            assert_ne!(named, own);
            cluster.nodes.heal();
            sleep(SOON).await;
        }
    })
    .await;
}

#[simulated::test]
async fn a_command_that_is_under_way_gets_its_reply_before_the_end() {
    on(1, |cluster| async move {
        let mut redis = proxy(1).await;
        ask(&mut redis, "incr n").await;
        // A server that has not recorded its cluster yet knows of nobody who could serve.
        sleep(Duration::from_secs(3)).await;
        let own = [cluster.key(1, 1)];
        part(&cluster, &own, &all_but(&cluster, &own));
        let cut = world::clock::now();
        sleep(Duration::from_secs(1)).await;
        // The end follows a reply at once, so no command meets it.
        loop {
            assert!(cut.elapsed() < SOON, "it keeps the connection");
            redis.send(&commands("get n")).await.expect("it is open");
            let reply = redis.reply().await.expect("each command is answered");
            assert!(matches!(reply, Reply::Error(_)), "{reply:?}");
            if let Ok(end) = timeout(Duration::from_millis(20), redis.reply()).await {
                assert!(end.is_err(), "{end:?}");
                break;
            }
        }
    })
    .await;
}

#[simulated::test]
async fn a_pop_that_may_have_taken_a_job_keeps_its_connection() {
    on(1, |cluster| async move {
        let leader = cluster.leader(1).await;
        let place = leader % 3 + 1;
        let address = redis_address(RedisPort::Proxy, 1, place);
        let mut worker = Connection::open(&address).await.expect("it is open");
        ask(&mut worker, "rpush jobs first;lrange jobs 0 -1").await;
        // So the pop is in the log, and not committed yet, when the way is cut.
        for member in cluster.group(1) {
            cluster.sicken(member, Sickness::Slow, Duration::ZERO);
        }
        let pop = commands("blmove jobs taken left right 0");
        worker.send(&pop).await.expect("it is open");
        sleep(Duration::from_millis(200)).await;
        let own = [cluster.key(1, place)];
        part(&cluster, &own, &all_but(&cluster, &own));
        sleep(SOON).await;
        let elsewhere = redis_address(RedisPort::Proxy, 1, leader);
        let mut other = Connection::open(&elsewhere).await.expect("it is open");
        assert_eq!(ask(&mut other, "llen taken").await, Reply::Integer(1));
        cluster.nodes.heal();
        let reply = worker.reply().await.expect("it is answered");
        assert_eq!(reply, Reply::bulk("first"));
    })
    .await;
}

#[simulated::test]
async fn clients_stay_through_elections_and_outages_that_all_servers_feel() {
    on(2, |cluster| async move {
        let all = clients(&cluster).await;
        let watching = world::sync::spawn(are_closed(all, Duration::from_secs(80)));
        for group in [1, 2, 0] {
            let leader = cluster.key(group, cluster.leader(group).await);
            cluster.nodes.pause(leader);
            sleep(Duration::from_millis(1500)).await;
            cluster.nodes.resume(leader);
        }
        let lacking = [cluster.key(1, 2), cluster.key(1, 3)];
        for down in [&lacking[..], &cluster.group(2), &cluster.group(0)] {
            down.iter().for_each(|key| cluster.nodes.kill(*key));
            sleep(SOON).await;
            down.iter().for_each(|key| cluster.nodes.start(*key));
            sleep(Duration::from_secs(5)).await;
        }
        assert_eq!(watching.await.expect("no panic"), [false; 3]);
    })
    .await;
}
