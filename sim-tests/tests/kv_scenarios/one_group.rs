//! One kv group under load: the kv scenarios of MIT 6.5840, and more.
//!
//! Every history is checked for linearizability, and every append of a unique token for being there
//! exactly once, in its client's order.

use Trouble::*;
use bytes::Bytes;
use kv_client::WriteError;
use kv_client::api::{Request, Response};
use sim_tests::history::Call;
use sim_tests::sim::faults::{between, reliable, unreliable};
use sim_tests::sim::kv_cluster::small;
use sim_tests::sim::nodes::Launch;
use sim_tests::sim::nodes::eventually;
use sim_tests::sim::{Key, KvCluster, KvOptions, Load, Mix, Recorder};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use world::disk::SimDiskOptions;
use world::net::inject::{Verdict, set_judge};

/// What makes a trial harder.
#[derive(Clone, Copy, PartialEq)]
enum Trouble {
    /// All clients use the same key.
    OneKey,
    /// Frames are lost, duplicated and overtaken.
    BadNetwork,
    /// The group falls into two random sides, again and again.
    Partitions,
    /// All members lose their power, several times.
    PowerCuts,
    /// Small limits: logs are compacted, and members that lag need snapshots.
    Snapshots,
    /// Clients give up after a second. Their operations stay open: each takes effect later, once,
    /// or never.
    Impatience,
}

/// One test per line: its name, the number of clients, and their troubles.
macro_rules! trials {
    ($(fn $name:ident ($clients:literal, [$($trouble:ident),*]);)+) => {$(
        #[simulated::test]
        async fn $name() {
            trial($clients, &[$($trouble),*]).await;
        }
    )+};
}

trials! {
    fn one_client                             (1,  []);
    fn concurrent                             (5,  []);
    fn unreliable_net                         (5,  [BadNetwork]);
    fn unreliable_one_key                     (5,  [BadNetwork, OneKey]);
    fn many_partitions_one_client             (1,  [Partitions]);
    fn many_partitions_many_clients           (5,  [Partitions]);
    fn many_partitions_impatient_clients      (5,  [Partitions, Impatience]);
    fn persist_one_client                     (1,  [PowerCuts]);
    fn persist_concurrent                     (5,  [PowerCuts]);
    fn persist_concurrent_unreliable          (5,  [PowerCuts, BadNetwork]);
    fn persist_partition                      (5,  [PowerCuts, Partitions]);
    fn persist_partition_unreliable           (5,  [PowerCuts, Partitions, BadNetwork]);
    fn persist_impatient_partition_unreliable (5,  [PowerCuts, Partitions, BadNetwork, Impatience]);
    fn snapshot_recover                       (1,  [Snapshots, PowerCuts]);
    fn snapshot_recover_many_clients          (10, [Snapshots, PowerCuts]);
    fn snapshot_unreliable                    (5,  [Snapshots, BadNetwork]);
    fn snapshot_unreliable_recover            (5,  [Snapshots, BadNetwork, PowerCuts]);
    fn snapshot_unreliable_recover_partition  (5,  [Snapshots, BadNetwork, PowerCuts, Partitions]);
}

/// Clients keep a group of five busy through four rounds of their troubles. In each round they must
/// make progress again once the group is healed.
async fn trial(clients: u64, troubles: &[Trouble]) {
    let with = |trouble| troubles.contains(&trouble);
    let mut options = five_members();
    if with(Snapshots) {
        options.adjust = Arc::new(small);
    }
    let cluster = KvCluster::with_groups(options, &[1]).await;
    if with(BadNetwork) {
        unreliable();
    }
    let mix = Mix {
        clients,
        keys: if with(OneKey) { 1 } else { clients.max(3) },
        // Histories of one key, or with open operations, are checked quickly only when every answer
        // shows the whole state.
        appends_only: with(OneKey) || with(Impatience),
        padding: if with(Snapshots) { 1500 } else { 0 },
        pause: Duration::from_millis(if with(Snapshots) { 15 } else { 50 }),
        deadline: with(Impatience).then_some(Duration::from_secs(1)),
    };
    let load = Load::start(&cluster, mix);

    for _ in 0..4 {
        if with(Partitions) {
            for _ in 0..3 {
                cluster.split(1);
                sleep(between(500, 1500)).await;
            }
        } else {
            sleep(between(1000, 2000)).await;
        }
        if with(PowerCuts) {
            cluster.kill_group(1);
            cluster.nodes.heal();
            sleep(between(10, 1000)).await;
            cluster.start_group(1);
        }
        cluster.nodes.heal();
        let more = if with(Snapshots) { 150 } else { 10 * clients };
        load.recorder().progress(more as usize).await;
    }

    reliable();
    let recorder = load.finish().await;
    let errors = recorder.errors();
    assert!(with(Impatience) || errors.is_empty(), "{errors:#?}");
    cluster.agreed(1).await;
    if with(Snapshots) {
        for node in cluster.members(1) {
            bounded(&cluster, node).await;
        }
    }
    cluster.nodes.finish().await;
}

fn five_members() -> KvOptions {
    KvOptions {
        replicas: 5,
        ..KvOptions::default()
    }
}

/// A member's log and files stay within the limits of [`small`].
async fn bounded(cluster: &KvCluster, node: u64) {
    let status = cluster.replica(1, node).await.expect("answers");
    assert!(status.base > 0, "node {node}: the log was never compacted");
    let disk = cluster.nodes.disk(cluster.key(1, node));
    let (used, files) = (disk.used(), disk.files());
    assert!(used < 3 << 20, "node {node} uses {used} bytes: {files:?}");
}

/// Every operation of the client does what it says.
#[simulated::test]
async fn basic() {
    let cluster = KvCluster::with_groups(KvOptions::default(), &[1]).await;
    let c = cluster.clone();
    cluster
        .nodes
        .run(async move {
            let client = c.client();
            assert_eq!(client.get(b"a").await, Ok(None));
            assert_eq!(client.put(b"a", b"1").await, Ok(()));
            assert_eq!(client.append(b"a", b"23").await, Ok(3));
            assert_eq!(client.get(b"a").await, Ok(Some("123".into())));
            assert_eq!(client.delete(b"a").await, Ok(true));
            assert_eq!(client.get(b"a").await, Ok(None));
        })
        .await;
    cluster.nodes.finish().await;
}

/// One operation of a client on key "k", which must be answered.
async fn write(cluster: &KvCluster, recorder: &Recorder, client: u64, call: Call) {
    let (c, recorder) = (cluster.clone(), recorder.clone());
    cluster
        .nodes
        .run(async move {
            let recording = recorder.recording(c.client(), client);
            assert!(recording.perform(b"k", call).await);
        })
        .await;
}

/// A machine whose program appends to key "k" once. It is not started.
fn appending_machine(cluster: &KvCluster, recorder: &Recorder) -> Key {
    let (c, recorder) = (cluster.clone(), recorder.clone());
    cluster.nodes.add(
        "stranded",
        Ipv4Addr::new(10, 50, 0, 1),
        SimDiskOptions::default(),
        Arc::new(move |_, _| {
            let (c, recorder) = (c.clone(), recorder.clone());
            Box::pin(async move {
                let recording = recorder.recording(c.client(), 3);
                assert!(recording.perform(b"k", Call::Append("3".into())).await);
                Ok(())
            })
        }),
    )
}

/// The leader and one follower are cut off from the majority. They make no progress and answer no
/// read. A write that a client has sent to them completes after healing.
#[simulated::test]
async fn one_partition() {
    let cluster = KvCluster::with_groups(five_members(), &[1]).await;
    let recorder = Recorder::default();
    write(&cluster, &recorder, 1, Call::Put("1".into())).await;
    let leader = cluster.leader(1).await;
    let other = leader % 5 + 1;
    let minority = [cluster.key(1, leader), cluster.key(1, other)];
    let majority: Vec<_> = cluster
        .group(1)
        .into_iter()
        .filter(|key| !minority.contains(key))
        .collect();

    // One client hears only the minority and the controllers.
    let stranded = appending_machine(&cluster, &recorder);
    cluster
        .nodes
        .partition(&[&[minority[0], minority[1], stranded], &majority]);
    cluster.nodes.start(stranded);

    // The majority works on, the minority answers nothing.
    write(&cluster, &recorder, 2, Call::Append("2".into())).await;
    let done = recorder.answered();
    let key = Bytes::from_static(b"k");
    let shard = kv_client::slot::shard(&key, 10);
    for node in [leader, other] {
        for request in [
            Request::Get {
                shard,
                key: key.clone(),
            },
            Request::Open { shard },
        ] {
            let answer = cluster.ask(1, node, &request, Duration::from_secs(3)).await;
            assert!(
                !matches!(answer, Some(Response::Value(_) | Response::Session(_))),
                "node {node} of the minority answered {answer:?}"
            );
        }
    }
    assert_eq!(recorder.answered(), done, "the minority made progress");

    // After healing the stranded write completes.
    cluster.nodes.heal();
    let limit = Duration::from_secs(5);
    eventually("the stranded client is answered", limit, || async {
        recorder.answered() > done
    })
    .await;
    write(&cluster, &recorder, 2, Call::Get).await;
    recorder.judge();
    cluster.agreed(1).await;
    cluster.nodes.finish().await;
}

/// Wound 9: a request waited forever when its log entry was overwritten. Here a leader that was cut
/// off accepts a request, and answers it as soon as it hears of its successor.
#[simulated::test]
async fn wound_9_an_overwritten_request_is_answered() {
    let cluster = KvCluster::with_groups(KvOptions::default(), &[1]).await;
    let recorder = Recorder::default();
    write(&cluster, &recorder, 1, Call::Put("1".into())).await;
    let leader = cluster.leader(1).await;
    let alone = cluster.key(1, leader);
    let others: Vec<_> = cluster
        .group(1)
        .into_iter()
        .filter(|k| *k != alone)
        .collect();
    cluster.nodes.partition(&[&[alone], &others]);

    // It accepts a request that it cannot commit.
    let c = cluster.clone();
    let waiting = world::sync::spawn(async move {
        let request = Request::Open {
            shard: kv_client::slot::shard(b"k", 10),
        };
        let answer = c.ask(1, leader, &request, Duration::from_secs(60)).await;
        (answer, world::clock::now())
    });
    sleep(Duration::from_millis(10)).await;

    // Entries of its successor take the place of that one.
    for n in 0..5 {
        write(&cluster, &recorder, 1, Call::Append(n.to_string().into())).await;
    }

    // When it hears of them it answers.
    let healed = world::clock::now();
    cluster.nodes.heal();
    let (answer, at) = waiting.await.expect("does not panic");
    assert!(
        matches!(answer, Some(Response::Unknown | Response::NotLeader(_))),
        "{answer:?}"
    );
    let waited = at.saturating_duration_since(healed);
    assert!(
        waited < Duration::from_secs(5),
        "answered {waited:?} after healing"
    );
    recorder.judge();
    cluster.nodes.finish().await;
}

/// A member is cut off until the log that it needs is compacted. It is brought up to date by a
/// snapshot, and then counts in a majority.
#[simulated::test]
async fn snapshot_rpc() {
    let options = KvOptions {
        adjust: Arc::new(small),
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1]).await;
    let recorder = Recorder::default();
    write(&cluster, &recorder, 1, Call::Put("1".into())).await;
    let leader = cluster.leader(1).await;
    let (away, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let keys = |nodes: &[u64]| -> Vec<_> { nodes.iter().map(|n| cluster.key(1, *n)).collect() };
    cluster
        .nodes
        .partition(&[&keys(&[away]), &keys(&[leader, other])]);

    // The others write until their log begins behind all that it has.
    let last = cluster.replica(1, away).await.expect("answers").last;
    for n in 0..80 {
        let value = format!("{n}{}", ".".repeat(1000));
        write(&cluster, &recorder, 1, Call::Put(value.into())).await;
    }
    let base = cluster.replica(1, leader).await.expect("answers").base;
    assert!(
        base > last,
        "the log begins behind {base}, the follower has {last}"
    );

    // Healed, it gets a snapshot.
    cluster.nodes.heal();
    cluster.agreed(1).await;
    let base = cluster.replica(1, away).await.expect("answers").base;
    assert!(base > last, "it was not sent entry by entry");

    // Without the third, its acknowledgements are needed.
    cluster
        .nodes
        .partition(&[&keys(&[other]), &keys(&[leader, away])]);
    write(&cluster, &recorder, 1, Call::Append("x".into())).await;
    write(&cluster, &recorder, 1, Call::Get).await;
    cluster.nodes.heal();
    recorder.judge();
    cluster.nodes.finish().await;
}

/// Log and state stay small while a few keys are overwritten all the time.
#[simulated::test]
async fn snapshot_size() {
    let options = KvOptions {
        adjust: Arc::new(small),
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1]).await;
    let load = Load::start(
        &cluster,
        Mix {
            clients: 5,
            keys: 3,
            padding: 2000,
            pause: Duration::from_millis(10),
            ..Mix::default()
        },
    );

    let mut most = 0;
    for _ in 0..10 {
        load.recorder().progress(100).await;
        for node in cluster.members(1) {
            let status = cluster.replica(1, node).await.expect("answers");
            let entries = status.last - status.base;
            assert!(entries < 1500, "node {node} keeps {entries} entries");
            most = most.max(cluster.nodes.disk(cluster.key(1, node)).used());
        }
    }
    assert!(most < 3 << 20, "{most} bytes on one disk");
    load.finish().await;
    cluster.nodes.finish().await;
}

/// A client that can reach only followers writes through one of them: exactly once, in order, and
/// without a change of leader.
#[simulated::test]
async fn followers_carry_the_writes_of_a_client_that_is_cut_off_from_the_leader() {
    let cluster = KvCluster::with_groups(KvOptions::default(), &[1]).await;
    let recorder = Recorder::default();
    write(&cluster, &recorder, 1, Call::Put("0".into())).await;
    let leader = cluster.leader(1).await;
    let machine = cluster.nodes.client_node();
    let client = {
        let cluster = cluster.clone();
        let made = machine.launch(async move {
            let client = cluster.client();
            client.put(b"cut off", b"").await.expect("all is well");
            client
        });
        made.await.expect("does not panic")
    };

    // It has a session, and then no longer reaches the leader.
    cluster.nodes.cut_client(&machine, cluster.key(1, leader));
    let started = world::clock::now();
    let appends = machine.launch(async move {
        for n in 1..=50u64 {
            let appended = client.append(b"cut off", b"x").await;
            assert_eq!(appended, Ok(n), "after {:?}", started.elapsed());
        }
        let read = client.get(b"cut off").await.expect("followers serve reads");
        (read.map(|value| value.len()), started.elapsed())
    });

    // Every append was answered in time, with the length that it made.
    let (read, took) = appends.await.expect("does not panic");
    assert_eq!(read, Some(50));
    assert!(took < Duration::from_secs(20), "{took:?}");
    assert_eq!(cluster.leader(1).await, leader, "nobody else had to lead");
    recorder.judge();
    cluster.nodes.finish().await;
}

/// Its first request arrives three seconds late, when the group has a leader again.
#[simulated::test]
async fn a_write_that_may_yet_arrive_is_in_doubt_although_its_repetitions_are_refused() {
    let cluster = KvCluster::with_groups(KvOptions::default(), &[1]).await;
    let c = cluster.clone();
    let test = async move {
        let client = c.client();
        client.put(b"key", b"old").await.expect("it has a leader");
        let members = c.group(1);
        (c.nodes).partition(&[&members[..1], &members[1..2], &members[2..]]);
        sleep(Duration::from_secs(3)).await;
        let mut is_first = true;
        set_judge(Some(Box::new(move |frame| {
            match frame.channel == kv_client::api::CHANNEL && std::mem::take(&mut is_first) {
                true => Verdict::Hold(Duration::from_secs(3)),
                false => Verdict::Pass,
            }
        })));
        let hasty = client.with_timeout(Duration::from_millis(500));
        let outcome = hasty.put(b"key", b"new").await;
        assert!(
            matches!(outcome, Err(WriteError::Unknown(_))),
            "{outcome:?}"
        );
        c.nodes.heal();
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}
