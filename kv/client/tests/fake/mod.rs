//! The client against scripted servers: lost answers, gaps, expired sessions, shards that move,
//! leaders that change, callers that give up. The tests run on real sockets, and with `--cfg
//! madsim` on simulated ones.

mod keys;
mod local;
mod routes;
mod servers;
mod ttl;

use bytes::Bytes;
use kv_client::api::{Op, Response};
use kv_client::{ReadError, WriteError};
use raft_api::Refusal;
use servers::{Twist, start};
use std::time::Duration;
use world::testing::block_on_test;

const MS: Duration = Duration::from_millis(1);
const LONG: Duration = Duration::from_secs(30);

#[test]
fn writes_and_reads_go_through() {
    block_on_test(async {
        let world = start(LONG).await;
        assert_eq!(world.client.get(b"a").await, Ok(None));
        assert_eq!(world.client.put(b"a", b"1").await, Ok(()));
        assert_eq!(world.client.append(b"a", b"2").await, Ok(2));
        assert_eq!(
            world.client.get(b"a").await,
            Ok(Some(Bytes::from_static(b"12")))
        );
        assert_eq!(world.group(1).opened, 1, "one session");
    });
}

#[test]
fn an_append_is_executed_once_whatever_happens_to_its_first_attempts() {
    block_on_test(async {
        let unknown = Twist::ExecuteBut(Response::Unknown);
        let not_leader = Twist::Answer(Response::NotLeader(None));
        let moved = Response::WrongGroup {
            config: 1,
            owner: None,
        };
        for twists in [
            vec![Twist::LoseAnswer],
            vec![Twist::LoseRequest],
            vec![unknown.clone()],
            vec![Twist::Answer(Response::Unknown)],
            vec![Twist::Answer(Response::Busy)],
            vec![not_leader],
            vec![Twist::Answer(Response::Refused(Refusal::Window))],
            vec![Twist::Answer(Response::Refused(Refusal::Gap(0)))],
            vec![Twist::Answer(moved)],
            vec![unknown, Twist::LoseAnswer, Twist::Answer(Response::Busy)],
        ] {
            let world = start(LONG).await;
            world.open_session(b"other", b"").await;
            world.twist(twists.clone());
            assert_eq!(world.client.append(b"a", b"x").await, Ok(1), "{twists:?}");
            assert_eq!(world.client.append(b"a", b"y").await, Ok(2), "{twists:?}");
            assert_eq!(world.row("a"), "xy", "{twists:?}");
            assert_eq!(world.group(1).opened, 1, "the same session: {twists:?}");
        }
    });
}

#[test]
fn a_write_above_the_level_is_refused_for_certain_or_was_executed() {
    block_on_test(async {
        let too_new = || Twist::Answer(Response::Malformed("?".into()));
        for (twists, executed) in [
            (vec![too_new()], false),
            (vec![Twist::LoseRequest, too_new()], false),
            (vec![Twist::LoseAnswer, too_new()], true),
        ] {
            let world = start(LONG).await;
            world.open_session(b"other", b"").await;
            world.twist(twists.clone());
            match world.client.append(b"a", b"x").await {
                Ok(1) if executed => {}
                Err(WriteError::Invalid(reason)) if !executed => {
                    assert!(reason.contains("`kvctl upgrade finish`"), "{reason}");
                }
                other => panic!("{twists:?}: {other:?}"),
            }
            let len = world.client.append(b"a", b"y").await;
            assert_eq!(len, Ok(1 + u64::from(executed)), "{twists:?}");
        }
    });
}

#[test]
fn concurrent_appends_share_one_session_and_all_are_executed() {
    block_on_test(async {
        let world = start(LONG).await;
        world.open_session(b"other", b"").await;

        // Some attempts fail, most are slow.
        let busy = (0..50).map(|i| match i % 5 {
            0 => Twist::Answer(Response::Busy),
            1 => Twist::ExecuteBut(Response::Unknown),
            _ => Twist::After(MS * 3),
        });
        world.twist(busy);
        let callers: Vec<_> = (0..200u32)
            .map(|i| {
                let client = world.client.clone();
                tokio::spawn(async move { client.append(b"a", format!("{i},").as_bytes()).await })
            })
            .collect();
        for caller in callers {
            assert!(caller.await.expect("no panic").is_ok());
        }

        // Every append is there once.
        let row = world.row("a");
        let mut found: Vec<u32> = row
            .trim_end_matches(',')
            .split(',')
            .map(|n| n.parse().expect("a number"))
            .collect();
        found.sort_unstable();
        assert_eq!(found, (0..200).collect::<Vec<_>>());

        // Several were in flight at once, but never more than the window.
        let state = world.group(1);
        assert!(state.seen.iter().all(|seq| seq.seq - seq.acked <= 256));
        assert!(
            state.seen.iter().any(|seq| seq.seq - seq.acked > 10),
            "nothing was pipelined"
        );
    });
}

#[test]
fn an_expired_session_makes_what_was_sent_unknown_and_the_next_write_opens_another() {
    block_on_test(async {
        let world = start(LONG).await;
        world.open_session(b"a", b"1").await;

        world.group(1).sessions.clear();
        let result = world.client.append(b"a", b"x").await;
        assert!(matches!(result, Err(WriteError::Unknown(_))), "{result:?}");
        assert_eq!(world.row("a"), "1", "not sent again under another session");

        assert_eq!(world.client.append(b"a", b"y").await, Ok(2));
        assert_eq!(world.group(1).opened, 2);
    });
}

#[test]
fn a_shard_that_moved_is_followed_with_its_session() {
    block_on_test(async {
        let world = start(LONG).await;
        world.open_session(b"a", b"1").await;

        // Group 1 executes a write without answering. Then the shard moves, with its rows and
        // sessions.
        world.twist([Twist::ExecuteBut(Response::Unknown)]);
        {
            let (mut old, mut new) = (world.group(1), world.group(2));
            new.sessions.clone_from(&old.sessions);
            new.rows.clone_from(&old.rows);
            new.opened = old.opened;
            // The controllers still name group 1. Only the refusal says where the shard is.
            old.gone = Some(Response::WrongGroup {
                config: 1,
                owner: Some(2),
            });
        }
        assert_eq!(world.client.append(b"a", b"2").await, Ok(2));
        assert_eq!(
            world.client.get(b"a").await,
            Ok(Some(Bytes::from_static(b"12")))
        );

        // It moves back, and a newer configuration says so.
        {
            let (mut old, mut new) = (world.group(1), world.group(2));
            old.sessions.clone_from(&new.sessions);
            old.rows.clone_from(&new.rows);
            old.gone = None;
            old.twists.clear();
            new.gone = Some(Response::WrongGroup {
                config: 3,
                owner: None,
            });
            let mut config = world.config.lock().expect("no panic holds it");
            config.num = 3;
        }
        assert_eq!(world.client.append(b"a", b"3").await, Ok(3));
        assert_eq!(world.group(1).opened, 1, "the same session throughout");
    });
}

#[test]
fn a_new_leader_is_found() {
    block_on_test(async {
        let world = start(LONG).await;
        world.open_session(b"a", b"1").await;

        world.group(1).leader = 2;
        assert_eq!(world.client.append(b"a", b"2").await, Ok(2));

        world.group(1).leader = 1;
        assert_eq!(
            world.client.get(b"a").await,
            Ok(Some(Bytes::from_static(b"12")))
        );
        assert_eq!(world.client.append(b"a", b"3").await, Ok(3));
    });
}

/// Session ids count from 1 in every cluster, so another cluster would take the write for one of
/// its own sessions.
#[test]
fn a_server_of_another_cluster_is_sent_nothing() {
    block_on_test(async {
        let world = start(MS * 300).await;
        world.group(1).cluster = servers::CLUSTER + 1;
        let put = world.client.put(b"a", b"1").await;
        let Err(WriteError::Unavailable(why)) = &put else {
            panic!("{put:?}");
        };
        assert!(why.contains("found one of cluster"), "{why}");
        assert_eq!(world.group(1).opened, 0, "no session was asked for");
    });
}

#[test]
fn after_the_timeout_the_error_says_whether_the_write_may_have_had_an_effect() {
    block_on_test(async {
        // Every attempt is refused, so the write certainly had no effect.
        let mut tries = 0;
        let world = loop {
            let world = start(MS * 300).await;
            world.open_session(b"a", b"1").await;
            world.group(1).gone = Some(Response::Busy);
            match world.client.append(b"a", b"2").await {
                Err(WriteError::Unavailable(_)) => break world,
                // The timeout passed between an attempt and its refusal.
                Err(WriteError::Unknown(_)) => tries += 1,
                other => panic!("{other:?}"),
            }
            assert!(tries < 5, "the refusals never counted");
        };

        let read = world.client.get(b"a").await;
        assert!(matches!(read, Err(ReadError::Unavailable(_))), "{read:?}");

        // The write is executed and never answered. An empty append uses up the refused write's
        // number first.
        world.group(1).gone = None;
        assert_eq!(world.client.append(b"a", b"").await, Ok(1));
        world.twist([Twist::LoseAnswer]);
        let lost = world.client.append(b"a", b"3").await;
        assert!(matches!(lost, Err(WriteError::Unknown(_))), "{lost:?}");

        // The session continues, and neither write is executed again.
        let mut last = world.client.append(b"a", b"4").await;
        for _ in 0..20 {
            if last.is_ok() {
                break;
            }
            last = world.client.append(b"a", b"").await;
        }
        assert!(last.is_ok(), "{last:?}");
        assert!(
            ["13", "134"].contains(&world.row("a").as_str()),
            "{}",
            world.row("a")
        );
    });
}

#[test]
fn a_dropped_call_does_not_stall_the_next() {
    block_on_test(async {
        let world = start(LONG).await;
        world.open_session(b"a", b"1").await;

        // Two calls are dropped while their writes are in flight.
        world.twist([Twist::After(MS * 50), Twist::LoseRequest]);
        for _ in 0..2 {
            let call = world.client.append(b"a", b"x");
            assert!(tokio::time::timeout(MS * 10, call).await.is_err());
        }

        let len = world
            .client
            .append(b"a", b"2")
            .await
            .expect("the stream continues");
        assert_eq!(len, world.row("a").len() as u64);
        assert!(world.row("a").len() <= 4, "{}", world.row("a"));
        assert!(world.row("a").ends_with('2'));
    });
}

#[test]
fn requests_over_a_limit_are_refused_before_they_are_sent() {
    block_on_test(async {
        let world = start(LONG).await;
        let large = vec![0; kv_client::api::MAX_STRING + 1];
        let refused = world.client.put(b"a", &large).await;
        assert!(
            matches!(refused, Err(WriteError::Invalid(_))),
            "{refused:?}"
        );
        let refused = world
            .client
            .get(&large[..kv_client::api::MAX_KEY + 1])
            .await;
        assert!(matches!(refused, Err(ReadError::Invalid(_))), "{refused:?}");
        let (key, value) = (Bytes::new(), Bytes::from(large.clone()).slice(1..));
        let many = vec![Op::Put { key, value }; 3];
        let refused = world.client.batch(many).await;
        assert!(
            matches!(refused, Err(WriteError::Invalid(_))),
            "{refused:?}"
        );
        assert_eq!(world.group(1).opened, 0);

        world
            .client
            .put(b"a", &large[..kv_client::api::MAX_VALUE])
            .await
            .expect("exactly what one entry takes");
        assert_eq!(world.row("a").len(), kv_client::api::MAX_VALUE);
    });
}

#[test]
fn closing_a_client_closes_its_session() {
    block_on_test(async {
        let world = start(LONG).await;
        world.open_session(b"a", b"1").await;
        world.client.close(LONG).await;
        assert!(world.group(1).sessions.is_empty());
        assert_eq!(
            world.client.append(b"a", b"2").await,
            Ok(2),
            "the next write opens a new session"
        );
    });
}
