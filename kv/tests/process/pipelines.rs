//! Clients that send a whole pipeline before they read a reply.

use crate::cluster::Up;
use crate::connections::{Lone, info, is_closed, mib};
use crate::redis::{Redis, proxy};
use std::io::Write;
use std::time::Duration;

const MIB: usize = 1 << 20;

/// A connection on which a stall fails the test.
pub fn connect(port: u16) -> Redis {
    let redis = Redis::connect(port);
    let (stream, patience) = (redis.0.get_ref(), Some(Duration::from_secs(300)));
    stream.set_write_timeout(patience).expect("a timeout");
    stream.set_read_timeout(patience).expect("a timeout");
    redis
}

/// Sends these bytes this many times.
pub fn send(redis: &mut Redis, bytes: &str, times: usize) {
    for _ in 0..times {
        let sent = redis.0.get_mut().write_all(bytes.as_bytes());
        sent.expect("the server reads");
    }
}

/// A command whose reply is as long as itself.
pub fn echo(bytes: usize) -> String {
    format!("*2\r\n$4\r\nECHO\r\n${bytes}\r\n{}\r\n", "e".repeat(bytes))
}

pub fn several_clients_send_64_mib_each_before_they_read() {
    let Lone { server, port, .. } = &Lone::start(&["--memory=448M", "--redis-timeout=5m"]);
    std::thread::scope(|scope| {
        for (client, bytes) in [10_000, 100_000, 100_000, 8 * MIB].into_iter().enumerate() {
            scope.spawn(move || {
                let mut redis = connect(*port);
                let (each, rounds) = ((MIB / bytes).max(1), (64 * MIB).div_ceil(bytes));
                let round = echo(bytes).repeat(each) + &format!("incr n{client}\r\n");
                send(&mut redis, &round, rounds.div_ceil(each));
                for count in 1..=rounds.div_ceil(each) {
                    (0..each).for_each(|_| assert_eq!(redis.reply().len(), bytes));
                    assert_eq!(redis.reply(), count.to_string());
                }
                assert_eq!(redis.ask("ping"), "PONG");
            });
        }
    });
    assert_eq!(info(&mut connect(*port), "refused_pipelines"), 0);
    assert!(mib(server.pid(), "VmHWM") < 300);
}

/// Few writes among many other commands are begun at every point of the task's turn.
#[test]
fn writes_keep_their_order_in_a_pipeline_that_keeps_the_server_busy() {
    let _turn = crate::machine::turn();
    let up = Up::start(1, 1, 1);
    for port in [proxy(&up, 1, 1), proxy(&up, 1, 1) - 1000] {
        let mut redis = connect(port);
        send(
            &mut redis,
            &format!("{}incr {port}\r\n", echo(16_000)),
            2000,
        );
        for count in 1..=2000 {
            assert_eq!(
                (redis.reply().len(), redis.reply()),
                (16_000, count.to_string())
            );
        }
    }
}

/// Behind replies that fill the sockets come tiny commands, transactions, and a large one.
pub fn tiny_commands_and_transactions_wait_behind_replies_that_are_not_read() {
    let up = Up::start(1, 1, 1);
    for port in [proxy(&up, 1, 1), proxy(&up, 1, 1) - 1000] {
        let mut redis = connect(port);
        let set = format!("set {{{port}}}k {}\r\n", "v".repeat(10_000));
        send(&mut redis, &echo(MIB), 24);
        send(&mut redis, &"ping\r\n".repeat(1000), 200);
        let transaction = format!("multi\r\n{set}get {{{port}}}k\r\nincr {port}\r\nexec\r\n");
        send(&mut redis, &transaction, 100);
        send(
            &mut redis,
            &format!("multi\r\n{}exec\r\n", set.repeat(1500)),
            1,
        );

        (0..24).for_each(|_| assert_eq!(redis.reply().len(), MIB));
        (0..200_000).for_each(|_| assert_eq!(redis.reply(), "PONG"));
        for count in 1..=100 {
            let replies: Vec<String> = (0..5).map(|_| redis.reply()).collect();
            assert!(replies[4].ends_with(&format!("v {count}]")));
        }
        let last = (0..1502).map(|_| redis.reply()).last();
        assert!(last.is_some_and(|reply| reply.matches("OK").count() == 1500));
        assert_eq!(redis.ask("ping"), "PONG");
    }
}

/// Every command gets a reply, so no client sends the pipeline again.
pub fn beyond_the_limit_each_command_is_refused_and_none_is_executed() {
    let Lone { server, port, .. } = &Lone::start(&["--memory=224M"]);
    let mut redis = connect(*port);
    let round = format!("{}multi\r\nincr n\r\nincr n\r\nexec\r\n", echo(MIB));
    send(&mut redis, &round, 200);
    let replies: Vec<String> = (0..1000).map(|_| redis.reply()).collect();
    let refusal = "-ERR not executed: the pipeline is too long: a connection may send 32 MiB";
    let executed = replies
        .iter()
        .take_while(|reply| !reply.starts_with('-'))
        .count();
    assert!((5..1000).contains(&executed), "{executed}");
    assert!(
        replies[executed..]
            .iter()
            .all(|reply| reply.starts_with(refusal))
    );
    is_closed(&mut redis);

    let mut other = connect(*port);
    assert_eq!(other.ask("get n"), (executed / 5 * 2).to_string());
    assert_eq!(info(&mut other, "refused_pipelines"), 1);
    assert!(server.said().contains("a pipeline was refused"));
    assert!(mib(server.pid(), "VmHWM") < 150);
}

/// A client that cannot send for long gives up, and sends again what was executed.
pub fn a_pipeline_that_waits_for_another_is_refused_within_the_timeout() {
    let lone = Lone::start(&["--memory=512M", "--redis-timeout=1s"]);
    // The account covers the first, and the second has the overdraft.
    let mut all = [(); 3].map(|()| connect(lone.port));
    let round = echo(MIB);
    all.iter_mut().for_each(|redis| send(redis, &round, 76));
    let last = (0..76).map(|_| all[2].reply()).last().expect("a reply");
    assert!(
        last.starts_with("-ERR not executed"),
        "{} bytes",
        last.len()
    );
}

/// The transactions hold more than the account, and each needs more before it ends.
#[test]
fn long_transactions_and_values_do_not_wait_for_each_other() {
    let _turn = crate::machine::turn();
    let lone = Lone::start(&["--memory=128M"]);
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                let mut redis = connect(lone.port);
                let value = "v".repeat(MIB);
                let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${MIB}\r\n{value}\r\n");
                assert_eq!(redis.ask("multi"), "OK");
                for _ in 0..7 {
                    send(&mut redis, &set, 1);
                    assert_eq!(redis.reply(), "QUEUED");
                }
                assert_eq!(redis.ask("discard"), "OK");
            });
        }
    });
}
