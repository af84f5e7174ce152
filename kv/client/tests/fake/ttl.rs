//! Times to live, versions and counters.

use crate::fake::servers::{Twist, start};
use crate::fake::{LONG, MS};
use bytes::Bytes;
use kv_client::api::Response;
use kv_client::{PutOptions, TimeToLive, WriteError};
use std::time::Duration;
use world::testing::block_on_test;

/// Moves the time of group 1 on.
fn pass(world: &crate::fake::servers::World, time: Duration) {
    world.group(1).rows.now_ms += time.as_millis() as u64;
}

#[test]
fn a_key_lives_as_long_as_it_is_told() {
    block_on_test(async {
        let world = start(LONG).await;
        let client = &world.client;
        assert_eq!(client.ttl(b"k").await, Ok(TimeToLive::Absent));
        assert_eq!(client.expire(b"k", MS).await, Ok(false));
        assert_eq!(client.persist(b"k").await, Ok(false));

        // A part of a millisecond counts as a whole one: no key expires early.
        let options = PutOptions::new().ttl(MS * 2 + Duration::from_nanos(1));
        assert!(matches!(
            client.put_with(b"k", b"v", options).await,
            Ok(Some(_))
        ));
        assert_eq!(client.ttl(b"k").await, Ok(TimeToLive::Limited(MS * 3)));
        pass(&world, MS * 3);
        assert_eq!(client.get(b"k").await, Ok(None));

        // A limit can be set, and removed.
        assert_eq!(client.put(b"k", b"v").await, Ok(()));
        assert_eq!(client.ttl(b"k").await, Ok(TimeToLive::Unlimited));
        assert_eq!(client.expire(b"k", MS * 5).await, Ok(true));
        pass(&world, MS * 4);
        assert_eq!(client.ttl(b"k").await, Ok(TimeToLive::Limited(MS)));
        assert_eq!(client.persist(b"k").await, Ok(true));
        assert_eq!(client.persist(b"k").await, Ok(true), "it exists");
        assert_eq!(client.ttl(b"k").await, Ok(TimeToLive::Unlimited));

        // No time at all.
        assert_eq!(client.expire(b"k", Duration::ZERO).await, Ok(true));
        assert_eq!(client.get(b"k").await, Ok(None));
        let zero = PutOptions::new().ttl(Duration::ZERO);
        let refused = client.put_with(b"k", b"v", zero).await;
        assert!(matches!(refused, Err(WriteError::Invalid(_))));
        let longest = PutOptions::new().ttl(Duration::MAX);
        assert!(matches!(
            client.put_with(b"k", b"v", longest).await,
            Ok(Some(_))
        ));
    });
}

#[test]
fn a_key_changes_only_if_it_has_the_expected_version() {
    block_on_test(async {
        let world = start(LONG).await;
        let client = &world.client;
        let put = async |value: &'static [u8], options| {
            let version = client.put_with(b"lock", value, options).await;
            version.expect("the server answers")
        };
        assert_eq!(client.get_with_version(b"lock").await, Ok(None));
        assert_eq!(put(b"x", PutOptions::new().if_version(1)).await, None);

        // Only the first one gets the lock.
        let absent = PutOptions::new().if_absent();
        let first = put(b"one", absent).await.expect("the lock is free");
        assert_eq!(put(b"two", absent).await, None);
        let held = Some((Bytes::from_static(b"one"), first));
        assert_eq!(client.get_with_version(b"lock").await, Ok(held));

        // Every change has a higher version, also after a deletion.
        let held = PutOptions::new().if_version(first);
        let second = put(b"still one", held).await.expect("nobody came between");
        assert_eq!(client.delete_if_version(b"lock", first).await, Ok(false));
        assert_eq!(client.delete_if_version(b"lock", second).await, Ok(true));
        assert_eq!(client.delete_if_version(b"lock", second).await, Ok(false));
        let third = put(b"two", absent).await.expect("the lock is free again");
        assert!(
            first < second && second < third,
            "{first}, {second}, {third}"
        );
    });
}

#[test]
fn an_increment_counts_once_whatever_happens_to_its_first_attempt() {
    block_on_test(async {
        let world = start(LONG).await;
        assert_eq!(world.client.increment(b"n", 5).await, Ok(5));
        world.twist([Twist::ExecuteBut(Response::Unknown), Twist::LoseAnswer]);
        assert_eq!(world.client.increment(b"n", -7).await, Ok(-2));
        assert_eq!(world.row("n"), "-2");

        // What cannot be counted stays as it is.
        assert_eq!(
            world.client.increment(b"n", i64::MIN + 2).await,
            Ok(i64::MIN)
        );
        let refused = world.client.increment(b"n", -1).await;
        assert_eq!(
            refused,
            Err(WriteError::Invalid(
                "increment or decrement would overflow".into()
            ))
        );
        assert_eq!(world.client.put(b"n", b"many").await, Ok(()));
        let refused = world.client.increment(b"n", 1).await;
        assert!(matches!(refused, Err(WriteError::Invalid(why)) if why.contains("not an integer")));
        assert_eq!(world.row("n"), "many");
    });
}
