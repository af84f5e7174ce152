//! A server whose connections have threads of their own. The simulation has only one.

use crate::connections::{Lone, PATIENCE, is_closed};
use crate::machine::{signal, text_of, until};
use crate::redis::Redis;

/// The nanoseconds for which each `io-` thread of a process has run.
fn io_threads(pid: u32) -> Vec<u64> {
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).expect("it runs");
    let tasks = tasks.flatten().map(|task| task.path());
    let time = |task: std::path::PathBuf| {
        text_of(&task.join("schedstat"))
            .split(' ')
            .next()?
            .parse()
            .ok()
    };
    tasks
        .filter(|task| text_of(&task.join("comm")).starts_with("io-"))
        .filter_map(time)
        .collect()
}

#[test]
fn connections_on_several_threads_share_keys_messages_and_their_end() {
    let _turn = crate::machine::turn();
    let mut lone = Lone::start(&["--io-threads=3"]);
    let (port, pid) = (lone.port, lone.server.pid());
    until("it has its shards", PATIENCE, || {
        (Redis::connect(port).ask("dbsize") == "0").then_some(())
    });
    let [mut subscriber, mut worker, mut other] = [port; 3].map(Redis::connect);
    assert_eq!(subscriber.ask("subscribe news"), "[subscribe news 1]");
    let before = io_threads(pid);
    std::thread::scope(|scope| {
        scope.spawn(|| assert_eq!(worker.ask("blpop jobs 30"), "[jobs last]"));
        let client = |_| {
            let mut redis = Redis::connect(port);
            scope.spawn(move || {
                for _ in 0..100 {
                    let script = r#"eval "return redis.call('incr', KEYS[1])" 1 n"#;
                    let replies = redis.pipeline(&["incr n", "get n", script]);
                    let numbers = replies
                        .iter()
                        .map(|reply| reply.parse::<u64>().expect(reply));
                    assert!(numbers.is_sorted(), "{replies:?}");
                }
            })
        };
        for one in Vec::from_iter((0..12).map(client)) {
            one.join().expect("no client fails");
        }
        assert_eq!(
            other.pipeline(&["get n", "rpush jobs last", "publish news done"])[..2],
            ["2400", "1"]
        );
    });
    assert_eq!(subscriber.reply(), "[message news done]");
    let spent = Vec::from_iter(
        io_threads(pid)
            .into_iter()
            .zip(before)
            .map(|(now, before)| now - before),
    );
    let all: u64 = spent.iter().sum();
    assert!(
        spent.len() == 3 && spent.iter().all(|own| 10 * own > all),
        "{spent:?}"
    );

    signal("TERM", &[pid]);
    [subscriber, worker, other].iter_mut().for_each(is_closed);
    assert!(
        lone.server
            .ended_within(PATIENCE)
            .is_some_and(|status| status.success())
    );
}
