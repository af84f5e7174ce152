//! `kvctl doctor` on a healthy cluster, and on faults that are provoked. A test waits until its
//! finding shows, or until none does: on a loaded machine a disk or a link may really be slow.

use crate::cluster::{Members, Up, kv_args, kvctl, peers};
use crate::machine::{Ports, TempDir, turn, until};
use crate::older::{Older, PREVIOUS};
use crate::program::{CTRLER, KV, Server};
use kv_ctl::plan::Plan;
use serde_json::Value;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);
/// What the machine that runs the tests may be guilty of, and that [`Members`] have no Redis ports.
const OF_MACHINE: &str = "--ignore=disk,sync,redis";

/// The findings, which must agree with the exit code.
fn findings(ctrlers: &str, flags: &[&str]) -> Vec<Value> {
    let said = kvctl(ctrlers, &[&["doctor", "--json"], flags].concat(), b"");
    let result: Value = serde_json::from_slice(&said.out).unwrap_or_default();
    let findings = result["findings"].as_array().cloned().unwrap_or_default();
    match said.code {
        Some(0) => assert!(result["healthy"] == true && findings.is_empty(), "{said:?}"),
        Some(1) => assert!(
            result["healthy"] == false && !findings.is_empty(),
            "{said:?}"
        ),
        code => assert_eq!(code, Some(3), "{said:?}"),
    }
    findings
}

/// Waits for a diagnosis that has all these findings: check, and words of its problem.
fn finds<const N: usize>(ctrlers: &str, flags: &[&str], wanted: [(&str, &str); N]) -> [Value; N] {
    until(&format!("{wanted:?}"), PATIENCE, || {
        let all = findings(ctrlers, flags);
        eprintln!(
            "{:?}",
            all.iter()
                .map(|f| f["problem"].as_str())
                .collect::<Vec<_>>()
        );
        let found = wanted.iter().filter_map(|(check, words)| {
            let says = |f: &Value| f["problem"].as_str().is_some_and(|p| p.contains(words));
            all.iter()
                .find(|f| f["check"] == *check && says(f))
                .cloned()
        });
        found.collect::<Vec<_>>().try_into().ok()
    })
}

fn is_healthy(up: &Up) -> String {
    until("nothing is wrong", PATIENCE, || {
        let said = up.kvctl(&["doctor", OF_MACHINE]);
        eprintln!("{said:?}");
        (said.code == Some(0)).then(|| said.ok())
    })
}

/// Runs the command of a finding as it stands.
fn mend(up: &Up, finding: &Value) {
    let words: Vec<&str> = finding["command"]
        .as_str()
        .expect("a text")
        .split(' ')
        .collect();
    assert_eq!(words[0], "kvctl");
    up.kvctl(&words[1..]).ok();
}

/// A cluster of one controller and one member, and group 2, which is not started yet.
fn with_group() -> (Up, Members) {
    let up = Up::start(1, 1, 1);
    let members = Members::new(up.dir.path(), 2, up.ports.base + 40, &up.ctrlers);
    (up, members)
}

fn join(up: &Up, members: &Members) {
    up.kvctl(&["join", "--timeout=60", &members.spec()]).ok();
    up.settled();
}

#[test]
fn nothing_is_said_of_the_cluster_of_up() {
    let _turn = turn();
    let up = Up::start(2, 3, 3);
    up.kvctl(&["put", "greeting", "hello"]).ok();
    assert_eq!(is_healthy(&up), "nothing is wrong (9 servers examined)\n");
    assert!(!up.kvctl(&["status"]).ok().contains("warning"));
    up.kvctl(&["doctor", "--ignore=clocks"])
        .fails(2, "possible values");
}

#[test]
fn lost_members_are_named_and_the_commands_mend_them() {
    let _turn = turn();
    let (up, mut members) = with_group();
    members.servers.iter_mut().for_each(Server::start);
    join(&up, &members);

    members.servers[2].kill();
    let words = format!(
        "Node 3 of group 2 ({}) does not answer",
        members.addresses[2]
    );
    finds(&up.ctrlers, &[], [("down", &words)]);
    let ignoring = findings(&up.ctrlers, &["--ignore=down"]);
    assert!(ignoring.iter().all(|finding| finding["check"] != "down"));

    members.servers[1].kill();
    up.kvctl(&["move", "0", "2"]).ok();
    let stuck = "shard 0 from group 1 to group 2 is stuck: group 2 has no leader";
    let lost = ("leader", "takes 2 of 3 votes, and has 1");
    finds(&up.ctrlers, &[], [lost, ("move", stuck)]);

    std::fs::remove_dir_all(&members.servers[2].data).expect("its directory");
    members.servers[1..].iter_mut().for_each(Server::start);
    up.settled();
    let [emptied] = finds(&up.ctrlers, &[], [("vote", "node 3 was emptied")]);
    mend(&up, &emptied);

    let address = format!("127.0.0.1:{}", up.ports.base + 44);
    let flags = [
        "--group=2",
        "--join",
        &address,
        "--listen",
        &address,
        "--ctrlers",
        &up.ctrlers,
    ];
    let mut new = Server::new(up.dir.path(), "new", KV, flags.map(String::from).into());
    new.start();
    up.kvctl(&["member", "add", "2", &address, "--learner"])
        .ok();
    let [learner] = finds(&up.ctrlers, &[], [("vote", "is a learner")]);
    let status = up.kvctl(&["status"]).ok();
    assert!(
        status.contains(&format!("at {address} is a learner")),
        "{status}"
    );
    mend(&up, &learner);
    is_healthy(&up);
}

/// Delays every sync, and puts the time of day ahead.
#[cfg(target_os = "linux")]
const BAD_MACHINE: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <time.h>
#include <unistd.h>
int fdatasync(int file) {
    usleep(150000);
    return fsync(file);
}
int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, time);
    if (clock == CLOCK_REALTIME) time->tv_sec += 3 * 3600;
    return result;
}
"#;

/// Carries connections from a port to an address, 150 ms late, until the test's process ends.
fn relay(port: TcpListener, to: String) {
    let carry = |mut from: TcpStream, mut to: TcpStream, delay| {
        std::thread::spawn(move || {
            let mut buffer = vec![0; 1 << 16];
            while let Ok(length @ 1..) = from.read(&mut buffer) {
                std::thread::sleep(Duration::from_millis(delay));
                if to.write_all(&buffer[..length]).is_err() {
                    break;
                }
            }
            let _ = to.shutdown(Shutdown::Both);
        })
    };
    std::thread::spawn(move || {
        for caller in port.incoming().flatten() {
            if let Ok(server) = TcpStream::connect(&to) {
                let clone = |stream: &TcpStream| stream.try_clone().expect("a socket");
                carry(clone(&caller), clone(&server), 150);
                carry(server, caller, 0);
            }
        }
    });
}

#[test]
#[cfg(target_os = "linux")]
fn a_slow_disk_a_wrong_clock_and_a_slow_link_are_named() {
    let _turn = turn();
    let (up, mut members) = with_group();
    let library = up.dir.path().join("bad-machine.so");
    let mut compile = std::process::Command::new("cc");
    compile
        .args(["-shared", "-fPIC", "-x", "c", "-", "-ldl", "-o"])
        .arg(&library);
    crate::program::say(compile, BAD_MACHINE.as_bytes()).ok();

    // The others reach member 2 through a relay, and member 3 has the bad machine.
    let listens = members.addresses.clone();
    let port = TcpListener::bind("127.0.0.1:0").expect("a port");
    members.addresses[1] = port.local_addr().expect("its address").to_string();
    relay(port, listens[1].clone());
    let peers = peers(&members.addresses);
    for ((id, server), listen) in (1..).zip(&mut members.servers).zip(&listens) {
        server.args = kv_args(2, id, &peers, &up.ctrlers, listen);
        let mut command = server.command();
        command.envs((id == 3).then_some(("LD_PRELOAD", &library)));
        server.start_as(command);
    }
    join(&up, &members);
    let named = |member: usize| format!("({})", members.addresses[member]);
    let slow = format!("{} is slow: ", named(2));
    let ahead = format!("{} is 3 hours ahead of the others", named(2));
    until("enough syncs", PATIENCE, || {
        // This key is on the last shard, which is group 2's.
        (0..5).for_each(|_| drop(up.kvctl(&["put", "a", "1"])));
        let all = findings(&up.ctrlers, &[]);
        all.iter()
            .find(|finding| finding["check"] == "sync")
            .map(drop)
    });
    let link = ("link", "from node 1 to node 2");
    finds(&up.ctrlers, &[], [("sync", &slow), ("clock", &ahead), link]);
}

#[test]
fn an_open_port_a_shared_machine_and_a_missing_backup_are_named() {
    let _turn = turn();
    let (up, mut members) = with_group();
    let listen = members.servers[0]
        .args
        .last_mut()
        .expect("the value of --listen");
    *listen = listen.replace("127.0.0.1", "0.0.0.0");
    members.servers.iter_mut().for_each(Server::start);
    join(&up, &members);
    let open = format!(
        "({}) listens beyond loopback without TLS",
        members.addresses[0]
    );
    let shared = format!(
        "share a machine in group 2 ({})",
        members.addresses.join(", ")
    );
    let wanted = [
        ("tls", &*open),
        ("host", &shared),
        ("size", "group 1"),
        ("backup", "never"),
    ];
    finds(&up.ctrlers, &[], wanted);
    let status = up.kvctl(&["status"]).ok();
    let warning = "warning: node 1 listens beyond loopback without TLS";
    assert_eq!(status.matches(warning).count(), 1, "{status}");
    let member = &up.status()["groups"][1]["members"][0];
    assert!(
        member["tls"] == "off" && member["beyond_loopback"] == true,
        "{member}"
    );

    let backup = up.dir.path().join("backup").display().to_string();
    up.kvctl(&["backup", "--timeout=60", &backup]).ok();
    let old = ("backup", "The last backup is");
    finds(&up.ctrlers, &["--max-backup-age=1ms"], [old]);
    let all = findings(&up.ctrlers, &[]);
    assert!(all.iter().all(|f| f["check"] != "backup"), "{all:?}");
}

#[test]
fn an_older_build_is_named_with_the_way_to_upgrade_it() {
    assert!(remedy_beside_level(PREVIOUS).contains("one by one"));
    assert!(remedy_beside_level(PREVIOUS - 1).contains("Stop all servers"));
}

/// What the doctor advises when one server's program reads only this level.
fn remedy_beside_level(level: u32) -> String {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let plan = Plan::parse(&std::fs::read(up.data().join("up.json")).expect("its file"));
    let plan = Plan {
        groups: 2,
        ..plan.expect("a plan")
    };
    let _older = Older::reading(level, &plan, "kv-2-1", up.dir.path());
    let address = format!("127.0.0.1:{}", up.ports.base + 21);
    up.kvctl(&["join", "--timeout=60", &format!("2={address}")])
        .ok();
    let words = format!("({address}) runs an older build");
    let [finding] = finds(&up.ctrlers, &[], [("build", &words)]);
    finding["remedy"].to_string()
}

#[test]
fn a_certificate_near_its_end_and_the_mode_prefer_are_named() {
    let _turn = turn();
    let (dir, ports) = (TempDir::new(), Ports::find());
    let address = format!("127.0.0.1:{}", ports.base);
    let path = |name: &str| dir.path().join(name).display().to_string();
    let certs = |args: &[&str]| {
        kvctl(
            &address,
            &[&["certs"], args, &["--dir", &path("")]].concat(),
            b"",
        )
        .ok()
    };
    certs(&["init"]);
    certs(&["issue", "one", "--address", &address, "--days=5"]);
    let flags = [
        "--id=1".to_owned(),
        format!("--peers=1={address}"),
        format!("--listen={address}"),
        format!("--tls-ca={}", path("ca.crt")),
        format!("--tls-cert={}", path("one.crt")),
        format!("--tls-key={}", path("one.key")),
        "--tls-mode=prefer".to_owned(),
    ];
    let mut ctrler = Server::new(dir.path(), "ctrler", CTRLER, flags.into());
    ctrler.start();
    let tls = ["--tls-ca", &path("ca.crt")];
    let wanted = [
        ("certificate", "ends in 5 days"),
        ("tls", "--tls-mode prefer"),
        ("shards", "no group"),
    ];
    let [ending, ..] = finds(&address, &tls, wanted);
    let status = kvctl(&address, &["status"], b"");
    let status = String::from_utf8_lossy(&status.out);
    assert!(
        status.contains("warning: node 1 still accepts plain text"),
        "{status}"
    );

    assert_eq!(ending["command"], "kvctl certs renew");
    certs(&["renew"]);
    until("the new certificate is seen", PATIENCE, || {
        let all = findings(&address, &tls);
        let has = |check: &str| all.iter().any(|finding| finding["check"] == check);
        (has("tls") && !has("certificate")).then_some(())
    });
}

#[test]
fn a_move_that_does_not_advance_is_watched_and_named() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    // The new group never hears of its shards: nothing listens where its flags have a controller.
    let [address, nobody] = [41, 50].map(|n| format!("127.0.0.1:{}", up.ports.base + n));
    let flags = kv_args(2, 1, &format!("1={address}"), &nobody, &address);
    let mut member = Server::new(up.dir.path(), "kv-2-1", KV, flags);
    member.start();
    up.kvctl(&["join", "--timeout=60", &format!("2={address}")])
        .ok();
    let words = "shards 5-9 from group 1 to group 2 is stuck: nothing has advanced";
    let [stuck] = finds(&up.ctrlers, &[], [("move", words)]);
    assert_eq!(stuck["severity"], "warning", "group 1 still serves them");
}
