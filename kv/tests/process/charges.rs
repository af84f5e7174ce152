//! What a server holds for its clients is charged to its account. The server runs in this process,
//! whose allocator counts, so a feature that forgets to charge fails here.

use crate::allocations::live_bytes;
use crate::cluster::{Members, Up};
use crate::connections::{Lone, PATIENCE, mib};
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
/// The MiB that a load may add without a charge, usually and at any moment. They are those of the
/// caches and queues that it fills.
const UNCHARGED: [usize; 2] = [32, 48];
/// The MiB of the account, the unread replies that may be kept beyond it, and the overdrafts.
const CHARGED: usize = 96;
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

/// What a load has taken, in MiB.
#[derive(Debug)]
struct Taken {
    /// The live bytes beyond the charged ones: their upper quartile, and the most. A reply has no
    /// charge for a moment while it passes from its transaction to its connection.
    uncharged: [usize; 2],
    /// The most charged ones.
    charged: usize,
}

/// Each client sends its requests, and reads nothing.
fn load(port: u16, requests: impl Fn(usize) -> String, meanwhile: impl Fn(&mut Redis)) -> Taken {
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
    let (began, mut looks, mut most) = (Instant::now(), Vec::new(), 0);
    while began.elapsed() < Duration::from_millis(800) || looks.len() < 8 {
        meanwhile(&mut observer);
        // A charge may end, or begin, between the two readings.
        let (first, live, last) = (charged(&mut observer), live_bytes(), charged(&mut observer));
        looks.push(live.saturating_sub(before + first.max(last)) / MIB);
        most = most.max(last / MIB);
    }
    looks.sort_unstable();
    Taken {
        uncharged: [looks.len() * 3 / 4, looks.len() - 1].map(|place| looks[place]),
        charged: most,
    }
}

/// Sends a command so many times, and reads the replies.
fn repeat(redis: &mut Redis, command: &str, times: usize) {
    redis.pipeline(&vec![command; times]);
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
    let unread = |line: &str, times| load(port, |_| line.repeat(times), |_| ());
    let spread = |part: fn(usize) -> String| String::from_iter((0..16).map(part));
    let fill = spread(|n| set(&format!("part{n}"), 20_000));
    let mut redis = Redis::connect(port);
    send(&mut redis, &fill, 1);
    (0..16).for_each(|_| assert_eq!(redis.reply(), "OK"));
    let swap = spread(|n| format!("getex part{n} persist\r\n"));
    let gather = format!("mget{}\r\n", spread(|n| format!(" part{n}")));
    let transactions = unread(&format!("multi\r\n{swap}exec\r\n"), 20);
    let reads = unread(&gather, 20);

    up.kvctl(&["leave", "1"]).ok();
    send(&mut redis, &(set("page", MIB) + &set("short", 15_000)), 1);
    assert_eq!([redis.reply(), redis.reply()], ["OK", "OK"]);
    let keys = "for i = 1, 20000 do redis.call('set', string.format('%040d', i), 1) end";
    let users = "for i = 1, 5000 do redis.call('hset', 'user:' .. i, 'age', i) end";
    let index = "ft.create users prefix 1 user: schema age numeric sortable";
    let document = format!("json.set document $ [{}[0]]", "[1,[2]],".repeat(7000));
    assert_eq!(redis.pipeline(&[index, &document]), ["OK", "OK"]);
    for script in [keys, users] {
        assert_eq!(redis.ask(&format!("eval \"{script}\" 0")), "nil");
    }

    let script = |n| format!("eval \"return string.rep('x', 1000000)\" 1 k{n}\r\n");
    let message = "m".repeat(60_000);
    let publish = |redis: &mut Redis| {
        let all = Vec::from_iter((0..CLIENTS / 10).map(|n| format!("publish room{n} {message}")));
        redis.pipeline(&Vec::from_iter(all.iter().map(String::as_str)));
    };
    // Nothing is pushed to a client while its long replies wait.
    let stalled = |line: &str| format!("hello 3\r\n{line}\r\n{}", "get page\r\n".repeat(20));
    let fan_out = |redis: &mut Redis| repeat(redis, "publish all m", 1000);
    let names = String::from_iter((0..1000).map(|n| format!(" {{t}}{n} v")));
    let change = |redis: &mut Redis| repeat(redis, &format!("mset{names}"), 1);
    let queued = format!("multi\r\n{}", "set queued v\r\n".repeat(3000));
    let blocked = format!("brpop none 0\r\n{}", set("behind", 300_000));
    let prefixes = |client| {
        let all = String::from_iter((0..700).map(|n| format!(" prefix {client:03}{n:067}")));
        format!("hello 3\r\nclient tracking on bcast{all}\r\n")
    };
    let all = [
        ("prefixes", load(port, prefixes, |_| ())),
        ("transactions across groups", transactions),
        ("reads across groups", reads),
        ("open transactions", unread(&queued, 1)),
        ("blocked clients", unread(&blocked, 1)),
        (
            "searches",
            unread("ft.search users * sortby age limit 0 5000\r\n", 5),
        ),
        (
            "documents",
            unread("json.numincrby document $[*][0] 1\r\n", 1),
        ),
        (
            "tracking",
            load(port, |_| stalled("client tracking on bcast"), change),
        ),
        ("fan-out", load(port, |_| stalled("subscribe all"), fan_out)),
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
    println!("{all:?}");
    for (name, Taken { uncharged, charged }) in all {
        let is_charged = uncharged[0] < UNCHARGED[0] && uncharged[1] < UNCHARGED[1];
        assert!(is_charged && charged < CHARGED, "{name}");
    }
}

/// Long messages fill the sockets, and tiny ones then wait in every mailbox.
pub fn slow_subscribers_of_one_channel_stay_within_the_memory() {
    let Lone { server, port, .. } = &Lone::start(&["--memory=128M"]);
    let subscriber = |_| {
        let mut redis = Redis::connect(*port);
        assert_eq!(redis.ask("subscribe all"), "[subscribe all 1]");
        redis
    };
    let (mut all, mut publisher) = (
        Vec::from_iter((0..CLIENTS).map(subscriber)),
        Redis::connect(*port),
    );
    for (bytes, rounds, each) in [(60_000, 80, 1), (1, 40, 500)] {
        let message = "m".repeat(bytes);
        let (publish, heard) = (
            format!("publish all {message}"),
            format!("[message all {message}]"),
        );
        for _ in 0..rounds {
            repeat(&mut publisher, &publish, each);
            (0..each).for_each(|_| assert!(all[0].reply() == heard));
        }
    }
    let peak = mib(server.pid(), "VmHWM");
    assert!(peak < (MEMORY / MIB) as u64, "{peak} MiB");
}
