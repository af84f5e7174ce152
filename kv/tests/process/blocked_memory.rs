//! A blocked command may wait for ever, so it must not keep memory that others need.

use crate::connections::{Lone, PATIENCE, info, is_closed};
use crate::machine::until;
use crate::pipelines::{connect, echo, send};
use crate::redis::Redis;
use std::io::Write;
use std::time::Duration;

const MIB: usize = 1 << 20;

fn await_blocked(redis: &mut Redis, clients: u64) {
    until(&format!("{clients} clients are blocked"), PATIENCE, || {
        (info(redis, "blocked_clients") == clients).then_some(())
    });
}

fn is_served_a_long_request(redis: &mut Redis) {
    send(redis, &echo(7 * MIB), 1);
    let reply = redis.reply();
    assert!(reply.len() == 7 * MIB, "{reply}");
}

pub fn a_pipeline_behind_a_blocked_command_gives_way_to_other_requests() {
    let lone = Lone::start(&["--memory=128M"]);
    let [mut worker, mut hog, mut other] = [(); 3].map(|()| connect(lone.port));
    send(&mut worker, "brpop jobs 0\r\n", 1);
    await_blocked(&mut other, 1);
    send(&mut worker, "ping\r\n", 100);
    send(&mut hog, "brpop none 0\r\n", 1);
    send(&mut hog, &echo(MIB), 25);
    is_served_a_long_request(&mut other);

    assert_eq!(hog.reply(), "nil");
    (0..25).for_each(|_| assert!(hog.reply().starts_with("-ERR not executed")));
    is_closed(&mut hog);
    assert_eq!(other.ask("lpush jobs one"), "1");
    assert_eq!(worker.reply(), "[jobs one]");
    (0..100).for_each(|_| assert_eq!(worker.reply(), "PONG"));
}

/// Three are covered by the account, and the fourth has the overdraft.
pub fn long_blocked_commands_give_way_to_other_requests() {
    let lone = Lone::start(&["--memory=128M"]);
    let key = |n| format!("$60000\r\n{{k}}{n:059997}\r\n");
    let keys = String::from_iter((0..120).map(key));
    let pop = format!("*122\r\n$5\r\nBRPOP\r\n{keys}$1\r\n0\r\n");
    let [mut other, mut workers @ ..] = [(); 5].map(|()| connect(lone.port));
    for (blocked, worker) in (1..).zip(&mut workers) {
        send(worker, &pop, 1);
        await_blocked(&mut other, blocked);
    }
    is_served_a_long_request(&mut other);
    assert!(info(&mut other, "blocked_clients") < 4);
}

/// The end of its stream stays in the client's socket, behind what the server does not read.
#[test]
fn a_blocked_client_that_hangs_up_behind_a_full_backlog_takes_no_job() {
    let _turn = crate::machine::turn();
    let lone = Lone::start(&["--memory=128M"]);
    let [mut worker, mut other] = [(); 2].map(|()| connect(lone.port));
    send(&mut worker, "brpop jobs 0\r\n", 1);
    await_blocked(&mut other, 1);
    let (mut socket, round) = (worker.0.into_inner(), echo(MIB));
    let stall = Some(Duration::from_millis(300));
    socket.set_write_timeout(stall).expect("a timeout");
    let _full = (0..100).try_for_each(|_| socket.write_all(round.as_bytes()));
    drop(socket);
    await_blocked(&mut other, 0);
    assert_eq!(other.pipeline(&["lpush jobs one", "llen jobs"]), ["1", "1"]);
}

#[test]
fn a_long_pipeline_behind_a_blocked_command_waits_while_nobody_needs_its_memory() {
    let _turn = crate::machine::turn();
    let lone = Lone::start(&["--memory=128M"]);
    let mut redis = connect(lone.port);
    send(&mut redis, "brpop none 4.5\r\n", 1);
    send(&mut redis, &echo(MIB), 8);
    assert_eq!(redis.reply(), "nil");
    (0..8).for_each(|_| assert_eq!(redis.reply().len(), MIB));
}
