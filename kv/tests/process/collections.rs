//! Collections, databases and scripts on real servers, and in the tools.

use crate::cluster::Up;
use crate::machine::turn;
use crate::redis::{Redis, proxy};

/// Each command, with the beginning of its reply.
fn converse(redis: &mut Redis, lines: &[(&str, &str)]) {
    for (command, expected) in lines {
        let reply = redis.ask(command);
        assert!(reply.starts_with(expected), "{command}: {reply}");
    }
}

/// Makes the list `long`: more than a group reads at once.
fn fill(redis: &mut Redis) {
    for n in 0..60 {
        redis.ask(&format!("rpush long{}", format!(" {n:02}").repeat(1000)));
    }
}

#[test]
fn what_is_too_much_for_a_group_is_done_beside_it_on_both_ports() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    for port in [proxy(&up, 1, 1), proxy(&up, 1, 1) - 1000] {
        let redis = &mut Redis::connect(port);
        fill(redis);
        assert_eq!(redis.ask("lrange long 0 -1").len(), 3 * 60_000 + 1);
        let replies = redis.pipeline(&["lrem long 0 00", "lpop long 30000", "lpop long"]);
        assert_eq!(
            (&*replies[0], replies[1].len(), &*replies[2]),
            ("1000", 90_001, "31")
        );
        converse(
            redis,
            &[
                ("del long", "1"),
                ("sadd s a", ""),
                ("srandmember s -99999999", "-ERR the command needs more"),
            ],
        );
    }
}

#[test]
fn databases_are_apart() {
    let _turn = turn();
    let up = Up::start(2, 1, 1);
    let redis = &mut Redis::connect(proxy(&up, 1, 1));
    #[rustfmt::skip]
    converse(redis, &[
        ("set k zero", "OK"), ("select 16", "-ERR DB index"), ("select 2", "OK"), ("get k", "nil"),
        ("rpush k a b", "2"), ("blpop x k 0", "[k a]"), ("copy k c db 0", "1"), ("move k 0", "0"),
        ("set s 1", "OK"), ("scan 0 count 99 type list", "[0 [k]]"), ("dbsize", "2"), ("move s 3", "1"),
        ("flushdb", "OK"), ("keys *", "[]"), ("multi", "OK"), ("select 3", "Q"), ("incr s", "Q"),
        ("exec", "[OK 2]"), ("randomkey", "s"), ("reset", "RESET"), ("mget k c s", "[zero nil nil]"),
        ("flushall", "OK"), ("select 3", "OK"), ("dbsize", "0"),
    ]);
}

const SCRIPT: &str = "return redis.call('rpush', 'job' .. redis.call('incr', KEYS[1]), 1)";
const LIBRARY: &str =
    r##"function load "#!lua name=l\nredis.register_function('f', function() return 7 end)""##;

#[test]
fn scripts_are_known_everywhere_and_count_once() {
    let _turn = turn();
    let up = Up::start(2, 1, 1);
    let ports = [1, 2].map(|group| proxy(&up, group, 1));
    let [one, other] = &mut ports.map(Redis::connect);
    let call = &format!(
        "evalsha {} 1 n",
        one.ask(&format!("script load \"{SCRIPT}\""))
    );
    converse(one, &[(LIBRARY, "l")]);
    assert_eq!(
        other.pipeline(&["multi", call, "fcall f 0", "exec"])[3],
        "[1 7]"
    );
    std::thread::scope(|scope| {
        for port in ports.repeat(4) {
            scope.spawn(move || {
                assert_eq!(Redis::connect(port).pipeline(&[&**call; 10]), ["1"; 10])
            });
        }
    });
    #[rustfmt::skip]
    converse(one, &[
        ("eval \"redis.call('incr', 'n') while true do end\" 1 n", "-ERR the script has run"),
        ("eval_ro \"redis.call('incr', 'n')\" 1 n", "-ERR Write commands"), ("get n", "81"),
        ("eval \"redis.call('incr', 'n') redis.call('llen', 'n')\" 0", "-WRONGTYPE"), ("get n", "82"),
        ("dbsize", "82"), ("function delete l", "OK"),
        ("eval \"redis.call('rename', 'job80', 'job8x') return redis.call('keys', 'job8?')\" 0", "[job81 job8x]"),
        ("eval \"return redis.call('del', unpack(redis.call('scan', 0, 'type', 'list')[2]))\" 0", "81"),
    ]);
    converse(other, &[("fcall f 0", "-ERR Function not found")]);
}

#[test]
fn backups_and_exports_have_every_kind_and_database() {
    let _turn = turn();
    let (from, to) = (Up::start(2, 1, 1), Up::start(1, 1, 1));
    let [old, new] = &mut [&from, &to].map(|up| Redis::connect(proxy(up, 1, 1)));
    fill(old);
    #[rustfmt::skip]
    let writes = [
        LIBRARY, "hset h f v", "expireat h 4102444800", "select 5", "sadd s a", "zadd z 0.1 a", "set k v",
        "xadd x 1 f v", "xgroup create x g 0", "xreadgroup group g c streams x >",
        "json.set j $ [1.0,{},null]", &format!("json.set l $ [{}1]", "1,".repeat(20_000)),
    ];
    assert!(
        !old.pipeline(&writes)
            .iter()
            .any(|reply| reply.starts_with('-'))
    );
    let reads = [
        "select 0",
        "lrange long 0 -1",
        "hgetall h",
        "expiretime h",
        "select 5",
        "smembers s",
        "zscore z a",
        "get k",
        "xinfo stream x full",
        "json.mget j l $",
        "dbsize",
    ];
    let file = |name| from.dir.path().join(name).display().to_string();
    for (out, back, file) in [
        ("backup", "restore", file("b")),
        ("export", "import", file("e.jsonl")),
        ("export", "import", file("e.resp")),
        ("export", "import", file("e.rdb")),
    ] {
        from.kvctl(&[out, &file]).ok();
        to.kvctl(&[back, &file]).ok();
        assert!(new.pipeline(&reads) == old.pipeline(&reads), "{file}");
        converse(new, &[("fcall f 0", "7"), ("flushall", "OK")]);
    }
    for command in [&["get", "h"][..], &["append", "h", "x"]] {
        from.kvctl(command).fails(1, "holds a hash");
    }
}

#[test]
fn a_transaction_may_be_longer_than_a_write() {
    let _turn = turn();
    let up = Up::start(2, 1, 1);
    let [redis, other] = &mut [1, 2].map(|group| Redis::connect(proxy(&up, group, 1)));
    fill(redis);
    let all = [
        &["multi"][..],
        &["lpop long", "incr a", "incr b"].repeat(1000),
        &["exec"],
    ]
    .concat();
    assert!(redis.pipeline(&all)[3001].ends_with("00 1000 1000]"));
    converse(redis, &[("watch a", "OK")]);
    converse(other, &[("incr a", "1001")]);
    assert_eq!(redis.pipeline(&all)[3001], "nil");
    converse(other, &[("llen long", "59000"), ("get b", "1000")]);
}

#[test]
fn a_collection_beyond_one_entry_is_read_copied_and_renamed() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let redis = &mut Redis::connect(proxy(&up, 1, 1));
    for _ in 0..400 {
        redis.ask(&format!("rpush k {}", "x".repeat(49_999)));
    }
    let replies = redis.pipeline(&["lrange k 0 249", "ping"]);
    assert_eq!((replies[0].len(), &*replies[1]), (12_500_001, "PONG"));
    #[rustfmt::skip]
    converse(redis, &[
        ("set {k}2 old", "OK"), ("copy k c", "1"), ("llen c", "400"),
        ("eval \"redis.call('del', '{k}2') redis.call('rename', 'k', '{k}2')\" 0", "nil"),
        ("llen {k}2", "400"), ("rename {k}2 k", "OK"), ("llen k", "400"),
    ]);
}

#[test]
fn a_script_finds_its_keys_in_few_commits() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let redis = &mut Redis::connect(proxy(&up, 1, 1));
    // A version counts the entries of the log.
    let mut run = |script: &str, expected: &str| {
        let replies = redis.pipeline(&[&format!("eval \"{script}\" 0"), "set {t} x", "getv {t}"]);
        assert_eq!(replies[0], expected);
        replies[2]
            .trim_matches(['[', 'x', ' ', ']'])
            .parse::<u64>()
            .expect("a version")
    };
    let before = run(
        "for i = 1, 500 do redis.call('set', '{t}' .. i, i) end",
        "nil",
    );
    run(
        "return redis.call('incr', '{t}' .. redis.call('xadd', '{t}s', '*', 'f', 1))",
        "1",
    );
    let after = run(
        "local s = 0 for i = 1, 500 do s = s + redis.call('get', '{t}' .. i) end return s",
        "125250",
    );
    assert!((4..100).contains(&(after - before)), "{before}, {after}");
}
