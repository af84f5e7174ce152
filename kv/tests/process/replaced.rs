//! The first members of a group after all were replaced. Once they are emptied they begin another
//! group of the same number, which the checks of the simulation cannot tell from the real one.

use crate::cluster::{Small, page};
use crate::machine::{turn, until};
use crate::program::{KV, Server, say};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);

#[test]
fn clients_pass_first_members_that_were_replaced_and_run_or_begin_anew() {
    let _turn = turn();
    let mut small = Small::start();
    small.put("key", "before");
    let group = small.members.group.to_string();
    let successors = [1, 2, 3].map(|old| {
        let address = format!("127.0.0.1:{}", small.up.ports.base + 60 + old);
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
