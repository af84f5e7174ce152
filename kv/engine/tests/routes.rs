//! The requests that work makes on its way from route to route.

use crate::fake::{KEYS, World};
use bytes::Bytes;
use kv_engine::{Burst, BurstResult, Failure, JoinResult, Port, Read, ReplyBudget, Write, Writes};
use kv_redis::Reply;
use kv_wire::api::{Op, Outcome, Response};
use kv_wire::execute::HEAVY;
use kv_wire::lock_queue::{HOLD, QueueStatus};
use kv_wire::question::QuestionReply;
use kv_wire::step::{AtomicWrite, Obstacle, Step, StepReply};
use kv_wire::txn::{ABSENT, Claim, KeyState, ShardRead};
use std::future::poll_fn;
use world::clock::{Duration, sleep};
use world::testing::block_on_test;

const DONE: Outcome = Outcome::Written { len: 1 };

fn put(key: &'static str) -> Vec<Op> {
    let (key, value) = (key.into(), "v".into());
    vec![Op::Put { key, value }]
}

fn step_reply(reply: StepReply) -> Option<Response> {
    Some(Response::StepReply(reply))
}

/// So many writes of the only share are done.
fn shared(done: usize, obstacle: Option<Obstacle>) -> (&'static str, Option<Response>) {
    let ran = (vec![Ok(vec![DONE]); done], obstacle);
    ("shared", step_reply(StepReply::Shared(vec![ran])))
}

fn too_new(request: &'static str) -> (&'static str, Option<Response>) {
    (request, Some(Response::Malformed("?".into())))
}

fn filler() -> (&'static str, Option<Response>) {
    ("filler", Some(Response::Written(Vec::new())))
}

/// The reply to a shard read of a key that is absent, and may have had this version.
fn shard_read(version: u64) -> (&'static str, Option<Response>) {
    let key_states = vec![KeyState {
        version: ABSENT | version,
        ..KeyState::default()
    }];
    let shard_read = ShardRead {
        key_states,
        ..ShardRead::default()
    };
    ("look", step_reply(StepReply::KeysRead(shard_read)))
}

async fn read(
    world: &World,
    read: kv_redis::Read,
    script: Vec<(&'static str, Option<Response>)>,
) -> Result<Reply, Failure> {
    let (read_only, budget) = (false, &ReplyBudget::new(1000, None));
    world
        .execute(
            Read {
                read,
                read_only,
                budget,
            },
            script,
        )
        .await
}

fn exists_both() -> kv_redis::Read {
    kv_redis::Read::Exists(KEYS.map(Bytes::from).into())
}

#[test]
fn the_rest_of_a_run_that_conflicts_with_a_lock_shares_one_batch() {
    block_on_test(async {
        let (world, writes) = (World::start().await, vec![AtomicWrite(put(KEYS[0])); 3]);
        let ran = QuestionReply::Computed(vec![vec![DONE]; 2], Some(Box::default()));
        let script = [
            shared(1, Some(Obstacle::Locked(0))),
            ("questions", step_reply(StepReply::Answered(vec![ran]))),
            shared(1, None),
        ];
        let done = world.execute(Writes(writes), script).await;
        assert_eq!(done, vec![Ok(vec![DONE]); 3]);
    });
}

/// The results of a burst of writes to the first key.
async fn burst_of(world: &World, writes: usize) -> Vec<BurstResult> {
    let (context, mut burst) = (world.engine.context(&world.caller), Burst::default());
    context.shards().await.expect("a configuration");
    for _ in 0..writes {
        assert_eq!(
            context.join_write(&mut burst, put(KEYS[0])),
            JoinResult::Yes
        );
    }
    assert_eq!(context.join_write(&mut burst, put(KEYS[1])), JoinResult::No);
    let read = kv_redis::Read::Get(KEYS[0].into());
    assert_eq!(context.join_read(&mut burst, read, false), JoinResult::Next);
    let mut sent = context.send(burst).expect("it has writes");
    poll_fn(|cx| context.poll_burst(&mut sent, cx))
        .await
        .collect()
}

#[test]
fn a_write_that_its_burst_has_left_at_a_lock_does_not_try_the_shared_entry_again() {
    block_on_test(async {
        let mut world = World::start().await;
        let script = [shared(1, Some(Obstacle::Locked(0)))];
        let results = world.run(burst_of(&world, 3), script).await;
        let [BurstResult::Written(_), BurstResult::Retry(reason)] = results[..] else {
            panic!("one is written, and the next is stopped");
        };
        world.caller.retry_reason = Some(reason);
        let ran = QuestionReply::Computed(vec![vec![DONE]], None);
        let script = [("questions", step_reply(StepReply::Answered(vec![ran])))];
        assert_eq!(
            world.execute(Write(put(KEYS[0])), script).await,
            Ok(vec![DONE])
        );
    });
}

#[test]
fn an_unknown_outcome_reaches_all_writes_of_a_burst_and_keeps_the_next_out() {
    block_on_test(async {
        let world = World::start().await;
        let came = world
            .run(burst_of(&world, 2), vec![("shared", None); 3])
            .await;
        let is_unknown =
            |came: &BurstResult| matches!(came, BurstResult::Failed(Failure::Unknown(..)));
        assert!(came.len() == 2 && came.iter().all(is_unknown));
        let context = world.engine.context(&world.caller);
        assert_eq!(
            context.join_write(&mut Burst::default(), put(KEYS[1])),
            JoinResult::No
        );
    });
}

#[test]
fn the_first_write_after_an_outage_has_time_for_a_second_attempt() {
    block_on_test(async {
        let world = World::start().await;
        let lost = world.execute(Write(put(KEYS[0])), vec![("open", None); 3]);
        assert!(matches!(lost.await, Err(Failure::Unavailable(_))));
        sleep(Duration::from_secs(5)).await;
        let script = [("open", None), shared(1, None)];
        let done = world.execute(Write(put(KEYS[0])), script).await;
        assert_eq!(done, Ok(vec![DONE]));
    });
}

#[test]
fn a_write_of_the_rust_client_that_has_met_a_lock_takes_none_itself() {
    block_on_test(async {
        let mut world = World::start().await;
        world.caller.port = Port::Library;
        let ran = |done, obstacle| {
            (
                "run",
                step_reply(StepReply::Ran(vec![Ok(vec![DONE]); done], obstacle)),
            )
        };
        let turn = QueueStatus {
            is_turn: true,
            ..QueueStatus::default()
        };
        let turn = ("queue", step_reply(StepReply::QueueStatus(turn.into())));
        let write = async {
            let done = world
                .engine
                .execute(Write(put(KEYS[0])), &world.caller)
                .await;
            // The write leaves the lock queue meanwhile.
            world::clock::sleep(HOLD).await;
            done
        };
        let script = [
            ran(0, Some(Obstacle::Locked(0))),
            turn.clone(),
            ran(1, None),
            turn,
        ];
        assert_eq!(world.run(write, script).await, Ok(vec![DONE]));
    });
}

#[test]
fn a_write_above_the_level_of_its_group_is_refused() {
    block_on_test(async {
        let script = [too_new("shared"), filler(), too_new("run"), filler()];
        let world = World::start().await;
        let refused = world.execute(Write(put(KEYS[0])), script).await;
        assert!(matches!(refused, Err(Failure::TooNew(_))), "{refused:?}");
    });
}

#[test]
fn no_write_overtakes_one_whose_outcome_is_unknown() {
    block_on_test(async {
        let world = World::start().await;
        let lost = world
            .execute(Write(put(KEYS[0])), vec![("shared", None); 3])
            .await;
        assert!(matches!(lost, Err(Failure::Unknown(..))), "{lost:?}");
        // The next one is for the other group. The first is settled before it.
        let gap = Response::Refused(raft_api::Refusal::Gap(0));
        let script = [("filler", Some(gap)), filler(), filler(), shared(1, None)];
        assert_eq!(
            world.execute(Write(put(KEYS[1])), script).await,
            Ok(vec![DONE])
        );
    });
}

#[test]
fn a_lock_that_was_given_up_is_not_asked_for_again() {
    block_on_test(async {
        let (world, mut claim) = (World::start().await, Claim::default());
        claim.keys.insert(KEYS[0].into(), false);
        let cluster = world.engine.cluster();
        cluster.config().await.expect("a configuration");
        let begin = cluster.step(0, Step::Begin(1, claim).into());
        assert!(world.run(begin, vec![("begin", None); 3]).await.is_err());
        // The session settles the number by itself, and the next write meets no gap.
        world.run(sleep(Duration::from_secs(5)), [filler()]).await;
        let script = [shared(1, None)];
        assert_eq!(
            world.execute(Write(put(KEYS[0])), script).await,
            Ok(vec![DONE])
        );
    });
}

#[test]
fn a_read_across_groups_counts_when_two_passes_agree() {
    block_on_test(async {
        let shard_reads = [1, 2, 1, 2].map(shard_read).into();
        let reply = read(&World::start().await, exists_both(), shard_reads).await;
        assert_eq!(reply, Ok(Reply::Integer(0)));
    });
}

#[test]
fn a_coordinator_takes_over_a_read_that_is_too_heavy_for_a_member() {
    block_on_test(async {
        let script = vec![
            ("read", Some(Response::Invalid(HEAVY.into()))),
            shard_read(1),
        ];
        let get = kv_redis::Read::Get(KEYS[0].into());
        assert_eq!(
            read(&World::start().await, get, script).await,
            Ok(Reply::Null)
        );
    });
}

#[test]
fn the_cluster_port_sends_nothing_for_keys_of_two_slots() {
    block_on_test(async {
        let mut world = World::start().await;
        world.caller.port = Port::Cluster;
        let write = Write(KEYS.map(put).concat());
        assert_eq!(world.execute(write, []).await, Err(Failure::CrossSlot));
        assert_eq!(
            read(&world, exists_both(), Vec::new()).await,
            Err(Failure::CrossSlot)
        );
    });
}
