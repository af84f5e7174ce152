//! Keys are listed page by page, over all shards and groups.

use crate::fake::servers::{State, World, start};
use crate::fake::{LONG, MS};
use bytes::Bytes;
use kv_client::api::Response;
use kv_client::{Keys, ReadError, slot};
use kv_redis::KeyspaceMut;
use std::collections::BTreeSet;
use world::testing::block_on_test;

/// Gives three shards to two groups.
async fn three_shards() -> World {
    let world = start(MS * 300).await;
    {
        let mut config = world.config();
        config.shards = vec![Some(1), Some(2), Some(1)];
        config.holders = config.shards.clone();
    }
    world.group(1).shards = 3;
    world.group(2).shards = 3;
    world
}

fn set(state: &mut State, key: &str) {
    let key = Bytes::copy_from_slice(key.as_bytes());
    let Ok(()) = state.rows.set(&key, Bytes::new(), None);
}

/// Sets a key where its shard is.
fn insert(world: &World, key: &str) {
    let group = match slot::shard(key.as_bytes(), 3) {
        1 => 2,
        _ => 1,
    };
    set(&mut world.group(group), key);
}

/// All keys of the remaining pages, and the number of pages.
async fn rest(keys: &mut Keys) -> (Vec<String>, usize) {
    let (mut found, mut pages) = (Vec::new(), 0);
    while let Some(page) = keys.next().await.expect("all servers answer") {
        let text = |key: &Bytes| String::from_utf8_lossy(key).into_owned();
        found.extend(page.iter().map(text));
        pages += 1;
    }
    (found, pages)
}

fn names(prefix: &str, count: usize) -> BTreeSet<String> {
    (0..count).map(|n| format!("{prefix}{n}")).collect()
}

#[test]
fn every_key_with_the_prefix_is_found_once() {
    block_on_test(async {
        let world = three_shards().await;
        let (wanted, others) = (names("a:", 50), names("b:", 30));
        for key in wanted.iter().chain(&others) {
            insert(&world, key);
        }

        let (found, pages) = rest(&mut world.client.keys(b"a:")).await;
        assert!(pages > 3, "{pages} pages");
        assert_eq!(found.len(), 50, "each once");
        assert_eq!(BTreeSet::from_iter(found), wanted);

        assert_eq!(rest(&mut world.client.keys(b"")).await.0.len(), 80);
        assert_eq!(rest(&mut world.client.keys(b"c")).await.0.len(), 0);
    });
}

#[test]
fn many_shards_with_few_keys_are_asked_together() {
    block_on_test(async {
        let world = start(LONG).await;
        let shards = 4096;
        {
            let mut config = world.config();
            config.shards = (0..shards).map(|n| Some(u64::from(1 + n % 2))).collect();
            config.holders = config.shards.clone();
        }
        // Those with the tag are in one shard, which takes several pages.
        let wanted = &names("k", 20) | &names("{tag}", 20);
        for key in &wanted {
            let group = 1 + slot::shard(key.as_bytes(), shards) % 2;
            set(&mut world.group(u64::from(group)), key);
        }
        world.group(1).shards = shards;
        world.group(2).shards = shards;

        let (found, pages) = rest(&mut world.client.keys(b"")).await;
        assert_eq!(found.len(), 40, "each once");
        assert_eq!(BTreeSet::from_iter(found), wanted);
        assert!(pages < 40, "{pages} rounds for {shards} shards");
    });
}

#[test]
fn a_prefix_with_a_tag_is_looked_up_in_one_slot() {
    block_on_test(async {
        let world = three_shards().await;
        let wanted = names("{user7}:", 12);
        for key in wanted.iter().chain(&names("other", 60)) {
            insert(&world, key);
        }
        let (found, pages) = rest(&mut world.client.keys(b"{user7}:")).await;
        assert_eq!(BTreeSet::from_iter(found), wanted);
        assert!(pages <= 4, "{pages} pages for 12 keys");

        // A tag that is not complete, or empty, says nothing of the slot.
        assert_eq!(rest(&mut world.client.keys(b"{user")).await.0.len(), 12);
        insert(&world, "{}x");
        assert_eq!(rest(&mut world.client.keys(b"{}")).await.0, ["{}x"]);
    });
}

#[test]
fn a_listing_continues_after_an_error() {
    block_on_test(async {
        let world = three_shards().await;
        let wanted = names("k", 60);
        for key in &wanted {
            insert(&world, key);
        }
        let mut keys = world.client.keys(b"");
        let first = keys.next().await.expect("group 1 answers");
        let mut found: BTreeSet<String> = first
            .expect("a page")
            .iter()
            .map(|key| String::from_utf8_lossy(key).into_owned())
            .collect();

        for group in [1, 2] {
            world.group(group).gone = Some(Response::Busy);
        }
        let refused = keys.next().await;
        assert!(matches!(refused, Err(ReadError::Unavailable(_))));
        for group in [1, 2] {
            world.group(group).gone = None;
        }

        found.extend(rest(&mut keys).await.0);
        assert_eq!(found, wanted);
    });
}

#[test]
fn a_listing_without_a_cluster_ends_with_an_error() {
    block_on_test(async {
        let world = start(MS * 100).await;
        world.control().down = true;
        let mut keys = world.client.keys(b"");
        assert!(matches!(keys.next().await, Err(ReadError::Unavailable(_))));

        world.control().down = false;
        let client = world.client.with_timeout(LONG);
        assert_eq!(client.keys(b"").next().await, Ok(Some(Vec::new())));
    });
}
