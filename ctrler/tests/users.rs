//! What a change of the users costs the controllers, and how it reaches a server.

use crate::common::StateMachine;
use crate::server::{Controllers, LONG};
use ctrler::machine::{Command, CommandV1};
use ctrler_client::users::patch::{News, Patch};
use ctrler_client::users::{Grant, Right, User, Users};
use ctrler_client::{Client, ClientError};
use raft::machine::Machine;
use std::sync::Arc;
use world::net::Hello;
use world::testing::block_on_test;

const HASH: &str =
    "$argon2id$v=19$m=8,t=1,p=1$Y7nDTSl5bhismYRCZ/7Dhw$23gk4elDoJQZaVQugLqjNXOH9yV3haWRe/DuVhJPkXI";

fn user(right: Right) -> User {
    let mut user = User::new(Some(HASH.into()), [Grant::new(right, "")]);
    user.secret = 5;
    user
}

/// An admin, and others up to this number.
fn table(count: usize) -> Users {
    let mut users = Users::default();
    users.change = 1;
    let sites = (1..count).map(|n| (format!("site{n}"), user(Right::Read)));
    users.by_name = sites.chain([("root".into(), user(Right::Admin))]).collect();
    users
}

fn operator(servers: Vec<String>) -> Client {
    Client::new(servers, Arc::new(Hello::server))
}

async fn set(client: &Client, name: &str, to: Option<Right>) -> Result<Users, ClientError> {
    let change = |users: &mut Users| {
        users.by_name.remove(name);
        (users.by_name).extend(to.map(|right| (name.to_owned(), user(right))));
        Ok(())
    };
    client.change_some_users(&[name.into()], change, LONG).await
}

async fn fill(client: &Client, count: usize) -> Result<Users, ClientError> {
    let change = |users: &mut Users| {
        users.by_name = table(count).by_name;
        Ok(())
    };
    client.change_users(change, LONG).await
}

#[test]
fn a_table_of_level_4_gets_a_row_for_each_user_and_a_change_writes_two() {
    let (mut state, mut users) = (StateMachine::new(10), table(1000));
    state.apply(CommandV1::Level(4));
    let whole = CommandV1::Users {
        after: 0,
        users: users.clone(),
    };
    state.apply_raw(&Command::encode(whole));
    let (rows, patch) = (
        state.rows.len(),
        Patch {
            after: 1,
            change: 2,
            by_name: [("site7".to_owned(), None)].into(),
        },
    );
    let command = Command::encode(CommandV1::PatchUsers(patch.clone()));
    assert_eq!(command, b"\0\x09\x01\x02\x01\x05site7\0"[..]);
    let before = state.all_rows();
    state.apply_raw(&command);
    assert_eq!(state.all_rows(), before, "it belongs to level 5");

    state.reload();
    state.apply(CommandV1::Level(5));
    assert_eq!(state.rows.len(), rows + 1000);
    state.reload();
    let apply = |rows: &mut _| state.machine.apply(rows, state.at, &command);
    let (_, written) = state.rows.noting(apply);
    assert_eq!((written.len(), state.rows.len()), (2, rows + 999));
    assert_eq!(state.rows.get(b"u").unwrap().unwrap(), b"\0\x02\0"[..]);
    let row = [
        b"\0\x01",
        &[HASH.len() as u8][..],
        HASH.as_bytes(),
        b"\x01\0\0\x05",
    ]
    .concat();
    assert_eq!(state.rows.get(b"vsite8").unwrap().unwrap(), row);

    // A whole table, from a leader that has not applied the new level yet.
    patch.apply(&mut users);
    users.by_name.retain(|name, _| name == "root");
    users.change = 3;
    state.apply_raw(&Command::encode(CommandV1::Users { after: 2, users }));
    assert_eq!(state.rows.len(), rows + 1);
}

#[test]
fn a_server_gets_the_users_that_differ_unless_it_has_missed_too_many() {
    block_on_test(async {
        let all = Controllers::start().await;
        let client = operator(all.peers.values().cloned().collect());
        let mut copy = fill(&client, 1001).await.unwrap();
        for (name, to) in [
            ("site1", None),
            ("new", Some(Right::Read)),
            ("new", Some(Right::Write)),
        ] {
            let seen = set(&client, name, to).await.unwrap();
            assert!(seen.by_name.len() <= 2);
        }
        let news = client.follow_users(Some(copy.change), LONG).await;
        let Ok(Some(News::Patch(patch))) = news else {
            panic!("{news:?}");
        };
        assert_eq!(Vec::from_iter(patch.by_name.keys()), ["new", "site1"]);
        patch.apply(&mut copy);
        assert_eq!(client.users(LONG).await.as_ref(), Ok(&copy));
        let refused = set(&client, "root", None).await.unwrap_err().to_string();
        assert!(refused.contains("no user would have the right admin"));

        fill(&client, 1).await.unwrap();
        let last = fill(&client, 100).await.unwrap();
        let news = client.follow_users(Some(copy.change), LONG).await;
        assert_eq!(news, Ok(Some(News::Table(last))));
    });
}

#[test]
fn at_level_4_tables_are_whole_and_have_a_thousand_users() {
    block_on_test(async {
        let mut all = Controllers::prepare().await;
        all.peers.retain(|id, _| *id == 1);
        all.run_as(1, 4);
        let client = operator(vec![all.peers[&1].clone()]);
        while client.level(LONG).await != Ok(Some(4)) {}
        let before = fill(&client, 1000).await.unwrap();
        let refused = set(&client, "more", Some(Right::Read)).await.unwrap_err();
        assert!(
            refused
                .to_string()
                .contains("1001 users need feature level 5")
        );
        set(&client, "site1", None).await.unwrap();
        let news = client.follow_users(Some(before.change), LONG).await;
        assert!(matches!(news, Ok(Some(News::Table(users))) if users.by_name.len() == 999));
    });
}
