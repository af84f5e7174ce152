//! `holdfast start` on loopback, where ports tell machines apart. `.ci/machines-test` runs it on
//! machines with addresses of their own.

use crate::cluster::Up;
use crate::machine::{Ports, TempDir, runs, signal, text_of, turn, until};
use crate::program::{KVCTL, Said, Server, path_of, say};
use crate::secured::{Line, Visitor, files};
use serde_json::Value;
use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);
const PASSWORD: &str = "a-long-password";
/// A client without TLS and without a password.
const ANYBODY: Visitor = Visitor {
    files: None,
    login: None,
};

fn program() -> PathBuf {
    path_of(KVCTL).with_file_name("holdfast")
}

fn holdfast() -> Command {
    processes::bare(program())
}

/// The directories and the ports of up to four machines, which are numbered from 0.
struct Site {
    dir: TempDir,
    ports: Ports,
}

impl Site {
    fn new() -> Site {
        let (dir, ports) = (TempDir::new(), Ports::find());
        Site { dir, ports }
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    fn peer_port(&self, number: u16) -> u16 {
        self.ports.base + 12 * number
    }

    fn machine(&self, number: u16) -> Machine {
        let port = self.ports.base + 2000 + number;
        let args = vec![
            "start".to_owned(),
            format!("--peer-port={}", self.peer_port(number)),
            format!("--http-port={}", self.ports.base + 3000 + 2 * number),
        ];
        let (name, program) = (format!("machine-{number}"), program().display().to_string());
        let server = Server::new(self.dir.path(), &name, &program, args);
        Machine { server, port }
    }

    /// The flag that lists the first three machines.
    fn join(&self) -> String {
        let entries = [0, 1, 2].map(|number| format!("127.0.0.1:{}", self.peer_port(number)));
        format!("--join={}", entries.join(","))
    }
}

/// A supervisor. It is killed when dropped, and its servers then end by themselves.
struct Machine {
    server: Server,
    /// Its Redis port.
    port: u16,
}

impl Machine {
    fn command(&self, flags: &[&str]) -> Command {
        let mut command = self.server.command();
        command.arg(format!("--port={}", self.port)).args(flags);
        command
    }

    fn start(&mut self, flags: &[&str]) {
        self.server.start_as(self.command(flags));
    }

    /// Runs a start that is expected to end by itself.
    fn refused(&self, flags: &[&str]) -> Said {
        say(self.command(flags), b"")
    }

    /// The first connection whose PING is answered with PONG.
    fn redis(&mut self, visitor: &Visitor) -> Line {
        until("the machine answers PING", PATIENCE, || {
            let ended = self.server.ended_within(Duration::ZERO);
            assert_eq!(ended, None, "{}", self.server.said());
            TcpStream::connect(("127.0.0.1", self.port)).ok()?;
            let mut redis = visitor.redis(self.port).ok()?;
            (redis.redis("ping").ok()? == "PONG").then_some(redis)
        })
    }

    /// Runs another command, which is told nothing but the data directory.
    fn ask(&self, words: &[&str]) -> Said {
        // Without this file, a command would go to the default address.
        let file = self.server.data.join(kv_ctl::machine::FILE);
        until("the supervisor has started", PATIENCE, || {
            file.exists().then_some(())
        });
        let mut command = holdfast();
        command.env("HOLDFAST_DATA", &self.server.data).args(words);
        say(command, b"")
    }

    /// The process ids of its servers that run.
    fn children(&self) -> Vec<u32> {
        let parent = format!("\nPPid:\t{}\n", self.server.pid());
        let child = |entry: fs::DirEntry| {
            let pid: u32 = entry.file_name().to_str()?.parse().ok()?;
            (text_of(&entry.path().join("status")).contains(&parent) && runs(pid)).then_some(pid)
        };
        let all = fs::read_dir("/proc").expect("the list of processes");
        all.flatten().filter_map(child).collect()
    }

    /// Kills only the supervisor, and waits until its servers have ended too.
    fn kill(&mut self) {
        let children = self.children();
        assert_eq!(children.len(), 2);
        self.server.kill();
        await_end(&children);
    }
}

fn await_end(pids: &[u32]) {
    until("the servers end", PATIENCE, || {
        (!pids.iter().any(|pid| runs(*pid))).then_some(())
    });
}

#[track_caller]
fn answers(redis: &mut Line, command: &str, expected: &str) {
    assert_eq!(redis.redis(command).as_deref(), Ok(expected), "{command}");
}

/// The numbers of voters that answer among the controllers, and in the first group.
fn voters(machine: &Machine) -> Option<[usize; 2]> {
    let status: Value = serde_json::from_slice(&machine.ask(&["status", "--json"]).out).ok()?;
    let votes = |member: &&Value| member["role"].is_string() && member["not_voting"].is_null();
    let count = |members: &Value| Some(members.as_array()?.iter().filter(votes).count());
    let members = &status["groups"][0]["members"];
    Some([count(&status["ctrlers"])?, count(members)?])
}

#[test]
fn alone_it_takes_a_write_after_its_first_pong_and_keeps_it_through_stops_and_kills() {
    let _turn = turn();
    let site = Site::new();
    let mut machine = site.machine(0);
    machine.start(&[]);
    answers(&mut machine.redis(&ANYBODY), "incr n", "1");
    let children = machine.children();
    machine.server.stop();
    assert_eq!(Vec::from_iter(children.into_iter().map(runs)), [false; 2]);

    machine.start(&[]);
    answers(&mut machine.redis(&ANYBODY), "incr n", "2");
    machine.kill();

    machine.start(&[]);
    answers(&mut machine.redis(&ANYBODY), "incr n", "3");
}

#[test]
fn a_killed_server_is_started_again() {
    let _turn = turn();
    let site = Site::new();
    let mut machine = site.machine(0);
    machine.start(&[]);
    answers(&mut machine.redis(&ANYBODY), "set k v", "OK");
    let children = machine.children();
    assert_eq!(children.len(), 2);
    for child in children {
        signal("KILL", &[child]);
        await_end(&[child]);
        until("both servers answer again", PATIENCE, || {
            (voters(&machine)? == [1, 1]).then_some(())
        });
        answers(&mut machine.redis(&ANYBODY), "get k", "v");
    }
}

#[test]
fn two_run_side_by_side_and_other_commands_find_each_by_its_directory() {
    let _turn = turn();
    let site = Site::new();
    let (mut first, mut second) = (site.machine(0), site.machine(1));
    for (machine, value) in [(&mut first, "first"), (&mut second, "second")] {
        // Only `--port` and `--data` remain. The supervisor chooses the other ports.
        machine.server.args = vec!["start".to_owned()];
        machine.start(&[]);
        let set = format!("set k {value} nx");
        answers(&mut machine.redis(&ANYBODY), &set, "OK");
    }
    for (machine, value) in [(&first, "first"), (&second, "second")] {
        machine.ask(&["status"]).ok();
        assert_eq!(machine.ask(&["get", "k"]).ok().trim_end(), value);
    }
}

#[test]
fn it_refuses_to_be_open_to_others_by_accident() {
    let _turn = turn();
    let site = Site::new();
    let (machine, join) = (site.machine(0), site.join());
    let said = machine.refused(&["--bind=*"]);
    said.fails(2, "HOLDFAST_PASSWORD");
    said.fails(2, "--insecure");

    let mut command = machine.command(&[&join]);
    command.env("HOLDFAST_PASSWORD", PASSWORD);
    let said = say(command, b"");
    said.fails(2, "--certs");
    said.fails(2, "--insecure");
    assert!(!machine.server.data.join("MACHINE").exists());
}

#[test]
fn it_refuses_a_directory_of_up_and_leaves_it_usable() {
    let _turn = turn();
    let mut up = Up::start(1, 1, 1);
    up.kvctl(&["put", "k", "v"]).ok();
    up.kill_all();
    let site = Site::new();
    let mut machine = site.machine(0);
    machine.server.data = up.data();
    machine.refused(&[]).fails(1, "kvctl up");
    up.again();
    assert_eq!(up.kvctl(&["get", "k"]).ok().trim_end(), "v");
}

#[test]
fn settings_come_from_variables_and_from_a_file() {
    let _turn = turn();
    let site = Site::new();
    let (mut machine, file) = (site.machine(0), site.path("holdfast.toml"));
    let settings = format!("port = {}\nshards = 7\n", machine.port);
    fs::write(&file, settings).expect("a settings file");
    let mut command = machine.server.command();
    command.args(["--config", &file]);
    command.env("HOLDFAST_PASSWORD", PASSWORD);
    machine.server.start_as(command);

    let login = Some(("default", PASSWORD));
    let owner = Visitor { files: None, login };
    answers(&mut machine.redis(&owner), "set k v", "OK");
    let refusal = ANYBODY.connect(machine.port).redis("get k");
    assert!(refusal.expect_err("a refusal").starts_with("NOAUTH"));
    let status = machine.ask(&["status", "--json"]).ok();
    let status: Value = serde_json::from_str(&status).expect("JSON");
    let shards = status["groups"][0]["shards"].as_array();
    assert_eq!(shards.map(Vec::len), Some(7));
    assert!(!machine.server.said().contains(PASSWORD));
}

#[test]
fn one_machine_grows_to_three_and_then_starts_only_with_the_list() {
    let _turn = turn();
    let site = Site::new();
    let mut machines = [0, 1, 2].map(|number| site.machine(number));
    machines[0].start(&[]);
    answers(&mut machines[0].redis(&ANYBODY), "mset a 1 b 2", "OK");
    machines[0].server.stop();

    let (join, certs, password) = (site.join(), site.path("certs"), site.path("password"));
    let mut init = holdfast();
    init.args(["certs", "init", "--dir", &certs]);
    say(init, b"").ok();
    fs::write(&password, PASSWORD).expect("a file with the password");
    let common = [
        join.as_str(),
        "--certs",
        &certs,
        "--password-file",
        &password,
    ];
    for machine in &mut machines {
        machine.start(&common);
    }
    until("three machines vote", PATIENCE, || {
        (voters(&machines[2])? == [3, 3]).then_some(())
    });
    let owner = Visitor {
        files: Some(files(certs.as_ref(), certs.as_ref(), None)),
        login: Some(("default", PASSWORD)),
    };
    for machine in &mut machines {
        answers(&mut machine.redis(&owner), "mget a b", "[1 2]");
        let refusal = owner.connect(machine.port).redis("get a");
        assert!(refusal.expect_err("a refusal").starts_with("NOAUTH"));
    }

    let [founder, second, _] = &mut machines;
    founder.server.stop();
    let read = until("the other two serve", PATIENCE, || {
        second.redis(&owner).redis("mget a b").ok()
    });
    assert_eq!(read, "[1 2]");
    let said = founder.refused(&common[1..]);
    said.fails(1, "starts only with --join");
}

#[test]
fn two_clusters_of_one_do_not_merge() {
    let _turn = turn();
    let site = Site::new();
    let mut machines = [0, 1].map(|number| site.machine(number));
    for machine in &mut machines {
        machine.start(&[]);
        let set = format!("set k {}", machine.server.name);
        answers(&mut machine.redis(&ANYBODY), &set, "OK");
        machine.server.stop();
    }
    let join = site.join();
    for machine in &mut machines {
        machine.start(&[&join, "--insecure"]);
    }
    // Whichever hears the other ends, and that may be both.
    let (ended, status) = until("one of them ends", PATIENCE, || {
        (0..2).find_map(|at| Some((at, machines[at].server.ended_within(Duration::ZERO)?)))
    });
    assert_eq!(status.code(), Some(1));
    let said = machines[ended].server.said();
    assert!(said.contains("clusters never merge"), "{said}");
    let other = &mut machines[1 - ended].server;
    signal("TERM", &[other.pid()]);
    assert!(other.ended_within(PATIENCE).is_some());

    for machine in &mut machines {
        machine.start(&[]);
        let name = machine.server.name.clone();
        answers(&mut machine.redis(&ANYBODY), "get k", &name);
    }
}

#[test]
fn machines_with_different_passwords_found_nothing_and_say_so() {
    let _turn = turn();
    let site = Site::new();
    let mut machines = [0, 1, 2].map(|number| site.machine(number));
    let start = |machine: &mut Machine, password: &str| {
        let mut command = machine.command(&[&site.join(), "--insecure"]);
        command.env("HOLDFAST_PASSWORD", password);
        machine.server.start_as(command);
    };
    for (machine, password) in machines.iter_mut().zip([PASSWORD, PASSWORD, "another"]) {
        start(machine, password);
    }
    let odd = format!("another password than 127.0.0.1:{}", site.peer_port(2));
    until("the first machine names the third", PATIENCE, || {
        machines[0].server.said().contains(&odd).then_some(())
    });
    assert!(machines.iter().all(|machine| machine.children().is_empty()));
    machines[2].server.kill();
    start(&mut machines[2], PASSWORD);
    let visitor = Visitor {
        login: Some(("default", PASSWORD)),
        ..ANYBODY
    };
    answers(&mut machines[2].redis(&visitor), "set a 1", "OK");
}
