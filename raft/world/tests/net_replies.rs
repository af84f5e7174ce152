//! Replies that wait until the peer reads them. A bare simulated stream accepts any number of
//! bytes, so some of these tests run on real sockets only.

use crate::net_common::*;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::sleep;
use world::net::Limits;
use world::testing::block_on_test;
#[cfg(not(madsim))]
use {tokio::io::AsyncWriteExt, world::clock::now, world::net::Kind};

/// The server's idle limit. Its timeout is twenty times this.
const IDLE: Duration = Duration::from_millis(50);
const REPLIES: u64 = 60;
const REPLY: u64 = 1 << 20;

/// A server, and a client that has requested far more than the socket buffers hold.
async fn asked(limits: Limits) -> (Running, TcpStream) {
    let server = serve(Limits {
        idle_limit: IDLE,
        ..limits
    })
    .await;
    let mut stream = raw_as(server.addr, &client()).await.unwrap();
    for id in 1..=REPLIES {
        send_raw(&mut stream, &request(LARGE, id, &bytes(REPLY))).await;
    }
    (server, stream)
}

/// Its replies fill the send queue, so the server stops reading it. That must not protect it.
#[cfg(not(madsim))]
#[test]
fn a_peer_that_reads_no_replies_is_closed() {
    block_on_test(async {
        let limits = Limits {
            send_queue: 8 << 20,
            max_connections: 1,
            ..Limits::default()
        };
        let (server, _deaf) = asked(limits).await;
        let taken = raw_as(server.addr, &client()).await;
        assert!(taken.is_err(), "there is only one connection");
        let started = now();
        while raw_as(server.addr, &client()).await.is_err() {
            assert!(started.elapsed() < 30 * SECOND, "it keeps its connection");
            sleep(IDLE).await;
        }
    });
}

/// The send queue holds all its replies, and it keeps sending pings. That does not prove that it
/// reads.
#[cfg(not(madsim))]
#[test]
fn a_peer_that_sends_but_reads_no_replies_is_closed() {
    block_on_test(async {
        let limits = Limits {
            send_queue: 128 << 20,
            ..Limits::default()
        };
        let (_server, mut deaf) = asked(limits).await;
        let mut lost = false;
        for _ in 0..100 {
            sleep(IDLE).await;
            let ping = frame(Kind::Ping, b"");
            lost |= deaf.write_all(&ping).await.is_err();
        }
        assert!(lost, "it is closed");
    });
}

/// A peer that keeps reading gets all its replies, however long that takes.
#[test]
fn a_peer_that_reads_slowly_is_kept() {
    block_on_test(async {
        let limits = Limits {
            send_queue: 8 << 20,
            ..Limits::default()
        };
        let (_server, mut slow) = asked(limits).await;
        let mut buffer = vec![0; 1 << 20];
        let (mut left, mut rounds) = ((REPLIES * REPLY) as usize, 0);
        while left > 0 {
            let read = slow.read(&mut buffer).await.expect("it is open");
            assert!(read > 0, "closed with {left} bytes left");
            left = left.saturating_sub(read);
            rounds += 1;
            if rounds < 60 {
                sleep(IDLE).await;
            }
        }
    });
}

/// The replica counts a reply's memory until the reply is dropped. An idle connection must not hold
/// one.
#[test]
fn a_reply_is_dropped_after_it_was_sent() {
    block_on_test(async {
        let server = serve(Limits::default()).await;
        let link = link_to(server.addr, Limits::default());
        let seen = server.service.seen.clone();
        for (call, size) in [(1, 100), (2, REPLY)] {
            assert!(link.call(COUNTED, bytes(size), SECOND).await.is_ok());
            until("the reply is dropped", || {
                seen.lock().unwrap().released == call
            })
            .await;
        }
        assert!(link.peer().is_some(), "its connection is open");
    });
}
