//! Catching up: members that lag are fed from the log on disk, and clients are slowed down for
//! members that cannot keep up otherwise.

use super::common::*;
use sim_tests::sim::nodes::eventually;
use sim_tests::sim::{RaftCluster, RaftOptions, trace, wire};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinHandle;
use world::net::inject::{Verdict, set_judge};

/// Bytes of a command.
const SIZE: usize = 1000;

/// A command of [`SIZE`] bytes.
fn big(name: &str, number: usize) -> Vec<u8> {
    let mut command = command(name, number);
    command.resize(SIZE, b'.');
    command
}

/// A log of a megabyte on disk, of which hardly anything stays in memory.
fn long_on_disk() -> RaftOptions {
    RaftOptions::small_log(3).and(|replica| {
        replica.keep_log_bytes = 1 << 20;
        replica.log.recover_bytes = 4 << 20;
        replica.max_append_bytes = 8 << 10;
    })
}

/// Counts the snapshots that are installed from now on.
fn count_installs() -> Arc<AtomicU64> {
    let seen = Arc::new(AtomicU64::new(0));
    let counter = seen.clone();
    trace::check(move |_, event| {
        if matches!(event, world::Event::Install { .. }) {
            counter.fetch_add(1, Ordering::Relaxed);
        }
    });
    seen
}

/// How often a coverage mark was hit.
fn hits(mark: &str) -> u64 {
    trace::marks().get(mark).copied().unwrap_or(0)
}

const FED: &str = "log: a follower is fed from the disk";
const GIVEN_UP: &str = "compaction: the log is too long to be kept for anybody";
const THROTTLED: &str = "throttle: proposals wait for a member that catches up";

/// Writes `count` long commands through the leader, ten at a time.
async fn writes(c: &RaftCluster, leader: u64, name: &str, count: usize) {
    for burst in 0..count / 10 {
        let fired: Vec<_> = (0..10)
            .map(|i| fire(c, leader, big(name, 10 * burst + i), LONG))
            .collect();
        for task in fired {
            assert!(task.await.expect("not cancelled").1, "the leader stays");
        }
    }
}

/// A member that was down needs entries that are no longer in memory but still on disk. It is fed
/// from there and needs no snapshot, although the entries are of several terms, messages are lost,
/// and a new leader may take over.
#[simulated::test]
async fn who_was_away_is_fed_from_the_disk() {
    scenario(long_on_disk(), |c| async move {
        let installs = count_installs();
        let mut all = Vec::new();
        for round in 0..4 {
            let leader = c.wait_leader(&c.ids()).await;
            let others = c.others(&[leader]);
            let victim = others[round % 2];
            c.kill(victim);
            writes(&c, leader, &format!("missed {round}"), 100).await;
            if round % 2 == 1 {
                // Another member leads when it returns, if its log is complete.
                wire::faults(wire::Faults::unreliable());
                c.crash(leader);
                c.start(leader);
            }
            c.start(victim);
            let command = big("together", round);
            let index = c.agree(&command, LONG).await;
            all.push(command);
            c.settle(&c.ids(), index).await;
            wire::faults(wire::Faults::default());
        }
        assert!(hits(FED) >= 40, "fed {} times", hits(FED));
        assert_eq!(
            installs.load(Ordering::Relaxed),
            0,
            "nobody was sent a snapshot"
        );
        heal_and_settle(&c).await;
        exactly_once(&c, &all).await;
    })
    .await;
}

/// A member restarts under load: the log is kept for it for some seconds, so it needs no snapshot.
/// The log is not kept for a member that stays away.
#[simulated::test]
async fn who_restarts_under_load_needs_no_snapshot() {
    let options = RaftOptions::small_log(3).and(|replica| {
        replica.patience = Duration::from_secs(5);
    });
    scenario(options, |c| async move {
        let installs = count_installs();
        let leader = c.wait_leader(&c.ids()).await;
        let victim = c.others(&[leader])[0];
        for round in 0..3 {
            writes(&c, leader, &format!("before {round}"), 20).await;
            c.settle(&c.ids(), 0).await;

            c.kill(victim);
            writes(&c, leader, &format!("missed {round}"), 200).await;
            c.start(victim);
            let index = c.agree(&big("together", round), LONG).await;
            c.settle(&c.ids(), index).await;
        }
        assert_eq!(installs.load(Ordering::Relaxed), 0, "no snapshot was sent");

        // It stays away: after some seconds the log is compacted.
        c.kill(victim);
        writes(&c, leader, "alone", 200).await;
        let long = c.status(leader).expect("up");
        assert!(long.last - long.base >= 200, "the log is left for it");
        eventually("the log is cut", LONG, || async {
            c.status(leader).is_some_and(|s| s.last - s.base <= 30)
        })
        .await;

        // So it needs a snapshot.
        c.start(victim);
        heal_and_settle(&c).await;
        assert_eq!(installs.load(Ordering::Relaxed), 1);
    })
    .await;
}

/// A start finds more entries behind the state than are handed to the state machine at once. Each
/// entry stays in memory until it is handed over.
#[simulated::test]
async fn what_is_not_handed_over_stays_in_memory() {
    let options = RaftOptions::small_log(3).and(|replica| {
        replica.flush_log_bytes = 64 << 20;
        replica.log.segment_bytes = 16 << 20;
    });
    scenario(options, |c| async move {
        let leader = c.wait_leader(&c.ids()).await;
        let mut all = Vec::new();
        for number in 0..60 {
            // Together three times what is handed over at once.
            let mut command = command("long", number);
            command.resize(64 << 10, b'.');
            all.push(command);
        }
        for command in &all {
            assert!(
                fire(&c, leader, command.clone(), LONG)
                    .await
                    .expect("done")
                    .1
            );
        }
        c.settle(&c.ids(), 0).await;

        c.ids().into_iter().for_each(|node| c.crash(node));
        c.ids().into_iter().for_each(|node| c.start(node));
        c.agree(&big("after", 0), LONG).await;
        heal_and_settle(&c).await;
        exactly_once(&c, &all).await;
    })
    .await;
}

/// Entries that a follower needs are corrupt on the leader's disk. They are not sent; the follower
/// gets a snapshot.
#[simulated::test]
async fn what_has_rotted_is_not_sent_to_anybody() {
    scenario(long_on_disk(), |c| async move {
        let installs = count_installs();
        let leader = c.wait_leader(&c.ids()).await;
        let victim = c.others(&[leader])[0];
        writes(&c, leader, "before", 10).await;
        c.settle(&c.ids(), 0).await;
        c.kill(victim);
        writes(&c, leader, "missed", 300).await;

        // A bit flips in the second and the third segment.
        let disk = c.nodes.disk(c.key(leader));
        let segments = disk.files().into_iter().map(|(name, _)| name);
        let mut segments: Vec<String> = segments.filter(|n| n.ends_with(".seg")).collect();
        segments.sort();
        assert!(segments.len() >= 4, "{segments:?}");
        for segment in &segments[1..3] {
            let at = 8192 + 20_000 + wire::below(20_000);
            assert!(disk.flip_bit(segment, at, 5));
        }

        c.start(victim);
        let index = c.agree(&big("together", 0), LONG).await;
        c.settle(&c.ids(), index).await;
        assert_eq!(installs.load(Ordering::Relaxed), 1);
        assert!(hits(FED) > 0, "up to the rot it was fed");
        heal_and_settle(&c).await;
    })
    .await;
}

/// From now on every frame to and from this member takes `ms` milliseconds.
fn far_away(victim: u64, ms: u64) {
    set_judge(Some(Box::new(move |passing| {
        match passing.from.node == victim || passing.to.node == victim {
            true => Verdict::Delay(Duration::from_millis(ms)),
            false => Verdict::Pass,
        }
    })));
}

/// Writes per second, measured over `seconds`.
async fn rate(written: &AtomicU64, seconds: u64) -> u64 {
    let before = written.load(Ordering::Relaxed);
    millis(1000 * seconds).await;
    (written.load(Ordering::Relaxed) - before) / seconds
}

/// Starts `writers` clients that write until `done`. Returns the count of their writes, and their
/// tasks.
fn write_all_the_time(
    c: &RaftCluster,
    leader: u64,
    writers: usize,
    done: &Arc<AtomicBool>,
) -> (Arc<AtomicU64>, Vec<JoinHandle<()>>) {
    let written = Arc::new(AtomicU64::new(0));
    let write = |writer: usize| {
        let (c, done, written) = (c.clone(), done.clone(), written.clone());
        world::sync::spawn(async move {
            let mut number = 0;
            while !done.load(Ordering::Relaxed) {
                let command = big(&format!("writer {writer}"), number);
                let proposed = c.propose(leader, command, LONG).await;
                proposed.expect("it is written");
                written.fetch_add(1, Ordering::Relaxed);
                number += 1;
            }
        })
    };
    let writers = (0..writers).map(write).collect();
    (written, writers)
}

/// Clients write faster than a distant member can be fed after its snapshot. The log kept for it
/// has a limit. Before that is reached the clients are slowed down, until the member has caught up
/// after a single snapshot. Then they are as fast as before.
#[simulated::test]
async fn who_is_slower_than_the_clients_catches_up() {
    const LONGEST: u64 = 2 << 20;
    let options = RaftOptions::small_log(3).and(|replica| {
        replica.max_kept_log_bytes = LONGEST;
        // More than is in flight to it.
        replica.keep_log_bytes = 128 << 10;
        replica.store.chunk_bytes = 1 << 20;
        // From the disk, with one entry per read, even a near member is slower than the clients.
        replica.cache_log_bytes = 256 << 10;
        // One entry per append: about eighty per second at this distance.
        replica.max_append_bytes = 1;
    });
    scenario(options, |c| async move {
        let leader = c.wait_leader(&c.ids()).await;
        let victim = c.others(&[leader])[0];
        writes(&c, leader, "before", 10).await;
        c.settle(&c.ids(), 0).await;
        c.kill(victim);
        writes(&c, leader, "missed", 50).await;

        // It returns from far away, while sixteen clients write.
        let (installs, done) = (count_installs(), Arc::new(AtomicBool::new(false)));
        far_away(victim, 200);
        c.start(victim);
        let (written, writers) = write_all_the_time(&c, leader, 16, &done);
        let rate = async |seconds| rate(&written, seconds).await;
        let usual = rate(1).await;
        assert!(usual > 500, "{usual} writes in a second");
        let slowed = AtomicBool::new(false);

        // The log keeps about 130 commands for nobody in particular.
        eventually("it catches up", 4 * LONG, || async {
            let leading = c.status(leader).expect("up");
            if let Some(why) = &leading.writes_limited {
                assert!(why.starts_with("slowed down"), "{why}");
                slowed.store(true, Ordering::Relaxed);
            }
            let last = leading.last;
            let caught_up = |applied| applied > 100 && last - applied < 140;
            c.status(victim).is_some_and(|s| caught_up(s.applied))
        })
        .await;
        assert!(hits(THROTTLED) > 0);
        assert!(slowed.load(Ordering::Relaxed), "its page says so");
        assert_eq!(
            installs.load(Ordering::Relaxed),
            1,
            "one snapshot was enough"
        );

        // Nobody lags any more: clients are as fast as before.
        set_judge(None);
        millis(1000).await;
        let after = rate(1).await;
        assert!(
            after > usual / 2,
            "{usual} writes in a second, then {after}"
        );
        assert_eq!(c.status(leader).expect("up").writes_limited, None);
        assert_eq!(installs.load(Ordering::Relaxed), 1, "it keeps up");

        done.store(true, Ordering::Relaxed);
        for writer in writers {
            writer.await.expect("not cancelled");
        }
        eventually("the log is cut", LONG, || async {
            c.status(leader).is_some_and(|s| s.last - s.base <= 300)
        })
        .await;
        heal_and_settle(&c).await;
    })
    .await;
}

/// A member goes down while it is sent a snapshot. The log is kept for it until the sender gives
/// up, but clients are slowed down only for as long as it might still be making the snapshot
/// durable.
#[simulated::test]
async fn who_dies_while_it_is_sent_a_snapshot_slows_nobody_down_for_long() {
    let options = RaftOptions::small_log(3).and(|replica| {
        // When the member goes down, clients have filled more than half of it, and not all.
        replica.max_kept_log_bytes = 3 << 20;
    });
    scenario(options, |c| async move {
        let leader = c.wait_leader(&c.ids()).await;
        let victim = c.others(&[leader])[0];
        writes(&c, leader, "before", 10).await;
        c.settle(&c.ids(), 0).await;
        c.kill(victim);
        writes(&c, leader, "missed", 400).await;

        // About four hundred chunks travel this long, sixteen at a time.
        let installs = count_installs();
        far_away(victim, 300);
        c.start(victim);
        let done = Arc::new(AtomicBool::new(false));
        let (written, writers) = write_all_the_time(&c, leader, 8, &done);
        let rate = async |seconds| rate(&written, seconds).await;
        let usual = rate(1).await;
        assert!(usual > 100, "{usual} writes in a second");
        millis(5000).await;

        // It goes down in the middle of the transfer.
        assert_eq!(installs.load(Ordering::Relaxed), 0, "it is still sent");
        c.kill(victim);
        let before = hits(THROTTLED);
        millis(65_000).await;
        assert!(hits(THROTTLED) > before, "at first it may still be at work");
        let then = hits(THROTTLED);
        let after = rate(5).await;
        assert_eq!(hits(THROTTLED), then, "after a minute it cannot be");
        assert!(
            after > usual / 2,
            "{usual} writes in a second, then {after}"
        );
        assert_eq!(c.status(leader).expect("up").writes_limited, None);

        done.store(true, Ordering::Relaxed);
        for writer in writers {
            writer.await.expect("not cancelled");
        }
        set_judge(None);
        c.settle(&c.others(&[victim]), 0).await;
    })
    .await;
}

/// The log outgrows its limit while a snapshot is on its way. The member will need another one, so
/// clients gain nothing by waiting.
#[simulated::test]
async fn a_snapshot_whose_log_is_gone_slows_nobody_down() {
    let options = RaftOptions::small_log(3).and(|replica| {
        replica.max_kept_log_bytes = 1 << 20;
    });
    scenario(options, |c| async move {
        let leader = c.wait_leader(&c.ids()).await;
        let victim = c.others(&[leader])[0];
        writes(&c, leader, "before", 10).await;
        c.settle(&c.ids(), 0).await;
        c.kill(victim);
        writes(&c, leader, "missed", 400).await;

        let installs = count_installs();
        far_away(victim, 300);
        c.start(victim);
        let done = Arc::new(AtomicBool::new(false));
        let (_, writers) = write_all_the_time(&c, leader, 8, &done);
        millis(10_000).await;
        assert!(hits(THROTTLED) > 0 && hits(GIVEN_UP) > 0);
        assert_eq!(installs.load(Ordering::Relaxed), 0, "it is still sent");
        assert_eq!(c.status(leader).expect("up").writes_limited, None);

        done.store(true, Ordering::Relaxed);
        for writer in writers {
            writer.await.expect("not cancelled");
        }
        set_judge(None);
        c.settle(&c.others(&[victim]), 0).await;
    })
    .await;
}
