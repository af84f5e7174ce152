//! Servers that get SIGTERM while clients of Redis work.

use crate::cluster::Up;
use crate::connections::{Lone, PATIENCE, is_closed};
use crate::machine::{runs, signal, until};
use crate::pipelines::{connect, echo, send};
use crate::redis::{Redis, proxy};
use std::io::{BufRead, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The next reply of one line; `None` at the end of the stream. A reset fails the test.
fn line(redis: &mut Redis) -> Option<String> {
    let mut line = String::new();
    let read = redis.0.read_line(&mut line).expect("no reset");
    (read > 0).then_some(line)
}

/// Increments a key in pipelines of `depth` until the server closes the connection. Counts the
/// increments of pipelines that were answered whole: a client would send the others again.
fn in_pipelines(mut redis: Redis, depth: usize, counted: &AtomicU64) {
    let pipeline = "incr n\r\n".repeat(depth);
    while redis.0.get_mut().write_all(pipeline.as_bytes()).is_ok() {
        let replies: Option<Vec<String>> = (0..depth).map(|_| line(&mut redis)).collect();
        let Some(replies) = replies else { return };
        let done = replies.iter().filter(|reply| reply.starts_with(':'));
        counted.fetch_add(done.count() as u64, Relaxed);
    }
}

/// The same for a client that sends without waiting for replies.
fn in_a_stream(mut redis: Redis, counted: &AtomicU64) {
    let mut stream = redis.0.get_ref().try_clone().expect("a handle");
    std::thread::scope(|scope| {
        scope.spawn(move || {
            while stream.write_all(b"incr n\r\n").is_ok() {
                std::thread::sleep(Duration::from_millis(5));
            }
        });
        while let Some(reply) = line(&mut redis) {
            counted.fetch_add(u64::from(reply.starts_with(':')), Relaxed);
        }
        let _ = redis.0.get_ref().shutdown(std::net::Shutdown::Both);
    });
}

pub fn a_server_that_stops_executes_exactly_what_it_answers() {
    let up = Up::start(1, 3, 1);
    let counted = &AtomicU64::new(0);
    for leads in [true, false] {
        let name = if leads { up.leader(1) } else { up.follower(1) };
        let member = name["kv-1-".len()..].parse().expect("a number");
        let (port, pid) = (proxy(&up, 1, member), up.pids()[&name]);
        let mut idle = Redis::connect(port);
        let before = counted.load(Relaxed);
        std::thread::scope(|scope| {
            for port in [port, port - 1000] {
                for depth in [1, 1, 20, 300] {
                    let redis = Redis::connect(port);
                    scope.spawn(move || in_pipelines(redis, depth, counted));
                }
                let redis = Redis::connect(port);
                scope.spawn(move || in_a_stream(redis, counted));
            }
            until("the clients work", PATIENCE, || {
                (counted.load(Relaxed) > before + 2000).then_some(())
            });
            signal("TERM", &[pid]);
        });
        is_closed(&mut idle);
        until("the server runs again", PATIENCE, || {
            let again = !runs(pid) && up.pids()[&name] != pid;
            (again && TcpStream::connect(("127.0.0.1", port)).is_ok()).then_some(())
        });
        assert_eq!(
            up.kvctl(&["get", "n"]).ok(),
            format!("{}\n", counted.load(Relaxed))
        );
    }
}

#[test]
fn a_server_that_stops_leaves_no_pipeline_or_transaction_half_answered() {
    let _turn = crate::machine::turn();
    let mut lone = Lone::start(&[]);
    let [mut open, mut split, mut long] = [(); 3].map(|()| connect(lone.port));
    assert_eq!(open.pipeline(&["multi", "incr open"]), ["OK", "QUEUED"]);
    send(&mut split, "incr split\r\nincr sp", 1);
    assert_eq!(split.reply(), "1");
    // It does not read before the server has given up executing it.
    send(&mut long, &format!("{}incr long\r\n", echo(1 << 20)), 24);

    signal("TERM", &[lone.server.pid()]);
    until("the port is closed", PATIENCE, || {
        TcpStream::connect(("127.0.0.1", lone.port)).err()
    });
    send(&mut open, "exec\r\n", 1);
    send(&mut split, "lit\r\n", 1);
    assert_eq!((open.reply(), split.reply()), ("[1]".into(), "2".into()));
    is_closed(&mut open);
    is_closed(&mut split);

    std::thread::sleep(Duration::from_millis(3500));
    let replies: Vec<String> = (0..48).map(|_| long.reply()).collect();
    is_closed(&mut long);
    assert_eq!(replies[47], "-ERR not executed: the server is stopping");
    let ended = lone.server.ended_within(PATIENCE);
    assert!(ended.is_some_and(|status| status.success()));

    lone.server.start();
    let executed = replies.iter().filter(|reply| reply.parse::<u64>().is_ok());
    let executed = format!("{}\n", executed.count());
    assert_eq!(lone.up.kvctl(&["get", "long"]).ok(), executed);
}
