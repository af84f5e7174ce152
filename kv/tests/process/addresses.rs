//! Addresses in the flags of a server: how they may be written, and hints for the wrong ones.

use crate::cluster::{Up, kvctl, page};
use crate::machine::{Ports, TempDir, turn, until};
use crate::program::{KV, Server, say};
use std::net::TcpStream;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

/// Starts the only member of a group with these flags, and waits until `--health` succeeds.
fn alone(dir: &TempDir, flags: &[String]) -> Server {
    let args = [&["--group=1".into(), "--id=1".into()], flags].concat();
    let mut server = Server::new(dir.path(), "kv", KV, args);
    server.start();
    until("it is healthy", PATIENCE, || {
        let mut check = server.command();
        check.arg("--health");
        (say(check, b"").code == Some(0)).then_some(())
    });
    server
}

#[test]
fn a_port_alone_and_a_trailing_comma_work_and_wildcards_get_a_hint() {
    let _turn = turn();
    let (dir, ports) = (TempDir::new(), Ports::find());
    let [own, ctrler, redis] = [0, 1, 2].map(|n| ports.base + n);
    let flags = [
        format!("--peers=1=0.0.0.0:{own},"),
        format!("--ctrlers=127.0.0.1:{ctrler},"),
        format!("--listen=:{own}"),
        format!("--redis=:{redis}"),
        format!("--redis-announce=[::]:{redis}"),
        "--connection-memory=128M".into(),
    ];
    let server = alone(&dir, &flags);
    until("both ports answer", PATIENCE, || {
        TcpStream::connect(("127.0.0.1", redis)).ok()?;
        page(&format!("127.0.0.1:{own}"))
    });
    let said = server.said();
    for wrong in [
        format!("--peers: 0.0.0.0:{own}"),
        format!("--redis-announce: [::]:{redis}"),
    ] {
        let hint = format!("{wrong} is an address to listen on");
        assert!(said.contains(&hint), "{said}");
    }
}

/// A name may lead to IPv4 or to IPv6 alone.
#[test]
fn a_server_that_is_known_by_name_listens_in_both_families() {
    let _turn = turn();
    let (dir, ports) = (TempDir::new(), Ports::find());
    let flags = [
        format!("--peers=1=kv.localhost:{}", ports.base),
        format!("--ctrlers=127.0.0.1:{}", ports.base + 1),
        "--insecure".to_owned(),
    ];
    let _server = alone(&dir, &flags);
    for host in ["127.0.0.1", "[::1]"] {
        let machine_has_it = std::net::TcpListener::bind(format!("{host}:0")).is_ok();
        let reached = TcpStream::connect(format!("{host}:{}", ports.base)).is_ok();
        assert_eq!(reached, machine_has_it, "{host}");
    }
}

#[test]
fn a_port_for_clients_of_redis_as_a_controller_gets_a_hint() {
    let _turn = turn();
    let (up, dir) = (Up::start(1, 1, 1), TempDir::new());
    let ports = [1011, 2011].map(|above| format!("127.0.0.1:{}", up.ports.base + above));
    let hint = "this is a port for clients of Redis";
    for address in &ports {
        kvctl(address, &["get", "k", "--timeout=30"], b"").fails(3, hint);
    }
    let flags = [
        format!("--peers=1=127.0.0.1:{}", up.ports.base + 40),
        format!("--ctrlers={}", ports.join(",")),
    ];
    let server = alone(&dir, &flags);
    for address in &ports {
        let line = format!("{address}: {hint}");
        until(&line, PATIENCE, || server.said().find(&line));
    }
}

#[cfg(unix)]
#[test]
fn the_unix_socket_is_the_proxy_port_and_is_taken_over_after_a_crash() {
    use std::io::{Read, Write};
    use std::os::unix::fs::MetadataExt;
    let _turn = turn();
    let (dir, ports) = (TempDir::new(), Ports::find());
    let path = dir.path().join("redis.sock");
    let flags = [
        format!("--peers=1=127.0.0.1:{}", ports.base),
        format!("--ctrlers=127.0.0.1:{}", ports.base + 1),
        format!("--redis-proxy=127.0.0.1:{}", ports.base + 2),
        format!("--redis-socket={}", path.display()),
    ];
    let answers = || {
        until("the socket answers", PATIENCE, || {
            let mut stream = std::os::unix::net::UnixStream::connect(&path).ok()?;
            stream.set_read_timeout(Some(PATIENCE)).ok()?;
            stream.write_all(b"quit\r\n").ok()?;
            let mut reply = String::new();
            stream.read_to_string(&mut reply).ok()?;
            (reply == "+OK\r\n").then_some(())
        })
    };
    let mut server = alone(&dir, &flags);
    answers();
    let mode = || path.metadata().expect("the socket").mode() & 0o777;
    assert_eq!(mode(), 0o660);
    server.kill();
    assert!(path.exists());
    server.args.push("--redis-socket-mode=0707".into());
    server.start();
    answers();
    assert_eq!(mode(), 0o707);
    server.stop();
    assert!(!path.exists());
}
