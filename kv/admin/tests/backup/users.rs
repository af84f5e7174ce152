//! Users on their way through a backup.

use ctrler_client::users::{DEFAULT, Grant, Right, User, Users};
use kv_admin::backup::users::{SavedUsers, add_missing, saved};

fn table(users: &[(&str, Option<&str>, Right, &'static [u8])]) -> Users {
    let mut table = Users::default();
    for (name, hash, right, prefix) in users {
        let user = User::new(hash.map(String::from), [Grant::new(*right, *prefix)]);
        table.by_name.insert((*name).to_owned(), user);
    }
    table
}

#[test]
fn a_restore_adds_users_and_neither_changes_one_nor_opens_a_closed_cluster() {
    let old = saved(&table(&[
        ("app", Some("a"), Right::Write, b"\xff="),
        (DEFAULT, None, Right::Read, b""),
        ("root", Some("old"), Right::Admin, b""),
    ]));
    let json = serde_json::to_string(&old).unwrap();
    let golden = r#"{"app":{"hash":"a","grants":[{"right":"write","prefix_base64":"/z0="}]},"#;
    assert!(json.starts_with(golden), "{json}");
    let read: SavedUsers = serde_json::from_str(&json).unwrap();

    let mut open = Users::default();
    assert_eq!(add_missing(&read, &mut open), Ok(3));
    assert_eq!(saved(&open), old);

    let mut closed = table(&[("root", Some("new"), Right::Admin, b"")]);
    assert_eq!(add_missing(&read, &mut closed), Ok(1));
    assert_eq!(closed.by_name["root"].hash.as_deref(), Some("new"));
    assert!(closed.by_name["app"].may(Right::Write, b"\xff=1"));
    assert!(!closed.by_name.contains_key(DEFAULT));
}
