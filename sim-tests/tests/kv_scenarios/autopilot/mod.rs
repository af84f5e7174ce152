//! A cluster that repairs, grows and balances itself, and keeps still when it should.

mod balance;
mod chaos;
mod quiet;
mod repair;
mod sick;
mod size;
mod zones;

use ctrler::autopilot::Mode;
use kv_admin::survey::{Group, Survey};
use sim_tests::sim::{KvCluster, KvOptions, Load, Mix};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use world::clock::now;

const ZONES: [&str; 3] = ["a", "b", "c"];
/// After so many seconds the autopilot trusts a server.
const STEADY: u64 = 66;

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Node n of each group is in the n-th zone, on a machine of its own.
fn options(groups: u64) -> KvOptions {
    KvOptions {
        groups,
        adjust: Arc::new(|own| own.zone = ZONES[own.node.saturating_sub(1) as usize].into()),
        ..KvOptions::default()
    }
}

/// A cluster whose groups have joined, with a spare in each of these zones, numbered from 1.
async fn start(options: KvOptions, spares: &[&str], mode: Mode, replace_after: u64) -> KvCluster {
    let joined = Vec::from_iter(1..=options.groups);
    let cluster = KvCluster::with_groups(options, &joined).await;
    for (number, zone) in (1..).zip(spares) {
        cluster.start_spare(number, zone, false);
    }
    cluster.autopilot(mode, replace_after).await;
    cluster
}

fn load(cluster: &KvCluster, keys: u64) -> Load {
    let mix = Mix {
        clients: 2,
        keys,
        pause: Duration::from_millis(500),
        ..Mix::default()
    };
    Load::start(cluster, mix)
}

/// Judges the history, in which no operation may have failed, and ends the test.
async fn finish(cluster: KvCluster, load: Load) {
    assert_eq!(load.finish().await.errors(), [""; 0]);
    cluster.nodes.finish().await;
}

fn is_whole(group: &Group) -> bool {
    group.leader().is_some() && group.servers.len() == 3 && group.servers.iter().all(|s| s.votes())
}

fn addresses(survey: &Survey, group: u64) -> Vec<&str> {
    let servers = &survey.group(group).expect("a group").servers;
    servers.iter().map(|one| one.address.as_str()).collect()
}

/// Waits for a survey in which all groups are whole, and that passes a test.
async fn until_whole(cluster: &KvCluster, limit: u64, passes: impl Fn(&Survey) -> bool) -> Survey {
    let since = now();
    loop {
        let survey = cluster.survey().await;
        if survey.groups.iter().all(is_whole) && passes(&survey) {
            return survey;
        } else if since.elapsed() > seconds(limit) {
            panic!("not within {limit} s: {:#?}", cluster.overview().await);
        }
        sleep(seconds(1 + limit / 100)).await;
    }
}
