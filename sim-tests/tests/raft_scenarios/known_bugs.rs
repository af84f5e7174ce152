//! Bugs of earlier implementations, each with the schedule that triggers it.

use super::common::*;
use raft::replica::ProposeError;
use sim_tests::sim::nodes::eventually;
use sim_tests::sim::{RaftCluster, RaftOptions, trace, wire};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Disks that take 20 to 150 ms for each job.
fn slow_disks(replicas: u64) -> RaftOptions {
    let mut options = RaftOptions::of(replicas);
    options.disk.latency = (Duration::from_millis(20), Duration::from_millis(150));
    options
}

/// Votes were requested and given before term and vote were on disk, so a member could vote twice
/// in a term after a crash. Here every member loses its power while a vote is on its way to its
/// disk.
#[simulated::test]
async fn a_vote_is_synced_before_it_is_given() {
    scenario(slow_disks(3), |c| async move {
        let voting = Arc::new(Mutex::new(Vec::new()));
        let seen = voting.clone();
        let mut known = std::collections::BTreeMap::new();
        trace::check(move |site, event| {
            if let world::Event::Write { term, vote, .. } = *event {
                let before = known.insert(site.node, (term, vote));
                if before != Some((term, vote)) && vote != 0 {
                    seen.lock().expect("one thread").push(site.node);
                }
            }
        });

        // Each of ten elections is disturbed for three seconds.
        let crashes = AtomicU64::new(0);
        for _ in 0..10 {
            let leader = c.wait_leader(&c.ids()).await;
            c.kill(leader);
            c.start(leader);
            voting.lock().expect("one thread").clear();
            let since = world::clock::now();
            while since.elapsed() < Duration::from_secs(3) {
                millis(1).await;
                let nodes = std::mem::take(&mut *voting.lock().expect("one thread"));
                for node in nodes {
                    millis(wire::below(40)).await;
                    c.kill(node);
                    c.start(node);
                    crashes.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
        assert!(crashes.load(Ordering::Relaxed) >= 10, "votes were caught");
        heal_and_settle(&c).await;
    })
    .await;
}

/// Agrees on `count` commands of `size` bytes.
async fn bulk(c: &RaftCluster, nodes: &[u64], name: &str, count: usize, size: usize) {
    let leader = c.wait_leader(nodes).await;
    let fired: Vec<_> = (0..count)
        .map(|i| {
            let mut command = command(name, i);
            command.resize(size, b'.');
            fire(c, leader, command, LONG)
        })
        .collect();
    for task in fired {
        assert!(task.await.expect("not cancelled").1);
    }
}

/// Counts the snapshots that are installed from now on.
fn installs() -> Arc<AtomicU64> {
    let count = Arc::new(AtomicU64::new(0));
    let counter = count.clone();
    trace::check(move |_, event| {
        if matches!(event, world::Event::Install { .. }) {
            counter.fetch_add(1, Ordering::Relaxed);
        }
    });
    count
}

/// The index in a conflict hint was counted from the first entry that compaction left, instead of
/// from the start of the log. Here logs conflict after both are compacted, and are repaired without
/// a snapshot.
#[simulated::test]
async fn conflict_behind_a_compacted_log() {
    let mut options = RaftOptions::small_log(3);
    let small = options.adjust.clone();
    options.adjust = Arc::new(move |o| {
        small(o);
        o.keep_log_bytes = 16 << 10;
    });
    scenario(options, |c| async move {
        let installs = installs();
        bulk(&c, &c.ids(), "before", 300, 100).await;
        c.settle(&c.ids(), 0).await;
        bulk(&c, &c.ids(), "more", 10, 100).await;
        c.settle(&c.ids(), 0).await;
        millis(300).await;
        for node in c.ids() {
            let base = c.status(node).expect("up").base;
            assert!(base > 50, "node {node} compacted only through {base}");
        }

        // A leader that is cut off gets a tail that the others replace.
        let first = c.wait_leader(&c.ids()).await;
        c.isolate(&[first]);
        futile(&c, first, "tail", 20).await;
        let rest = c.others(&[first]);
        bulk(&c, &rest, "instead", 10, 50).await;

        // A new leader begins at the end of its own log: only the hint leads it back.
        let second = c.wait_leader(&rest).await;
        c.kill(second);
        c.start(second);
        c.wait_leader(&rest).await;
        heal_and_settle(&c).await;
        for i in 0..20 {
            assert_eq!(c.times(&command("tail", i)), 0);
        }
        assert_eq!(installs.load(Ordering::Relaxed), 0, "the log was enough");
    })
    .await;
}

/// InstallSnapshot kept the log behind the snapshot although the term at the snapshot's index
/// differed. Here the tail of a deposed leader reaches beyond the snapshot that it gets.
#[simulated::test]
async fn a_snapshot_does_not_keep_a_tail_of_another_term() {
    scenario(RaftOptions::small_log(3), |c| async move {
        let installs = installs();
        bulk(&c, &c.ids(), "before", 20, 50).await;
        c.settle(&c.ids(), 0).await;
        let first = c.wait_leader(&c.ids()).await;
        c.isolate(&[first]);
        futile(&c, first, "tail", 300).await;
        let last = c.status(first).expect("up").last;

        // The others commit fewer entries than that, and compact them.
        let rest = c.others(&[first]);
        for burst in 0..8 {
            bulk(&c, &rest, &format!("instead{burst}"), 10, 200).await;
            millis(100).await; // a flush for each burst
        }
        millis(1500).await;
        for node in &rest {
            let status = c.status(*node).expect("up");
            assert!(status.base > 30 && status.last < last, "{status:?}");
        }

        // The snapshot replaces the whole tail.
        heal_and_settle(&c).await;
        assert!(installs.load(Ordering::Relaxed) >= 1, "by snapshot");
        let ends: Vec<_> = c
            .ids()
            .iter()
            .map(|n| c.status(*n).expect("up").last)
            .collect();
        assert!(ends.iter().all(|end| *end < last), "{ends:?}, was {last}");
        assert!(trace::marks().contains_key("install: the log behind it is dropped"));
        for i in 0..300 {
            assert_eq!(c.times(&command("tail", i)), 0);
        }
    })
    .await;
}

/// A request waited forever when its entry was overwritten.
#[simulated::test]
async fn an_overwritten_request_is_answered() {
    scenario(RaftOptions::of(3), |c| async move {
        c.agree(b"before", LONG).await;
        let first = c.wait_leader(&c.ids()).await;
        c.isolate(&[first]);
        let waiting: Vec<_> = (0..10)
            .map(|i| {
                let c = c.clone();
                world::sync::spawn(async move {
                    let hour = Duration::from_secs(3600);
                    c.propose(first, command("lost", i), hour).await
                })
            })
            .collect();

        // Other entries are committed at the same indices.
        let rest = c.others(&[first]);
        for i in 0..20 {
            c.agree_among(&rest, &command("instead", i), LONG).await;
        }

        // The deposed leader answers when it hears of them.
        c.rejoin(&[first]);
        for task in waiting {
            let ended = tokio::time::timeout(Duration::from_secs(15), task).await;
            let result = ended.expect("answered").expect("not cancelled");
            assert!(
                matches!(result, Err(ProposeError::Unknown(_))),
                "{result:?}"
            );
        }
        heal_and_settle(&c).await;
    })
    .await;
}

/// The same when the leader does not notice that it was replaced, because it is suspended
/// meanwhile.
#[simulated::test]
async fn a_request_of_a_leader_that_slept_is_answered() {
    scenario(RaftOptions::of(3), |c| async move {
        c.agree(b"before", LONG).await;
        let first = c.wait_leader(&c.ids()).await;
        let rest = c.others(&[first]);

        // Its appends are cut, so the entry stays uncommitted. Then the leader is suspended.
        c.isolate(&[first]);
        let waiting = {
            let c = c.clone();
            world::sync::spawn(async move {
                let hour = Duration::from_secs(3600);
                c.propose(first, *b"lost", hour).await
            })
        };
        millis(60).await;
        c.nodes.pause(c.key(first));
        for i in 0..10 {
            c.agree_among(&rest, &command("instead", i), LONG).await;
        }

        c.rejoin(&[first]);
        c.nodes.resume(c.key(first));
        let ended = tokio::time::timeout(Duration::from_secs(15), waiting).await;
        let result = ended.expect("answered").expect("not cancelled");
        assert!(
            matches!(result, Err(ProposeError::Unknown(_))),
            "{result:?}"
        );
        eventually("it follows", LONG, || async {
            c.status(first)
                .expect("up")
                .leader
                .is_some_and(|l| l != first)
        })
        .await;
        heal_and_settle(&c).await;
        assert_eq!(c.times(b"lost"), 0);
    })
    .await;
}

/// A read right after an election sees everything committed before. A leader reads only after an
/// entry of its own term is committed (thesis §6.4).
#[simulated::test]
async fn a_read_right_after_an_election() {
    scenario(slow_disks(3), |c| async move {
        let mut expected = 0;
        for round in 0..15 {
            let leader = c.wait_leader(&c.ids()).await;
            if c.propose(leader, command("r", round), LONG).await.is_ok() {
                expected += 1;
            }

            // The leader is gone, and the others are asked all the time.
            let seen = Arc::new(AtomicU64::new(0));
            if wire::chance(0.5) {
                c.kill(leader);
            } else {
                c.isolate(&[leader]);
            }
            let readers: Vec<_> = c
                .others(&[leader])
                .into_iter()
                .map(|node| {
                    let (c, seen) = (c.clone(), seen.clone());
                    world::sync::spawn(async move {
                        let since = world::clock::now();
                        while since.elapsed() < Duration::from_secs(4) {
                            let read = c.read(node, Duration::from_millis(300)).await;
                            if let Some(all) = read {
                                seen.fetch_add(1, Ordering::Relaxed);
                                assert!(
                                    all.len() as u64 >= expected,
                                    "node {node} read {} of {expected} commands",
                                    all.len()
                                );
                            }
                            millis(5).await;
                        }
                    })
                })
                .collect();
            for task in readers {
                task.await.expect("not cancelled");
            }
            assert!(seen.load(Ordering::Relaxed) > 0, "somebody could read");

            if c.is_up(leader) {
                c.rejoin(&[leader]);
            } else {
                c.start(leader);
            }
        }
        heal_and_settle(&c).await;
    })
    .await;
}

/// A leader that does not know of its deposition answers no read from its own state (thesis §6.4).
#[simulated::test]
async fn no_read_from_a_deposed_leader() {
    scenario(RaftOptions::of(3), |c| async move {
        for round in 0..6 {
            let old = c.wait_leader(&c.ids()).await;
            c.isolate(&[old]);
            let rest = c.others(&[old]);
            let since = world::clock::now();
            let before = c.times(b"new");
            let reads = {
                let c = c.clone();
                world::sync::spawn(async move {
                    let mut answers = 0;
                    while since.elapsed() < Duration::from_secs(4) {
                        let read = c.read(old, Duration::from_millis(100)).await;
                        answers += u32::from(read.is_some());
                        millis(5).await;
                    }
                    answers
                })
            };
            c.agree_among(&rest, &command("new", round), LONG).await;
            assert_eq!(before, 0);
            assert_eq!(reads.await.expect("not cancelled"), 0, "cut off, it read");
            c.rejoin(&[old]);
            heal_and_settle(&c).await;
        }
    })
    .await;
}
