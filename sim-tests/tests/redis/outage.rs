//! What clients hear while a group or the controllers do not answer, and how soon.

use crate::redis::groups;
use bytes::Bytes;
use kv_redis::Reply;
use sim_tests::sim::redis::{Connection, Failure, command, redis_address};
use sim_tests::sim::{KvCluster, RedisPort};
use std::time::Duration;
use tokio::time::sleep;
use world::clock::now;

/// Common clients send a command again after this time.
const GIVE_UP: Duration = Duration::from_secs(5);

/// A key of a group.
async fn key_of(cluster: &KvCluster, group: u64) -> Vec<u8> {
    let owners = cluster.config().await.shards;
    let shard = owners.iter().position(|owner| *owner == Some(group));
    cluster.key_of(shard.expect("it has a shard") as u32, 0)
}

async fn open(port: RedisPort, group: u64, node: u64) -> Connection {
    let connection = Connection::open(&redis_address(port, group, node)).await;
    connection.expect("the server runs")
}

/// The answers to a pipeline. The last one comes before clients give up.
async fn in_time(connection: &mut Connection, commands: &[Bytes]) -> Vec<Result<Reply, Failure>> {
    let since = now();
    let answers = connection.exchange(commands, 20 * GIVE_UP).await;
    assert!(since.elapsed() < GIVE_UP, "after {:?}", since.elapsed());
    answers
}

/// Whether an answer is an error after which no client sends anything again.
fn is_final(answer: &Result<Reply, Failure>) -> bool {
    match answer {
        Err(Failure::Refused(text)) => text.starts_with("UNAVAILABLE "),
        Err(Failure::Unknown(text)) => text.starts_with("UNKNOWN "),
        Ok(_) => false,
    }
}

fn pause(cluster: &KvCluster, group: u64) {
    for key in cluster.group(group) {
        cluster.nodes.pause(key);
    }
}

/// Reads and writes take turns, so each waits for the one before. The group that works is read, and
/// written by other connections. What is reported as not carried out never is.
#[simulated::test]
async fn a_whole_pipeline_is_answered_before_clients_give_up() {
    let cluster = groups(2).await;
    let (stalled, well) = (key_of(&cluster, 1).await, key_of(&cluster, 2).await);
    let c = cluster.clone();
    let client = async move {
        let mut redis = open(RedisPort::Proxy, 2, 1).await;
        let round = [
            command(&[b"INCR", &stalled]),
            command(&[b"GET", &stalled]),
            command(&[b"GET", &well]),
            command(&[b"MGET", &well, &stalled]),
        ];
        in_time(&mut redis, &round).await;
        pause(&c, 1);
        let pipeline: Vec<Bytes> = round.iter().cycle().take(80).cloned().collect();
        let mut unknown = 0;
        let mut another = open(RedisPort::Proxy, 2, 1).await;
        for sent in 1..=3 {
            let add = [command(&[b"INCR", &well])];
            assert_eq!(
                in_time(&mut another, &add).await,
                [Ok(Reply::Integer(sent))]
            );
            let answers = in_time(&mut redis, &pipeline).await;
            for answers in answers.chunks(4) {
                assert!(
                    [0, 1, 3].map(|at| is_final(&answers[at])) == [true; 3],
                    "{answers:?}"
                );
                assert_eq!(answers[2], Ok(Reply::bulk(sent.to_string())));
                unknown += i64::from(matches!(answers[0], Err(Failure::Unknown(_))));
            }
        }
        assert_eq!(unknown, 1, "outcomes that are unknown");
        // It would overtake that one.
        let later = in_time(&mut redis, &[command(&[b"INCR", &well])]).await;
        assert!(matches!(later[..], [Err(Failure::Refused(_))]), "{later:?}");

        // The next command waits again.
        let resuming = world::sync::spawn(async move {
            sleep(Duration::from_millis(100)).await;
            for key in c.group(1) {
                c.nodes.resume(key);
            }
        });
        let since = now();
        let first = in_time(&mut redis, &round[1..2]).await.remove(0);
        assert!(first.is_ok() || since.elapsed() > GIVE_UP / 2, "{first:?}");
        resuming.await.expect("it resumes them");
        sleep(4 * GIVE_UP).await;
        let sum = in_time(&mut redis, &round[..1]).await.remove(0);
        let right = matches!(sum, Ok(Reply::Integer(sum)) if (2..=2 + unknown).contains(&sum));
        assert!(right, "{sum:?} after {unknown} of unknown outcome");
    };
    cluster.nodes.run(client).await;
    cluster.nodes.finish().await;
}

/// No group answers but the server's own, which has no keys. More connections than may have a long
/// reply under way send each kind of command.
#[simulated::test]
async fn every_kind_of_command_is_answered_before_clients_give_up() {
    let cluster = groups(3).await;
    let left = cluster.leave(&[3]).await;
    cluster.left(3, left).await;
    cluster.settled().await;
    let (one, two) = (key_of(&cluster, 1).await, key_of(&cluster, 2).await);
    pause(&cluster, 1);
    pause(&cluster, 2);
    let clients = async move {
        let commands = [
            command(&[b"GETSET", &one, b"v"]),
            command(&[b"GETDEL", &two]),
            command(&[b"DEL", &one, &two]),
            command(&[b"EXISTS", &one, &two]),
            command(&[b"WATCH", &one]),
            command(&[b"SCAN", b"0"]),
            command(&[b"KEYS", b"*"]),
            command(&[b"RANDOMKEY"]),
            command(&[b"FLUSHALL"]),
        ];
        let client = |n: usize| {
            let mut commands = commands.to_vec();
            let count = commands.len();
            commands.rotate_left(if n < count { n } else { 0 });
            world::sync::spawn(async move {
                let answers = in_time(&mut open(RedisPort::Proxy, 3, 1).await, &commands).await;
                assert!(answers.iter().all(is_final), "{answers:?}");
            })
        };
        for client in (0..60).map(client).collect::<Vec<_>>() {
            client.await.expect("a client panicked");
        }
    };
    cluster.nodes.run(clients).await;
    cluster.nodes.finish().await;
}

/// Writes wait for the server's first configuration one after the other.
#[simulated::test]
async fn a_server_without_a_configuration_answers_before_clients_give_up() {
    let cluster = groups(1).await;
    let leader = cluster.leader(1).await;
    cluster.kill_group(0);
    let clients = async move {
        let pipeline = vec![command(&[b"INCR", b"n"]); 300];
        for answer in in_time(&mut open(RedisPort::Proxy, 1, 1).await, &pipeline).await {
            assert!(matches!(answer, Err(Failure::Refused(_))), "{answer:?}");
            assert!(is_final(&answer), "{answer:?}");
        }
        // The cluster port needs only its own group.
        let answers = in_time(&mut open(RedisPort::Cluster, 1, leader).await, &pipeline).await;
        let sums: Vec<_> = (1..=300).map(|sum| Ok(Reply::Integer(sum))).collect();
        assert_eq!(answers, sums);
    };
    cluster.nodes.run(clients).await;
    cluster.nodes.finish().await;
}

/// The member that led runs and answers, and the others are dead.
#[simulated::test]
async fn the_cluster_port_says_that_a_group_has_lost_its_majority() {
    let cluster = groups(2).await;
    let key = key_of(&cluster, 1).await;
    let leader = cluster.leader(1).await;
    for node in (1..=3).filter(|node| *node != leader) {
        cluster.nodes.kill(cluster.key(1, node));
    }
    let client = async move {
        let round = [command(&[b"INCR", &key]), command(&[b"GET", &key])];
        let pipeline: Vec<Bytes> = round.iter().cycle().take(20).cloned().collect();
        for (group, node) in [(1, leader), (2, 1)] {
            let mut redis = open(RedisPort::Cluster, group, node).await;
            let answers = in_time(&mut redis, &pipeline).await;
            assert!(answers.iter().all(Result::is_err), "{answers:?}");
            sleep(Duration::from_secs(1)).await;
            let asked = [b"INFO", &b"NODES"[..]].map(|what| command(&[b"CLUSTER", what]));
            let answers = in_time(&mut redis, &asked).await;
            let [Ok(Reply::Bulk(info)), Ok(Reply::Bulk(nodes))] = &answers[..] else {
                panic!("{answers:?}");
            };
            let (info, nodes) = (
                String::from_utf8_lossy(info),
                String::from_utf8_lossy(nodes),
            );
            assert!(info.starts_with("cluster_state:fail"), "{info}");
            let masters = ["master ", "master,fail "].map(|flags| nodes.matches(flags).count());
            assert_eq!(masters, [1, 1], "{nodes}");
        }
    };
    cluster.nodes.run(client).await;
    cluster.nodes.finish().await;
}
