//! Connections whose buffers are full, and those of servers that stop.

use super::{PORTS, groups};
use kv_redis::Reply;
use sim_tests::sim::RedisPort;
use sim_tests::sim::faults::between;
use sim_tests::sim::nodes::Launch;
use sim_tests::sim::redis::{Connection, command, redis_address};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use world::net::socket::prepare;

const LIMIT: Duration = Duration::from_secs(10);

/// Without this the next test would show nothing.
#[simulated::test]
async fn a_server_that_does_not_run_takes_only_what_the_buffers_hold() {
    let cluster = groups(1).await;
    let c = cluster.clone();
    let client = async move {
        let stream = TcpStream::connect(redis_address(RedisPort::Proxy, 1, 1)).await;
        let mut socket = stream.and_then(prepare).expect("the port is open");
        socket.write_all(b"ping\r\n").await.expect("it is open");
        socket.flush().await.expect("it is open");
        socket.read_exact(&mut [0; 7]).await.expect("a reply");
        socket.limit_buffers(1000);
        c.nodes.pause(c.key(1, 1));
        let lines = [b'\n'; 1500];
        assert_eq!(socket.write(&lines).await.ok(), Some(1000));
        assert!(timeout(LIMIT, socket.write(&lines)).await.is_err());
        c.nodes.resume(c.key(1, 1));
        let sent = timeout(LIMIT, socket.write_all(&lines)).await;
        assert!(matches!(sent, Ok(Ok(()))));
    };
    let client = cluster.nodes.client_node().launch(client);
    client.await.expect("the client panicked");
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_pipeline_that_is_sent_whole_before_reading_is_answered() {
    let cluster = groups(1).await;
    let leader = cluster.leader(1).await;
    let client = async move {
        for (port, key) in PORTS.into_iter().zip([b"a", b"b"]) {
            let redis = Connection::open(&redis_address(port, 1, leader)).await;
            let mut redis = redis.expect("the port is open");
            // It leaves the buffers small.
            redis.long_pipeline(LIMIT).await.expect("all replies");
            let value = vec![b'v'; 10_000];
            let round = [
                command(&[b"SET", b"k", &value]),
                command(&[b"GET", b"k"]),
                command(&[b"INCR", key]),
            ];
            let commands: Vec<_> = round.iter().cycle().take(300).cloned().collect();
            let answers = redis.exchange(&commands, LIMIT).await;
            for (answers, count) in answers.chunks(3).zip(1..) {
                assert!(answers[1] == Ok(Reply::Bulk(value.clone().into())));
                assert_eq!(answers[2], Ok(Reply::Integer(count)));
            }
        }
    };
    let client = cluster.nodes.client_node().launch(client);
    client.await.expect("the client panicked");
    cluster.nodes.finish().await;
}

/// A pipeline whose connection ends before its last reply is sent again by most clients, so none of
/// its commands may have been executed.
#[simulated::test]
async fn a_server_that_stops_answers_each_pipeline_whole_or_executes_none_of_it() {
    let cluster = groups(1).await;
    let mut counted = 0;
    for node in [1, 2, 3, 1, 2, 3] {
        let client = move |port, depth| async move {
            let redis = Connection::open(&redis_address(port, 1, node)).await;
            let mut redis = redis.expect("the port is open");
            let (commands, mut counted) = (vec![command(&[b"INCR", b"n"]); depth], 0);
            loop {
                let answers = redis.exchange(&commands, LIMIT).await;
                if !redis.is_open() {
                    return counted;
                }
                counted += answers.iter().flatten().count();
            }
        };
        let clients = PORTS.into_iter().flat_map(|port| [(port, 1), (port, 300)]);
        let start = |(port, depth)| cluster.nodes.client_node().launch(client(port, depth));
        let clients: Vec<_> = clients.map(start).collect();
        sleep(between(100, 300)).await;
        cluster.nodes.stop(cluster.key(1, node)).await;
        for client in clients {
            counted += client.await.expect("a client panicked");
        }
        cluster.nodes.start(cluster.key(1, node));
        sleep(between(1500, 2000)).await;
    }
    let c = cluster.clone();
    let get = async move {
        c.redis(RedisPort::Proxy)
            .ask(b"n", &[command(&[b"GET", b"n"])])
            .await
    };
    let found = cluster.nodes.client_node().launch(get).await;
    let found = found.expect("the client panicked");
    assert_eq!(found, Ok(Reply::Bulk(counted.to_string().into())));
    cluster.nodes.finish().await;
}
