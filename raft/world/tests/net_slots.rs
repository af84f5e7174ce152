//! Which peers get one of a server's connections.

use crate::net_common::*;
use tokio::net::TcpStream;
use tokio::time::sleep;
use world::clock::now;
use world::net::{Hello, Kind, Limits};
use world::testing::block_on_test;

fn limits() -> Limits {
    Limits {
        max_connections: 2,
        reserve: 2,
        ..Limits::default()
    }
}

/// A server with as many clients as it accepts: two.
async fn full() -> (Running, Vec<TcpStream>) {
    let server = serve(limits()).await;
    let mut clients = Vec::new();
    for _ in 0..2 {
        clients.push(raw_as(server.addr, &client()).await.unwrap());
    }
    (server, clients)
}

/// Connections that send nothing.
async fn strangers(server: &Running, number: usize) -> Vec<TcpStream> {
    let mut silent = Vec::new();
    for _ in 0..number {
        silent.push(TcpStream::connect(server.addr).await.unwrap());
    }
    silent
}

#[test]
fn clients_beyond_the_limit_are_refused_until_one_leaves() {
    block_on_test(async {
        let (server, mut clients) = full().await;
        let refused = raw_as(server.addr, &client()).await.unwrap_err();
        assert_eq!(refused, "all 2 connections for clients are in use");
        clients.pop();

        // The server notices the closed connection after a moment.
        let started = now();
        while raw_as(server.addr, &client()).await.is_err() {
            assert!(started.elapsed() < 5 * SECOND);
            sleep(MS).await;
        }
    });
}

/// Clients that never leave cannot cut a server off from its group.
#[test]
fn members_of_the_group_have_reserved_connections() {
    block_on_test(async {
        let (server, _clients) = full().await;
        let _one = raw_as(server.addr, &hello(1)).await.expect("a member");
        let _two = raw_as(server.addr, &hello(2)).await.expect("a member");

        // The reserve is limited too.
        let refused = raw_as(server.addr, &hello(1)).await.unwrap_err();
        assert_eq!(refused, "", "closed at once");
    });
}

/// Operators and other servers have places of their own, and count as clients beyond those.
#[test]
fn operators_and_other_servers_have_reserved_connections() {
    block_on_test(async {
        let server = serve(Limits {
            reserve: 8,
            ..limits()
        })
        .await;
        let marked = |mark: Hello| Hello {
            nonce: mark.nonce,
            ..client()
        };
        let (operator, proxy) = (marked(Hello::operator()), marked(Hello::server()));
        let other = Hello {
            group: Some(2),
            ..hello(1)
        };
        let mut kept = Vec::new();
        for own in [&client(), &operator, &operator, &other, &proxy, &other] {
            kept.push(raw_as(server.addr, own).await.expect("a place"));
        }
        for own in [&client(), &operator, &other, &proxy] {
            let refused = raw_as(server.addr, own).await.unwrap_err();
            assert_eq!(refused, "all 2 connections for clients are in use");
        }
        raw_as(server.addr, &hello(1)).await.expect("a member");
    });
}

/// Members do not take the clients' connections.
#[test]
fn members_do_not_displace_clients() {
    block_on_test(async {
        let server = serve(limits()).await;
        let mut kept = Vec::new();
        for own in [hello(1), hello(2), client(), client()] {
            kept.push(raw_as(server.addr, &own).await.expect("a place"));
        }
    });
}

/// Any number of connections without a hello, long before the time for it is over.
#[test]
fn strangers_keep_nobody_out() {
    block_on_test(async {
        let (server, mut clients) = full().await;
        let silent = strangers(&server, 20).await;
        let _one = raw_as(server.addr, &hello(1)).await.expect("a member");
        let more = strangers(&server, 20).await;
        let _two = raw_as(server.addr, &hello(2)).await.expect("a member");

        // No client was evicted.
        for client in &mut clients {
            send_raw(client, &frame(Kind::Ping, b"")).await;
            assert!(!ends_within(client, 20 * MS).await);
        }
        drop((silent, more));
    });
}

/// Connections without a hello do not count as clients either.
#[test]
fn strangers_do_not_count_as_clients() {
    block_on_test(async {
        let server = serve(limits()).await;
        let _silent = strangers(&server, 4).await;
        for _ in 0..2 {
            std::mem::forget(raw_as(server.addr, &client()).await.expect("a client"));
        }
    });
}

/// Without newcomers, a connection has all of `hello_timeout` for its hello.
#[test]
fn strangers_have_time_for_their_hello() {
    block_on_test(async {
        let server = serve(Limits {
            hello_timeout: 200 * MS,
            ..limits()
        })
        .await;
        let mut silent = strangers(&server, 4).await;
        assert!(!ends_within(&mut silent[0], 100 * MS).await);
        assert!(ends_within(&mut silent[0], SECOND).await);
    });
}

/// Connections never use up the open files that the disk needs.
#[test]
fn connections_leave_files_to_the_disk() {
    let most = |files| {
        let limits = Limits::default().within(files);
        limits.map(|limits| limits.max_connections)
    };
    assert_eq!(most(u64::MAX), Ok(10_000));
    assert_eq!(most(10_000 + 512 + 192), Ok(10_000));
    assert_eq!(most(4096), Ok(4096 - 256 - 192));
    assert_eq!(most(1024), Ok(1024 - 64 - 192));
    assert_eq!(most(16 + 64 + 192), Ok(16));
    // With fewer files it would serve next to nobody, so it does not start.
    assert_eq!(most(16 + 64 + 191), Err(16 + 64 + 192));
    assert_eq!(most(0), Err(16 + 64 + 192));
}
