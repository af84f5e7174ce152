//! The data directories of every release open, whole, and reach the newest feature level.

use crate::golden::{Contents, Golden, Key, PATIENCE, Session, value};
use crate::machine::{turn, until};
use crate::redis::Redis;
use bytes::Bytes;
use ctrler_client::level::LOWEST_SERVED;
use kv_client::api::{Request, Response};
use kv_client::{Client, Op, Outcome, TimeToLive};
use kv_redis::level::NEWEST;
use raft_api::Seq;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;
use world::testing::block_on_test;

#[test]
fn directories_of_level_1_are_converted_and_reach_the_newest_level() {
    let _turn = turn();
    upgrade(1);
}

#[test]
fn directories_of_level_2_open_and_reach_the_newest_level() {
    let _turn = turn();
    upgrade(2);
}

#[test]
fn directories_of_level_3_open_and_reach_the_newest_level() {
    let _turn = turn();
    upgrade_with_features(3);
}

#[test]
fn directories_of_level_4_open_and_reach_the_newest_level() {
    let _turn = turn();
    upgrade_with_features(4);
}

#[test]
fn directories_of_level_5_open_and_reach_the_newest_level() {
    let _turn = turn();
    upgrade_with_features(5);
}

/// The leaders raise the level without asking their members, and finish the move and the
/// transactions that the release had begun.
#[test]
fn directories_of_every_level_open_while_a_controller_and_a_member_are_gone() {
    for level in 1..=5 {
        let _turn = turn();
        let mut golden = Golden::start_without(level, &["ctrler-3", "kv-1-3"]);
        settle(&mut golden, [1, 2, 1, 1]);
        has_keys(client(&golden), golden.proxy(), &golden.contents);
        continue_sessions(&mut golden, 2);
        is_at(&mut golden, LOWEST_SERVED.max(level.into()));
    }
}

fn upgrade_with_features(level: u16) {
    let mut golden = Golden::start(level);
    let mut features = golden.contents.features.clone().expect("level 3 or above");
    // The move that the release had begun. Its transactions end by themselves too.
    settle(&mut golden, [1, 2, 1, 1]);
    is_whole(&mut golden);
    features.watch.resumes(&golden);
    continue_sessions(&mut golden, 2);
    features.writes.check(golden.proxy());
    is_at(&mut golden, LOWEST_SERVED.max(level.into()));

    finish_upgrade(&golden);
    append_to_long_values(&mut golden);
    golden.kvctl(&["move", "0", "2"]).ok();
    golden.crash();
    settle(&mut golden, [2, 2, 1, 1]);
    is_whole(&mut golden);
    features.watch.resumes(&golden);
    continue_sessions(&mut golden, 3);
    is_at(&mut golden, NEWEST);
}

fn upgrade(level: u16) {
    let mut golden = Golden::start(level);
    // The move that the release had begun.
    settle(&mut golden, [1, 2, 1, 1]);
    is_whole(&mut golden);
    continue_sessions(&mut golden, 2);
    golden.crash();
    settle(&mut golden, [1, 2, 1, 1]);
    is_whole(&mut golden);
    is_at(&mut golden, LOWEST_SERVED);

    finish_upgrade(&golden);
    golden.kvctl(&["upgrade", "finish"]).ok();
    continue_sessions(&mut golden, 3);
    append_to_long_values(&mut golden);
    golden.kvctl(&["move", "0", "2"]).ok();
    golden.crash();
    settle(&mut golden, [2, 2, 1, 1]);
    is_whole(&mut golden);
    continue_sessions(&mut golden, 4);
    is_at(&mut golden, NEWEST);
}

fn finish_upgrade(golden: &Golden) {
    // It is refused until the servers have heard of each other's builds.
    until("the upgrade is finished", PATIENCE, || {
        (golden.kvctl(&["upgrade", "finish"]).code == Some(0)).then_some(())
    });
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Waits until these groups serve the shards, and no other copy is left.
fn settle(golden: &mut Golden, owners: [u64; 4]) {
    golden.status_when("the shards are with their owners", |status| {
        let is_settled = |group: &Value| {
            let owned = (0..4).filter(|shard| group["group"] == owners[*shard as usize]);
            let copies = list(&group["shards"]).iter();
            let served = copies.map(|s| s["shard"].as_u64().filter(|_| s["state"] == "serving"));
            group["settled"] == status["config"]["num"] && served.eq(owned.map(Some))
        };
        let groups = list(&status["groups"]);
        groups.len() == 2 && groups.iter().all(is_settled)
    });
}

fn client(golden: &Golden) -> Client {
    let builder = Client::builder(golden.addresses(0)).timeout(PATIENCE);
    builder.build().expect("addresses")
}

fn shown(key: &[u8]) -> String {
    key[..key.len().min(40)].escape_ascii().to_string()
}

/// Everything is as it was written, and all members agree.
fn is_whole(golden: &mut Golden) {
    has_keys(client(golden), golden.proxy(), &golden.contents);
    if let Some(features) = &golden.contents.features {
        features.code.check(golden.proxy());
        features.logins.check(golden.proxy());
        features.settings.check(golden.proxy());
        if let Some(searches) = &features.searches {
            searches.check(golden.proxy());
        }
        if let Some(autopilot) = &features.autopilot {
            autopilot.check(golden);
        }
    }
    members_agree(golden);
}

/// Every key is as it was written, and there is no other one.
pub fn has_keys(client: Client, proxy: u16, contents: &Contents) {
    let keys = contents.keys.clone();
    let listed = block_on_test(async move {
        for key in &keys {
            has(&client, key).await;
        }
        // It had a few seconds left when the release was killed.
        let end = world::clock::now() + PATIENCE;
        while client.get(b"{3}soon").await.expect("a read").is_some() {
            assert!(world::clock::now() < end, "a key does not expire");
            world::clock::sleep(Duration::from_millis(200)).await;
        }
        let (mut pages, mut listed) = (client.keys(b""), BTreeSet::new());
        while let Some(page) = pages.next().await.expect("a scan") {
            listed.extend(page);
        }
        listed
    });

    let mut redis = Redis::connect(proxy);
    let live = contents.keys.iter().filter(|k| k.length.is_some());
    let mut expected: BTreeSet<Bytes> = live.map(|k| k.key.clone()).collect();
    for (command, reply) in &contents.replies {
        assert_eq!(redis.ask(command), *reply, "{command}");
        let key = command.split(' ').nth(1).expect("a key");
        expected.insert(key.to_owned().into());
    }
    if let Some(features) = &contents.features {
        features.reads.check(proxy);
        features.check_other_databases(proxy);
        expected.extend(features.databases[0].iter().cloned().map(Bytes::from));
    }
    assert!(expected.len() > 200, "only {} keys", expected.len());
    let odd = listed.symmetric_difference(&expected).map(|key| shown(key));
    assert_eq!(odd.collect::<Vec<_>>(), [""; 0], "missing, or too many");
    until("the keys are counted", PATIENCE, || {
        (redis.ask("dbsize") == expected.len().to_string()).then_some(())
    });
}

async fn has(client: &Client, key: &Key) {
    let name = shown(&key.key);
    let found = client.get(&key.key).await.expect("a read");
    assert_eq!(found.as_ref().map(Bytes::len), key.length, "{name}");
    let expected = key.length.map(|length| value(&key.key, length));
    assert!(found == expected, "{name} has other bytes");
    match (client.ttl(&key.key).await.expect("a read"), key.lifetime) {
        (TimeToLive::Limited(left), Some(all)) => {
            let expected = all - 3600..=all;
            assert!(expected.contains(&left.as_secs()), "{name}: {left:?}");
        }
        (TimeToLive::Absent | TimeToLive::Unlimited, None) => {}
        (left, all) => panic!("{name} has {left:?} of {all:?} s"),
    }
    if key.version.is_some() {
        let found = client.get_with_version(&key.key).await.expect("a read");
        assert_eq!(found.map(|(_, version)| version), key.version, "{name}");
    }
}

fn members_agree(golden: &mut Golden) {
    let of_three =
        |status: &Value| [&status["ctrlers"], &status["groups"][0]["members"]].map(Value::clone);
    let same = |members: &Value, field: &str| {
        let first = &members[0][field];
        !first.is_null() && members[1][field] == *first && members[2][field] == *first
    };
    let status = golden.status_when("the members are in step", |status| {
        let groups = of_three(status);
        groups.iter().all(|members| same(members, "applied"))
    });
    for members in of_three(&status) {
        assert!(same(&members, "digest"), "{members:#}");
    }
}

/// In each session that the release has left open, repeats the write before number `next`, which
/// must get its stored reply, and then sends that one.
fn continue_sessions(golden: &mut Golden, next: u64) {
    let servers = [golden.addresses(1), golden.addresses(2)].concat();
    let contents = &mut golden.contents;
    assert!(contents.sessions.len() > 10);
    for session in &contents.sessions {
        for seq in [next - 1, next] {
            let len = seq * Session::APPENDED as u64;
            let outcomes = append(&servers, session, seq);
            let name = shown(&session.key);
            assert_eq!(outcomes, [Outcome::Written { len }], "{name}, write {seq}");
        }
        let key = contents.keys.iter_mut().find(|k| k.key == session.key);
        key.expect("it is listed").length = Some(next as usize * Session::APPENDED);
    }
}

fn append(servers: &[String], session: &Session, seq: u64) -> Vec<Outcome> {
    let length = seq as usize * Session::APPENDED;
    let request = Request::Write {
        shard: session.shard,
        seq: Seq {
            session: session.id,
            seq,
            acked: seq - 1,
        },
        ops: vec![Op::Append {
            key: session.key.clone(),
            value: value(&session.key, length).slice(length - Session::APPENDED..),
        }],
    };
    let ask = |server: &String| {
        let (server, request) = (server.clone(), request.clone());
        match block_on_test(async move { kv_admin::ask(&server, &request, None, PATIENCE).await }) {
            Ok(Response::Written(outcomes)) => Some(outcomes),
            Ok(Response::Refused(why)) => panic!("{}: {why}", shown(&session.key)),
            _ => None,
        }
    };
    until("a write", PATIENCE, || servers.iter().find_map(ask))
}

/// The pieces that the release has written, or the conversion, fit to new ones.
fn append_to_long_values(golden: &mut Golden) {
    let (client, mut keys) = (client(golden), golden.contents.keys.clone());
    golden.contents.keys = block_on_test(async move {
        for key in keys.iter_mut().filter(|key| key.version.is_none()) {
            if let Some(had @ 16_000..2_000_000) = key.length {
                let more = value(&key.key, had + 1000).slice(had..);
                client.append(&key.key, &more).await.expect("an append");
                key.length = Some(had + 1000);
            }
        }
        keys
    });
}

/// Checks the level of the cluster, and of each member that answers.
fn is_at(golden: &mut Golden, level: u32) {
    let status = golden.status_when("a level", |status| status["level"].is_u64());
    assert_eq!(status["level"], level);
    let members = list(&status["groups"])
        .iter()
        .flat_map(|group| list(&group["members"]));
    let levels = BTreeSet::from_iter(members.filter_map(|member| member["level"].as_u64()));
    assert_eq!(levels, [level.into()].into(), "{status:#}");
}
