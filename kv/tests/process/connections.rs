//! Sockets, places and idle connections of real servers.

use crate::cluster::{Up, kv_args};
use crate::machine::until;
use crate::program::{KV, Server, say};
use crate::redis::{Redis, proxy};
use std::io::Read;
use std::process::Command;
use std::time::Duration;

/// Generous: nothing here depends on speed.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// A cluster whose only group is one server with these flags and a proxy port.
pub struct Lone {
    pub server: Server,
    pub port: u16,
    pub up: Up,
}

impl Lone {
    pub fn start(flags: &[&str]) -> Lone {
        let up = Up::start(1, 1, 1);
        let (address, port) = (
            format!("127.0.0.1:{}", up.ports.base + 41),
            proxy(&up, 4, 1),
        );
        let mut args = kv_args(2, 1, &format!("1={address}"), &up.ctrlers, &address);
        args.push(format!("--redis-proxy=127.0.0.1:{port}"));
        args.extend(flags.iter().map(|flag| flag.to_string()));
        let mut server = Server::new(up.dir.path(), "kv-2-1", KV, args);
        server.start();
        up.kvctl(&["join", &format!("2={address}")]).ok();
        up.kvctl(&["leave", "1"]).ok();
        Lone { server, port, up }
    }
}

/// A number in the reply to INFO.
pub fn info(redis: &mut Redis, name: &str) -> u64 {
    let text = redis.ask("info clients stats");
    let prefix = format!("{name}:");
    let number = text.lines().find_map(|line| line.strip_prefix(&prefix));
    let number = number.and_then(|number| number.parse().ok());
    number.unwrap_or_else(|| panic!("no {name} in {text}"))
}

/// A size of a process in MiB, such as `VmRSS`. 0 where the system does not say it.
pub fn mib(pid: u32, name: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find(|line| line.starts_with(name));
    let kib = line.and_then(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok());
    kib.unwrap_or(0) >> 10
}

/// Asserts that the server has closed the connection, without a reset and without further bytes.
pub fn is_closed(redis: &mut Redis) {
    let mut rest = Vec::new();
    redis.0.read_to_end(&mut rest).expect("an orderly end");
    assert_eq!(String::from_utf8_lossy(&rest), "");
}

/// The kernel's table has a timer for each socket. 02 is that of keepalive; another one shows while
/// bytes are not acknowledged.
#[cfg(target_os = "linux")]
#[test]
fn accepted_and_dialled_sockets_are_kept_alive() {
    let _turn = crate::machine::turn();
    let up = Up::start(1, 1, 1);
    let (native, base) = (up.ports.base + 11, up.ports.base);
    let mut clients = [native + 1000, native + 2000].map(Redis::connect);
    for client in &mut clients {
        assert_eq!(client.ask("set k v"), "OK");
    }
    let _native = std::net::TcpStream::connect(("127.0.0.1", native)).expect("it listens");
    // The column with the port: 1 is a socket's own address, 2 its peer's.
    for (column, port) in [
        (1, native),
        (1, native + 1000),
        (1, native + 2000),
        (2, base),
    ] {
        until(&format!("keepalive at port {port}"), PATIENCE, || {
            let table = std::fs::read_to_string("/proc/net/tcp").ok()?;
            let rows = table.lines().map(|row| row.split_whitespace().collect());
            let ours = |row: &Vec<&str>| row[column].ends_with(&format!(":{port:04X}"));
            let mut connected = rows.filter(ours).filter(|row| row[3] == "01");
            connected.any(|row| row[5].starts_with("02")).then_some(())
        });
    }
}

pub fn thousands_of_idle_connections_take_little_memory_and_keep_nobody_waiting() {
    let files = world::files::allow_open_files().unwrap_or(u64::MAX);
    let number = files.saturating_sub(files / 16 + 300).min(5000);
    let up = Up::start(1, 1, 1);
    let mut first = Redis::connect(proxy(&up, 1, 1));
    let value = "v".repeat(20_000);
    assert_eq!(first.ask(&format!("set k {value}")), "OK");
    // Each has needed more than an idle one may hold, and some watch a key.
    let connect = |n: u64| {
        let mut redis = Redis::connect(proxy(&up, 1, 1) - 1000 * (n % 2) as u16);
        let command = if n.is_multiple_of(3) {
            "watch k"
        } else {
            "ping"
        };
        assert_eq!(redis.pipeline(&[command, "get k"])[1], value);
        redis
    };
    let mut pool: Vec<Redis> = (0..number).map(connect).collect();
    assert!(mib(up.pids()["kv-1-1"], "VmRSS") <= 100);

    assert_eq!(first.ask("setrange long 8000000 x"), "8000001");
    assert_eq!(first.ask("get long").len(), 8_000_001);
    assert_eq!(info(&mut first, "memory_waits"), 0);
    assert_eq!(
        info(&mut first, "connected_clients"),
        1 + number.div_ceil(2)
    );
    if files >= 11_000 {
        assert_eq!(info(&mut first, "maxclients"), 10_000);
    }
    for redis in &mut pool {
        assert_eq!(redis.ask("ping"), "PONG");
    }
}

#[test]
fn clients_that_take_all_places_lock_out_only_other_clients() {
    let _turn = crate::machine::turn();
    let Lone { server, port, up } = &Lone::start(&["--max-clients=20"]);
    let mut clients: Vec<Redis> = (0..20).map(|_| Redis::connect(*port)).collect();
    for client in &mut clients {
        assert_eq!(client.ask("ping"), "PONG");
    }
    for _ in 0..3 {
        let mut late = Redis::connect(*port);
        assert_eq!(late.ask("ping"), "-ERR max number of clients reached");
        is_closed(&mut late);
    }
    let redis = &mut clients[0];
    assert_eq!(info(redis, "rejected_connections"), 3);
    assert_eq!(redis.ask("config get maxclients"), "[maxclients 20]");
    assert_eq!(server.said().matches("all places are in use").count(), 1);

    // The clients of both proxy ports connect only now.
    assert_eq!(redis.ask("incr n"), "1");
    assert_eq!(Redis::connect(proxy(up, 1, 1)).ask("incr n"), "2");
    assert_eq!(up.kvctl(&["get", "n"]).ok(), "2\n");
    up.kvctl(&["status"]).ok();
    let mut health: Command = server.command();
    health.arg("--health");
    say(health, b"").ok();
    // Another group fetches shards.
    let mut members =
        crate::cluster::Members::new(up.dir.path(), 3, up.ports.base + 50, &up.ctrlers);
    members.servers.iter_mut().for_each(Server::start);
    up.kvctl(&["join", &members.spec()]).ok();
    up.kvctl(&["leave", "2"]).ok();
    assert_eq!(redis.ask("incr n"), "3");
    assert_eq!(info(redis, "rejected_connections"), 3);

    clients.pop();
    until("a place is free again", PATIENCE, || {
        (Redis::connect(*port).ask("ping") == "PONG").then_some(())
    });
}

#[test]
fn an_idle_connection_is_closed_when_a_flag_says_so() {
    let _turn = crate::machine::turn();
    let Lone { server, port, up } = &Lone::start(&["--idle-timeout=3s"]);
    let mut kept = Redis::connect(proxy(up, 1, 1));
    assert_eq!(kept.ask("config get timeout"), "[timeout 0]");
    let (mut busy, mut idle) = (Redis::connect(*port), Redis::connect(*port));
    assert_eq!(idle.ask("config get timeout"), "[timeout 3]");
    until("one of the two is closed", PATIENCE, || {
        (info(&mut busy, "idle_disconnections") == 1).then_some(())
    });
    is_closed(&mut idle);
    assert_eq!(kept.ask("ping"), "PONG");
    assert!(server.said().contains("--idle-timeout"));
}
