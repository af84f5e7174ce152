//! A group of three that loses two members for good, and continues from the third.

use crate::cluster::{Members, Up, kvctl, page};
use crate::machine::{signal, turn, until};
use kv_client::api::{Request, Response, ShardState, ShardStatus};
use serde_json::Value;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);

/// The shard of a key, and the group that owns it.
fn place(up: &Up, key: &str) -> (u32, u64) {
    let config: Value =
        serde_json::from_str(&up.kvctl(&["query", "--json"]).ok()).expect("query prints JSON");
    let owners = config["shards"].as_array().expect("shards");
    let shard = kv_client::slot::shard(key.as_bytes(), owners.len() as u32);
    let owner = owners[shard as usize].as_u64();
    (shard, owner.expect("an owner"))
}

/// What one server says of a key, whatever the configuration is.
fn read_at(server: &str, shard: u32, key: &str) -> Option<Response> {
    let (server, key) = (server.to_owned(), key.to_owned());
    world::testing::block_on_test(async move {
        let request = Request::Get {
            shard,
            key: key.into(),
        };
        let limit = Duration::from_secs(1);
        kv_admin::ask(&server, &request, None, limit).await.ok()
    })
}

/// Somebody with an old configuration who asks a server again and again for a shard that its group
/// has handed off. No answer may have a value.
struct Asking {
    ended: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Asking {
    fn start(server: &str, shard: u32, key: &str) -> Asking {
        let ended = Arc::new(AtomicBool::new(false));
        let (server, key, over) = (server.to_owned(), key.to_owned(), ended.clone());
        let thread = std::thread::spawn(move || {
            while !over.load(Ordering::Relaxed) {
                let answer = read_at(&server, shard, &key);
                let served = matches!(answer, Some(Response::Value(Some(_))));
                assert!(!served, "{answer:?}");
            }
        });
        Asking { ended, thread }
    }

    fn end(self) {
        self.ended.store(true, Ordering::Relaxed);
        let asked = self.thread.join();
        asked.expect("it never answered with a value");
    }
}

/// The member that is left was down when one shard left the group and another arrived. It must not
/// serve the one, and cannot have the other.
#[test]
fn a_group_continues_from_a_member_that_was_behind() {
    let _turn = turn();
    let up = Up::start(1, 1, 1);
    let mut second = Members::new(up.dir.path(), 2, up.ports.base + 40, &up.ctrlers);
    for server in &mut second.servers {
        server.start();
    }
    up.kvctl(&["join", &second.spec()]).ok();
    up.settled();
    let keys: Vec<String> = (0..40).map(|n| format!("key-{n}")).collect();
    for key in &keys {
        up.kvctl(&["put", key, "old"]).ok();
    }
    let owned_by = |group| keys.iter().find(|key| place(&up, key).1 == group);
    let (leaves, arrives) = (owned_by(2).expect("one"), owned_by(1).expect("one"));
    let shard_of = |key: &str| place(&up, key).0;
    let (left, arrived) = (shard_of(leaves), shard_of(arrives));
    let of_others = |key: &&String| ![left, arrived].contains(&shard_of(key));
    let stays = keys
        .iter()
        .filter(of_others)
        .find(|key| place(&up, key).1 == 2);
    let stays = stays.expect("one that stays in group 2");

    second.servers[2].kill();
    up.kvctl(&["move", &left.to_string(), "1"]).ok();
    up.kvctl(&["move", &arrived.to_string(), "2"]).ok();
    up.settled();
    up.kvctl(&["put", leaves, "new"]).ok();
    second.servers[0].kill();
    second.servers[1].kill();

    let data = second.servers[2].data.display().to_string();
    let said = up.kvctl(&["recover", "--data", &data]);
    assert_eq!(said.code, Some(2), "{said:?}");
    let said = up.kvctl(&["recover", "--data", &data, "--dry-run"]).ok();
    assert!(
        said.contains("node 3 of group 2: last entry of term"),
        "{said}"
    );
    let said = up.kvctl(&["recover", "--data", &data, "--unsafe"]).ok();
    assert!(
        said.contains("node 3 is the only member of group 2"),
        "{said}"
    );

    let asking = Asking::start(&second.addresses[2], left, leaves);
    second.servers[2].start();
    let get = |key: &String| kvctl(&up.ctrlers, &["--timeout", "30", "get", key], b"");
    assert_eq!(get(stays).ok(), "old\n");
    assert_eq!(get(leaves).ok(), "new\n");
    assert_eq!(get(arrives).code, Some(1), "its rows are lost");
    asking.end();

    // The first comes back with its old data, and ends. With an empty directory it is admitted.
    let first = &mut second.servers[0];
    first.start();
    let status = first.ended_within(PATIENCE).expect("it ends");
    let said = first.said();
    assert_eq!(status.code(), Some(1), "{said}");
    assert!(said.contains("continued without a majority"), "{said}");
    fs::remove_dir_all(&first.data).expect("its directory");
    first.start();
    up.kvctl(&["member", "add", "2", &second.addresses[0]]).ok();
    up.kvctl(&["put", stays, "newer"]).ok();
    let members = up.kvctl(&["member", "list", "2"]).ok();
    assert_eq!(members.lines().count(), 3, "{members}");
}

/// Group 3 leaves. Its shards for group 1 are handed off, and group 2 stands still. So group 3 has
/// not completed the configuration, and the controllers' record does not show that anything was
/// handed off.
#[test]
fn a_shard_is_not_served_again_although_its_move_was_not_reported() {
    let _turn = turn();
    let up = Up::start(2, 1, 1);
    let mut third = Members::new(up.dir.path(), 3, up.ports.base + 40, &up.ctrlers);
    for server in &mut third.servers {
        server.start();
    }
    up.kvctl(&["join", &third.spec()]).ok();
    up.settled();
    let keys: Vec<String> = (0..60).map(|n| format!("key-{n}")).collect();
    for key in &keys {
        up.kvctl(&["put", key, "old"]).ok();
    }
    let leaving = keys.iter().filter(|key| place(&up, key).1 == 3);
    let leaving: Vec<&String> = leaving.collect();

    third.servers[2].kill();
    let still = [up.pids()["kv-2-1"]];
    signal("STOP", &still);
    up.kvctl(&["leave", "3", "--no-wait"]).ok();
    let to = |group| leaving.iter().find(|key| place(&up, key).1 == group);
    let key = to(1).expect("a shard that goes to group 1");
    to(2).expect("a shard that goes to group 2");
    let shard = place(&up, key).0;
    let first = format!("127.0.0.1:{}", up.ports.base + 11);
    until("group 1 serves the shard", PATIENCE, || {
        let serving = |here: &ShardStatus| here.shard == shard && here.state == ShardState::Serving;
        page(&first)?.shards.iter().any(serving).then_some(())
    });
    up.kvctl(&["put", key, "new"]).ok();
    third.servers[0].kill();
    third.servers[1].kill();

    let data = third.servers[2].data.display().to_string();
    up.kvctl(&["recover", "--data", &data, "--unsafe"]).ok();
    let asking = Asking::start(&third.addresses[2], shard, key);
    third.servers[2].start();
    until("its old copy is given up", PATIENCE, || {
        let page = third.page(2)?;
        let has = page.shards.iter().any(|here| here.shard == shard);
        (page.replica.leader.is_some() && !has).then_some(())
    });
    signal("CONT", &still);
    up.kvctl(&["leave", "3"]).ok();
    asking.end();
    for key in leaving.iter().filter(|other| place(&up, other).0 != shard) {
        assert_eq!(up.kvctl(&["get", key]).ok(), "old\n");
    }
    assert_eq!(up.kvctl(&["get", key]).ok(), "new\n");
}
