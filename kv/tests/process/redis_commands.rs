//! Commands of the Redis ports about connections, servers and commands, and values that come from
//! other servers.

use crate::cluster::Up;
use crate::machine::{restarted, until};
use crate::redis::{Redis, proxy};
use std::io::{Read, Write};
use std::time::Duration;

fn is_closed(redis: &mut Redis) -> bool {
    matches!(restarted(|| redis.0.read(&mut [0])), Ok(0))
}

#[test]
fn replies_are_turned_off_skipped_and_turned_on() {
    let _turn = crate::machine::turn();
    let up = Up::start(1, 1, 1);
    let mut redis = Redis::connect(proxy(&up, 1, 1));
    for (sent, replies) in [
        ("client reply skip,client reply on", &["OK"][..]),
        ("client reply skip,incr n,incr n", &["2"]),
        ("client reply skip,client reply skip,incr n,incr n", &["4"]),
        (
            "client reply off,client reply skip,client reply on",
            &["OK"],
        ),
        (
            "client reply skip,client reply off,incr n,reset",
            &["RESET"],
        ),
    ] {
        let lines = format!("{sent},echo end,").replace(',', "\r\n");
        let stream = redis.0.get_mut();
        stream.write_all(lines.as_bytes()).expect("it is open");
        let heard = std::iter::repeat_with(|| redis.reply()).take_while(|reply| reply != "end");
        assert_eq!(heard.collect::<Vec<_>>(), replies, "{sent}");
    }
}

#[test]
fn connections_are_described_and_closed_by_filters() {
    let _turn = crate::machine::turn();
    let up = Up::start(1, 1, 1);
    let port = proxy(&up, 1, 1);
    let [mut redis, mut queuing, mut third] = [(); 3].map(|()| Redis::connect(port));
    let info = redis.ask("client info");
    let names = info.split(' ').filter_map(|field| field.split('=').next());
    assert_eq!(
        names.collect::<Vec<_>>().join(" "),
        "id addr laddr fd name age idle flags db sub psub ssub multi watch qbuf qbuf-free \
         argv-mem multi-mem rbs rbp obl oll omem tot-mem events cmd user redir resp lib-name \
         lib-ver"
    );
    for field in [
        &format!(" laddr=127.0.0.1:{port} "),
        " qbuf=26 ",
        " cmd=client|info ",
    ] {
        assert!(info.contains(field), "{info}");
    }
    let id = queuing.ask("client id");
    queuing.pipeline(&["watch n n", "multi", "incr n", "get n"]);
    let line = redis.ask(&format!("client list id {id}"));
    for field in [" flags=x ", " multi=2 watch=1 ", " cmd=get "] {
        assert!(line.contains(field), "{line}");
    }

    assert_eq!(third.ask("ping"), "PONG");
    for (filters, reply) in [
        ("type pubsub", "0"),
        ("laddr 127.0.0.1:1", "0"),
        ("maxage 1000", "0"),
        (&format!("id {id} addr 127.0.0.1:1"), "0"),
        ("type other", "-ERR Unknown client type 'other'"),
        ("user other", "-ERR No such user 'other'"),
        ("skipme maybe", "-ERR syntax error"),
        ("id 1 type", "-ERR syntax error"),
        (&format!("id {id} user default type normal"), "1"),
        (&format!("laddr 127.0.0.1:{port}"), "1"),
        ("skipme no", "1"),
    ] {
        assert_eq!(
            redis.ask(&format!("client kill {filters}")),
            reply,
            "{filters}"
        );
    }
    assert!([redis, queuing, third].iter_mut().all(is_closed));
}

#[test]
fn clients_learn_subcommands_and_the_places_of_keys() {
    let _turn = crate::machine::turn();
    let up = Up::start(1, 1, 1);
    let mut redis = Redis::connect(proxy(&up, 1, 1));
    let encoding = "[object|encoding 3 [readonly] 2 2 1 [@keyspace @read @slow] \
        [nondeterministic_output] [[flags [RO] begin_search [type index spec [index 2]] \
        find_keys [type range spec [lastkey 0 keystep 1 limit 0]]]] []]";
    assert!(redis.ask("command").contains(encoding));
    assert!(
        redis
            .ask("command docs memory")
            .contains(" subcommands [memory|doctor [summary ")
    );
    for (asked, reply) in [
        (
            "info OBJECT|encoding get|key",
            &format!("[{encoding} nil]")[..],
        ),
        (
            "list filterby pattern cl*help",
            "[client|help cluster|help]",
        ),
        ("getkeys memory usage k samples 5", "[k]"),
        ("getkeys mset a 1 b 2", "[a b]"),
        (
            "getkeys client list",
            "-ERR The command has no key arguments",
        ),
        ("getkeys object other k", "-ERR Invalid command specified"),
        ("getkeysandflags set k get", "[[k [OW update]]]"),
        ("getkeysandflags set k v get", "[[k [RW access update]]]"),
        ("getkeysandflags bitfield k get u8 0", "[[k [RO access]]]"),
        (
            "getkeysandflags bitop or a b c",
            "[[a [OW update]] [b [RO access]] [c [RO access]]]",
        ),
    ] {
        assert_eq!(redis.ask(&format!("command {asked}")), reply, "{asked}");
    }
}

#[test]
fn members_say_their_roles() {
    let _turn = crate::machine::turn();
    let up = Up::start(1, 2, 1);
    let ports = [1, 2].map(|member| proxy(&up, 1, member));
    for port in ports {
        let role = Redis::connect(port).ask("role");
        assert!(
            role.starts_with("[master ") && role.ends_with(" []]"),
            "{role}"
        );
    }
    until("each names the other", Duration::from_secs(40), || {
        let mut roles = ports.map(|port| (Redis::connect(port - 1000).ask("role"), port - 1000));
        roles.sort();
        let [(master, leader), (replica, follower)] = roles;
        let named = master.contains(&format!(" [[127.0.0.1 {follower} "));
        let follows = replica.starts_with(&format!("[slave 127.0.0.1 {leader} connected "));
        (named && follows).then_some(())
    });
}

/// What DUMP returned on Redis 7.4.7, Redis 8.8.0 and Valkey 9.1.0: text, a number, and a value
/// that is compressed.
const DUMPS: [[&str; 3]; 3] = [
    [
        "000568656c6c6f0c00a804ebb69f1ebe43",
        "00c139300c0056e2dee769d696f0",
        "00c30a405002616261e042010161620c005feb6bce4bf43a0c",
    ],
    [
        "000568656c6c6f0e00112907093607347b",
        "00c139300e00efcf3258c0cf1cc8",
        "00c30a405002616261e042010161620e00e6c68771e2edb034",
    ],
    [
        "000568656c6c6f5000ac5816e7fb6647fe",
        "00c13930500052be23b60dae6f4d",
        "00c30a405002616261e0420101616250005bb7969f2f8cc3b1",
    ],
];

/// MIGRATE sends SELECT and a RESTORE for each key; in a cluster RESTORE-ASKING.
#[test]
fn strings_of_newer_servers_are_restored() {
    let _turn = crate::machine::turn();
    let up = Up::start(1, 1, 1);
    let port = proxy(&up, 1, 1);
    for (port, name) in [(port, "RESTORE"), (port - 1000, "RESTORE-ASKING")] {
        let mut redis = Redis::connect(port);
        let values = ["hello", "12345", &"ab".repeat(40)];
        for (dump, value) in DUMPS.iter().flat_map(|dumps| dumps.iter().zip(values)) {
            let bytes = (0..dump.len())
                .step_by(2)
                .map(|at| format!("\\x{}", &dump[at..at + 2]));
            let restore = format!("{name} k 900000 \"{}\"", bytes.collect::<String>());
            let replace = format!("{restore} REPLACE");
            let replies = redis.pipeline(&["select 0", &replace, "get k", "persist k", &restore]);
            let busy = "-BUSYKEY Target key name already exists.";
            assert_eq!(replies, ["OK", "OK", value, "1", busy], "{dump}");
            let damaged = redis.ask(&replace.replacen("\\x00", "\\x01", 1));
            assert_eq!(damaged, "-ERR DUMP payload version or checksum are wrong");
        }
    }
}

#[test]
fn a_subcommand_without_arguments_is_answered_in_a_transaction() {
    let _turn = crate::machine::turn();
    let up = Up::start(1, 1, 1);
    let mut redis = Redis::connect(proxy(&up, 1, 1));
    let sent = b"multi\r\nmemory purge\r\nexec\r\nquit\r\n";
    redis.0.get_mut().write_all(sent).expect("it is open");
    let mut heard = String::new();
    redis.0.read_to_string(&mut heard).expect("replies");
    assert_eq!(heard, "+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n+OK\r\n");
}

#[test]
fn tools_find_the_fields_that_they_need_and_may_set_what_holds() {
    let _turn = crate::machine::turn();
    let up = Up::start(1, 3, 1);
    let [mut redis, mut other] = [1, 2].map(|member| Redis::connect(proxy(&up, 1, member)));
    let run_id = |redis: &mut Redis| {
        let info = redis.ask("info server");
        let id = info.lines().find_map(|line| line.strip_prefix("run_id:"));
        id.expect("it has one").to_owned()
    };
    let id = run_id(&mut redis);
    assert!(id.len() == 40 && id == run_id(&mut redis) && id != run_id(&mut other));
    for (line, reply) in [
        (
            "config set maxmemory-policy NOEVICTION appendonly yes",
            "OK",
        ),
        ("config set maxmemory 0 slowlog-max-len 7", "OK"),
        ("config get slowlog-max-len", "[slowlog-max-len 7]"),
        ("waitaof 1 1 0", "[1 1]"),
        (
            "module list",
            "[[name ReJSON ver 20803 path  args []] [name search ver 21005 path  args []]]",
        ),
    ] {
        assert_eq!(redis.ask(line), reply, "{line}");
    }
    assert!(redis.ask("config set appendonly no").starts_with("-ERR"));
}

#[test]
fn the_subscribers_of_a_sentinel_hear_where_to_go_when_a_server_is_silent() {
    let _turn = crate::machine::turn();
    let up = Up::start(1, 3, 1);
    let [first, second, own] = [1, 2, 3].map(|member| proxy(&up, 1, member));
    let (mut redis, mut subscriber) = (Redis::connect(own), Redis::connect(own + 500));
    let mut sentinel = Redis::connect(own + 500);
    let named = sentinel.ask("sentinel get-master-addr-by-name mymaster");
    assert_eq!(sentinel.ask("psubscribe *"), "[psubscribe * 1]");
    assert_eq!(
        subscriber.ask("subscribe +switch-master"),
        "[subscribe +switch-master 1]"
    );
    assert_eq!(named, format!("[127.0.0.1 {first}]"));
    redis.ask("publish +switch-master elsewhere");
    // By then the subscriber's server has seen all three.
    std::thread::sleep(Duration::from_secs(1));
    let signal = |name: &str| {
        let pid = up.pids()["kv-1-1"].to_string();
        assert!(
            std::process::Command::new("kill")
                .args([name, &pid])
                .status()
                .is_ok()
        );
    };
    signal("-STOP");
    let (event, by_pattern) = (subscriber.reply(), sentinel.reply());
    signal("-CONT");
    let expected = format!("mymaster 127.0.0.1 {first} 127.0.0.1 {second}");
    assert_eq!(
        by_pattern,
        format!("[pmessage * +switch-master {expected}]")
    );
    assert_eq!(event, format!("[message +switch-master {expected}]"));
}
