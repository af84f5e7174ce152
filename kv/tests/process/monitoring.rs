//! The HTTP port of real servers: probes, metrics, and its limits; and the log of slow requests.

use crate::cluster::Up;
use crate::http::{self, Scrape, exchange, get};
use crate::machine::{Ports, TempDir, restarted, signal, text_of, turn, until};
use crate::program::{CTRLER, Server};
use crate::redis::{Redis, proxy};
use std::collections::BTreeSet;
use std::io::Read;
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

const MANUAL: &str = include_str!("../../docs/monitoring.md");
const PATIENCE: Duration = Duration::from_secs(30);

/// Waits until `/readyz` has this status, and its text this part.
fn readiness(port: u16, status: u16, part: &str) {
    until(&format!("{status} {part}"), PATIENCE, || {
        get(port, "/readyz").filter(|(has, text)| *has == status && text.contains(part))
    });
}

/// A controller that is alone in its group, and its HTTP port.
fn controller(dir: &TempDir, ports: &Ports) -> (Server, u16) {
    let (own, http) = (ports.base, ports.base + 1);
    let flags = format!(
        "--id=1 --peers=1=127.0.0.1:{own} --listen=127.0.0.1:{own} --http=127.0.0.1:{http}"
    );
    let flags = flags.split(' ').map(String::from).collect();
    (Server::new(dir.path(), "ctrler", CTRLER, flags), http)
}

#[test]
fn operations_are_counted_by_port_kind_and_outcome() {
    let _turn = turn();
    let up = Up::start_with(2, 1, 1, &["--memory=128M"]);
    up.settled();
    let page = format!("http://127.0.0.1:{}/", http::port(&up, "ctrler-1"));
    assert!(up.said().contains(&page), "{}", up.said());
    let port = http::port(&up, "kv-1-1");
    // `b` is in the first group, and `a` in the second.
    up.kvctl(&["put", "b", "1"]).ok();
    up.kvctl(&["get", "b"]).ok();
    // Before the proxy port is used: on a new server, that calls the native port too.
    let writes = "port=native kind=write outcome=ok";
    assert_eq!(
        Scrape::of(port).sum("holdfast_operations_total", writes),
        1.0
    );
    let long = format!("get {}{{b}}", "k".repeat(65_000));
    let mut cluster = Redis::connect(up.ports.base + 1011);
    let replies = cluster.pipeline(&["set b x", "incr b", "get b", "get a", "ping", &long]);
    assert!(replies[3].starts_with("-MOVED"), "{replies:?}");
    assert!(cluster.ask("setrange b 134217728 x").starts_with("-ERR"));
    Redis::connect(proxy(&up, 1, 1)).pipeline(&["multi", "set b 2", "get b", "exec", "scan 0"]);
    let transaction = [&["multi"][..], &["ping"].repeat(150_000)].concat();
    let replies = cluster.pipeline(&transaction);
    let refused = replies.iter().filter(|one| one.starts_with('-')).count();
    assert!(refused > 0 && replies[65_536] == "QUEUED");

    let scrape = Scrape::of(port);
    for (labels, count) in [
        ("port=redis kind=write outcome=ok", 1),
        ("port=redis kind=write outcome=invalid", 2),
        ("port=redis kind=read outcome=ok", 2),
        ("port=redis kind=read outcome=redirected", 1),
        ("port=redis_proxy kind=write outcome=ok", 1),
        ("port=redis_proxy kind=read", 0),
        ("port=redis_proxy kind=scan outcome=ok", 1),
    ] {
        let counted = scrape.sum("holdfast_operations_total", labels);
        assert_eq!(counted, f64::from(count), "{labels}");
    }
    let timed = "holdfast_operation_duration_seconds_count";
    assert_eq!(scrape.sum(timed, "port=redis kind=read"), 3.0);
    assert!(scrape.sum(timed, "port=native kind=read") >= 1.0);
    assert_eq!(
        scrape.sum("holdfast_limit_hits_total", "limit=transaction"),
        refused as f64
    );
    assert_eq!(
        scrape.sum("holdfast_keys", "group=1 node=1 state=serving"),
        1.0
    );
    assert!(scrape.sum("holdfast_connections", "peer=client") >= 1.0);
    assert!(scrape.sum("holdfast_admitted_commands_total", "work=writes") >= 1.0);
    assert_eq!(scrape.sum("holdfast_refused_commands_total", ""), 0.0);
    assert!(scrape.sum("holdfast_charged_memory_limit_bytes", "") > 0.0);

    // The stages add up to the whole, but for their rounding to microseconds.
    let writes = scrape.sum("holdfast_write_duration_seconds_count", "");
    let whole = scrape.sum("holdfast_write_duration_seconds_sum", "");
    let stages = |labels| scrape.sum("holdfast_write_stage_duration_seconds_sum", labels);
    assert!(writes >= 4.0 && stages("stage=sync") > 0.0, "{}", scrape.0);
    assert!((stages("") - whole).abs() <= writes * 4e-6, "{}", scrape.0);
    assert!(scrape.sum("holdfast_log_sync_duration_seconds_count", "") >= 4.0);

    // A move is counted by the group that gets the shard.
    up.kvctl(&["leave", "2"]).ok();
    let scrape = Scrape::of(port);
    assert_eq!(scrape.sum("holdfast_shards", "state=serving"), 10.0);
    assert_eq!(scrape.sum("holdfast_shards_received_total", ""), 5.0);
    let ctrler = Scrape::of(http::port(&up, "ctrler-1"));
    assert!(ctrler.sum("holdfast_operations_total", "group=0 kind=write outcome=ok") >= 2.0);
    is_described(&scrape);
}

/// The manual has a row for each metric and each limit of a kv server, and for no other.
fn is_described(scrape: &Scrape) {
    let rows = MANUAL.lines().filter_map(|line| line.strip_prefix("| `"));
    let cells = rows.filter_map(|row| row.split(" | ").next());
    let listed: BTreeSet<&str> = cells.flat_map(|cell| cell.split('`').step_by(2)).collect();
    let types = scrape
        .0
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE "));
    let names: BTreeSet<&str> = types.filter_map(|line| line.split(' ').next()).collect();
    let limits = scrape
        .0
        .split("limit=\"")
        .skip(1)
        .filter_map(|rest| rest.split('"').next());
    for name in names.iter().copied().chain(limits) {
        assert!(listed.contains(name), "the manual lacks {name}");
    }
    for name in listed
        .iter()
        .filter(|name| name.starts_with("holdfast_") && !name.contains("_tls_"))
    {
        assert!(names.contains(name), "there is no {name}");
    }
}

#[test]
fn a_silent_follower_shows_as_lag_and_a_lost_majority_as_unready() {
    let _turn = turn();
    let up = Up::start_with(1, 3, 1, &["--slow-request=200ms"]);
    let (pids, stopped) = (up.pids(), up.follower(1));
    readiness(http::port(&up, &stopped), 200, "ok");
    signal("STOP", &[pids[&stopped]]);
    for key in ["a", "b", "c"] {
        up.kvctl(&["put", key, "1"]).ok();
    }
    let mut running: Vec<&String> = pids.keys().collect();
    running.retain(|name| name.starts_with("kv-") && **name != stopped);
    let follower = format!("follower={}", &stopped[5..]);
    let leads = until("the leader shows the lag", PATIENCE, || {
        running.iter().position(|name| {
            let scrape = Scrape::of(http::port(&up, name));
            scrape.find("holdfast_raft_follower_lag_entries", &follower) >= Some(3.0)
                && scrape.find("holdfast_raft_follower_silence_seconds", &follower) > Some(1.0)
        })
    });
    let (leader, other) = (running[leads], running[1 - leads]);
    let port = http::port(&up, leader);
    let changes = Scrape::of(port).sum("holdfast_raft_leader_changes_total", "");

    // Without a majority a write is synced by the leader, and replicated by nobody.
    let mut redis = Redis::connect(port - 2000);
    assert_eq!(redis.ask("set a 2"), "OK");
    signal("STOP", &[pids[other]]);
    let reply = redis.ask("set secret 3");
    assert!(
        reply.starts_with("-UNKNOWN") || reply.starts_with("-CLUSTERDOWN"),
        "{reply}"
    );
    readiness(port, 503, "not ready: no leader is known");
    assert_eq!(get(port, "/livez"), Some((200, "ok\n".into())));
    assert_eq!(Scrape::of(port).sum("holdfast_raft_has_leader", ""), 0.0);
    let log = || text_of(&up.data().join(format!("{leader}.log")));
    until("the command is logged", PATIENCE, || {
        log()
            .contains("slow command port=\"redis\" command=\"set\"")
            .then_some(())
    });
    assert!(!log().contains("secret"));

    signal("CONT", &[pids[&stopped], pids[other]]);
    readiness(port, 200, "ok");
    assert!(Scrape::of(port).sum("holdfast_raft_leader_changes_total", "") > changes);
    let elections = [leader, other, &stopped]
        .map(|name| Scrape::of(http::port(&up, name)).sum("holdfast_raft_elections_total", ""));
    assert!(elections.iter().sum::<f64>() >= 2.0, "{elections:?}");
}

#[test]
fn slow_requests_are_logged_with_their_stages_once_a_second() {
    let _turn = turn();
    let up = Up::start_with(1, 1, 1, &["--slow-request=1ms"]);
    let mut redis = Redis::connect(up.ports.base + 1011);
    let log = || text_of(&up.data().join("kv-1-1.log"));
    let line = until("a line counts those before it", PATIENCE, || {
        redis.pipeline(&["setrange k 1000000 x"; 20]);
        let is_wanted = |line: &&str| {
            line.contains("slow request kind=\"write\"") && !line.ends_with("unlogged=0")
        };
        log().lines().find(is_wanted).map(String::from)
    });
    let ms = |stage: &str| -> f64 {
        let (_, rest) = line.split_once(&format!(" {stage}_ms=")).expect(&line);
        rest.split(' ')
            .next()
            .and_then(|ms| ms.parse().ok())
            .expect(&line)
    };
    let stages: f64 = ["queue", "sync", "replicate", "apply"].map(ms).iter().sum();
    assert!(
        (stages - ms("total")).abs() < 0.01 && ms("sync") > 0.0,
        "{line}"
    );
}

#[test]
fn a_server_is_live_and_not_ready_while_it_opens_its_directory() {
    let _turn = turn();
    let (dir, ports) = (TempDir::new(), Ports::find());
    let (mut server, port) = controller(&dir, &ports);
    // To open a pipe waits for its other end, as for a disk that hangs.
    std::fs::create_dir(&server.data).expect("a directory");
    let made = Command::new("mkfifo")
        .arg(server.data.join(raft::identity::FILE))
        .status();
    assert!(made.is_ok_and(|status| status.success()));
    server.start();
    readiness(port, 503, "still opening its data directory");
    assert_eq!(get(port, "/livez"), Some((200, "ok\n".into())));
    let scrape = Scrape::of(port);
    assert_eq!(scrape.sum("holdfast_started", ""), 0.0);
    assert_eq!(scrape.sum("holdfast_build_info", "program=ctrler"), 1.0);
}

#[test]
fn bad_requests_and_idle_connections_do_not_keep_a_probe_out() {
    let _turn = turn();
    let (dir, ports) = (TempDir::new(), Ports::find());
    let (mut server, port) = controller(&dir, &ports);
    let taken = TcpListener::bind(("127.0.0.1", port)).expect("it is free");
    server.start();
    let ended = server
        .ended_within(PATIENCE)
        .and_then(|status| status.code());
    assert_eq!(ended, Some(1));
    assert!(
        server
            .said()
            .contains(&format!("cannot listen on 127.0.0.1:{port}"))
    );
    drop(taken);
    server.start();
    readiness(port, 200, "ok");
    // Only probes and metrics are answered before the server knows whether there are users.
    until("it needs no login", PATIENCE, || {
        get(port, "/nothing").filter(|(status, _)| *status != 503)
    });

    let long = format!("GET /livez HTTP/1.0\r\nX: {}\r\n\r\n", "x".repeat(17_000));
    let open =
        "GET /metrics HTTP/1.0\r\nAccept: application/openmetrics-text;version=1.0.0\r\n\r\n";
    for (request, part) in [
        ("GET /nothing HTTP/1.0\r\n\r\n", " 404 "),
        ("POST /livez HTTP/1.0\r\n\r\n", " 405 "),
        ("*1\r\n$4\r\nPING\r\n", " 400 "),
        (&long, " 431 "),
        ("GET /readyz?verbose HTTP/1.0\r\n\r\n", " 200 "),
        (open, "# UNIT holdfast_disk_free_bytes bytes\n"),
        (open, "\n# EOF\n"),
    ] {
        let response = exchange(port, request).expect("the port is open");
        assert!(response.contains(part), "no {part:?} in {response}");
    }

    let connect = |_| TcpStream::connect(("127.0.0.1", port)).expect("the port is open");
    let mut idle: Vec<TcpStream> = (0..40).map(connect).collect();
    assert!(Scrape::of(port).sum("holdfast_limit_hits_total", "limit=http_connections") >= 9.0);
    idle[0].set_read_timeout(Some(PATIENCE)).expect("a timeout");
    let read = restarted(|| idle[0].read(&mut [0]));
    assert_eq!(read.ok(), Some(0), "the oldest is closed");
    server.stop();
}

#[test]
fn up_runs_without_an_http_port_that_is_taken() {
    let _turn = turn();
    // The controller's port would be that of the member.
    let up = Up::start_with(1, 1, 1, &["--http-offset=11"]);
    assert!(up.said().contains("no HTTP for ctrler-1:"), "{}", up.said());
    readiness(up.ports.base + 22, 200, "ok");
}
