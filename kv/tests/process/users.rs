//! Users and their rights: the same rules for kvctl, the Rust client and the Redis ports.

use crate::cluster::{Up, kv_args, kvctl};
use crate::machine::{restarted, signal, turn, until};
use crate::program::{KV, KVCTL, Said, Server, bare};
use crate::redis::{Redis, proxy};
use crate::secured::{PATIENCE, Visitor};
use bytes::Bytes;
use kv_client::api::{CHANNEL, Op, Request, Response};
use kv_client::{Client, WatchError, Watched, WriteError};
use raft_api::{Refusal, Seq};
use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::Stdio;
use world::codec::{decode, encode};
use world::net::Hello;
use world::testing::block_on_test;

/// Runs kvctl as a user whose password is its name and "-word".
pub fn as_user(up: &Up, name: &str, args: &[&str], stdin: &str) -> Said {
    let file = up.dir.path().join(format!("{name}.password"));
    // As Notepad saves it.
    std::fs::write(&file, format!("\u{feff}{name}-word\r\n")).expect("a file");
    let file = file.to_str().expect("a plain path");
    let args = [args, &["--user", name, "--password-file", file]].concat();
    kvctl(&up.ctrlers, &args, stdin.as_bytes())
}

/// Adds the admin root, and ann, who writes `a:` and reads `r:`. Waits until group 1 knows them.
pub fn add_users(up: &Up) {
    let root = ["user", "add", "root", "--grant=admin"];
    kvctl(&up.ctrlers, &root, b"root-word").ok();
    let ann = ["user", "add", "ann", "--grant=write=a:", "--grant=read=r:"];
    as_user(up, "root", &ann, "ann-word").ok();
    logged_in(proxy(up, 1, 1), "ann");
}

fn logged_in(port: u16, name: &str) -> Redis {
    let (mut redis, auth) = (Redis::connect(port), format!("auth {name} {name}-word"));
    until("the server knows the user", PATIENCE, || {
        (redis.ask(&auth) == "OK").then_some(())
    });
    redis
}

#[test]
fn a_user_has_only_its_prefixes_on_the_redis_ports() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let mut early = Redis::connect(proxy(&up, 1, 1));
    assert_eq!(early.ask("acl whoami"), "default");
    let sets = ["set r:{t} 1", "set secret{t} 2", "set a:{t} 3"];
    assert_eq!(early.pipeline(&sets), ["OK"; 3]);
    add_users(&up);
    assert!(early.ask("get a:{t}").starts_with("-NOAUTH"));
    assert!(early.ask("hello 2").starts_with("-NOAUTH"));
    let hello = early.pipeline(&["hello 2 auth ann ann-word setname n", "client info"]);
    assert!(hello[1].contains(" name=n ") && hello[1].contains(" user=ann "));
    assert_eq!(early.ask("reset"), "RESET");
    assert!(early.ask("ping").starts_with("-NOAUTH"));

    for port in [proxy(&up, 1, 1), proxy(&up, 1, 1) - 1000] {
        let mut ann = logged_in(port, "ann");
        let allowed = ["acl whoami", "mget r:{t} a:{t}", "keys s*", "keys r*"];
        assert_eq!(ann.pipeline(&allowed), ["ann", "[1 3]", "[]", "[r:{t}]"]);
        let slot = ann.ask("cluster keyslot {t}");
        let listed =
            ann.ask("scan 0 count 1000") + &ann.ask(&format!("cluster getkeysinslot {slot} 9"));
        assert!(
            listed.contains("a:{t}") && !listed.contains("secret"),
            "{listed}"
        );
        #[rustfmt::skip]
        let refused = [
            "get secret{t}", "set r:{t} 0", "del a:{t} r:other", "mget a:{t} secret{t}",
            "copy secret{t} a:{t} replace", "rename a:{t} r:{t}", "watch secret{t}", "flushall",
            "randomkey", "client list", "client kill id 1", "acl list", "slowlog get", "monitor",
            "blpop r:{t} 1", "sort_ro r:{t} get *", "script flush", "function delete f", "flushdb",
            "eval \"return redis.call('get', 'secret{t}')\" 0",
            "eval \"redis.call('select', 1) redis.call('set', KEYS[1], 0)\" 1 r:{t}",
        ];
        for command in refused {
            let reply = ann.ask(command);
            assert!(reply.starts_with("-NOPERM"), "{command}: {reply}");
        }
        let elsewhere = ["select 1", "set a:{t} 1", "keys *", "del a:{t}", "select 0"];
        assert_eq!(ann.pipeline(&elsewhere), ["OK", "OK", "[a:{t}]", "1", "OK"]);
        ann.ask("unwatch");
        let replies = ann.pipeline(&["multi", "set a:{t} 0", "get secret{t}", "exec"]);
        assert!(replies[2].starts_with("-NOPERM") && replies[3].starts_with("-EXECABORT"));
    }
    let mut root = logged_in(proxy(&up, 1, 1), "root");
    assert_eq!(root.ask("mget r:{t} secret{t} a:{t}"), "[1 2 3]");
    let list = root.ask("acl list");
    assert!(
        list.contains("user ann on sanitize-payload %R~r:* ~a:* "),
        "{list}"
    );
    assert!(root.ask("acl getuser ann").contains("keys %R~r:* ~a:*"));
    assert_eq!(root.ask("acl getuser bob"), "nil");

    // A right that is taken between MULTI and EXEC, and one that is taken from a monitor.
    let (mut ann, mut probe) = (logged_in(proxy(&up, 1, 1), "ann"), early);
    assert_eq!(ann.pipeline(&["multi", "set a:{t} 9"]), ["OK", "QUEUED"]);
    as_user(&up, "root", &["user", "revoke", "ann", "write=a:"], "").ok();
    probe.ask("auth ann ann-word");
    until("the right is gone", PATIENCE, || {
        probe.ask("get a:{t}").starts_with("-NOPERM").then_some(())
    });
    assert!(ann.ask("exec").starts_with("-NOPERM"));
    assert_eq!(root.ask("get a:{t}"), "3");
    let change = |verb, probe: &mut Redis, is_denied| {
        as_user(&up, "root", &["user", verb, "ann", "admin"], "").ok();
        until("the change has arrived", PATIENCE, || {
            (probe.ask("acl users").starts_with("-NOPERM") == is_denied).then_some(())
        });
    };
    change("grant", &mut probe, false);
    assert_eq!(ann.ask("monitor"), "OK");
    change("revoke", &mut probe, true);
    root.ask("get secret{t}");
    let mut seen = String::new();
    ann.0.read_to_string(&mut seen).expect("it is closed");
    assert!(!seen.contains("secret"), "{seen}");
}

#[test]
fn only_its_rules_make_an_admin_of_a_user_who_has_some() {
    let _turn = turn();
    let up = Up::start_with(1, 1, 1, &["--shards=1"]);
    add_users(&up);
    let mut redis = logged_in(proxy(&up, 1, 1), "root");
    assert_eq!(redis.ask("acl setuser ann -@all +get"), "OK");
    let admin = |verb| as_user(&up, "root", &["user", verb, "ann", "admin"], "");
    admin("grant").fails(1, "use `ACL SETUSER ann on +@all`");
    assert_eq!(redis.ask("acl setuser ann +@all"), "OK");
    admin("revoke").ok();
    admin("revoke").fails(1, "was not granted admin");
}

#[test]
fn a_user_has_only_its_prefixes_and_its_sessions_on_the_native_port() {
    let _turn = turn();
    let up = Up::start_with(1, 1, 1, &["--shards=1"]);
    up.kvctl(&["put", "secret", "1"]).ok();
    let no_admin = kvctl(&up.ctrlers, &["user", "add", "x"], b"x");
    no_admin.fails(1, "no user would have the right admin");
    add_users(&up);
    up.kvctl(&["get", "secret"])
        .fails(1, "only users who log in");
    as_user(&up, "bob", &["status"], "").fails(1, "wrong user name or password");
    let ann = |args: &[&str]| as_user(&up, "ann", args, "");
    ann(&["put", "a:1", "v"]).ok();
    ann(&["status"]).ok();
    assert_eq!(ann(&["scan"]).ok(), "a:1\n");
    ann(&["get", "secret"]).fails(1, "lacks the right read on the key 'secret'");
    ann(&["put", "r:1", "v"]).fails(1, "lacks the right write on the key 'r:1'");
    for change in [
        &["user", "list"][..],
        &["user", "grant", "ann", "admin"],
        &["move", "0", "1"],
        &["member", "add", "1", "127.0.0.1:1"],
    ] {
        ann(change).fails(1, "the user ann lacks the right admin");
    }

    let (ctrlers, port) = (up.ctrlers.clone(), up.ports.base + 11);
    block_on_test(async move {
        let client = Client::builder([ctrlers]).timeout(PATIENCE);
        let client = client.login("ann", "ann-word").build().expect("a client");
        let refused = client.separate().put(b"secret", b"2").await;
        assert!(
            matches!(refused, Err(WriteError::Invalid(_))),
            "{refused:?}"
        );
        assert!(client.put(b"r:1", b"2").await.is_err());
        client.put(b"a:2", b"2").await.expect("the session goes on");

        let ask = async |login, request: Request| {
            let (files, login) = (None, Some(login));
            let link = Visitor { files, login }.link(port, Hello::client());
            let answer = link.call(CHANNEL, encode(&request), PATIENCE).await;
            decode::<Response>(&answer.expect("an answer")).expect("a response")
        };
        let (root, ann) = (("root", "root-word"), ("ann", "ann-word"));
        let Response::Session(session) = ask(root, Request::Open { shard: 0 }).await else {
            panic!("no session");
        };
        let key = Bytes::from("a:1");
        let write = Request::Write {
            shard: 0,
            seq: Seq {
                session,
                seq: 1,
                acked: 0,
            },
            ops: vec![Op::Delete { key }],
        };
        let stolen = ask(ann, write.clone()).await;
        assert_eq!(stolen, Response::Refused(Refusal::SessionExpired));
        assert!(matches!(ask(root, write).await, Response::Written(_)));
    });

    let root = |args: &[&str], stdin| as_user(&up, "root", args, stdin);
    let list = root(&["user", "list"], "").ok();
    assert_eq!(list, "ann   read=r: write=a:\nroot  admin\n");
    root(&["user", "remove", "root"], "").fails(1, "no user would have the right admin");
    let [old, new] = ["ann.password", "new"].map(|name| up.dir.path().join(name));
    let generate = |verb, file: &Path| {
        let file = file.to_str().expect("a plain path");
        root(&["user", verb, "ann", "--generate", file], "")
    };
    generate("passwd", &old).fails(1, "name a new file");
    generate("add", &new).fails(1, "the user ann exists");
    generate("passwd", &new).ok();
    until("the old password is void", PATIENCE, || {
        (ann(&["get", "a:2"]).code == Some(1)).then_some(())
    });
    root(&["user", "remove", "ann"], "").ok();
    root(&["user", "remove", "root"], "").fails(1, "--open");
    root(&["user", "remove", "root", "--open"], "").ok();
    until("the cluster is open", PATIENCE, || {
        (up.kvctl(&["get", "secret"]).code == Some(0)).then_some(())
    });
}

#[test]
fn an_export_and_an_import_say_what_the_rights_leave_out() {
    let _turn = turn();
    let up = Up::start_with(1, 1, 1, &["--shards=1"]);
    up.kvctl(&["put", "secret", "1"]).ok();
    add_users(&up);
    let ann = |args: &[&str], stdin| as_user(&up, "ann", args, stdin);
    let text = "set a:1 old\nset r:1 v\nmset a:2 v secret v\nset a:1 new\n";
    ann(&["import"], "set r:1 v").fails(1, "lacks the right write");
    let said = ann(&["import", "--skip-bad"], text);
    said.fails(0, "a key of line 2 is left out: access denied");
    said.fails(0, "a key of line 3 is left out: access denied");
    assert_eq!(
        said.ok(),
        "imported 3 keys\n2 keys: left out (denied), such as r:1\n"
    );
    assert_eq!(ann(&["get", "a:1"], "").ok(), "new\n");

    let file = up.dir.path().join("keys.jsonl");
    let name = file.to_str().expect("a plain path");
    ann(&["export", "--prefix=s", name], "").fails(1, "may not read all keys that begin with 's'");
    assert!(!file.exists());
    ann(&["export", "--prefix=s"], "").fails(1, "access denied");
    ann(&["export", name], "").fails(1, "--skip-bad accepts that");
    let part = ann(&["export", "--json", "--skip-bad", name], "");
    part.fails(0, "warning: the user may not read all keys");
    assert_eq!(
        part.ok(),
        "{\"keys\":2,\"libraries\":0,\"limited_by_rights\":true}\n"
    );
    for (prefix, keys) in [("--prefix=a:", 2), ("--prefix=r:", 0)] {
        let whole = ann(&["export", prefix], "");
        assert_eq!(whole.err, "");
        assert_eq!(whole.ok().lines().count(), keys);
    }
}

#[test]
fn a_command_whose_user_is_removed_after_its_start_is_refused() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    add_users(&up);
    let mut import = bare(KVCTL)
        .args(["import", "--skip-bad", "--timeout=3", "--user=ann"])
        .envs([("KV_CTRLERS", &*up.ctrlers), ("KV_PASSWORD", "ann-word")])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("kvctl starts");
    let mut input = import.stdin.take().expect("a pipe");
    let mut errors = BufReader::new(import.stderr.take().expect("a pipe"));
    // It names a bad line only after the controllers have let it in.
    let mut said = String::new();
    writeln!(input, "nonsense").expect("it reads");
    errors.read_line(&mut said).expect("text");
    assert!(said.contains("line 1 is left out"), "{said}");

    as_user(&up, "root", &["user", "remove", "ann"], "").ok();
    until("the server knows it", PATIENCE, || {
        (Redis::connect(proxy(&up, 1, 1)).ask("auth ann ann-word") != "OK").then_some(())
    });
    writeln!(input, "set a:1 v").expect("it reads");
    drop(input);
    errors.read_to_string(&mut said).expect("text");
    assert_eq!(import.wait().expect("it ends").code(), Some(1), "{said}");
    assert!(said.contains("wrong user name or password"), "{said}");
}

#[test]
fn without_the_controllers_a_server_goes_on_with_the_users_that_it_knows() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    add_users(&up);
    let server = |group: u16| {
        let port = up.ports.base + 10 * group + 1;
        let address = format!("127.0.0.1:{port}");
        let mut args = kv_args(
            group.into(),
            1,
            &format!("1={address}"),
            &up.ctrlers,
            &address,
        );
        args.push(format!("--redis-proxy=127.0.0.1:{}", port + 2000));
        args.push("--redis-timeout=200ms".to_owned());
        args.push(format!(
            "--secret-file={}",
            up.data().join("SECRET").display()
        ));
        Server::new(up.dir.path(), &format!("own-{group}"), KV, args)
    };
    let restart = |server: &mut Server| {
        let starts = server.said().matches("Redis ports").count();
        server.kill();
        server.start();
        until("it listens", PATIENCE, || {
            (server.said().matches("Redis ports").count() > starts).then_some(())
        });
    };
    let (mut known, mut new) = (server(2), server(3));
    restart(&mut known);
    until("it has saved the users", PATIENCE, || {
        let file = std::fs::read(known.data.join("USERS")).ok()?;
        file.windows(3).any(|name| name == b"ann").then_some(())
    });
    signal("STOP", &[up.pids()["ctrler-1"]]);

    restart(&mut known);
    let mut redis = Redis::connect(proxy(&up, 2, 1));
    assert!(redis.ask("ping").starts_with("-NOAUTH"));
    assert!(redis.ask("auth ann wrong").starts_with("-WRONGPASS"));
    assert_eq!(
        redis.pipeline(&["auth ann ann-word", "acl whoami"]),
        ["OK", "ann"]
    );

    // One that has never heard of them does not take that for a cluster without users.
    std::fs::write(known.data.join("USERS"), "damaged").expect("the file");
    for (server, group) in [(&mut known, 2), (&mut new, 3)] {
        restart(server);
        let reply = Redis::connect(proxy(&up, group, 1)).ask("get k");
        assert!(
            reply.contains("has not heard from the controllers"),
            "{reply}"
        );
    }
    signal("CONT", &[up.pids()["ctrler-1"]]);
    logged_in(proxy(&up, 3, 1), "ann");
}

#[test]
fn a_transaction_over_two_groups_has_the_rights_of_its_user() {
    let _turn = turn();
    let up = Up::start(2, 1, 1);
    add_users(&up);
    logged_in(proxy(&up, 2, 1), "ann");
    let ctrlers = up.ctrlers.clone();
    block_on_test(async move {
        let client = Client::builder(ctrlers.split(','))
            .login("ann", "ann-word")
            .build()
            .expect("a client");
        let copy = |from: &'static str, to: &'static str| {
            client.transaction(move |tx| async move {
                tx.put(
                    to.as_bytes(),
                    &tx.get(from.as_bytes()).await?.unwrap_or_default(),
                );
                Ok::<_, WriteError>(())
            })
        };
        assert_eq!(copy("r:{a}", "a:{b}").await, Ok(()));
        for (from, to) in [
            ("secret{a}", "a:{b}"),
            ("a:{b}", "r:{a}"),
            ("a:{b}", "secret{a}"),
        ] {
            let refusal = copy(from, to).await;
            assert!(
                matches!(refusal, Err(WriteError::Invalid(_))),
                "{from} to {to}: {refusal:?}"
            );
        }
        assert_eq!(client.get(b"r:{a}").await, Ok(None));
    });
}

#[test]
fn a_user_hears_only_of_its_prefixes() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    add_users(&up);
    as_user(&up, "ann", &["watch", "r:x", "--limit=0"], "").ok();
    as_user(&up, "ann", &["watch", "r", "--limit=0"], "").fails(1, "ann");
    let [mut root, mut ann] = ["root", "ann"].map(|name| logged_in(proxy(&up, 1, 1), name));
    let setting = "config set notify-keyspace-events EA";
    for denied in [
        "publish r:1 x",
        "subscribe b",
        "subscribe __keyspace@0__:b",
        setting,
    ] {
        assert!(ann.ask(denied).starts_with("-NOPERM "), "{denied}");
    }
    assert_eq!(ann.ask("psubscribe *"), "[psubscribe * 1]");
    // Notifications and messages have an order each. In both, the secret one comes first.
    root.pipeline(&[setting, "set b{t} 1", "set r:{t} 1"]);
    assert_eq!(ann.reply(), "[pmessage * __keyevent@0__:set r:{t}]");
    root.pipeline(&["publish b{t} secret", "publish a:{t} open"]);
    assert_eq!(ann.reply(), "[pmessage * a:{t} open]");

    // A right is revoked while a subscriber and a watcher wait.
    assert_eq!(ann.ask("subscribe r:1"), "[subscribe r:1 2]");
    let mut asking = logged_in(proxy(&up, 1, 1), "ann");
    let builder = Client::builder(up.ctrlers.split(',')).login("ann", "ann-word");
    let (waits, waiting) = std::sync::mpsc::sync_channel(1);
    let watcher = async move {
        let client = builder.build().expect("a client");
        let mut watch = client.watch(Watched::prefix(b"r:")).await.expect("a watch");
        waits.send(()).expect("the test waits");
        let next = watch.next().await;
        assert!(matches!(next, Err(WatchError::Invalid(_))), "{next:?}");
    };
    std::thread::scope(|scope| {
        scope.spawn(|| block_on_test(watcher));
        waiting.recv().expect("it watches");
        as_user(&up, "root", &["user", "revoke", "ann", "read=r:"], "").ok();
        until("the server knows", PATIENCE, || {
            asking.ask("get r:1").starts_with("-NOPERM").then_some(())
        });
        root.pipeline(&["set r:1 secret", "publish r:1 secret"]);
    });
    let read = restarted(|| ann.0.read(&mut [0]));
    assert_eq!(read.ok(), Some(0), "it is closed");
}

#[test]
fn code_needs_a_right_and_every_denial_is_logged_without_its_key() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    add_users(&up);
    as_user(&up, "root", &["user", "add", "scraper"], "scraper-word").ok();
    let mut scraper = logged_in(proxy(&up, 1, 1), "scraper");
    for command in [
        "script load return",
        "eval return 0",
        "function list",
        "script kill",
    ] {
        let reply = scraper.ask(command);
        assert!(reply.starts_with("-NOPERM"), "{command}: {reply}");
    }
    let mut ann = logged_in(proxy(&up, 1, 1), "ann");
    assert_eq!(ann.ask("script load return").len(), 40);
    assert_eq!(
        ann.ask("eval \"redis.pcall('get', 'secret') return 1\" 0"),
        "1"
    );
    as_user(&up, "scraper", &["get", "secret"], "").fails(1, "lacks the right");
    as_user(&up, "ann", &["user", "list"], "").fails(1, "lacks the right");
    let log = |name: &str| crate::machine::text_of(&up.data().join(format!("{name}.log")));
    for (server, user) in [
        ("kv-1-1", "scraper"),
        ("kv-1-1", "ann"),
        ("ctrler-1", "ann"),
    ] {
        let by = format!("a request is denied by=\"the user {user} at 127.0.0.1\"");
        until(&by, PATIENCE, || log(server).contains(&by).then_some(()));
    }
    assert!(!log("kv-1-1").contains("secret"));
}
