//! The round trips that a large write makes under its locks. Other writers of its keys wait for
//! each of them.

use super::*;
use world::observe::sink::hits;

/// The `Stage` steps that some commands take, one after the other in each group.
async fn stage_steps(redis: &mut Connection, lines: &str) -> u64 {
    let steps = || hits("staged: its coordinator hears that a slice is kept");
    let before = steps();
    let reply = ask(redis, lines).await;
    assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
    steps() - before
}

/// Sets the key `far`, and `count` keys in the shard of `near`. Four keys fill a tiny slice.
fn mset_in([near, far]: &[String; 2], count: usize) -> String {
    format!(
        "mset {far} 1{}",
        words(count, |n| format!("{{{near}}}{n} 1"))
    )
}

#[simulated::test]
async fn a_few_slices_go_with_the_commit_and_more_share_their_steps() {
    tiny_slices();
    on(2, |cluster| async move {
        let (keys, mut redis) = (two_keys(&cluster).await, proxy(1).await);
        assert_eq!(stage_steps(&mut redis, &mset_in(&keys, 12)).await, 0);
        let slices = 40;
        let steps = stage_steps(&mut redis, &mset_in(&keys, 4 * slices as usize)).await;
        assert!((2..=slices / 3).contains(&steps), "{steps} steps");
    })
    .await;
}

/// A change of a part of a string must be staged, and the other changes go along.
#[simulated::test]
async fn an_append_to_a_long_string_costs_its_transaction_one_step_in_each_group() {
    tiny_slices();
    Threshold::StringBlock.lower(16);
    Threshold::ShortValues.lower(16);
    on(2, |cluster| async move {
        let (keys, mut redis) = (two_keys(&cluster).await, proxy(1).await);
        let long = &keys[0];
        ask(&mut redis, &format!("set {long} {}", "x".repeat(200))).await;
        let both = format!("multi;append {long} y;{};exec", mset_in(&keys, 10));
        let steps = stage_steps(&mut redis, &both).await;
        assert!((1..=2).contains(&steps), "{steps} steps");
    })
    .await;
}
