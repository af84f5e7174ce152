//! The backup, the exports and the continuous backup of a release fill a new cluster, which has
//! other shards.

use crate::cluster::Up;
use crate::golden::{PATIENCE, unpack};
use crate::golden_features::Features;
use crate::machine::{turn, until};
use crate::program::{KVCTL, bare, say};
use crate::redis::{Redis, proxy};
use crate::released_data::has_keys;
use kv_client::Client;
use std::time::UNIX_EPOCH;

const BACKUP: &[&str] = &["restore", "backup"];

#[test]
fn a_backup_of_level_3_is_restored_whole() {
    let _turn = turn();
    restore(3, BACKUP);
}

#[test]
fn a_backup_of_level_4_is_restored_whole_with_its_settings() {
    let _turn = turn();
    let (up, features) = restore(4, BACKUP);
    features.settings.check(proxy(&up, 1, 1));
}

#[test]
fn a_backup_of_level_5_is_restored_whole_with_its_indexes() {
    let _turn = turn();
    restore_with_indexes(BACKUP);
}

#[test]
fn an_archive_of_level_5_is_restored_whole_with_its_indexes() {
    let _turn = turn();
    restore_with_indexes(&["archive", "restore", "archive", "--at=latest"]);
}

fn restore_with_indexes(args: &[&str]) {
    let (up, features) = restore(5, args);
    let proxy = proxy(&up, 1, 1);
    features.settings.check(proxy);
    features.searches.expect("level 5").check(proxy);
}

fn restore(level: u16, args: &[&str]) -> (Up, Features) {
    let (up, features) = load(level, args);
    let proxy = proxy(&up, 1, 1);
    features.code.check(proxy);
    until("the server has heard of the users", PATIENCE, || {
        (Redis::connect(proxy).ask("acl users") != "[default]").then_some(())
    });
    features.logins.check(proxy);
    (up, features)
}

#[test]
fn an_export_of_level_3_in_json_is_imported_whole() {
    let _turn = turn();
    load(3, &["import", "export.jsonl"]);
}

#[test]
fn an_export_of_level_3_in_resp_is_imported_whole() {
    let _turn = turn();
    load(3, &["import", "export.resp"]);
}

#[test]
fn an_export_of_level_4_in_json_is_imported_whole() {
    let _turn = turn();
    load(4, &["import", "export.jsonl"]);
}

#[test]
fn an_export_of_level_4_in_resp_is_imported_whole() {
    let _turn = turn();
    load(4, &["import", "export.resp"]);
}

#[test]
fn an_export_of_level_5_in_json_is_imported_whole() {
    let _turn = turn();
    load(5, &["import", "export.jsonl"]);
}

#[test]
fn an_export_of_level_5_in_resp_is_imported_whole() {
    let _turn = turn();
    load(5, &["import", "export.resp"]);
}

/// Runs `kvctl` among the files that a release has left, and compares all keys.
fn load(level: u16, args: &[&str]) -> (Up, Features) {
    let (dir, mut contents) = unpack(level);
    let features = contents.features.as_mut().expect("level 3 or above");
    if args[0] == "import" {
        features.reads.forget_activity();
    }
    let features = features.clone();
    let up = Up::start(2, 1, 1);
    let mut kvctl = bare(KVCTL);
    kvctl.current_dir(dir.path()).args(args).envs([
        ("KV_CTRLERS", up.ctrlers.as_str()),
        ("KV_ARCHIVE_KEY_FILE", "key"),
        ("KV_TIMEOUT", "60"),
    ]);
    say(kvctl, b"").ok();

    // Keys get new versions, and their lifetimes have become dates, give or take some seconds.
    let now = UNIX_EPOCH.elapsed().expect("a time after 1970").as_secs();
    for key in &mut contents.keys {
        key.version = None;
        key.lifetime = key.lifetime.map(|all| features.made + all + 60 - now);
    }
    let client = Client::builder(up.ctrlers.split(',')).timeout(PATIENCE);
    let proxy = proxy(&up, 1, 1);
    features.writes.check(proxy);
    has_keys(client.build().expect("addresses"), proxy, &contents);
    (up, features)
}
