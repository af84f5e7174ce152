//! Planned stops: the leader hands over (thesis §3.10), so clients hardly notice.

use super::common::*;
use raft::ProposeError;
use sim_tests::sim::{RaftCluster, RaftOptions};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::clock::now;
use world::sync::lock;

/// Writes one command after the other, at whoever leads, until `end` is set. Returns the longest
/// time between two acknowledgements. Every command must have a known outcome.
async fn write_until(c: RaftCluster, writer: usize, end: Arc<AtomicBool>) -> Duration {
    let (mut longest, mut last) = (Duration::ZERO, now());
    let mut node = 1;
    for number in 0.. {
        let command = command(&format!("writer-{writer}"), number);
        loop {
            match c.propose(node, command.clone(), LONG).await {
                Ok(_) => break,
                Err(ProposeError::NotLeader { leader }) => {
                    node = leader.unwrap_or(node % 3 + 1);
                    millis(2).await;
                }
                Err(ProposeError::Stopped) => node = node % 3 + 1,
                Err(other) => panic!("{writer}-{number} at node {node}: {other}"),
            }
        }
        longest = longest.max(last.elapsed());
        last = now();
        if end.load(Relaxed) {
            break;
        }
    }
    longest
}

/// Every member is stopped and started again, the leader first, while clients write. No command has
/// an unknown outcome, and no client waits as long as for an election timeout.
#[simulated::test]
async fn a_rolling_restart_is_not_felt() {
    scenario(RaftOptions::default(), |c| async move {
        c.wait_leader(&c.ids()).await;
        let end = Arc::new(AtomicBool::new(false));
        let waits = Arc::new(Mutex::new(Vec::new()));
        let writers: Vec<_> = (0..4)
            .map(|writer| {
                let (c, end, waits) = (c.clone(), end.clone(), waits.clone());
                world::sync::spawn(async move {
                    let longest = write_until(c, writer, end).await;
                    lock(&waits).push(longest);
                })
            })
            .collect();
        for round in 0..6 {
            millis(1500).await;
            let leader = c.wait_leader(&c.ids()).await;
            let disk = c.nodes.disk(c.key(leader));
            let healthy = disk.options();
            if round % 2 == 1 {
                // It is deposed before it has synced and applied what the others have committed.
                let mut slow = healthy.clone();
                slow.latency = (Duration::from_millis(40), Duration::from_millis(60));
                disk.set_options(slow);
                millis(200).await;
            }
            c.nodes.stop(c.key(leader)).await;
            disk.set_options(healthy);
            c.start(leader);
        }
        end.store(true, Relaxed);
        for writer in writers {
            writer.await.expect("no outcome is unknown");
        }
        let waits = lock(&waits).clone();
        assert!(
            waits.iter().all(|wait| *wait < Duration::from_millis(300)),
            "clients waited for {waits:?}"
        );
        heal_and_settle(&c).await;
    })
    .await;
}

/// The leader is suspended in the middle of its handover, and cut off.
#[simulated::test]
async fn a_stop_ends_although_its_handover_does_not() {
    scenario(RaftOptions::default(), |c| async move {
        c.agree(b"before", LONG).await;
        let leader = c.wait_leader(&c.ids()).await;
        let (nodes, key) = (c.nodes.clone(), c.key(leader));
        c.isolate(&[leader]);
        let stop = world::sync::spawn(async move { nodes.stop(key).await });
        millis(5).await;
        c.nodes.pause(key);
        millis(5000).await;
        c.nodes.resume(key);
        let stopped = tokio::time::timeout(Duration::from_secs(1), stop).await;
        stopped.expect("its time is over").expect("it stops");
        let marks = sim_tests::sim::trace::marks();
        assert!(marks.contains_key("transfer: not complete when the server stops"));
        c.rejoin(&[leader]);
        c.start(leader);
        heal_and_settle(&c).await;
    })
    .await;
}

/// The leader's disk hangs. Its followers have everything, so it hands over two election timeouts
/// after the first write that gets stuck, long before it would step down.
#[simulated::test]
async fn a_leader_whose_disk_hangs_hands_over() {
    scenario(RaftOptions::default(), |c| async move {
        let leader = c.wait_leader(&c.ids()).await;
        let disk = c.nodes.disk(c.key(leader));
        let healthy = disk.options();
        let mut hangs = healthy.clone();
        hangs.latency = (Duration::from_secs(3600), Duration::from_secs(3600));
        disk.set_options(hangs);
        let since = now();
        let stuck = fire(&c, leader, command("stuck", 0), LONG);
        c.wait_leader(&c.others(&[leader])).await;
        let waited = since.elapsed();
        assert!(
            waited < Duration::from_secs(2),
            "there is a new leader after {waited:?}"
        );
        disk.set_options(healthy);
        c.kill(leader);
        c.start(leader);
        let _ = stuck.await;
        heal_and_settle(&c).await;
    })
    .await;
}

/// One flush of the leader never ends, while its log is written as usual. Soon it can apply nothing
/// more. Another member takes over, and the lead does not come back.
#[simulated::test]
async fn a_leader_whose_state_file_hangs_hands_over() {
    // The first entries take a sector each, and must stay below this limit.
    let options = RaftOptions::default().and(|options| options.max_unflushed_bytes = 4 << 10);
    scenario(options, |c| async move {
        c.agree(b"to be flushed", LONG).await;
        let leader = c.wait_leader(&c.ids()).await;

        // An idle member flushes after ten seconds, when its log has nothing to write.
        let disk = c.nodes.disk(c.key(leader));
        let healthy = disk.options();
        let mut hangs = healthy.clone();
        hangs.latency = (Duration::from_secs(3600), Duration::from_secs(3600));
        millis(9_000).await;
        disk.set_options(hangs);
        millis(2_000).await;
        disk.set_options(healthy);
        let last = c.propose(leader, vec![7; 8 << 10], LONG).await;
        last.expect("the log works");

        let since = now();
        let stuck = c.propose(leader, command("stuck", 0), LONG).await;
        assert!(
            matches!(stuck, Err(ProposeError::NotLeader { .. })),
            "{stuck:?}"
        );
        let others = c.others(&[leader]);
        c.agree_among(&others, b"written afterwards", LONG).await;
        let waited = since.elapsed();
        assert!((9..12).contains(&waited.as_secs()), "{waited:?}");

        let next = c.wait_leader(&others).await;
        assert_eq!(c.transfer(next, leader).await, None);
        c.kill(leader);
        heal_and_settle(&c).await;
    })
    .await;
}

/// The leader's disk gets short of space. It hands over before it has to refuse anything, and does
/// not lead again while others can.
#[simulated::test]
async fn a_leader_whose_disk_is_short_hands_over() {
    scenario(RaftOptions::default(), |c| async move {
        let leader = c.wait_leader(&c.ids()).await;
        let disk = c.nodes.disk(c.key(leader));
        let mut options = disk.options();
        options.capacity = disk.used() + (32 << 20);
        disk.set_options(options.clone());
        let since = now();
        let others = c.others(&[leader]);
        while !others.contains(&c.wait_leader(&c.ids()).await) {
            c.agree(b"written meanwhile", LONG).await;
            assert!(
                since.elapsed() < Duration::from_secs(2),
                "{leader} still leads"
            );
        }
        c.agree(b"written afterwards", LONG).await;
        options.capacity = u64::MAX;
        disk.set_options(options);
        heal_and_settle(&c).await;
    })
    .await;
}
