//! Hostile clients cannot make a server hold much memory, nor keep it from serving others. A bare
//! simulated stream accepts any number of bytes, so some of these tests run on real sockets only.

use crate::net_common::*;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use world::clock::now;
use world::net::{Head, Kind, LEAST_MEMORY, Limits, Link, header};
use world::testing::block_on_test;

/// Time for the socket buffers to fill.
const IDLE: Duration = Duration::from_millis(50);
const LONG: usize = 10 << 20;

fn limits() -> Limits {
    Limits {
        memory: LEAST_MEMORY,
        frame_timeout: 5 * SECOND,
        ..Limits::default()
    }
}

/// Sends as much of a long frame as the server accepts, but never all of it.
async fn half_frame(server: &Running) -> TcpStream {
    let mut stream = raw_as(server.addr, &client()).await.expect("a place");
    let body = vec![7; LONG];
    let head = Head {
        kind: Kind::Request,
        channel: ECHO,
        id: 1,
        deadline_ms: 60_000,
    };
    let bytes = [&header(head, &body)[..], &body[..LONG - 1024]].concat();
    let _ = timeout(IDLE, stream.write_all(&bytes)).await;
    stream
}

fn client_link(server: &Running) -> Link {
    Link::new(
        server.addr.to_string(),
        Limits::default(),
        std::sync::Arc::new(client),
        std::sync::Arc::new(|_| Ok(())),
    )
}

#[test]
fn half_frames_keep_nobody_out() {
    block_on_test(async {
        let server = serve(limits()).await;
        let mut hogs = Vec::new();
        for _ in 0..20 {
            hogs.push(half_frame(&server).await);
        }
        let link = client_link(&server);
        let short = link.call(ECHO, bytes(7), SECOND).await;
        assert_eq!(
            short,
            Ok(bytes(7)),
            "a short request needs none of the memory that they take"
        );

        // A long request waits for memory. The incomplete frames before it have a tenth of the
        // usual time.
        let long = vec![1; LONG - 8];
        let answer = link.call(ECHO, long.clone().into(), 30 * SECOND).await;
        assert_eq!(answer.map(|body| body.len()), Ok(long.len()));
    });
}

#[test]
fn a_frame_that_does_not_come_to_its_end_closes_the_connection() {
    block_on_test(async {
        let server = serve(Limits {
            frame_timeout: SECOND,
            ..limits()
        })
        .await;
        for length in [1, 27, 40] {
            let mut stream = raw_as(server.addr, &client()).await.expect("a place");
            let whole = request(ECHO, 1, &[7; 20]);
            send_raw(&mut stream, &whole[..length]).await;
            let started = now();
            // A byte every 250 ms does not extend the time.
            let drip = whole[length..].iter().take(6);
            for byte in drip {
                sleep(SECOND / 4).await;
                send_raw(&mut stream, &[*byte]).await;
            }
            assert!(ends_within(&mut stream, 5 * SECOND).await, "{length} bytes");
            assert!(started.elapsed() >= SECOND);
        }
    });
}

/// Requests and replies count with what they take besides their bodies, so even empty ones reach a
/// limit.
#[cfg(not(madsim))]
#[test]
fn tiny_requests_of_a_peer_that_reads_nothing_have_an_end() {
    block_on_test(async {
        for channel in [ECHO, YIELD, NEVER] {
            let server = serve(limits()).await;
            let mut deaf = raw_as(server.addr, &client()).await.expect("a place");
            let many = request(channel, 1, b"").repeat(10_000);
            let mut sent = 0;
            while sent < 100 {
                match timeout(SECOND / 2, deaf.write_all(&many)).await {
                    Ok(written) => written.expect("it is open"),
                    Err(_) => break,
                }
                sent += 1;
            }
            assert!(
                sent < 100,
                "channel {channel}: a million requests were accepted"
            );
            // The replies that fit into the socket buffers do not count.
            let served = server.service.seen.lock().unwrap().calls.len();
            assert!(served < 600_000, "channel {channel}: {served} were served");
        }
    });
}

/// A connection with thousands of requests takes turns with one that has a single request. All
/// requests are in the sockets before the server runs.
#[cfg(not(madsim))]
#[test]
fn one_connection_does_not_keep_others_waiting() {
    block_on_test(async {
        let server = serve(limits()).await;
        let greedy = raw_as(server.addr, &client()).await.expect("a place");
        let modest = raw_as(server.addr, &client()).await.expect("a place");
        let many = request(ECHO, 1, b"greedy").repeat(1000);
        let mut asked = 0;
        while let Ok(written) = greedy.try_write(&many[asked % many.len()..]) {
            asked += written;
        }
        let frames = asked * 1000 / many.len();
        assert!(frames > 20_000, "{frames} fit into the sockets");
        let one = request(ECHO, 1, b"modest");
        assert_eq!(modest.try_write(&one).ok(), Some(one.len()));
        let place = || {
            let seen = server.service.seen.lock().unwrap();
            seen.calls.iter().position(|call| &call[..] == b"modest")
        };
        until("the single request is served", || place().is_some()).await;
        let place = place();
        assert!(place.is_some_and(|place| place < 2000), "{place:?}");
    });
}

/// Sends ten requests of 1 MiB that are never answered.
fn flood(server: &Running) -> Vec<tokio::task::JoinHandle<()>> {
    let link = client_link(server);
    let call = |link: Link| async move {
        let _ = link.call(NEVER, vec![7; 1 << 20].into(), 60 * SECOND).await;
    };
    (0..10).map(|_| tokio::spawn(call(link.clone()))).collect()
}

/// What is in service is the queue in which everybody waits. A connection that is alone may make it
/// long. Those that come later add one request each, and a long request of yet another gets in.
#[test]
fn busy_connections_take_turns() {
    block_on_test(async {
        let server = serve(Limits::default()).await;
        let running = || server.service.seen.lock().unwrap().running;
        let mut calls = flood(&server);
        until("one connection has many in service", || running() >= 8).await;
        calls.extend((0..8).flat_map(|_| flood(&server)));
        until("the others are served too", || running() >= 16).await;

        let link = client_link(&server);
        let long = link.call(ECHO, vec![1; 8 << 20].into(), 30 * SECOND).await;
        assert_eq!(long.map(|body| body.len()), Ok(8 << 20));
        assert!(running() <= 10 + 8, "{} are in service", running());
        calls.iter().for_each(|call| call.abort());
    });
}
