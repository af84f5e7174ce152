//! Spares and the commands of the autopilot, with TLS and users. A repair needs a spare that has
//! been up for a minute, so `cargo trial repair` and the simulation show that.

use crate::cluster::{Members, Up};
use crate::machine::{Ports, TempDir, turn, until};
use crate::program::{KV, Server, say};
use serde_json::{Value, json};
use std::net::TcpListener;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);

/// Runs `kvctl` as the user whose password is in the cluster's directory.
fn kvctl(up: &Up, user: &str, args: &str) -> crate::program::Said {
    let file = |name: &str| up.data().join(name).display().to_string();
    let (ca, password) = (file("certs/ca.crt"), file(&format!("{user}.password")));
    let login = [
        "--tls-ca",
        &ca,
        "--user",
        user,
        "--password-file",
        &password,
    ];
    up.kvctl(&Vec::from_iter(login.into_iter().chain(args.split(' '))))
}

fn json_of(up: &Up, user: &str, args: &str) -> Value {
    serde_json::from_str(&kvctl(up, user, &format!("{args} --json")).ok()).expect("JSON")
}

#[test]
fn spares_are_shown_and_only_an_admin_gives_orders_or_sees_all_keys() {
    let _turn = turn();
    let up = Up::start_with(1, 1, 1, &["--spares=1", "--secure"]);
    let password = up.data().join("reader.password");
    let add = format!(
        "user add reader --grant=read=pub --generate={}",
        password.display()
    );
    kvctl(&up, "admin", &add).ok();
    until("both spares are reached", PATIENCE, || {
        let spares = json_of(&up, "reader", "autopilot status")["spares"].take();
        let is_watched = |n: usize| spares[n]["obstacle"] == "watched for less than a minute";
        (is_watched(0) && is_watched(1)).then_some(())
    });
    assert!(
        kvctl(&up, "reader", "status")
            .ok()
            .contains("node 1 on kv-1-1")
    );
    kvctl(&up, "reader", "autopilot off").fails(1, "admin");
    kvctl(&up, "admin", "autopilot on --replace-after 1s").fails(2, "at least 10s");
    kvctl(&up, "admin", "drain kv-1-9").fails(1, "kv-1-1");
    kvctl(&up, "admin", "drain spare-1").ok();
    let overview = json_of(&up, "admin", "autopilot dry --keep-spares 2");
    let settings = ["mode", "replace_after_ms", "keep_spares"].map(|name| &overview[name]);
    assert_eq!(json!(settings), json!(["dry", 10_000, 2]));
    assert_eq!(overview["spares"][1]["obstacle"], "drained");
    let log = kvctl(&up, "reader", "autopilot log --limit 1").ok();
    assert!(
        log.contains("set to dry --keep-spares 2: ordered by the user admin"),
        "{log}"
    );

    for (user, expected) in [
        ("admin", &["secret", "public"][..]),
        ("reader", &["public"]),
    ] {
        until("the keys that the user may read", PATIENCE, || {
            for put in [
                "put secret longer-value",
                "put secret longer-value",
                "put public v",
            ] {
                kvctl(&up, "admin", put).ok();
            }
            let keys = json_of(&up, user, "status --keys");
            let names = |kind: &str| {
                keys[kind]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .map(|it| &it["key"])
            };
            assert_eq!(json!(Vec::from_iter(names("largest"))), json!(expected));
            (json!(Vec::from_iter(names("hottest"))) == json!(expected)).then_some(())
        });
    }
    let shards = json_of(&up, "reader", "status --shards")["shards"].take();
    let keys = shards
        .as_array()
        .into_iter()
        .flatten()
        .map(|it| it["keys"].as_u64());
    assert_eq!(keys.sum::<Option<u64>>(), Some(2));
}

#[test]
fn moves_to_a_group_that_is_down_are_cancelled() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let mut new = Members::new(up.dir.path(), 2, up.ports.base + 21, &up.ctrlers);
    new.servers.iter_mut().for_each(|server| server.start());
    up.kvctl(&["join", "--timeout=60", &new.spec()]).ok();
    up.settled();
    up.kvctl(&["put", "b", "stays"]).ok();
    up.kvctl(&["cancel", "2"])
        .fails(1, "no leader that answers is handing over shard 2");
    up.kvctl(&["cancel", "999"])
        .fails(1, "there is no shard 999");
    new.servers.iter_mut().for_each(|server| server.kill());
    for shard in ["2", "3"] {
        up.kvctl(&["move", shard, "2"]).ok();
    }
    assert_eq!(
        up.kvctl(&["cancel", "--to", "2"]).ok().trim(),
        "cancelled: shards 2-3"
    );
    assert_eq!(up.kvctl(&["get", "b"]).ok().trim(), "stays");
    new.servers.iter_mut().for_each(|server| server.start());
    up.settled();
}

#[test]
fn a_spare_whose_redis_port_is_taken_says_so_at_its_start() {
    let _turn = turn();
    let (dir, ports) = (TempDir::new(), Ports::find());
    let [own, proxy, ctrler] = [0, 1, 2].map(|n| format!("127.0.0.1:{}", ports.base + n));
    let _taken = TcpListener::bind(&proxy).expect("it is free");
    let flags = format!("--spare={own} --listen={own} --redis-proxy={proxy} --ctrlers={ctrler}");
    let flags = flags.split(' ').map(String::from).collect();
    let mut spare = Server::new(dir.path(), "spare", KV, flags);
    spare.start();
    let ended = spare.ended_within(PATIENCE).and_then(|it| it.code());
    assert_eq!(ended, Some(1));
    assert!(spare.said().contains(&format!("cannot listen on {proxy}")));
}

#[test]
fn a_spare_in_the_place_of_a_member_is_not_ready() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let mut group = Members::new(up.dir.path(), 2, up.ports.base + 21, &up.ctrlers);
    group.servers.iter_mut().for_each(|server| server.start());
    up.kvctl(&["join", "--timeout=60", &group.spec()]).ok();
    up.kvctl(&["autopilot", "on"]).ok();
    let spare = |name, own: &str| {
        let flags = format!("--spare={own} --listen={own} --ctrlers={}", up.ctrlers);
        let flags = flags.split(' ').map(String::from).collect();
        let mut spare = Server::new(up.dir.path(), name, KV, flags);
        spare.start();
        spare
    };
    let ready = |server: &Server| {
        let mut command = server.command();
        command.arg("--ready");
        say(command, b"")
    };
    group.servers[2].kill();
    let emptied = spare("emptied", &group.addresses[2]);
    let new = spare("new", &format!("127.0.0.1:{}", up.ports.base + 25));
    until("only the new spare is ready", PATIENCE, || {
        let said = ready(&emptied);
        let is_missed = said.code == Some(1) && said.err.contains("group 2 misses its member");
        (is_missed && ready(&new).code == Some(0)).then_some(())
    });
}
