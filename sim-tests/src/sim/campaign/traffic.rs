//! Everything that uses the cluster while faults happen: clients of both protocols, the client that
//! fills disks, those that watch the controllers, and the client of the group that no fault
//! touches.

use super::disk_filler::DiskFiller;
use super::newest::Newest;
use super::redis;
use super::work::{self, Clients, Resting};
use crate::campaign::draw::CROWDED;
use crate::campaign::plan::Plan;
use crate::sim::crowd::{self, Doubts};
use crate::sim::kv_cluster::KvCluster;
use crate::sim::nodes::Launch;
use crate::sim::recorder::Recorder;
use ctrler_client::config::{GroupId, ShardId};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// Clients that ask the controllers for the newest configuration, over and over.
const ASKERS: u64 = 2;
/// Limit for a question to the controllers before anything is broken.
const LONG: Duration = Duration::from_secs(30);

/// Running traffic.
pub(super) struct Traffic {
    /// The newest configuration that any client was told of.
    pub(super) newest: Newest,
    /// The shards of the group that no fault touches.
    pub(super) spared: BTreeSet<ShardId>,
    pub(super) crowd: crowd::Running,
    clients: Clients,
    disk_filler: DiskFiller,
    filling: JoinHandle<()>,
    visiting: JoinHandle<()>,
    asking: Vec<JoinHandle<()>>,
    untouched: JoinHandle<()>,
    redis: Vec<JoinHandle<()>>,
}

/// Traffic that has stopped, and has something left to do in the healed cluster.
pub(super) struct Stopped {
    pub(super) resting: Resting,
    pub(super) crowd: crowd::Running,
    pub(super) disk_filler: DiskFiller,
}

impl Traffic {
    /// Starts all of it. Returns when the client of the spared group has reached every shard of it,
    /// since finding a shard for the first time needs the controllers.
    pub(super) async fn start(cluster: &KvCluster, plan: &Plan, recorder: &Recorder) -> Traffic {
        let options = &plan.options;
        let rounds = recorder.rounds.clone();
        let crowd = crowd::start(cluster, &options.crowd, doubts(plan), rounds).await;
        let clients = Clients::start(cluster, options, recorder.clone());
        let disk_filler = DiskFiller::new(cluster.clone(), options, recorder.clone());
        let filling = disk_filler.clone().run(clients.stop.clone());
        let filling = cluster.nodes.client_node().launch(filling);
        let stop = clients.stop.clone();
        let visiting = work::visit(cluster.clone(), options.clone(), recorder.clone(), stop);
        let visiting = cluster.nodes.client_node().launch(visiting);
        let newest = Newest::default();
        let asking = match options.focus == CROWDED {
            true => Vec::new(),
            false => ask_controllers(cluster, options.ctrlers, &newest, &clients.stop),
        };
        let spared = spared(cluster, options.spared).await;
        let (ready, reached) = oneshot::channel();
        let untouched = work::untouched(
            cluster.clone(),
            spared.iter().copied().collect(),
            recorder.clone(),
            clients.stop.clone(),
            ready,
        );
        let untouched = cluster.nodes.client_node().launch(untouched);
        let _ = reached.await;
        let redis = redis::start(cluster, plan, recorder, &clients.stop);
        Traffic {
            crowd,
            newest,
            spared,
            clients,
            disk_filler,
            filling,
            visiting,
            asking,
            untouched,
            redis,
        }
    }

    /// Stops all of it. The clients keep their sessions for a last write.
    pub(super) async fn stop(self) -> Stopped {
        let resting = self.clients.stop().await;
        self.untouched
            .await
            .expect("the client of the spared group panicked");
        self.filling
            .await
            .expect("the client that fills disks panicked");
        self.visiting.await.expect("the visitor panicked");
        for client in self.redis {
            client.await.expect("a Redis client panicked");
        }
        for asker in self.asking {
            asker.await.expect("a client of the controllers panicked");
        }
        Stopped {
            resting,
            crowd: self.crowd,
            disk_filler: self.disk_filler,
        }
    }
}

/// What a plan keeps from being promised.
fn doubts(plan: &Plan) -> Doubts {
    let options = &plan.options;
    Doubts {
        clock_faults: plan.has_clock_faults(),
        sessions_expire: plan.jumps_ms() >= raft::session::EXPIRY_MS,
        wrong_clocks: super::cluster::has_wrong_clocks(options),
        skew_ms: options.skew_ms,
        older_level: options.joined < options.groups,
        ttls_may_pause: options.previous_release,
        limits_may_not_bind: options.previous_release
            && options.previous_level < kv_redis::level::BINDING_LIMITS,
        joined: options.joined,
        has_usual_sizes: options.thresholds.is_empty(),
        timeout: super::cluster::redis_timeout(options),
        shards: options.shards,
        has_backups: (plan.events.iter()).any(|event| event.fault.family() == "backup"),
    }
}

/// Clients that check that configurations never go back: some ask whoever leads, one asks each
/// controller.
fn ask_controllers(
    cluster: &KvCluster,
    ctrlers: u64,
    newest: &Newest,
    stop: &Arc<AtomicBool>,
) -> Vec<JoinHandle<()>> {
    let ask = |_| {
        let asking = newest.clone().ask(cluster.clone(), stop.clone());
        cluster.nodes.client_node().launch(asking)
    };
    let ask_one = |node| {
        let asking = newest.clone().ask_one(cluster.clone(), node, stop.clone());
        cluster.nodes.client_node().launch(asking)
    };
    let each = (1..=ctrlers).map(ask_one);
    (0..ASKERS).map(ask).chain(each).collect()
}

/// The shards of the group that no fault touches; none when `group` is 0.
async fn spared(cluster: &KvCluster, group: GroupId) -> BTreeSet<ShardId> {
    if group == 0 {
        return BTreeSet::new();
    }
    let asker = cluster.clone();
    let asked = async move { asker.controller().query(None, LONG).await };
    let config = cluster.nodes.at_desk(asked).await;
    let config = config.expect("nothing is broken yet");
    let shards = (0..).zip(&config.shards);
    let its = shards.filter(|(_, owner)| **owner == Some(group));
    let its: BTreeSet<ShardId> = its.map(|(shard, _)| shard).collect();
    assert!(
        !its.is_empty(),
        "the group that no fault touches owns no shard"
    );
    its
}
