//! What the clients of a Sentinel are told.

use super::counts::on;
use super::*;
use sim_tests::sim::kv_cluster::SENTINEL_PORT;
use tokio::time::timeout;

const WHERE: &str = "sentinel get-master-addr-by-name mymaster";
const ALL: [(u64, u64); 6] = [(1, 1), (1, 2), (1, 3), (2, 1), (2, 2), (2, 3)];

/// A reply as words, with brackets around lists.
fn shown(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(text) => String::from_utf8_lossy(text).into(),
        Reply::Simple(text) | Reply::Error(text) => text.clone(),
        Reply::Integer(number) => number.to_string(),
        Reply::Array(all) => format!("[{}]", Vec::from_iter(all.iter().map(shown)).join(" ")),
        _ => "nil".into(),
    }
}

async fn open(group: u64, node: u64) -> Connection {
    let address = format!("10.0.{group}.{node}:{SENTINEL_PORT}");
    Connection::open(&address).await.expect("the server runs")
}

/// The reply to a command, as [`shown`] has it.
async fn said(connection: &mut Connection, line: &str) -> String {
    connection.send(&commands(line)).await.expect("it is open");
    shown(&connection.reply().await.expect("a reply"))
}

/// Whom these servers name, without repetitions.
async fn masters(servers: &[(u64, u64)]) -> Vec<String> {
    let mut all = Vec::new();
    for &(group, node) in servers {
        all.push(shown(&ask(&mut open(group, node).await, WHERE).await));
    }
    all.dedup();
    all
}

#[simulated::test]
async fn all_servers_name_one_master_until_it_fails() {
    on(2, |cluster| async move {
        assert_eq!(masters(&ALL).await, ["[10.0.1.1 9000]"]);
        for other in [cluster.key(1, 3), cluster.key(2, 1)] {
            cluster.nodes.kill(other);
            sleep(Duration::from_secs(3)).await;
            assert_eq!(masters(&[(1, 2), (2, 2)]).await, ["[10.0.1.1 9000]"]);
            cluster.nodes.start(other);
        }
        // One server alone cannot reach it.
        cluster.nodes.cut(cluster.key(2, 2), cluster.key(1, 1));
        for _ in 0..6 {
            sleep(Duration::from_secs(1)).await;
            assert_eq!(masters(&[(2, 2), (2, 3)]).await, ["[10.0.1.1 9000]"]);
        }
        cluster.nodes.heal();
        cluster.nodes.kill(cluster.key(1, 1));
        sleep(Duration::from_secs(4)).await;
        assert_eq!(masters(&ALL[1..]).await, ["[10.0.1.2 9000]"]);
        cluster.nodes.start(cluster.key(1, 1));
        sleep(Duration::from_secs(4)).await;
        assert_eq!(masters(&ALL).await, ["[10.0.1.2 9000]"]);
    })
    .await;
}

/// Tools take every port that knows the command for a Sentinel.
#[simulated::test]
async fn the_ports_for_data_do_not_pass_for_sentinels() {
    on(1, |_| async move {
        for port in PORTS {
            let redis = Connection::open(&redis_address(port, 1, 1)).await;
            let mut redis = redis.expect("the port is open");
            assert_eq!(
                said(&mut redis, "SENTINEL MASTERS").await,
                "ERR unknown command 'SENTINEL', with args beginning with: 'MASTERS' "
            );
            for line in ["sentinel", "sentinel nothing", "sentinel master"] {
                assert!(
                    said(&mut redis, line)
                        .await
                        .starts_with("ERR unknown command")
                );
            }
            assert_eq!(said(&mut redis, "command info sentinel").await, "[nil]");
            for line in ["command list", "command docs", "acl cat slow"] {
                let all = said(&mut redis, line).await;
                assert!(all.contains("flushall") && !all.contains("sentinel|"));
            }
        }
        let listed = shown(&ask(&mut open(1, 1).await, "command list").await);
        assert!(listed.contains("sentinel|masters") && !listed.contains("flushall"));
    })
    .await;
}

#[simulated::test]
async fn subscribers_hear_of_a_new_master_once_and_of_nothing_else() {
    on(2, |cluster| async move {
        let (mut by_name, mut by_pattern) = (open(1, 3).await, open(2, 2).await);
        ask(&mut by_name, "subscribe +switch-master").await;
        ask(&mut by_pattern, "psubscribe *").await;
        let published = pipe(
            &mut proxy(1).await,
            "publish orders 1;publish +switch-master x",
        )
        .await;
        assert_eq!(published, [Reply::Integer(0), Reply::Integer(0)]);
        sleep(Duration::from_secs(1)).await;
        cluster.nodes.pause(cluster.key(1, 1));
        sleep(Duration::from_secs(6)).await;
        cluster.nodes.resume(cluster.key(1, 1));
        for (subscriber, head) in [(&mut by_name, "message"), (&mut by_pattern, "pmessage *")] {
            let mut heard = Vec::new();
            while let Ok(Ok(event)) = timeout(Duration::from_secs(3), subscriber.reply()).await {
                heard.push(shown(&event));
            }
            let event = "+switch-master mymaster 10.0.1.1 9000 10.0.1.2 9000";
            assert_eq!(heard, [format!("[{head} {event}]")]);
        }
    })
    .await;
}

/// What clients send to a Sentinel, and the parts of the replies that they read.
const CONVERSATIONS: [(&str, &[(&str, &str)]); 6] = [
    (
        "Jedis",
        &[
            ("client setinfo lib-name jedis", "OK"),
            (WHERE, "[10.0.1.1 9000]"),
            ("subscribe +switch-master", "[subscribe +switch-master 1]"),
        ],
    ),
    (
        "Lettuce",
        &[
            ("hello 2", "mode sentinel"),
            (WHERE, "[10.0.1.1 9000]"),
            (
                "sentinel master mymaster",
                "name mymaster ip 10.0.1.1 port 9000",
            ),
            ("sentinel slaves mymaster", "[]"),
            ("psubscribe *", "[psubscribe * 1]"),
        ],
    ),
    (
        "Redisson",
        &[
            ("ping", "PONG"),
            (WHERE, "[10.0.1.1 9000]"),
            ("sentinel slaves mymaster", "[]"),
            ("sentinel sentinels mymaster", "ip 10.0.1.2 port 26379"),
            ("sentinel sentinels mymaster", "flags sentinel"),
        ],
    ),
    (
        "StackExchange.Redis",
        &[
            ("client setname host(SE.Redis)", "OK"),
            ("config get timeout", "ERR unknown command"),
            ("sentinel masters", "flags master"),
            ("info replication", ""),
            ("info server", "redis_mode:sentinel"),
            ("cluster nodes", "ERR unknown command"),
            ("get __Booksleeve_TieBreak", "ERR unknown command"),
            ("role", "[sentinel [mymaster]]"),
            ("sentinel replicas mymaster", "[]"),
            ("subscribe +sentinel", "[subscribe +sentinel 1]"),
        ],
    ),
    (
        "go-redis",
        &[
            (WHERE, "[10.0.1.1 9000]"),
            ("sentinel sentinels mymaster", "ip 10.0.2.3 port 26379"),
            (
                "subscribe +switch-master +replica-reconf-done",
                "[subscribe +switch-master 1]",
            ),
        ],
    ),
    (
        "ioredis",
        &[
            ("sentinel get-master-addr-by-name other", "nil"),
            (WHERE, "[10.0.1.1 9000]"),
            ("sentinel sentinels mymaster", "ip 10.0.2.2 port 26379"),
            (
                "info sentinel",
                "master0:name=mymaster,status=ok,address=10.0.1.1:9000,slaves=0,sentinels=6",
            ),
        ],
    ),
];

#[simulated::test]
async fn each_client_gets_the_replies_that_it_reads() {
    on(2, |_| async move {
        for (client, conversation) in CONVERSATIONS {
            let mut sentinel = open(2, 1).await;
            for (line, part) in conversation {
                let said = said(&mut sentinel, line).await;
                assert!(
                    said.contains(part) && said.is_empty() == part.is_empty(),
                    "{client}: {line}: {said}"
                );
            }
        }
    })
    .await;
}
