//! What a server holds for its clients is charged to its account. The server runs in this process,
//! whose allocator counts, so a feature that forgets to charge fails here.

use crate::allocations::live_bytes;
use crate::cluster::{Members, Up};
use crate::connections::PATIENCE;
use crate::machine::until;
use crate::pipelines::send;
use crate::redis::{Redis, proxy};
use kv_node::redis::RedisOptions;
use kv_node::server::ServerOptions;
use std::net::TcpStream;
use std::time::{Duration, Instant};
use tokio::runtime::Builder;
use world::disk::Disk;

const MIB: usize = 1 << 20;
const MEMORY: usize = 128 * MIB;
/// What is not charged: the caches and queues, which may take half of the memory.
const FIXED: usize = MEMORY / 2;
/// The account, the unread replies that may be kept beyond it, and the overdrafts.
const CHARGED: usize = MEMORY / 4 * 3;
const CLIENTS: usize = 200;

fn charged(redis: &mut Redis) -> usize {
    let text = redis.ask("info memory");
    let mut lines = text.lines();
    let figure = lines.find_map(|line| line.strip_prefix("charged_memory:"));
    figure.and_then(|own| own.parse().ok()).expect("a number")
}

fn set(key: &str, bytes: usize) -> String {
    let (length, value) = (key.len(), "v".repeat(bytes));
    format!("*3\r\n$3\r\nSET\r\n${length}\r\n{key}\r\n${bytes}\r\n{value}\r\n")
}

/// Each client sends its requests, and reads nothing. The result has the live bytes beyond the
/// charged ones, and the charged ones. Both are upper quartiles: a reply has no charge for a moment
/// while it passes from its transaction to its connection.
fn load(
    port: u16,
    requests: impl Fn(usize) -> String,
    meanwhile: impl Fn(&mut Redis),
) -> [usize; 2] {
    let mut observer = Redis::connect(port);
    until("only the observer has a charge", PATIENCE, || {
        (charged(&mut observer) <= 4 << 10).then_some(())
    });
    let before = live_bytes();
    let client = |n| {
        let mut redis = Redis::connect(port);
        send(&mut redis, &requests(n), 1);
        redis.0.into_inner()
    };
    let _clients: Vec<TcpStream> = (0..CLIENTS).map(client).collect();
    let (began, mut looks) = (Instant::now(), [Vec::new(), Vec::new()]);
    while began.elapsed() < Duration::from_millis(1500) {
        meanwhile(&mut observer);
        // A charge may end, or begin, between the two looks.
        let (first, live, last) = (charged(&mut observer), live_bytes(), charged(&mut observer));
        looks[0].push(live.saturating_sub(before + first.max(last)));
        looks[1].push(last);
    }
    looks.map(|mut all| {
        all.sort_unstable();
        all[all.len() * 3 / 4]
    })
}

pub fn a_server_holds_little_that_it_has_not_charged() {
    let up = Up::start(1, 1, 1);
    let members = Members::new(up.dir.path(), 2, up.ports.base + 40, &up.ctrlers);
    let (address, port) = (members.addresses[0].clone(), proxy(&up, 4, 1));
    let replica = raft::replica::Options::new(2, 1, [(1, address.clone())].into());
    let options = ServerOptions {
        replica: replica.fit(MEMORY as u64, None).expect("enough"),
        listen: address.clone(),
        ctrlers: vec![up.ctrlers.clone()],
        redis: RedisOptions {
            proxy: Some(format!("127.0.0.1:{port}")),
            memory: Some(MEMORY as u64),
            ..RedisOptions::default()
        },
    };
    let disk = Disk::real(up.dir.path().join("server")).expect("a directory");
    let (running, stops) = tokio::sync::oneshot::channel::<()>();
    let server = std::thread::spawn(move || {
        let runtime = Builder::new_current_thread().enable_all().build();
        let server = kv_node::server::run(options, disk, async { drop(stops.await) });
        let ended = runtime.expect("a runtime").block_on(server);
        ended.expect("it ends in order");
    });
    up.kvctl(&["join", &format!("2={address}")]).ok();
    up.kvctl(&["leave", "1"]).ok();
    let mut redis = Redis::connect(port);
    send(&mut redis, &(set("page", MIB) + &set("short", 15_000)), 1);
    assert_eq!([redis.reply(), redis.reply()], ["OK", "OK"]);
    let keys = "for i = 1, 20000 do redis.call('set', string.format('%040d', i), 1) end";
    assert_eq!(redis.ask(&format!("eval \"{keys}\" 0")), "nil");

    let script = |n| format!("eval \"return string.rep('x', 1000000)\" 1 k{n}\r\n");
    let message = "m".repeat(60_000);
    let publish = |redis: &mut Redis| {
        let all = Vec::from_iter((0..CLIENTS / 10).map(|n| format!("publish room{n} {message}")));
        redis.pipeline(&Vec::from_iter(all.iter().map(String::as_str)));
    };
    let unread = |line: &str, times| load(port, |_| line.repeat(times), |_| ());
    let all = [
        ("long reads", unread("get page\r\n", 20)),
        ("short reads", unread("get short\r\n", 2000)),
        ("swaps", unread("getex page persist\r\n", 20)),
        ("listings", unread("keys *\r\n", 20)),
        ("scripts", load(port, |n| script(n).repeat(20), |_| ())),
        (
            "copies",
            load(
                port,
                |n| format!("copy page c{} replace\r\n", n % 4),
                |_| (),
            ),
        ),
        (
            "messages",
            load(port, |n| format!("subscribe room{n}\r\n"), publish),
        ),
    ];
    drop((redis, running));
    server.join().expect("no panic");
    let in_mib = all.map(|(name, bytes)| (name, bytes.map(|bytes| bytes / MIB)));
    println!("uncharged and charged MiB: {in_mib:?}");
    for (name, [uncharged, charged]) in all {
        assert!(uncharged < FIXED && charged < CHARGED, "{name}: {in_mib:?}");
    }
}
