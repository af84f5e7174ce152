//! A client's wait is judged by the faults of that time.

use kv_wire::txn::{Fact, TxnId};
use sim_tests::sim::Key;
use sim_tests::sim::conditions::progress::{self, Ahead};
use sim_tests::sim::conditions::{
    self, Groups, Trouble, Wait, clocks, has_overflowed, was_calm, were_calm,
};
use sim_tests::sim::trace::now_us;
use std::time::Duration;
use tokio::time::sleep;
use world::observe::Ownership;
use world::{Event, Site};

const SECOND: Duration = Duration::from_secs(1);

fn begin() {
    conditions::install(vec![(0..3).map(Key).collect()], 30 * SECOND);
}

async fn is_overdue_after(wait: Wait, seconds: u32) -> bool {
    sleep(seconds * SECOND).await;
    std::panic::catch_unwind(|| wait.check(|| "nothing has come".into())).is_err()
}

#[simulated::test]
async fn i41_a_calm_cluster_answers_at_once() {
    begin();
    drop(Trouble::new(&[Key(0)], 4 * SECOND));
    let wait = Wait::new(None);
    assert!(!is_overdue_after(wait, 5).await);
    assert!(!was_calm(wait.since, now_us()) && was_calm(now_us() - 500_000, now_us()));
    assert!(is_overdue_after(wait, 2).await);
}

#[simulated::test]
async fn i41_a_fault_of_a_minority_excuses_only_its_own_clients() {
    begin();
    let _trouble = Trouble::new(&[Key(0)], SECOND);
    let [any, own] = [None, Some(Key(0))].map(Wait::new);
    assert!(!is_overdue_after(any, 29).await);
    assert!(is_overdue_after(any, 2).await);
    assert!(!is_overdue_after(own, 100).await && own.is_hopeless());
}

#[simulated::test]
async fn i41_the_time_without_a_majority_does_not_count() {
    begin();
    let [_one, other] = [0, 1].map(|machine| Trouble::new(&[Key(machine)], SECOND));
    let wait = Wait::new(None);
    assert!(!is_overdue_after(wait, 100).await);
    drop(other);
    assert!(!is_overdue_after(wait, 29).await);
    assert!(is_overdue_after(wait, 2).await);
}

/// Three groups of one machine each. Group n + 1 serves shard n.
fn begin_with_shards() {
    sim_tests::sim::trace::start();
    conditions::install(Vec::from_iter((0..3).map(|n| vec![Key(n)])), 30 * SECOND);
    for shard in 0..2 {
        let served = Ownership {
            shard,
            accepts: true,
            ..Ownership::default()
        };
        let (group, node) = (shard + 1, 1);
        world::observe(Site { group, node }, Event::Ownership(served));
    }
}

#[simulated::test]
async fn i41_a_fault_ends_the_calm_of_its_own_group_until_it_spreads() {
    begin_with_shards();
    let _trouble = Trouble::new(&[Key(2)], SECOND);
    let wait = |shard, server| Wait {
        groups: Groups::of_shards(&[shard], 0).through(Key(server)),
        ..Wait::new(None)
    };
    let [apart, for_its_shard, through_it] = [wait(0, 1), wait(1, 1), wait(0, 2)];
    assert!(is_overdue_after(apart, 3).await);
    assert!(!is_overdue_after(for_its_shard, 0).await && !is_overdue_after(through_it, 0).await);
    conditions::spread();
    assert!(!is_overdue_after(apart, 5).await);
    assert!(is_overdue_after(apart, 2).await);
}

#[simulated::test]
async fn a_machine_that_is_down_ends_only_the_calm_around_that_time() {
    begin_with_shards();
    sleep(10 * SECOND).await;
    conditions::ailing([Key(1)].into_iter());
    sleep(10 * SECOND).await;
    assert!(was_calm(0, 9_000_000) && was_calm(15_000_000, now_us()));
    assert!(!was_calm(0, now_us()) && were_calm(Groups::of_shards(&[1], 0), 0, now_us()));
}

#[simulated::test]
async fn an_overflow_excuses_only_its_own_group_and_time() {
    begin_with_shards();
    conditions::overflows(Key(1));
    sleep(5 * SECOND).await;
    let [own, other] = [0, 1].map(|shard| Groups::of_shards(&[shard], 0));
    assert!(has_overflowed(own, 0) && !has_overflowed(other, 0));
    assert!(!has_overflowed(own, now_us()));
}

/// A transaction holds a key for two seconds, and takes a step every 200 ms.
async fn hold(version: u64, key: &'static str, is_large: bool) {
    let id = TxnId {
        primary: 0,
        version,
        secret: 0,
    };
    let locked = Fact::Locked(id, vec![key.into()]);
    progress::take(std::slice::from_ref(&locked));
    for _ in 0..10 {
        sleep(SECOND / 5).await;
        progress::take(&[if is_large {
            Fact::Staged(id)
        } else {
            locked.clone()
        }]);
    }
}

#[simulated::test]
async fn i41_only_the_progress_of_those_ahead_does_not_count() {
    begin();
    let behind = |prefix, small| Wait {
        ahead: Ahead::new(Some(prefix), small),
        ..Wait::new(None)
    };
    let [first, second, third, stranger] = [
        behind("a:", 0),
        behind("a:", 1),
        behind("a:", 2),
        behind("b:", 2),
    ];
    hold(1, "a:1", true).await;
    hold(2, "a:2", true).await;
    assert!(!is_overdue_after(first, 0).await && is_overdue_after(stranger, 0).await);
    assert!(first.may_time_out(4 * SECOND) && !stranger.may_time_out(4 * SECOND));
    hold(3, "a:1", false).await;
    hold(4, "a:1", false).await;
    assert!(is_overdue_after(first, 1).await && is_overdue_after(second, 0).await);
    assert!(!is_overdue_after(third, 0).await);
    assert!(is_overdue_after(third, 2).await);
}

#[simulated::test]
async fn i41_a_batch_puts_the_large_holders_of_its_other_keys_ahead() {
    begin();
    let [member, stranger] = ["c:", "d:"].map(|prefix| Wait {
        ahead: Ahead::new(Some(prefix), 0),
        ..Wait::new(None)
    });
    progress::queued(&["a:1".into(), "b:1".into()]);
    progress::queued(&["b:2".into(), "c:1".into()]);
    hold(1, "a:1", true).await;
    assert!(!is_overdue_after(member, 1).await && is_overdue_after(stranger, 0).await);
    assert!(is_overdue_after(member, 2).await);
}

#[simulated::test]
async fn a_clock_brings_a_deadline_forward_by_what_it_has_gained_meanwhile() {
    begin();
    sleep(SECOND).await;
    let now = now_us();
    clocks::jumps(SECOND / 5);
    assert_eq!(clocks::earliest(0, now - 1), now - 1);
    assert_eq!(clocks::earliest(0, now + 100_000), now);
    assert_eq!(clocks::earliest(0, now + 900_000), now + 700_000);
    assert_eq!(clocks::earliest(now + 1, now + 900_000), now + 900_000);
    clocks::drifts(-300_000, 10 * SECOND);
    clocks::drifts(250_000, 10 * SECOND);
    let early = clocks::earliest(now + 1_000_000, now + 2_000_000);
    assert!(early.abs_diff(now + 1_800_000) < 10, "{early} from {now}");
}

/// Lets a task repeat a step 30 000 times. If it `takes_time`, it waits after each hundred.
async fn repeat_a_step(takes_time: bool) {
    sim_tests::sim::busy_loops::install();
    let steps = world::sync::spawn(async move {
        for step in 0..30_000 {
            match takes_time && step % 100 == 0 {
                true => sleep(Duration::from_millis(1)).await,
                false => tokio::task::yield_now().await,
            }
        }
    });
    steps.await.expect("it has not panicked");
}

#[simulated::test]
#[should_panic(expected = "I66")]
async fn i66_a_task_that_never_waits_is_a_busy_loop() {
    repeat_a_step(false).await;
}

#[simulated::test]
async fn i66_a_task_that_waits_now_and_then_is_none() {
    repeat_a_step(true).await;
}
