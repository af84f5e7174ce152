//! Groups of the first release, whose rows are converted when this build starts.
//!
//! Their directories are made by replicas of this build that are marked as of that release, and are
//! given its commands. Real ones are in `kv/tests/golden`.

use bytes::Bytes;
use ctrler_client::config::Group;
use kv_client::api::Op;
use kv_machine::KvMachine;
use kv_machine::command::{Command, Enter, LEVEL};
use raft::replica::{Fatal, Options};
use raft::session::Seq;
use raft::{Replica, identity};
use sim_tests::sim::faults::between;
use sim_tests::sim::kv_cluster::small;
use sim_tests::sim::nodes::{Program, eventually};
use sim_tests::sim::{KvCluster, KvOptions, trace};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::sleep;
use world::net::{BoxFuture, Hello, Server, Service};
use world::random::random_u64;
use world::sync::lock;

const LONG: Duration = Duration::from_secs(60);
const SHARDS: u32 = 4;
const UID: u128 = 7;

type Keys = BTreeMap<Vec<u8>, Vec<u8>>;
type Replicas = Arc<Mutex<BTreeMap<u64, Replica<KvMachine>>>>;

/// A port that serves only the other members.
struct Member(Replica<KvMachine>);

impl Service for Member {
    fn welcome(&self, peer: &Hello) -> Result<Hello, String> {
        self.0.welcome(peer)
    }

    fn mail(&self, peer: &Hello, _: u8, body: Bytes) {
        self.0.mail(peer, body);
    }

    fn call(&self, peer: &Hello, _: u8, deadline: Duration, body: Bytes) -> BoxFuture<Bytes> {
        self.0.call(peer, deadline, body)
    }
}

/// A member of group 1 that applies its log at level 1, and does nothing by itself.
fn old_server(options: Options, replicas: Replicas) -> Program {
    Arc::new(move |disk, _| {
        let (options, replicas) = (options.clone(), replicas.clone());
        Box::pin(async move {
            let (node, marked) = (options.node, disk.clone());
            let mark = move || {
                let (mut own, _lock) = identity::open(&marked, 1, node)?;
                own.first_release = true;
                identity::save(&marked, &own)
            };
            disk.job(mark).await?;
            let server = Server::bind("0.0.0.0:7000", options.limits.clone()).await;
            let server = server.map_err(|error| Fatal::Other(error.to_string()))?;
            let machine = KvMachine::new(1, Arc::default());
            let (replica, running) = Replica::start(options, disk, machine).await?;
            lock(&replicas).insert(node, replica.clone());
            tokio::spawn(server.serve(Arc::new(Member(replica))));
            running.await
        })
    })
}

/// Commits a command. To repeat it changes nothing that the test looks at.
async fn commit(replicas: &Replicas, command: Command) {
    loop {
        let leader = lock(replicas).values().find(|r| r.is_leader()).cloned();
        if let Some(leader) = leader
            && leader.propose(command.to_bytes(), LONG).await.is_ok()
        {
            return;
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// A cluster whose group 1 is at level 1 and has lost its power, one member before the others.
/// Its next start is with this build.
async fn old_cluster(adjust: fn(&mut Options)) -> (KvCluster, Keys) {
    let cluster = KvCluster::new(KvOptions {
        groups: 2,
        shards: SHARDS,
        adjust: Arc::new(adjust),
        ..KvOptions::default()
    });
    cluster.kill_group(1);
    let peers: BTreeMap<_, _> = (1..=3).map(|n| (n, cluster.address(1, n))).collect();
    let replicas = Replicas::default();
    let mut programs = Vec::new();
    for node in 1..=3 {
        let mut options = Options::new(1, node, peers.clone());
        adjust(&mut options);
        let (key, old) = (cluster.key(1, node), old_server(options, replicas.clone()));
        programs.push((key, cluster.nodes.replace_program(key, old)));
    }
    cluster.start_group(1);
    commit(&replicas, Command::Bootstrap { id: UID }).await;
    let (at, servers) = (cluster.clone(), peers.into_values().collect());
    let group = (1, Group { servers, uid: UID });
    let join = async move { at.controller().join([group].into(), LONG).await };
    cluster.nodes.run(join).await.expect("it may join");
    commit(
        &replicas,
        Command::Enter(Enter::new(&cluster.config().await)),
    )
    .await;

    let mut keys = Keys::new();
    for shard in 0..SHARDS {
        commit(&replicas, Command::Open { shard }).await;
        if shard == SHARDS - 1 {
            let node = 1 + random_u64() % 3;
            lock(&replicas).remove(&node);
            cluster.nodes.kill(cluster.key(1, node));
        }
        for seq in 1..=16 {
            let len = [0, 100, 16_384, 70_000][seq as usize % 4];
            let (key, value) = (cluster.key_of(shard, seq as usize), vec![seq as u8; len]);
            keys.insert(key.clone(), value.clone());
            let (key, value) = (key.into(), value.into());
            let (session, acked) = (1, seq - 1);
            let (seq, ops) = (
                Seq {
                    session,
                    seq,
                    acked,
                },
                vec![Op::Append { key, value }],
            );
            commit(&replicas, Command::Write { shard, seq, ops }).await;
        }
    }
    cluster.kill_group(1);
    for (key, program) in programs {
        cluster.nodes.replace_program(key, program);
    }
    (cluster, keys)
}

/// Checks that every key is whole, and appends to it.
async fn are_whole(cluster: &KvCluster, keys: &mut Keys) {
    let (at, expected) = (cluster.clone(), keys.clone());
    let check = async move {
        let client = at.client();
        for (key, value) in expected {
            let found = client.get(&key).await.expect("it is served");
            assert!(
                found.as_deref() == Some(&value[..]),
                "I7: {key:?} is not whole"
            );
            let len = client.append(&key, b"+").await;
            assert_eq!(len, Ok(value.len() as u64 + 1));
        }
    };
    cluster.nodes.run(check).await;
    keys.values_mut().for_each(|value| value.push(b'+'));
}

/// Steps of the conversion that any member has applied.
fn steps() -> u64 {
    let steps = "upgrade: a step of the conversion is not the last";
    trace::marks().get(steps).copied().unwrap_or(0)
}

/// Members of equal logs have equal rows all the way (I4).
#[madsim::test]
async fn a_group_is_converted_through_power_failures() {
    let (cluster, mut keys) = old_cluster(small).await;
    cluster.start_group(1);
    // A client that asks meanwhile waits, and so does a group that wants shards.
    cluster.join(&[2]).await;
    let mut failures = 0;
    let cuts = async {
        for _ in 0..3 {
            let before = steps();
            for _ in 0..10_000 {
                if steps() > before {
                    cluster.kill_group(1);
                    failures += 1;
                    sleep(between(1, 300)).await;
                    cluster.start_group(1);
                    break;
                }
                sleep(between(1, 3)).await;
            }
        }
    };
    tokio::join!(cuts, are_whole(&cluster, &mut keys));
    assert!(failures > 0, "no power failure met the conversion");
    cluster.settled().await;
    are_whole(&cluster, &mut keys).await;
    cluster.agreed(1).await;
    let follows = || async { cluster.level(1, 1).await == Some(LEVEL) };
    eventually("the level of the cluster", LONG, follows).await;
    cluster.nodes.finish().await;
}

/// The log is short, so the member is sent all of it and no snapshot.
#[madsim::test]
async fn a_new_member_applies_the_log_of_the_first_release() {
    let (cluster, mut keys) = old_cluster(|_| {}).await;
    cluster.start_group(1);
    are_whole(&cluster, &mut keys).await;
    cluster.nodes.kill(cluster.key(1, 3));
    cluster.start_empty(1, 3);
    cluster.replace(1, 3, 3).await;
    cluster.agreed(1).await;
    let status = cluster.status(1, 3).await.expect("it answers");
    assert_eq!(status.replica.base, 0, "it was sent a snapshot");
    are_whole(&cluster, &mut keys).await;
    cluster.nodes.finish().await;
}
