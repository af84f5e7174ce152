//! What is closed without any flag: the servers' part of the native port, files, and the status
//! page. `.ci/protected-test` has what needs an address beyond loopback.

use crate::cluster::{Members, Up, kv_args, kvctl, page};
use crate::golden::PATIENCE;
use crate::http::{exchange, port};
use crate::machine::{TempDir, text_of, turn, until};
use crate::program::{KV, Server, say};
use crate::redis::{Redis, proxy};
use crate::users::{add_users, as_user};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Whether a server has heard that all members have the secret.
fn demands_proof(data: &Path) -> Option<()> {
    (text_of(&data.join("SECRET")).lines().count() == 2).then_some(())
}

fn has_hashes(server: &Server) -> Option<()> {
    let users = fs::read(server.data.join("USERS")).ok()?;
    (users.windows(7).any(|part| part == b"$argon2")).then_some(())
}

#[test]
fn with_users_only_the_secret_makes_a_server() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    add_users(&up);
    until("the secret is everywhere", PATIENCE, || {
        demands_proof(&up.data().join("ctrler-1"))
    });
    let address = format!("127.0.0.1:{}", up.ports.base + 41);
    let args = kv_args(9, 1, &format!("1={address}"), &up.ctrlers, &address);
    let (right, wrong) = (up.data().join("kv-1-1/SECRET"), up.dir.path().join("wrong"));
    fs::write(&wrong, "0".repeat(64)).expect("a file");
    let flag = |path: &Path| format!("--secret-file={}", path.display());
    for (name, flags) in [("without", vec![]), ("other", vec![flag(&wrong)])] {
        let mut stranger = Server::new(up.dir.path(), name, KV, [args.clone(), flags].concat());
        stranger.start();
        until("it is told the remedy", PATIENCE, || {
            (stranger.said().contains("lacks the cluster's secret")).then_some(())
        });
        assert_eq!(has_hashes(&stranger), None);
    }
    let mut own = Server::new(
        up.dir.path(),
        "own",
        KV,
        [args, vec![flag(&right)]].concat(),
    );
    own.start();
    until("it gets the users", PATIENCE, || has_hashes(&own));

    let listed = |secret: &Path| kvctl(&up.ctrlers, &["user", "list", &flag(secret)], b"");
    assert!(listed(&right).ok().contains("root"));
    listed(&wrong).fails(1, "lacks the cluster's secret");
    listed(&up.data().join("up.json/none")).fails(2, "--secret-file");
}

#[test]
fn members_that_began_without_the_secret_stay_in_when_users_come() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let mut members = Members::new(up.dir.path(), 2, up.ports.base + 40, &up.ctrlers);
    members.servers.iter_mut().for_each(Server::start);
    up.kvctl(&["join", &members.spec()]).ok();
    up.kvctl(&["leave", "1"]).ok();
    for member in &members.servers {
        until("it has the secret", PATIENCE, || {
            demands_proof(&member.data)
        });
    }
    members.servers[0].kill();
    add_users(&up);
    members.servers[0].start();
    until("it gets the users", PATIENCE, || {
        has_hashes(&members.servers[0])
    });
    members.servers[1].kill();
    as_user(&up, "root", &["put", "k", "v", "--timeout=30"], "").ok();
    let mut check = members.servers[0].command();
    check.arg("--health");
    say(check, b"").ok();
}

#[test]
fn a_server_with_peers_beyond_loopback_needs_a_way_to_know_them() {
    let dir = TempDir::new();
    // It ends before it dials.
    let args = kv_args(1, 1, "1=192.0.2.1:7011", "192.0.2.1:7000", "127.0.0.1:1");
    let server = Server::new(dir.path(), "kv", KV, args);
    let said = say(server.command(), b"");
    for way in ["--secret-file", "TLS", "--insecure"] {
        said.fails(2, way);
    }
    assert!(!server.data.exists());
}

/// The files and directories from `path` down on which others have any permission.
fn open_to_others(path: &Path) -> Vec<PathBuf> {
    let is_open = fs::metadata(path).is_ok_and(|found| found.permissions().mode() & 0o077 != 0);
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let below = entries.flat_map(|entry| open_to_others(&entry.path()));
    below.chain(is_open.then(|| path.to_owned())).collect()
}

#[test]
fn data_and_backups_are_closed_to_other_accounts() {
    let _turn = turn();
    let mut up = Up::start(1, 1, 1);
    let (servers, volume) = (["kv-1-1", "ctrler-1"], up.dir.path().join("volume"));
    assert_eq!(Redis::connect(proxy(&up, 1, 1)).ask("set k v"), "OK");
    fs::create_dir(&volume).expect("a directory");
    let backup = [
        "backup",
        "--timeout=60",
        "--max-hold=2s",
        volume.to_str().expect("text"),
    ];
    up.kvctl(&backup).ok();
    assert!(open_to_others(&volume).iter().all(|open| *open == volume));

    // As 0.5.0 has left them.
    up.kill_all();
    for dir in servers.map(|name| up.data().join(name)) {
        for name in ["USERS", "CURRENT", "log"] {
            let opened = fs::set_permissions(dir.join(name), Permissions::from_mode(0o755));
            opened.expect("its own");
        }
    }
    up.again();
    for dir in servers.map(|name| up.data().join(name)) {
        assert_eq!(open_to_others(&dir), Vec::<PathBuf>::new());
    }
}

#[test]
fn the_status_page_is_not_served_under_a_foreign_name() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let status = |path: &str, host: &str| {
        let request = format!("GET {path} HTTP/1.0\r\nHost: {host}\r\n\r\n");
        let response = exchange(port(&up, "kv-1-1"), &request).expect("a response");
        response.split(' ').nth(1).expect("a status").to_owned()
    };
    for host in ["127.0.0.1:1", "[::1]:1", "LocalHost", "kv1.localhost:1"] {
        assert_eq!(status("/cluster.json", host), "200", "{host}");
    }
    for host in [
        "evil.example:1",
        "localhost.example",
        "127.0.0.1.example",
        "a b",
    ] {
        assert_eq!(status("/cluster.json", host), "403", "{host}");
        assert_eq!(status("/livez", host), "200");
    }
}

#[test]
fn controllers_of_two_clusters_are_refused_unless_one_has_the_majority() {
    let _turn = turn();
    let (up, other) = (Up::start(1, 1, 3), Up::start(1, 1, 1));
    let one = up.ctrlers.split(',').next().expect("three");
    let put = |ctrlers: &str| {
        kvctl(
            &format!("{},{ctrlers}", other.ctrlers),
            &["put", "k", "v"],
            b"",
        )
    };
    put(one).fails(1, "different clusters");
    up.kvctl(&["get", "k"]).fails(1, "");
    put(&up.ctrlers).ok();
    assert_eq!(up.kvctl(&["get", "k"]).ok().trim(), "v");
    other.kvctl(&["get", "k"]).fails(1, "");
}

#[test]
fn a_change_of_members_reaches_no_other_cluster_and_no_other_group() {
    let _turn = turn();
    let (up, other) = (Up::start(2, 1, 1), Up::start(1, 1, 1));
    let mut lost = {
        let address = format!("127.0.0.1:{}", up.ports.base + 41);
        let args = kv_args(3, 1, &format!("1={address}"), &up.ctrlers, &address);
        Server::new(up.dir.path(), "lost", KV, args)
    };
    let address = lost.args.last().expect("its address").clone();
    lost.start();
    up.kvctl(&["join", &format!("3={address}")]).ok();
    lost.kill();
    for (group, cluster) in [(3, &other), (4, &up)] {
        let args = kv_args(
            group,
            1,
            &format!("1={address}"),
            &cluster.ctrlers,
            &address,
        );
        let mut heir = Server::new(up.dir.path(), &format!("heir-{group}"), KV, args);
        heir.start();
        until("it leads", PATIENCE, || page(&address)?.replica.leader);
        // The heir would refuse these itself, with the exit code 1.
        up.kvctl(&["member", "remove", "3", "1", "--timeout=1"])
            .fails(3, "no leader of group 3");
        up.kvctl(&["transfer", "3", "--timeout=1"])
            .fails(3, "no leader of group 3");
    }
}
