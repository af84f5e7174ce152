//! Futures that are polled on threads of the blocking pool.

use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use world::sync::{apart, apart_while};
use world::testing::block_on_test;

#[test]
fn a_crowd_of_long_futures_within_each_other_comes_to_its_end() {
    block_on_test(async {
        let runtime_thread = std::thread::current().id();
        let one = move |number: usize| async move {
            let inner = async move {
                sleep(Duration::from_millis(1)).await;
                assert_ne!(std::thread::current().id(), runtime_thread);
                number
            };
            let outer = Box::pin(apart(Box::pin(inner), || true));
            apart_while(outer, &AtomicBool::new(true)).await
        };
        let all = Vec::from_iter((0..200).map(|number| tokio::spawn(one(number))));
        for (number, one) in all.into_iter().enumerate() {
            let done = timeout(Duration::from_secs(60), one).await;
            assert_eq!(done.expect("a deadlock").expect("it panicked"), number);
        }
    });
}
