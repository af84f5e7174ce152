//! Real groups that join, leave and change their addresses, as an operator does it.

use crate::cluster::{Members, Up, kv_args, peers};
use crate::machine::{turn, until};
use crate::program::{KV, KVCTL, Running, Server, bare};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(20);

/// "N=HOST:PORT" of a group with one member that `up` started.
fn spec(up: &Up, group: u16) -> String {
    format!("{group}=127.0.0.1:{}", up.ports.base + 10 * group + 1)
}

/// The newest configuration, to see whether a command changed it.
fn config(up: &Up) -> String {
    up.kvctl(&["query", "--json"]).ok()
}

#[test]
fn a_cluster_keeps_its_number_of_shards_without_the_flag() {
    let _turn = turn();
    let mut up = Up::start(1, 1, 1);
    up.kill_all();
    up.unset("--shards");
    up.again();
    assert!(up.kvctl(&["query"]).ok().contains("group 1  10 shards"));
}

#[test]
fn join_if_absent_adds_no_group_again() {
    let _turn = turn();
    let up = Up::start(2, 1, 1);
    let (first, second) = (spec(&up, 1), spec(&up, 2));
    let join = || up.kvctl(&["join", "--if-absent", &first, &second]).ok();
    let both = "group 1 has joined already\ngroup 2 has joined already\n";
    assert_eq!(join(), both);

    // A group that left stays out.
    up.kvctl(&["leave", "2"]).ok();
    let before = config(&up);
    let said = join();
    assert!(said.starts_with("group 1 has joined already\n"), "{said}");
    assert!(
        said.contains("group 2 left in configuration 2 and is not added again"),
        "{said}"
    );
    assert_eq!(config(&up), before, "nothing changed");

    // A plain join adds it again.
    up.kvctl(&["join", &second]).ok();
    assert_eq!(join(), both);
}

/// `kvctl leave`, running while the test does something else.
fn leave(up: &Up, args: &[&str]) -> Running {
    let mut command = bare(KVCTL);
    command.env("KV_CTRLERS", &up.ctrlers).arg("leave");
    command.args(args);
    Running::start(command)
}

#[test]
fn a_leave_can_be_interrupted_repeated_and_revoked() {
    let _turn = turn();
    let up = Up::start(2, 1, 1);
    let done = "group 2 has handed over all its data and may be shut down\n";
    up.kvctl(&["put", "k", "v"]).ok();

    // The last groups leave only with --last.
    let before = config(&up);
    up.kvctl(&["leave", "1", "2"])
        .fails(1, "no group would remain after groups 1, 2");
    assert_eq!(config(&up), before, "nothing changed");

    // No group can take over their data: the command waits until it is killed.
    let mut interrupted = leave(&up, &["1", "2", "--last"]);
    interrupted.says("waiting for group 1: ");
    interrupted.says("waiting for group 2: ");
    drop(interrupted);

    // Repeated, it waits again and changes nothing.
    let before = config(&up);
    let mut both = leave(&up, &["1", "2", "--last"]);
    both.says("waiting for group 1: ");
    both.says("waiting for group 2: ");
    let said = up.kvctl(&["leave", "2", "--no-wait"]).ok();
    assert_eq!(said, "group 2 has already left, in configuration 2\n");
    assert_eq!(config(&up), before, "nothing changed");
    up.kvctl(&["leave", "2", "2", "--wait", "1"])
        .fails(1, "still waiting for group 2: do not shut down");
    let mut second = leave(&up, &["2"]);
    second.says("waiting for group 2: ");

    // Group 1 joins again and takes everything. So group 2 is done, and group 1 never will be.
    up.kvctl(&["join", &spec(&up, 1)]).ok();
    both.ends().fails(1, "group 1 has joined again");
    assert!(second.ends().ok().ends_with(done));
    assert_eq!(up.kvctl(&["get", "k"]).ok(), "v\n");

    // The answer for group 2 stays the same.
    let again = up.kvctl(&["leave", "2"]).ok();
    assert_eq!(
        again,
        format!("group 2 has already left, in configuration 2\n{done}")
    );
}

#[test]
fn the_last_group_that_leaves_hands_over_to_the_next_that_joins() {
    let _turn = turn();
    let up = Up::start(2, 1, 1);
    up.kvctl(&["leave", "2"]).ok();

    // Group 2 has left before: only group 1 is waited for.
    let mut last = leave(&up, &["--last", "2", "1"]);
    last.says("warning: no group remains");
    last.says("waiting for group 1: ");
    up.kvctl(&["join", &spec(&up, 2)]).ok();
    let said = last.ends().ok();
    assert!(said.contains("group 1 left in configuration 3\n"), "{said}");
    assert!(said.contains("group 1 has handed over"), "{said}");
    assert!(up.kvctl(&["query"]).ok().contains("group 2  10 shards"));

    // A group that never joined is refused, and the others with it.
    let before = config(&up);
    up.kvctl(&["leave", "2", "7"])
        .fails(1, "group 7 never joined");
    assert_eq!(config(&up), before, "nothing changed");
}

#[test]
fn a_join_names_every_member_of_the_group_or_is_refused() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let mut members = Members::new(up.dir.path(), 2, up.ports.base + 40, &up.ctrlers);
    for server in &mut members.servers {
        server.start();
    }
    let before = config(&up);

    // Too few addresses, and one of another group.
    for n in [1, 2] {
        let some = members.addresses[..n].join(",");
        let said = up.kvctl(&["join", &format!("2={some}")]);
        said.fails(1, "group 2 has 3 members");
        assert!(said.err.contains(&members.spec()), "{said:?}");
    }
    let two = members.addresses[..2].join(",");
    let stranger = format!("2={two},127.0.0.1:{}", up.ports.base + 11);
    up.kvctl(&["join", &stranger])
        .fails(1, "is a member of group 1, not of group 2");
    assert_eq!(config(&up), before, "nothing changed");

    // Clients may use other addresses than the members, and one member may be down.
    let port = members.addresses[0].rsplit(':').next().expect("a port");
    let by_name = members
        .spec()
        .replace(&members.addresses[0], &format!("localhost:{port}"));
    members.servers[2].stop();
    let said = up.kvctl(&["join", &by_name]);
    for warning in [
        "clients will use localhost",
        &format!("no confirmation from {}", members.addresses[2]),
    ] {
        assert!(said.err.contains(warning), "{said:?}");
    }
    said.ok();
    up.kvctl(&["put", "k", "v"]).ok();
    assert_eq!(up.kvctl(&["get", "k"]).ok(), "v\n");
}

#[test]
fn a_group_is_found_after_its_members_changed_address() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let address = |n: u16| format!("127.0.0.1:{}", up.ports.base + n);
    let (old, new) = (address(41), address(42));
    let args = |at: &str| kv_args(2, 1, &peers(&[at.to_string()]), &up.ctrlers, at);
    let mut member = Server::new(up.dir.path(), "kv-2-1", KV, args(&old));
    member.start();
    up.kvctl(&["join", &format!("2={old}")]).ok();
    up.kvctl(&["put", "k", "v"]).ok();
    let served = |what: &str| {
        until(what, PATIENCE, || {
            (up.kvctl(&["status"]).code == Some(0)).then_some(())
        });
    };
    served("both groups serve");
    // From then on the group has nothing to report but its addresses.
    until("group 2 has settled the newest", PATIENCE, || {
        let status = up.status();
        let groups = status["groups"].as_array()?;
        let group = groups.iter().find(|group| group["group"] == 2)?;
        (group["settled"] == status["config"]["num"]).then_some(())
    });

    // The member moves. The configuration has the old address, the record of the group gets the new
    // one.
    member.stop();
    member.args = args(&new);
    member.start();
    // Only the group itself can have said so. It does not repeat that, so the join below has the
    // last word.
    until("its new address is known", PATIENCE, || {
        let servers = config(&up);
        (servers.contains(&new) && !servers.contains(&old)).then_some(())
    });
    served("it is found at its new address");
    let text = up.kvctl(&["status"]).ok();
    assert!(text.contains(&new) && !text.contains(&old), "{text}");

    // A join with another name of the same member replaces the address, and makes no configuration.
    let before = config(&up);
    let by_name = format!("localhost:{}", up.ports.base + 42);
    let said = up.kvctl(&["join", &format!("2={by_name}")]).ok();
    assert!(said.contains("its addresses are now localhost"), "{said}");
    assert!(up.kvctl(&["status"]).ok().contains(&by_name));
    assert_eq!(config(&up).replace(&by_name, &new), before);
    // Once more, it is refused. The group may have reported its own address in between.
    until("the same join is refused", PATIENCE, || {
        let said = up.kvctl(&["join", &format!("2={by_name}")]);
        said.err
            .contains("group 2 is a member already")
            .then(|| said.fails(1, "group 2 is a member already"))
    });

    // The address of another group's member is refused.
    up.kvctl(&["join", &format!("2={}", address(11))])
        .fails(1, "is a member of group 1, not of group 2");
    assert!(up.kvctl(&["status"]).ok().contains(&by_name));
}
