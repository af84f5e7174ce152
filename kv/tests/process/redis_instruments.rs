//! INFO, SLOWLOG, LATENCY and MONITOR on the Redis ports of real servers.

use crate::cluster::Up;
use crate::http::{self, Scrape};
use crate::machine::{turn, until};
use crate::redis::{Redis, proxy};
use std::io::Read;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);

/// The value of a field in the text of INFO.
fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// The calls of a command: all, the rejected and the failed.
fn calls(info: &str, command: &str) -> Option<[u64; 3]> {
    let parts = field(info, &format!("cmdstat_{command}"))?.split(',');
    let numbers: Vec<&str> = parts.filter_map(|part| part.split('=').nth(1)).collect();
    Some([0, 3, 4].map(|at| numbers[at].parse().expect("a count")))
}

#[test]
fn info_counts_as_redis_does() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    for port in [up.ports.base + 1011, proxy(&up, 1, 1)] {
        let mut redis = Redis::connect(port);
        redis.pipeline(&["flushall", "setrange long{k} 100000 x", "config resetstat"]);
        // The cluster port refuses keys of two slots.
        let refused = port != proxy(&up, 1, 1);
        let commands = [
            "set k text",
            "get k",
            "get absent",
            "get long{k}",
            "mget k x{k} y{k}",
            "exists k",
            "incr k",
            "get",
            "nonsense",
            "mset a 1 b 2",
            "multi",
            "set k 1",
            "pfadd k x",
            "exec",
            "multi",
            "set k 2",
            "discard",
            "info all",
        ];
        let info = redis.pipeline(&commands).pop().expect("a reply");
        for (command, expected) in [
            ("set", [2, 0, 0]),
            ("get", [3, 1, 0]),
            ("incr", [1, 0, 1]),
            ("mset", if refused { [0, 1, 0] } else { [1, 0, 0] }),
            ("pfadd", [1, 0, 1]),
            ("exec", [1, 0, 0]),
            ("config|resetstat", [1, 0, 0]),
        ] {
            assert_eq!(calls(&info, command), Some(expected), "{command}: {info}");
        }
        assert_eq!(calls(&info, "flushall"), None, "it was reset");
        assert_eq!(
            field(&info, "errorstat_CROSSSLOT"),
            refused.then_some("count=1")
        );
        for (name, expected) in [
            (
                "total_commands_processed",
                if refused { "14" } else { "15" },
            ),
            ("keyspace_hits", "4"),
            ("keyspace_misses", "3"),
            ("total_error_replies", if refused { "5" } else { "4" }),
            ("errorstat_ERR", "count=3"),
            ("errorstat_WRONGTYPE", "count=1"),
            ("total_connections_received", "0"),
            ("connected_clients", "1"),
            ("maxmemory_policy", "noeviction"),
            ("evicted_keys", "0"),
            ("waiting_writes", "0"),
            ("refused_writes", "0"),
            ("waiting_charges", "0"),
            ("charged_memory_searches", "0"),
            ("tcp_port", &port.to_string()),
        ] {
            assert_eq!(field(&info, name), Some(expected), "{name}: {info}");
        }
        assert!(info.contains("latency_percentiles_usec_set:p50="), "{info}");

        let number = |info: &str, name| field(info, name).and_then(|n| n.parse::<usize>().ok());
        assert!(number(&info, "client_recent_max_input_buffer") > Some(0));
        assert!(number(&info, "admitted_writes") > Some(0), "{info}");
        assert!(number(&info, "charged_memory_limit") > number(&info, "charged_memory"));
        let first = redis.ask("info stats");
        let second = redis.ask("info");
        assert!(
            !second.contains("cmdstat_") && second.contains("errorstat_"),
            "{second}"
        );
        let grown = |name| Some(number(&second, name)? - number(&first, name)?);
        assert_eq!(grown("total_net_input_bytes"), Some("info\r\n".len()));
        let sent = format!("${}\r\n{first}\r\n", first.len());
        assert_eq!(grown("total_net_output_bytes"), Some(sent.len()));

        redis.ask("set brief v px 1");
        until("it counts as expired", PATIENCE, || {
            (number(&redis.ask("info stats"), "expired_keys") == Some(1)).then_some(())
        });
    }
}

#[test]
fn the_slow_log_has_commands_and_no_secrets() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let mut redis = Redis::connect(proxy(&up, 1, 1));
    let client = redis.0.get_ref().local_addr().expect("an address");
    assert_eq!(
        redis.ask("config get slowlog-l*"),
        "[slowlog-log-slower-than 10000]"
    );
    for (wrong, part) in [
        (
            "slowlog-log-slower-than 5 slowlog-max-len 1025",
            "between 0 and 1024",
        ),
        ("slowlog-log-slower-than soon", "couldn't be parsed"),
        ("slowlog-log-slower-than 5 maxclients 1", "are its flags"),
        ("slowlog-log-slower-than 5 slowlog-max-len", "syntax error"),
    ] {
        let reply = redis.ask(&format!("config set {wrong}"));
        assert!(reply.starts_with("-ERR") && reply.contains(part), "{reply}");
    }
    assert_eq!(
        redis.ask("config get slowlog-l*"),
        "[slowlog-log-slower-than 10000]"
    );

    let long = format!("set k {}", "v".repeat(130));
    redis.pipeline(&[
        "client setname me",
        "config set slowlog-log-slower-than 0",
        &long,
    ]);
    let entry = redis.ask("slowlog get 1");
    let words = format!(
        "[set k {}... (2 more bytes)] {client} me]]",
        "v".repeat(128)
    );
    assert!(entry.ends_with(&words), "{entry}");
    redis.pipeline(&[
        "auth default hunter2",
        "hello 2 auth default hunter2",
        "multi",
        "incr n",
        "exec",
    ]);
    let log = redis.ask("slowlog get -1");
    assert!(!log.contains("hunter2"), "{log}");
    for words in [
        "[auth (redacted) (redacted)]",
        "[hello 2 auth (redacted) (redacted)]",
        "[MULTI incr n exec]",
    ] {
        assert!(log.contains(words), "{log}");
    }
    assert_eq!(
        redis.pipeline(&["config set slowlog-max-len 2", "ping", "slowlog len"])[2],
        "2"
    );
    let off = [
        "config set slowlog-log-slower-than -1",
        "slowlog reset",
        "incr n",
        "slowlog len",
    ];
    assert_eq!(redis.pipeline(&off)[3], "0");
}

#[test]
fn latency_records_spikes_once_it_has_a_threshold() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let mut redis = Redis::connect(proxy(&up, 1, 1));
    let slow = ["setrange k 4000000 x", "del k"];
    redis.pipeline(&slow);
    assert_eq!(redis.ask("latency latest"), "[]");
    assert!(redis.ask("latency doctor").contains("disabled"));
    let histogram = redis.ask("latency histogram SETRANGE get");
    assert!(
        histogram.starts_with("[setrange [calls 1 histogram_usec ["),
        "{histogram}"
    );
    assert!(histogram.ends_with(" 1]]]"), "{histogram}");

    assert_eq!(redis.ask("config set latency-monitor-threshold 1"), "OK");
    until("a spike", PATIENCE, || {
        redis.pipeline(&slow);
        redis
            .ask("latency latest")
            .contains("[command ")
            .then_some(())
    });
    assert_eq!(redis.ask("config set latency-monitor-threshold 0"), "OK");
    assert!(redis.ask("latency history command").starts_with("[[1"));
    assert!(
        redis
            .ask("latency graph command")
            .starts_with("command - high ")
    );
    assert!(redis.ask("latency doctor").contains(". command: "));
    assert_eq!(redis.ask("latency reset command unknown"), "1");
    assert_eq!(redis.ask("latency history command"), "[]");
    assert!(
        redis
            .ask("latency graph command")
            .starts_with("-ERR No samples")
    );
}

#[test]
fn a_monitor_sees_commands_in_order_and_is_closed_when_it_falls_behind() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let [mut monitor, mut redis] = [(); 2].map(|()| Redis::connect(proxy(&up, 1, 1)));
    let client = redis.0.get_ref().local_addr().expect("an address");
    assert_eq!(monitor.ask("monitor"), "OK");
    assert!(redis.ask("client list").contains(" flags=O "));
    let commands = [
        r#"set k "a\r\n\xff""#,
        "auth default hunter2",
        "get",
        "nonsense",
        "multi",
        "incr n",
        "exec",
    ];
    redis.pipeline(&commands);
    for words in [
        r#""set" "k" "a\r\n\xff""#,
        r#""auth" "(redacted)" "(redacted)""#,
        r#""multi""#,
        r#""incr" "n""#,
        r#""exec""#,
    ] {
        let line = monitor.reply();
        assert!(
            line.ends_with(&format!("000 [0 {client}] {words}")),
            "{line}"
        );
    }
    redis.ask(r#"eval "return redis.call('incr', KEYS[1])" 1 n"#);
    assert!(monitor.reply().contains(r#" "eval" "#));
    assert!(monitor.reply().ends_with(r#" [0 lua] "incr" "n""#));
    assert_eq!(monitor.ask("reset"), "RESET");
    redis.ask("ping");
    assert_eq!(monitor.ask("ping"), "PONG", "it is sent nothing else");

    // It reads no more, and the other client is served all the same.
    assert_eq!(monitor.ask("monitor"), "OK");
    let long = format!("ping {} x", "v".repeat(60_000));
    let port = http::port(&up, "kv-1-1");
    until("it is closed", PATIENCE, || {
        redis.pipeline(&[long.as_str(); 20]);
        (Scrape::of(port).sum("holdfast_limit_hits_total", "limit=monitor") == 1.0).then_some(())
    });
    monitor.0.read_to_end(&mut Vec::new()).expect("its end");

    let mut many: Vec<Redis> = (0..17).map(|_| Redis::connect(proxy(&up, 1, 1))).collect();
    let replies: Vec<String> = many.iter_mut().map(|one| one.ask("monitor")).collect();
    assert_eq!(replies[15..], ["OK", "-ERR a port has at most 16 monitors"]);
}
