//! What the simulation cannot see of scripts: their threads, their time and their memory.

use crate::cluster::Up;
use crate::machine::{turn, until};
use crate::memory::peak;
use crate::redis::{Redis, proxy};
use std::io::Write;
use std::time::Duration;

/// Sends a line on a new connection, and does not wait.
fn send(port: u16, line: &str) -> Redis {
    let mut redis = Redis::connect(port);
    let sent = redis
        .0
        .get_mut()
        .write_all(format!("{line}\r\n").as_bytes());
    sent.expect("the server reads");
    redis
}

pub fn slow_library_calls_end_at_the_limit_and_leave_their_threads() {
    let up = Up::start(1, 1, 1);
    let port = proxy(&up, 1, 1);
    let strings = "local a = string.rep('a', 1e6) local b, t = a .. 'b', {} \
                   for i = 1, 1e5 do t[i] = i % 2 == 0 and a or b end";
    let scripts = [
        format!("{strings} table.sort(t)"),
        "table.insert({}, -2147483647, 1)".to_owned(),
        "loadstring(('x = a' .. (' or a'):rep(6e4) .. ' '):rep(20))".to_owned(),
        "local a = string.char(0):rep(1e7) local b = a .. 'b' while a < b do end".to_owned(),
    ];
    let call = |n: usize| send(port, &format!("eval \"{}\" 1 k{n}", scripts[n % 4]));
    for mut redis in Vec::from_iter((0..8).map(call)) {
        let reply = redis.reply();
        assert!(reply.starts_with('-'), "{reply}");
    }
    // All eight threads are free again: a thread that still computed would take processor time.
    let ticks = || {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", up.pids()["kv-1-1"]));
        let stat = stat.expect("the server runs");
        let user = stat
            .rsplit(") ")
            .next()
            .and_then(|rest| rest.split(' ').nth(11));
        user.and_then(|ticks| ticks.parse::<u64>().ok())
            .expect("its time")
    };
    until("the server rests", Duration::from_secs(10), || {
        let before = ticks();
        std::thread::sleep(Duration::from_millis(500));
        (ticks() - before < 10).then_some(())
    });
    assert_eq!(Redis::connect(port).ask("eval 'return 1' 0"), "1");
}

pub fn greedy_scripts_and_queued_commands_stay_within_the_memory() {
    // The transactions wait for each other's memory, for as long as the processor takes.
    let up = Up::start_with(1, 1, 1, &["--memory", "256M", "--redis-timeout", "30s"]);
    let port = proxy(&up, 1, 1);
    let greedy = "local s, t = string.rep('x', 1e6), {} while true do t[#t + 1] = s .. #t end";
    let call = |n| send(port, &format!("eval \"{greedy}\" 1 k{n}"));
    for mut redis in Vec::from_iter((0..8).map(call)) {
        let reply = redis.reply();
        assert!(
            reply.contains("64 MiB") || reply.contains("memory"),
            "{reply}"
        );
    }
    let modest = "local t = {} for i = 1, 40 do t[i] = string.rep('x', 1e6) .. i end return #t";
    assert_eq!(
        Redis::connect(port).ask(&format!("eval \"{modest}\" 0")),
        "40"
    );

    // Together these transactions would take several times the memory.
    let queue = move |n| {
        let mut redis = Redis::connect(port);
        let incr = format!("incr n{n}");
        redis.ask("multi");
        for _ in 0..30 {
            redis.pipeline(&[&*incr; 1000]);
        }
        assert!(redis.ask("exec").ends_with(" 30000]"));
    };
    let clients = Vec::from_iter((0..60).map(|n| std::thread::spawn(move || queue(n))));
    clients
        .into_iter()
        .for_each(|client| client.join().expect("a client panicked"));
    let mib = peak(up.pids()["kv-1-1"]);
    assert!(mib <= 256, "{mib} MiB");
}

#[test]
fn a_script_and_a_function_are_killed_and_change_nothing() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let port = proxy(&up, 1, 1);
    let mut redis = Redis::connect(port);
    assert!(redis.ask("script kill").starts_with("-NOTBUSY"));
    let endless = "redis.call('set', 'k', 1) while true do local s = ('x'):rep(1e5) end";
    let library = format!("#!lua name=l\\nredis.register_function('f', function() {endless} end)");
    assert_eq!(redis.ask(&format!("function load \"{library}\"")), "l");
    for (call, kill) in [
        (format!("eval \"{endless}\" 1 k"), "script kill"),
        ("fcall f 1 k".into(), "function kill"),
    ] {
        let mut caller = send(port, &call);
        until(kill, Duration::from_secs(10), || {
            (redis.ask(kill) == "OK").then_some(())
        });
        let reply = caller.reply();
        assert!(reply.contains("killed by user"), "{reply}");
        assert_eq!(redis.ask("exists k"), "0");
    }
}

#[test]
fn a_refusal_for_size_names_the_size_and_the_limit() {
    let _turn = turn();
    let up = Up::start_with(1, 1, 1, &["--memory", "4G"]);
    for (line, size, limit) in [
        (
            "*3\r\n$3\r\nset\r\n$1\r\nk\r\n$400000000",
            "400000000",
            "335478784",
        ),
        ("*5000000", "5000000", "4194304"),
        ("setbit b 2000000000 1", "2000000000", "134217728"),
        ("setrange s 134217720 0123456789", "134217730", "134217728"),
        (
            "eval \"return redis.call('setrange', 's', 134217720, '0123456789')\" 0",
            "134217730",
            "134217728",
        ),
    ] {
        let reply = send(proxy(&up, 1, 1), line).reply();
        assert!(
            reply.contains(size) && reply.contains(limit),
            "{line}: {reply}"
        );
    }
}
