//! Faults that pass cost no spare.

use super::*;

/// For how many seconds a member may be gone.
const PATIENCE: u64 = 20;

async fn ready() -> (KvCluster, Load) {
    let cluster = start(options(2), &ZONES, Mode::On, PATIENCE).await;
    let load = load(&cluster, 5);
    sleep(seconds(STEADY)).await;
    (cluster, load)
}

async fn nothing_was_done(cluster: KvCluster, load: Load) {
    until_whole(&cluster, 20, |_| true).await;
    sleep(seconds(5)).await;
    assert_eq!(cluster.decisions().await, [""; 0]);
    finish(cluster, load).await;
}

#[simulated::test]
async fn an_outage_of_half_of_the_servers_and_a_cut_off_controller_replace_nobody() {
    let (cluster, load) = ready().await;
    // Group 1 and the controllers keep their leaders, so only the brake protects their members.
    let follower = async |group| cluster.key(group, 1 + cluster.leader(group).await % 3);
    let half = [vec![follower(0).await, follower(1).await], cluster.group(2)].concat();
    half.iter().for_each(|key| cluster.nodes.kill(*key));
    sleep(seconds(PATIENCE + 10)).await;
    half.iter().for_each(|key| cluster.nodes.start(*key));
    until_whole(&cluster, 20, |_| true).await;

    let leader = cluster.key(0, cluster.leader(0).await);
    let far = [1, 2].map(|group| cluster.key(group, 1));
    for other in [cluster.group(1), cluster.group(2)].concat() {
        cluster.nodes.partition(&[&[leader], &[other]]);
    }
    sleep(seconds(PATIENCE + 10)).await;
    // Now only their leaders hear these two.
    cluster.nodes.heal();
    cluster.nodes.partition(&[&[leader], &far]);
    sleep(seconds(PATIENCE + 10)).await;
    cluster.nodes.heal();
    nothing_was_done(cluster, load).await;
}

#[simulated::test]
#[ignore = "long tier"]
async fn a_rolling_restart_replaces_and_moves_nothing() {
    let (cluster, load) = ready().await;
    for key in cluster.all() {
        cluster.nodes.stop(key).await;
        sleep(seconds(PATIENCE / 2)).await;
        cluster.nodes.start(key);
        sleep(seconds(10)).await;
    }
    sleep(seconds(STEADY)).await;
    nothing_was_done(cluster, load).await;
}

#[simulated::test]
#[ignore = "long tier"]
async fn a_member_that_flaps_costs_one_spare() {
    let (cluster, load) = ready().await;
    for _ in 0..12 {
        cluster.nodes.kill(cluster.key(1, 2));
        sleep(seconds(8)).await;
        cluster.nodes.start(cluster.key(1, 2));
        sleep(seconds(4)).await;
    }
    until_whole(&cluster, 20, |_| true).await;
    assert_eq!(cluster.decisions().await, ["replace", "finish"]);
    finish(cluster, load).await;
}
