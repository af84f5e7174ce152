//! A client's wait is judged by the faults of that time.

use sim_tests::sim::Key;
use sim_tests::sim::conditions::{self, Trouble, Wait, was_calm};
use sim_tests::sim::trace::now_us;
use std::time::Duration;
use tokio::time::sleep;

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
