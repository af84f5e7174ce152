//! Bootstrap: a member does not vote before it has met every other member.

use super::common::*;
use sim_tests::sim::nodes::eventually;
use sim_tests::sim::{RaftCluster, RaftOptions, ledger};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::net::Kind;
use world::net::inject::{Verdict, set_judge};

/// Pairs of members between which calls, and pairs between which mails are lost. Mails are lost in
/// both directions.
type Lost = Arc<Mutex<(Vec<(u64, u64)>, Vec<(u64, u64)>)>>;

/// Installs a network that loses what the returned lists say.
fn judged() -> Lost {
    let lost = Lost::default();
    let judge = lost.clone();
    set_judge(Some(Box::new(move |passing| {
        let (calls, mails) = &*judge.lock().expect("one thread");
        let (from, to) = (passing.from.node, passing.to.node);
        let between =
            |lost: &[(u64, u64)]| lost.contains(&(from, to)) || lost.contains(&(to, from));
        match passing.kind {
            Kind::Mail if between(mails) => Verdict::Drop,
            Kind::Request if calls.contains(&(from, to)) => Verdict::Drop,
            _ => Verdict::Pass,
        }
    })));
    lost
}

/// Deletes the log of a member. Its identity, and with it its disk's name, stays.
fn lose_log(c: &RaftCluster, node: u64) {
    let disk = c.nodes.disk(c.key(node));
    for (name, _) in disk.files() {
        if name.starts_with("log/") {
            assert!(disk.delete(&name), "{name}");
        }
    }
    ledger::replaced(1, node);
}

/// A member that has not completed its bootstrap acknowledged an entry, lost its log, completed its
/// bootstrap, and helped to elect a leader without the entry. Here node 2 cannot meet `third`, and
/// the leader's entries reach node 2 but not `third`.
#[simulated::test]
async fn a_log_lost_before_the_bootstrap_takes_no_acknowledged_entry_along() {
    scenario(RaftOptions::of(3), |c| async move {
        let lost = judged();
        lost.lock().expect("one thread").0 = vec![(2, 1), (2, 3)];
        let leader = c.wait_leader(&[1, 3]).await;
        let third = 4 - leader;
        assert!(c.status(2).is_some_and(|s| s.not_voting.is_some()));
        lost.lock().expect("one thread").0 = vec![(2, third)];
        lost.lock().expect("one thread").1 = vec![(leader, third)];

        // The leader proposes an entry that only node 2 could acknowledge, before it may.
        let (entry, acknowledged) = fire(&c, leader, b"entry".to_vec(), Duration::from_secs(2))
            .await
            .expect("not cancelled");
        assert!(
            c.status(2).is_some_and(|s| s.not_voting.is_some()),
            "its bootstrap is not complete"
        );

        c.kill(2);
        lose_log(&c, 2);

        // Without its log, node 2 completes its bootstrap and hears nobody but `third`. They elect
        // a leader that never heard of the entry.
        *lost.lock().expect("one thread") = (vec![], vec![(leader, third), (leader, 2)]);
        c.start(2);
        eventually("its bootstrap is complete", LONG, || async {
            c.status(2).is_some_and(|s| s.not_voting.is_none())
        })
        .await;
        c.wait_leader(&[2, third]).await;
        c.agree_among(&[2, third], b"later", LONG).await;

        // If the entry was acknowledged, it must still be there.
        lost.lock().expect("one thread").1.clear();
        heal_and_settle(&c).await;
        let kept = if acknowledged { vec![entry] } else { vec![] };
        exactly_once(&c, &kept).await;
    })
    .await;
}

/// A member cannot meet one other while the group is new. The rest elects and commits without it,
/// and it counts as soon as they have met.
#[simulated::test]
async fn a_member_that_bootstraps_late_stalls_nobody_and_then_counts() {
    scenario(RaftOptions::of(3), |c| async move {
        let lost = judged();
        lost.lock().expect("one thread").0 = vec![(2, 1), (2, 3)];
        let leader = c.wait_leader(&[1, 3]).await;
        let mut acknowledged = Vec::new();
        for i in 0..100 {
            acknowledged.push(command("young", i));
            c.agree_among(&[1, 3], &acknowledged[i], LONG).await;
        }
        assert!(c.status(2).is_some_and(|s| s.not_voting.is_some()));

        // They meet.
        lost.lock().expect("one thread").0.clear();
        eventually("its bootstrap is complete", LONG, || async {
            c.status(2).is_some_and(|s| s.not_voting.is_none())
        })
        .await;

        // With the third down, its acknowledgements are needed.
        c.kill(4 - leader);
        acknowledged.push(b"grown".to_vec());
        c.agree_among(&[leader, 2], b"grown", Duration::from_secs(3))
            .await;
        heal_and_settle(&c).await;
        exactly_once(&c, &acknowledged).await;
    })
    .await;
}
