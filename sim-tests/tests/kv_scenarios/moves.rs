//! One moving shard, while messages between its two owners are lost or late: the old owner deletes
//! nothing before the new one has committed it, and no group enters a history that is not its own.

use ctrler_client::config::{Group, GroupId, ShardId};
use kv_client::api::{GROUP_CHANNEL, ShardState};
use kv_machine::wire::moves::{GroupRef, MoveCall, MoveReply, MoveRequest};
use sim_tests::sim::{KvCluster, KvOptions, wire};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::sleep;
use world::net::Kind;
use world::net::inject::{FrameInfo, Verdict, set_judge};

const LONG: Duration = Duration::from_secs(30);
/// A reply between groups that is longer than this carries rows.
const ROWS: usize = 2_000;

/// Two groups, and a shard of the first with four values in it.
async fn two_groups() -> (KvCluster, ShardId, Vec<Vec<u8>>) {
    let options = KvOptions {
        groups: 2,
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1, 2]).await;
    let owners = cluster.config().await.shards;
    let shard = owners.iter().position(|owner| *owner == Some(1));
    let shard = shard.expect("the first group has some") as ShardId;
    let keys: Vec<Vec<u8>> = (0..4).map(|n| cluster.key_of(shard, n)).collect();
    let (c, of) = (cluster.clone(), keys.clone());
    let filled = async move {
        let client = c.client();
        for key in &of {
            client.put(key, &[b'v'; 1_000]).await.expect("put");
        }
    };
    cluster.nodes.run(filled).await;
    (cluster, shard, keys)
}

/// Every value is still there.
async fn all_there(cluster: &KvCluster, keys: Vec<Vec<u8>>) {
    let c = cluster.clone();
    let read = async move {
        let client = c.client();
        for key in keys {
            let value = client.get(&key).await.expect("get");
            assert_eq!(value.map(|v| v.len()), Some(1_000), "{key:?}");
        }
    };
    cluster.nodes.run(read).await;
}

/// The sender's and the receiver's group.
fn way(passing: &FrameInfo<'_>) -> (Option<GroupId>, Option<GroupId>) {
    (passing.from.group, passing.to.group)
}

/// A reply of the first group that carries rows to the second.
fn carries_rows(passing: &FrameInfo<'_>) -> bool {
    passing.kind == Kind::Reply
        && passing.channel == GROUP_CHANNEL
        && passing.size > ROWS
        && way(passing) == (Some(1), Some(2))
}

/// The replies that carry the rows are lost three times. The old owner must still have them: having
/// sent rows is no reason to delete them.
#[simulated::test]
async fn rows_that_are_lost_on_the_way_are_sent_again() {
    let (cluster, shard, keys) = two_groups().await;
    let lost = Arc::new(AtomicU64::new(0));
    let count = lost.clone();
    set_judge(Some(Box::new(move |passing| {
        match carries_rows(passing) && count.fetch_add(1, Relaxed) < 3 {
            true => Verdict::Reset,
            false => Verdict::Pass,
        }
    })));
    cluster.move_shard(shard, 2).await;
    cluster.settled().await;
    assert!(lost.load(Relaxed) > 3, "the rows were sent again");
    wire::install();
    all_there(&cluster, keys).await;
    cluster.nodes.finish().await;
}

/// Less than a group waits for a reply; after that it would close the connection.
const LATE: Duration = Duration::from_millis(1_800);

/// What happens to the frames of one move from the first group to the second.
#[derive(Clone, Default)]
struct Delivery {
    /// Replies that carried rows.
    rows: Arc<AtomicU64>,
    /// The notice that the rows have arrived was delayed.
    late: Arc<AtomicBool>,
    /// Replies with rows are lost from now on.
    withheld: Arc<AtomicBool>,
}

impl Delivery {
    fn judge(&self, passing: &FrameInfo<'_>) -> Verdict {
        if carries_rows(passing) {
            self.rows.fetch_add(1, Relaxed);
            return match self.withheld.load(Relaxed) {
                true => Verdict::Reset,
                false => Verdict::Pass,
            };
        }
        // The first request of the new owner after it has the rows is its notice.
        let request = passing.kind == Kind::Request && passing.channel == GROUP_CHANNEL;
        let from_new_owner = request && way(passing) == (Some(2), Some(1));
        match from_new_owner && self.rows.load(Relaxed) > 0 && !self.late.swap(true, Relaxed) {
            true => Verdict::Delay(LATE),
            false => Verdict::Pass,
        }
    }
}

/// A shard moves A→B→A→B. B's notice that it has arrived the first time reaches A during the second
/// move to B, when A has frozen the shard and B has not yet committed it.
#[simulated::test]
async fn a_notice_of_an_earlier_move_deletes_nothing() {
    let (cluster, shard, keys) = two_groups().await;
    let mut in_time = false;
    for _ in 0..6 {
        let delivery = Delivery::default();
        let judge = delivery.clone();
        set_judge(Some(Box::new(move |passing| judge.judge(passing))));

        // There and back; the first notice is delayed.
        let since = world::clock::now();
        for group in [2, 1] {
            cluster.move_shard(shard, group).await;
            cluster.settled().await;
        }
        assert!(delivery.late.load(Relaxed), "the notice was delayed");

        // The second move: the rows are withheld until the notice has arrived.
        let before = delivery.rows.load(Relaxed);
        delivery.withheld.store(true, Relaxed);
        cluster.move_shard(shard, 2).await;
        while delivery.rows.load(Relaxed) == before {
            sleep(Duration::from_millis(5)).await;
        }
        // The shard is frozen. Some rounds must get here before the notice does.
        in_time |= since.elapsed() < LATE;
        sleep(LATE).await;

        // The old owner still has the rows.
        delivery.withheld.store(false, Relaxed);
        cluster.settled().await;
        wire::install();
        all_there(&cluster, keys.clone()).await;
        cluster.move_shard(shard, 1).await;
        cluster.settled().await;
    }
    assert!(in_time, "the notice never came when it could do harm");
    cluster.nodes.finish().await;
}

/// A program that belongs to no group claims what would make the old owner delete the only copy: to
/// the old owner that the shard has arrived, and to the controllers that the new owner has settled.
/// The old owner must ask the new one.
#[simulated::test]
async fn what_anybody_may_say_deletes_nothing() {
    let (cluster, shard, keys) = two_groups().await;
    let withheld = Arc::new(AtomicBool::new(true));
    let (frozen, hold) = (Arc::new(AtomicBool::new(false)), withheld.clone());
    let asked = frozen.clone();
    set_judge(Some(Box::new(move |passing| {
        if !carries_rows(passing) || !hold.load(Relaxed) {
            return Verdict::Pass;
        }
        asked.store(true, Relaxed);
        Verdict::Reset
    })));

    // The shard is frozen, and the new owner gets no rows.
    let num = cluster.move_shard(shard, 2).await;
    while !frozen.load(Relaxed) {
        sleep(Duration::from_millis(5)).await;
    }

    // The false notices, in the name of the new owner.
    let c = cluster.clone();
    let identified = async move { (c.identify(2).await, c.identify(1).await) };
    let (from, to) = cluster.nodes.run(identified).await;
    let party = |group, uid| GroupRef { group, uid };
    let arrived = MoveCall {
        from: party(2, from.uid),
        to: party(1, to.uid),
        num,
        request: MoveRequest::Arrived {
            shards: vec![shard],
        },
    };
    let c = cluster.clone();
    let settled = async move {
        let controller = c.controller();
        controller.settled(2, from, num, true, LONG).await
    };
    cluster.nodes.run(settled).await.expect("taken for true");
    for _ in 0..20 {
        for node in cluster.members(1) {
            let answer = cluster.ask_as_a_group(1, node, &arrived).await;
            let known = matches!(answer, Some(MoveReply::Noted | MoveReply::NotLeader(_)));
            assert!(known, "{answer:?}");
        }
        sleep(Duration::from_millis(100)).await;
    }

    // The old owner still has the shard.
    let leader = cluster.leader(1).await;
    let page = cluster.status(1, leader).await.expect("answers");
    let kept = page.shards.iter().find(|s| s.shard == shard);
    assert_eq!(kept.map(|s| s.state), Some(ShardState::Leaving));

    // And hands it off when the rows pass.
    withheld.store(false, Relaxed);
    cluster.settled().await;
    wire::install();
    all_there(&cluster, keys).await;
    cluster.nodes.finish().await;
}

/// The controllers know a group's number with another unique id, as when its servers have been
/// given empty disks since. The group must not enter the history that was made for the other.
#[simulated::test]
async fn a_group_recorded_with_another_birth_id_stays_out() {
    let options = KvOptions {
        groups: 2,
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[2]).await;
    let c = cluster.clone();
    let joined = async move {
        let mut group: Group = c.identify(1).await;
        group.uid ^= 1;
        let controller = c.controller();
        controller.join(BTreeMap::from([(1, group)]), LONG).await
    };
    cluster.nodes.run(joined).await.expect("joined");
    sleep(Duration::from_secs(20)).await;

    // Group 1 enters no configuration.
    for node in cluster.members(1) {
        let page = cluster.status(1, node).await.expect("answers");
        assert_eq!(
            page.config, 0,
            "it entered a configuration: {:?}",
            page.shards
        );
        assert!(page.shards.is_empty(), "it has shards: {:?}", page.shards);
    }

    // Group 2 keeps serving the shards that it cannot hand off.
    let leader = cluster.leader(2).await;
    let page = cluster.status(2, leader).await.expect("answers");
    let kept = |state| state == ShardState::Serving || state == ShardState::Leaving;
    assert!(
        page.shards.iter().all(|s| kept(s.state) && !s.frozen),
        "it stopped serving what it cannot hand off: {:?}",
        page.shards
    );
    cluster.nodes.finish().await;
}
