//! A server that was down while it was removed from its group says so after its next start.

use ctrler::autopilot::Mode;
use ctrler::report::ask_removal;
use raft_api::MemberChange;
use sim_tests::campaign::plan::SPARES;
use sim_tests::sim::nodes::eventually;
use sim_tests::sim::{KvCluster, KvOptions};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use world::net::{Hello, Limits, Link};

const LONG: Duration = Duration::from_secs(30);

async fn removal(cluster: &KvCluster, group: u64, place: u64) -> Option<bool> {
    let address = cluster.address(group, place);
    let ask = async move {
        let any = Arc::new(|_: &Hello| Ok(()));
        let link = Link::new(address, Limits::default(), Arc::new(Hello::server), any);
        ask_removal(&link, Duration::from_secs(2)).await
    };
    cluster.nodes.at_desk(ask).await
}

/// Removes the member `node`, which runs on a machine, while that is down.
async fn remove_in_absence(cluster: &KvCluster, group: u64, node: u64, machine: (u64, u64)) {
    let (key, (row, place)) = (cluster.key(machine.0, machine.1), machine);
    assert_eq!(removal(cluster, row, place).await, Some(false));
    cluster.nodes.kill(key);
    let change = MemberChange::Remove(node);
    cluster.change_members(group, change).await;
    // By then the leader sends it nothing any more.
    sleep(LONG).await;
    cluster.nodes.start(key);
    eventually("it hears of its removal", LONG, || async move {
        removal(cluster, row, place).await == Some(true)
    })
    .await;
}

#[simulated::test]
async fn a_member_a_controller_and_a_learner_hear_of_their_removal() {
    let cluster = KvCluster::with_groups(KvOptions::default(), &[1]).await;
    for group in [0, 1] {
        cluster.start_joining(group, 9);
        let (address, goal) = (Some(cluster.address(group, 9)), None);
        let change = MemberChange::Add { address, goal };
        let learner = cluster.change_members(group, change).await;
        sleep(Duration::from_secs(5)).await;
        remove_in_absence(&cluster, group, learner, (group, 9)).await;
        remove_in_absence(&cluster, group, 3, (group, 3)).await;
        assert_eq!(removal(&cluster, group, 1).await, Some(false));
    }
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn so_do_those_that_were_started_as_spares() {
    let cluster = KvCluster::with_groups(KvOptions::default(), &[1]).await;
    cluster.start_spare(1, "", true);
    cluster.start_spare(2, "", false);
    cluster.autopilot(Mode::On, 10).await;
    assert_eq!(removal(&cluster, SPARES, 2).await, Some(false));
    sleep(Duration::from_secs(66)).await;
    for group in [1, 0] {
        cluster.nodes.kill(cluster.key(group, 3));
        sleep(2 * LONG).await;
        assert_eq!(cluster.voters(group).await, [1, 2, 4]);
    }
    cluster.autopilot(Mode::Off, 10).await;
    for group in [1, 0] {
        remove_in_absence(&cluster, group, 4, (SPARES, group + 1)).await;
    }
    cluster.nodes.finish().await;
}
