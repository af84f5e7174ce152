//! The first members of a group after all were replaced. Once they are emptied they begin another
//! group of the same number, which the checks of the simulation cannot tell from the real one.

use crate::cluster::{Members, Small, kvctl, page};
use crate::http;
use crate::machine::{Ports, TempDir, turn, until};
use crate::program::{CTRLER, KV, Server, say};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);

#[test]
fn clients_pass_first_members_that_were_replaced_and_run_or_begin_anew() {
    let _turn = turn();
    let mut small = Small::start();
    small.put("key", "before");
    let (first, http) = (&mut small.members.servers[0], small.up.ports.base + 58);
    first.kill();
    first.args.push(format!("--http=127.0.0.1:{http}"));
    first.start();
    small.caught_up(0, "with its HTTP port");
    let group = small.members.group.to_string();
    let successors = [1, 2, 3].map(|old| {
        let address = format!("127.0.0.1:{}", small.up.ports.base + 54 + old);
        let flags = [
            format!("--group={group}"),
            format!("--join={address}"),
            format!("--ctrlers={}", small.up.ctrlers),
        ];
        let name = format!("successor-{old}");
        let mut server = Server::new(small.up.dir.path(), &name, KV, flags.into());
        server.start();
        let replace = ["member", "replace", &group, &old.to_string()];
        (small
            .up
            .kvctl(&[&replace[..], &["--with", &address]].concat()))
        .ok();
        (server, address)
    });
    small.up.kvctl(&["transfer", &group]).ok();
    small.has("key", "before");
    until("the first one says where its group is", PATIENCE, || {
        let mut check = small.members.servers[0].command();
        check.arg("--ready");
        let said = say(check, b"");
        let names_all = successors.iter().all(|(_, at)| said.err.contains(at));
        (said.code == Some(1) && said.err.contains("removed") && names_all).then_some(())
    });
    let (status, body) = http::get(http, "/readyz").expect("it answers");
    assert!(status == 503 && body.contains(&successors[0].1), "{body}");

    for server in &mut small.members.servers {
        server.kill();
        std::fs::remove_dir_all(&server.data).expect("its directory");
    }
    small.members.servers.iter_mut().for_each(Server::start);
    until("they elect a leader", PATIENCE, || {
        page(&small.members.addresses[0])?.replica.leader
    });
    small.put("key", "after");
    small.has("key", "after");
    // The successors listen on every interface, so it is no cluster for development.
    let ignored = "--ignore=tls,host,size,backup";
    small.up.kvctl(&["doctor", ignored]).ok();
}

#[test]
fn a_member_starts_although_its_flags_name_a_controller_that_has_begun_anew() {
    let _turn = turn();
    let (dir, ports) = (TempDir::new(), Ports::find());
    let [old, new] = [0, 1].map(|place| format!("127.0.0.1:{}", ports.base + place));
    let ctrler = |name, flags: &[String]| Server::new(dir.path(), name, CTRLER, flags.into());
    let mut first = ctrler("first", &["--id=1".into(), format!("--peers=1={old}")]);
    let mut second = ctrler("second", &[format!("--join={new}")]);
    let mut members = Members::new(dir.path(), 1, ports.base + 10, &old);
    let all = members.servers.iter_mut().chain([&mut first, &mut second]);
    all.for_each(Server::start);
    kvctl(&old, &["join", &members.spec()], b"").ok();
    let (late, others) = members.servers.split_first_mut().expect("three");
    until("it knows its cluster", PATIENCE, || {
        let identity = raft::identity::read(&world::disk::Disk::overlay(&late.data));
        identity.ok()?.cluster
    });
    late.kill();

    kvctl(&old, &["member", "replace", "0", "1", "--with", &new], b"").ok();
    first.kill();
    std::fs::remove_dir_all(&first.data).expect("its directory");
    first.start();
    kvctl(&old, &["query"], b"").ok();
    late.start();
    until("it names the present one", PATIENCE, || {
        let said = late.said();
        let (_, rest) = said.split_once("have begun another cluster")?;
        rest.contains(&new).then_some(())
    });
    others[0].kill();
    kvctl(&new, &["put", "key", "value"], b"").ok();
}
