//! `PING` and `/readyz` succeed only once a write would, and `--join` names the server itself.

use crate::cluster::kvctl;
use crate::http::get;
use crate::machine::{Ports, TempDir, turn, until};
use crate::program::{CTRLER, KV, Server};
use crate::redis::Redis;
use std::net::TcpStream;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);
/// From a member's native port to its others.
const PROXY: u16 = 1;
const CLUSTER: u16 = 2;
const HTTP: u16 = 3;

fn at(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// Servers in one directory. The only controller has the first port.
struct Site {
    dir: TempDir,
    ports: Ports,
}

impl Site {
    fn new() -> Site {
        let (dir, ports) = (TempDir::new(), Ports::find());
        Site { dir, ports }
    }

    fn start(&self, name: &str, program: &str, flags: &str) -> Server {
        let flags = flags.split_whitespace().map(String::from).collect();
        let mut server = Server::new(self.dir.path(), name, program, flags);
        server.start();
        server
    }

    fn controller(&self) -> Server {
        let flags = format!("--id=1 --peers=1={}", at(self.ports.base));
        self.start("ctrler", CTRLER, &flags)
    }

    /// A `kv` with all ports. `flags` say what it is.
    fn kv(&self, name: &str, port: u16, flags: &str) -> Server {
        let [own, proxy, cluster, http] = [0, PROXY, CLUSTER, HTTP].map(|step| at(port + step));
        let flags = format!(
            "{flags} --ctrlers={} --listen={own} --redis-proxy={proxy} --redis={cluster} \
             --http={http} --redis-timeout=500ms",
            at(self.ports.base)
        );
        self.start(name, KV, &flags)
    }

    /// The only member of a group, and its native port.
    fn member(&self, group: u16, more: &str) -> (Server, u16) {
        let port = self.ports.base + 10 * group;
        let flags = format!("--group={group} --id=1 --peers=1={} {more}", at(port));
        (self.kv(&format!("kv-{group}"), port, &flags), port)
    }

    fn join(&self, group: u16) {
        let spec = format!("{group}={}", at(self.ports.base + 10 * group));
        kvctl(&at(self.ports.base), &["join", &spec], b"").ok();
    }
}

/// Waits until the reply to a command has all these parts.
fn replies(port: u16, command: &str, parts: &[&str]) {
    until(&format!("{command} gets {parts:?}"), PATIENCE, || {
        TcpStream::connect(("127.0.0.1", port)).ok()?;
        let reply = Redis::connect(port).ask(command);
        parts.iter().all(|part| reply.contains(part)).then_some(())
    });
}

/// Waits until `/readyz` of the member at a native port has this status, and its text this part.
fn probes(port: u16, status: u16, part: &str) {
    until(&format!("{status} {part}"), PATIENCE, || {
        get(port + HTTP, "/readyz").filter(|(has, text)| *has == status && text.contains(part))
    });
}

#[test]
fn servers_are_ready_once_a_group_has_joined_and_stay_so_without_controllers() {
    let _turn = turn();
    let site = Site::new();
    let mut controller = site.controller();
    let ((mut member, port), (_outsider, outside)) = (site.member(1, ""), site.member(2, ""));
    for redis in [port + PROXY, port + CLUSTER] {
        replies(redis, "ping", &["-LOADING ", "kvctl join"]);
        replies(redis, "set k v", &["kvctl join"]);
    }
    probes(port, 503, "kvctl join");

    site.join(1);
    for port in [port, outside] {
        replies(port + PROXY, "ping", &["PONG"]);
        probes(port, 200, "ok");
    }

    until("the member has stored its cluster", PATIENCE, || {
        let identity = raft::identity::read(&world::disk::Disk::overlay(&member.data));
        identity.ok()?.cluster
    });
    controller.kill();
    assert_eq!(Redis::connect(outside + PROXY).ask("ping"), "PONG");
    probes(outside, 200, "ok");
    member.kill();
    member.start();
    replies(port + CLUSTER, "ping", &["PONG"]);
    assert_eq!(Redis::connect(port + CLUSTER).ask("set k v"), "OK");
    probes(port, 200, "ok");
}

#[test]
fn a_member_answers_for_the_controller_beside_it() {
    let _turn = turn();
    let site = Site::new();
    let (first, second) = (at(site.ports.base), at(site.ports.base + 1));
    let mut controller = site.controller();
    let (_member, port) = site.member(1, &format!("--beside={first}"));
    site.join(1);
    probes(port, 200, "ok");

    let spare = format!("--spare={second} --ctrlers={first}");
    let _waiting = site.start("waiting", CTRLER, &spare);
    let (_other, other) = site.member(2, &format!("--beside={second}"));
    probes(other, 200, "ok");

    controller.kill();
    probes(port, 503, &format!("controller at {first} does not answer"));
}

#[test]
fn a_spare_is_ready_unless_a_group_misses_a_member_at_its_address() {
    let _turn = turn();
    let site = Site::new();
    let _controller = site.controller();
    let ((_first, _), (mut second, lost)) = (site.member(1, ""), site.member(2, ""));
    site.join(1);
    site.join(2);
    second.kill();
    let new = site.ports.base + 30;
    let _spares = [("emptied", lost), ("new", new)]
        .map(|(name, port)| site.kv(name, port, &format!("--spare={}", at(port))));
    probes(new, 200, "ok");
    replies(new + PROXY, "ping", &["PONG"]);
    probes(lost, 503, "group 2 misses its member");
}

#[test]
fn a_server_says_that_its_join_names_another_one() {
    let _turn = turn();
    let site = Site::new();
    let _controller = site.controller();
    let (_member, port) = site.member(1, "");
    site.join(1);
    let joining = |name: &str, own: u16, named: u16| {
        site.kv(name, own, &format!("--group=1 --join={}", at(named)))
    };
    let right = joining("right", port + 10, port + 10);
    let mistaken = [
        joining("wrong", port + 20, port),
        // Its port is taken.
        site.start("second", CTRLER, &format!("--join={}", at(site.ports.base))),
    ];
    for server in &mistaken {
        until("it names the mistake", PATIENCE, || {
            (server.said().contains("holdfast start --join")).then_some(())
        });
    }
    assert!(!right.said().contains("holdfast start --join"));
}
