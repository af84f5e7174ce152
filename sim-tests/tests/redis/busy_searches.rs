//! Searches whose results writers change all the time.

use super::counts::on;
use super::search::{CREATE, fill, try_to};
use super::*;
use futures_util::future::{join, join_all};
use world::clock::now;
use world::random::random_u64;

/// Each write makes its document the newest, and a pipeline has documents of both groups.
#[simulated::test]
async fn the_newest_are_found_beside_pipelines_of_writes_across_a_slow_network() {
    on(2, |cluster| async move {
        let (mut redis, is_over) = (proxy(1).await, AtomicBool::new(false));
        ask(&mut redis, CREATE).await;
        fill(&mut redis, 200).await;
        let one_way = Duration::from_millis(15);
        cluster.nodes.network(0.0, one_way..one_way + one_way / 8);
        let writer = async |group| {
            let (mut own, mut pipelines) = (proxy(group).await, 0);
            while !is_over.load(Relaxed) {
                let write = |n| format!("hset d:{} n {};", random_u64() % 200, 200 + n);
                let numbers = 10 * pipelines..10 * (pipelines + 1);
                pipe(&mut own, &String::from_iter(numbers.map(write))).await;
                pipelines += 1;
            }
            pipelines
        };
        let finder = async {
            for _ in 0..12 {
                let began = now();
                let found = try_to(&mut redis, "ft.search i * sortby n desc").await;
                assert!(matches!(found, Reply::Array(_)), "{found:?}");
                assert!(
                    began.elapsed() < Duration::from_secs(2),
                    "{:?}",
                    began.elapsed()
                );
            }
            is_over.store(true, Relaxed);
        };
        let (pipelines, ()) = join(join_all([1, 2, 2, 1].map(writer)), finder).await;
        assert!(pipelines.iter().all(|own| *own >= 3), "{pipelines:?}");
    })
    .await;
}
