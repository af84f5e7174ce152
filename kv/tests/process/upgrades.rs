//! Upgrades: `upgrade finish`, what `status` says of them, and what `up` does by itself.

use crate::cluster::{Up, kvctl};
use crate::machine::{Ports, TempDir, signal, turn, until};
use crate::older::{Older, PREVIOUS, options};
use crate::program::{KVCTL, Server, bare, say};
use kv_ctl::plan::Plan;
use kv_machine::KvMachine;
use kv_machine::command::Command;
use kv_redis::level::NEWEST;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use world::disk::Disk;
use world::testing::block_on_test;

const PATIENT: Duration = Duration::from_secs(30);

/// One controller and two groups of three, of which each server can run as either build.
struct Mixed {
    older: BTreeMap<String, Older>,
    newer: BTreeMap<String, Server>,
    plan: Plan,
    dir: TempDir,
    _ports: Ports,
}

impl Mixed {
    /// The controller and group 1, of the release before.
    fn start() -> Mixed {
        let ports = Ports::find();
        let mut mixed = Mixed {
            older: BTreeMap::new(),
            newer: BTreeMap::new(),
            plan: Plan {
                version: 1,
                groups: 2,
                replicas: 3,
                ctrlers: 1,
                shards: 10,
                port: ports.base,
                spares: 0,
            },
            dir: TempDir::new(),
            _ports: ports,
        };
        for name in ["ctrler-1", "kv-1-1", "kv-1-2", "kv-1-3"] {
            mixed.as_older(name);
        }
        join(&mixed.plan, 1);
        mixed.kvctl(&["put", "k", "v"]).ok();
        mixed
    }

    fn stop(&mut self, name: &str) {
        self.older.remove(name);
        if let Some(mut server) = self.newer.remove(name) {
            server.stop();
        }
    }

    fn as_older(&mut self, name: &str) {
        self.stop(name);
        let server = Older::start(&self.plan, name, self.dir.path());
        self.older.insert(name.to_owned(), server);
    }

    fn as_newer(&mut self, name: &str) {
        self.stop(name);
        let planned = self.plan.servers().into_iter().find(|s| s.name == name);
        let mut args = planned.expect("a server of the plan").args;
        args.retain(|arg| arg != "--exit-with-stdin");
        let mut server = Server::new(self.dir.path(), name, KVCTL, args);
        server.start();
        self.newer.insert(name.to_owned(), server);
    }

    fn kvctl(&self, args: &[&str]) -> crate::program::Said {
        kvctl(&self.plan.ctrlers().join(","), args, b"")
    }

    /// Waits until `status` shows these levels of the members of a group, and those that they read.
    fn shows(&self, group: usize, levels: u32, reads: [u32; 3]) -> Value {
        until("status shows the levels", PATIENT, || {
            let said = self.kvctl(&["status", "--json"]);
            let status: Value = serde_json::from_slice(&said.out).ok()?;
            let members = &status["groups"][group - 1]["members"];
            let is_so =
                |n: usize| members[n]["level"] == levels && members[n]["reads_level"] == reads[n];
            (said.code == Some(0) && (0..3).all(is_so)).then_some(status)
        })
    }
}

fn join(plan: &Plan, group: usize) {
    let spec = format!("{group}={}", plan.groups()[group - 1].servers.join(","));
    kvctl(&plan.ctrlers().join(","), &["join", &spec], b"").ok();
}

#[test]
fn only_finish_raises_the_level_and_only_when_all_servers_are_new() {
    let _turn = turn();
    let mut mixed = Mixed::start();
    for name in ["ctrler-1", "kv-1-1", "kv-1-2"] {
        mixed.as_newer(name);
    }
    assert_eq!(
        mixed.shows(1, PREVIOUS, [NEWEST, NEWEST, PREVIOUS])["upgrade_finish_due"],
        false
    );
    let third = format!("node 3 of group 1 ({})", mixed.plan.groups()[0].servers[2]);
    let finish = ["upgrade", "finish"];
    let older = format!("{third} runs an older build");
    mixed.kvctl(&finish).fails(1, &older);
    mixed.stop("kv-1-3");
    let silent = format!("{third} cannot be reached");
    mixed.kvctl(&finish).fails(1, &silent);

    // All are new, and a group of new servers joins. Each server can still go back.
    for name in ["kv-1-3", "kv-2-1", "kv-2-2", "kv-2-3"] {
        mixed.as_newer(name);
    }
    join(&mixed.plan, 2);
    mixed.shows(2, PREVIOUS, [NEWEST; 3]);
    std::thread::sleep(Duration::from_secs(1));
    let status = mixed.shows(1, PREVIOUS, [NEWEST; 3]);
    assert_eq!(status["level"], PREVIOUS);
    assert_eq!(status["upgrade_finish_due"], true);
    assert_eq!(status["ctrlers"][0]["build"], env!("CARGO_PKG_VERSION"));
    let text = mixed.kvctl(&["status"]).ok();
    assert!(
        text.contains(&format!(
            "feature level {PREVIOUS}: run `kvctl upgrade finish`"
        )),
        "{text}"
    );
    let levels = format!(", level {PREVIOUS}, reads levels up to {NEWEST}\n");
    assert!(text.contains(&levels), "{text}");
    assert!(text.lines().all(|line| line.len() <= 100), "{text}");

    let said = mixed.kvctl(&finish).ok();
    assert_eq!(
        said,
        format!("the cluster has risen from feature level {PREVIOUS} to {NEWEST}\n")
    );
    let status: Value = serde_json::from_str(&mixed.kvctl(&["status", "--json"]).ok()).unwrap();
    for (group, member) in [0, 1].into_iter().flat_map(|g| [0, 1, 2].map(|m| (g, m))) {
        assert_eq!(status["groups"][group]["members"][member]["level"], NEWEST);
    }
    assert_eq!(mixed.kvctl(&["get", "k"]).ok(), "v\n");

    // It is finished, whoever is down.
    mixed.stop("kv-1-3");
    let again: Value =
        serde_json::from_str(&mixed.kvctl(&["upgrade", "finish", "--json"]).ok()).unwrap();
    assert_eq!(again, json!({ "level": NEWEST, "previous_level": NEWEST }));

    fs::remove_dir_all(mixed.dir.path().join("kv-1-3")).expect("its directory");
    mixed.as_older("kv-1-3");
    until("the emptied server answers", PATIENT, || {
        crate::cluster::page(&mixed.plan.groups()[0].servers[2])
    });
    let replace = mixed.kvctl(&["member", "replace", "1", "3"]);
    replace.fails(1, &format!("expected a build that reads level {NEWEST}"));
}

#[test]
fn a_group_that_joins_takes_the_level_of_the_cluster_as_its_members_allow() {
    let _turn = turn();
    let mut mixed = Mixed::start();
    for name in ["ctrler-1", "kv-1-1", "kv-1-2", "kv-1-3", "kv-2-1", "kv-2-2"] {
        mixed.as_newer(name);
    }
    mixed.shows(1, PREVIOUS, [NEWEST; 3]);
    mixed.kvctl(&["upgrade", "finish"]).ok();
    mixed.as_older("kv-2-3");
    join(&mixed.plan, 2);
    mixed.shows(2, PREVIOUS, [NEWEST, NEWEST, PREVIOUS]);
    let finish = mixed.kvctl(&["upgrade", "finish"]);
    finish.fails(1, "node 3 of group 2");
    mixed.as_newer("kv-2-3");
    mixed.shows(2, NEWEST, [NEWEST; 3]);
}

fn stop(up: &mut Up) -> Plan {
    signal("TERM", &[up.pid()]);
    up.ended_within(PATIENT).expect("it stops");
    Plan::parse(&fs::read(up.data().join("up.json")).expect("a plan")).expect("a plan")
}

#[test]
fn up_finishes_an_upgrade_before_it_is_ready() {
    let _turn = turn();
    let mut up = Up::start(1, 1, 1);
    assert_eq!(up.status()["groups"][0]["members"][0]["level"], NEWEST);
    assert!(!up.said().contains("upgraded"), "{}", up.said());
    let plan = stop(&mut up);
    let older = ["ctrler-1", "kv-1-1"].map(|name| {
        fs::remove_dir_all(up.data().join(name)).expect("its directory");
        Older::start(&plan, name, &up.data())
    });
    join(&plan, 1);
    up.kvctl(&["put", "k", "v"]).ok();
    drop(older);

    up.again();
    let said = up.said();
    let upgraded = format!("upgraded from feature level {PREVIOUS} to {NEWEST}\n\nready\n");
    assert!(said.contains(&upgraded), "{said}");
    assert_eq!(up.status()["groups"][0]["members"][0]["level"], NEWEST);
    assert_eq!(up.kvctl(&["get", "k"]).ok(), "v\n");
}

/// All files below a directory, with their contents.
fn tree(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("an entry").path();
        match path.is_dir() {
            true => files.append(&mut tree(&path)),
            false => drop(files.insert(path.clone(), fs::read(&path).expect("a file"))),
        }
    }
    files
}

#[test]
fn up_changes_no_directory_if_it_has_to_refuse_one() {
    let _turn = turn();
    let mut up = Up::start(2, 1, 1);
    let plan = stop(&mut up);
    let data = up.data();
    let refused = |why: &str| {
        let before = tree(&data);
        let mut command = bare(KVCTL);
        command.args(["up", "--groups=3", "--data"]).arg(&data);
        say(command, b"").fails(1, why);
        assert!(tree(&data) == before, "{why}: something has changed");
    };
    let swap = |one: &Path, other: &Path| {
        let spare = data.join("spare");
        for (from, to) in [(one, &*spare), (other, one), (&spare, other)] {
            fs::rename(from, to).expect("renamed");
        }
    };
    let last = data.join("kv-2-1");
    swap(&data.join("kv-1-1"), &last);
    refused("belongs to node 1 of group 1, not to node 1 of group 2");
    swap(&data.join("kv-1-1"), &last);

    let mut other = Up::start(1, 1, 1);
    stop(&mut other);
    swap(&data.join("ctrler-1"), &other.data().join("ctrler-1"));
    // A member learns the id of its cluster a moment after it has joined.
    let mut identity = raft::identity::read(&Disk::overlay(&last)).expect("an identity");
    identity.cluster.get_or_insert(1);
    let sound = fs::read(last.join("IDENTITY")).expect("an identity");
    raft::identity::save(&Disk::real(&last).unwrap(), &identity).expect("saved");
    refused("kv-2-1: it belongs to cluster ");
    fs::write(last.join("IDENTITY"), sound).expect("restored");
    swap(&data.join("ctrler-1"), &other.data().join("ctrler-1"));

    // Format 4 of the file that names the state, with its checksum.
    let current = fs::read(last.join("CURRENT")).expect("a state");
    fs::write(last.join("CURRENT"), [3, 55, 190, 11, 75]).expect("written");
    refused("format 4 is not known");
    fs::write(last.join("CURRENT"), current).expect("restored");

    // A later build has raised the level, and the state does not have that entry yet.
    let (options, disk) = (options(&plan, "kv-2-1"), Disk::real(&last).unwrap());
    block_on_test(async move {
        let machine = KvMachine::new(2, Default::default());
        let (replica, running) = raft::Replica::start(options, disk, machine).await.unwrap();
        let running = tokio::spawn(running);
        while !running.is_finished() {
            // A term takes no command before the clocks.
            let raise = Command::Level { level: NEWEST + 1 };
            for command in [Command::Clocks(Default::default()), raise] {
                let _ = (replica.propose(command.to_bytes(), Duration::from_secs(1))).await;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    refused(&format!(
        "kv-2-1: state: it is at feature level {}",
        NEWEST + 1
    ));
}
