//! Members come and go: dead ones are replaced, groups grow and shrink, and clients that know only
//! the first addresses still find the cluster.

use kv_client::api::{Request, Response};
use raft_api::{Goal, MemberChange, MemberKind};
use sim_tests::sim::faults::between;
use sim_tests::sim::kv_cluster::small;
use sim_tests::sim::nodes::eventually;
use sim_tests::sim::{KvCluster, KvOptions, Load, Mix, trace};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use world::random::random_u64;

const LONG: Duration = Duration::from_secs(60);

async fn cluster(replicas: u64) -> KvCluster {
    let options = KvOptions {
        replicas,
        adjust: Arc::new(small),
        ..KvOptions::default()
    };
    KvCluster::with_groups(options, &[1]).await
}

fn mix() -> Mix {
    Mix {
        padding: 1500,
        pause: Duration::from_millis(20),
        ..Mix::default()
    }
}

/// The addresses of group 1 by the controllers' record.
async fn recorded(cluster: &KvCluster) -> Vec<String> {
    let at = cluster.clone();
    let record = async move { at.controller().record(1, LONG).await };
    let record = cluster.nodes.run(record).await.expect("they answer");
    record.expect("it joined").group.servers
}

/// A member loses its directory and comes back with the same flags. It is a new member then, and
/// the group can lose another one.
#[simulated::test]
async fn an_emptied_member_is_replaced_under_load() {
    let cluster = cluster(3).await;
    let load = Load::start(&cluster, mix());
    load.recorder().progress(100).await;
    let gone = 1 + random_u64() % 3;
    cluster.nodes.kill(cluster.key(1, gone));
    load.recorder().progress(100).await;
    cluster.start_empty(1, gone);

    // Under its old number nobody hears it.
    sleep(between(100, 2000)).await;
    let status = cluster.status(1, gone).await.expect("it answers");
    let why = status.replica.not_voting.expect("it does not vote");
    assert!(
        why.contains("does not come back under its old number"),
        "{why}"
    );
    assert_eq!(cluster.replace(1, gone, gone).await, 4);
    assert_eq!(cluster.voters(1).await.len(), 3);

    // An operator who did not see the answer repeats the command, and the new member leads.
    let hand_over = Request::Transfer { to: Some(4) };
    eventually("the new member leads", LONG, || async {
        for place in 1..=3 {
            cluster.ask(1, place, &hand_over, LONG).await;
        }
        let status = cluster.replica(1, gone).await;
        status.is_some_and(|status| status.leader == Some(4))
    })
    .await;
    assert_eq!(cluster.replace(1, gone, gone).await, 4);

    let other = 1 + gone % 3;
    cluster.nodes.kill(cluster.key(1, other));
    load.recorder().progress(100).await;
    cluster.nodes.start(cluster.key(1, other));
    let recorder = load.finish().await;
    assert!(recorder.errors().is_empty(), "{:#?}", recorder.errors());
    cluster.agreed(1).await;
    cluster.nodes.finish().await;
}

/// Every server of the group, and every controller, is replaced by one at another address, and
/// stopped. A client that was there before, and a server that starts with the old flags, still find
/// the cluster.
#[simulated::test]
async fn all_servers_are_replaced_at_other_addresses() {
    let cluster = cluster(3).await;
    let load = Load::start(&cluster, mix());
    for group in [1, 0] {
        for old in 1..=3 {
            let place = old + 10;
            cluster.start_joining(group, place);
            cluster.replace(group, old, place).await;
            if group == 1 {
                let address = format!("10.0.1.{old}:7000");
                eventually("the old address is not recorded any more", LONG, || async {
                    !recorded(&cluster).await.contains(&address)
                })
                .await;
            }
            cluster.retire(group, old);
            load.recorder().progress(50).await;
        }
    }
    // Its flags name controllers that are gone.
    let server = cluster.key(1, 11);
    cluster.nodes.restart(server);
    load.recorder().progress(200).await;
    let recorder = load.finish().await;
    assert!(recorder.errors().is_empty(), "{:#?}", recorder.errors());
    cluster.agreed(1).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_member_that_missed_a_move_while_down_finds_the_one_that_moved() {
    miss_a_move(true).await;
}

#[simulated::test]
async fn a_member_that_missed_a_move_while_cut_off_finds_the_one_that_moved() {
    miss_a_move(false).await;
}

/// A member moves while another is down, or hears nothing of the leader. Then the leader dies, and
/// these two are the majority.
async fn miss_a_move(is_down: bool) {
    let cluster = cluster(3).await;
    cluster.agreed(1).await;
    let leader = cluster.leader(1).await;
    let (moves, misses) = (1 + leader % 3, 1 + (leader + 1) % 3);
    let [leader, misses] = [leader, misses].map(|node| cluster.key(1, node));
    match is_down {
        true => cluster.nodes.kill(misses),
        false => cluster.nodes.partition(&[&[leader], &[misses]]),
    }
    cluster.move_server(1, moves).await;
    cluster.nodes.kill(leader);
    if is_down {
        cluster.nodes.start(misses);
    }
    eventually("the member that moved leads", LONG, || async {
        let status = cluster.replica(1, moves).await;
        status.is_some_and(|status| status.leader == Some(moves))
    })
    .await;
    cluster.nodes.finish().await;
}

/// It may be a copy of the member's directory, which lacks what the member has promised since.
#[simulated::test]
async fn a_server_at_another_address_gets_nothing_until_its_group_is_told() {
    let cluster = cluster(3).await;
    cluster.agreed(1).await;
    let moves = 1 + cluster.leader(1).await % 3;
    cluster.nodes.crash(cluster.key(1, moves));
    cluster.readdress(1, moves);
    cluster.nodes.start(cluster.key(1, moves));
    sleep(Duration::from_secs(5)).await;
    let status = cluster.replica(1, moves).await.expect("it answers");
    assert_eq!(status.leader, None);
    cluster.add(1, moves).await;
    cluster.agreed(1).await;
    cluster.nodes.finish().await;
}

/// A leader that is cut off with a new server cannot make it a member: the number that it would
/// give is still free. The next leader gives it.
#[simulated::test]
async fn a_server_is_contacted_once_its_admission_is_committed() {
    let cluster = cluster(3).await;
    cluster.start_joining(1, 11);
    let leader = cluster.leader(1).await;
    let others = (1..=3).filter(|node| *node != leader);
    let others: Vec<_> = others.map(|node| cluster.key(1, node)).collect();
    let cut_off = [cluster.key(1, leader), cluster.key(1, 11)];
    cluster.nodes.partition(&[&cut_off, &others]);
    let change = MemberChange::Add {
        address: Some("10.0.1.11:7000".to_owned()),
        goal: Some(Goal::Vote),
    };
    let asked = Request::ChangeMembers(change);
    let answer = cluster.ask(1, leader, &asked, LONG).await;
    assert!(
        !matches!(answer, Some(Response::Member(_))),
        "it is not committed: {answer:?}"
    );
    cluster.nodes.heal();
    assert_eq!(cluster.add(1, 11).await, 4);
    assert_eq!(cluster.voters(1).await, [1, 2, 3, 4]);
    cluster.agreed(1).await;
    cluster.nodes.finish().await;
}

/// While a member is down, all others are replaced by servers at other addresses. It knows neither
/// them nor their addresses when it comes back, and they find it.
#[simulated::test]
async fn a_member_that_was_away_is_found_by_later_ones() {
    let cluster = cluster(3).await;
    let load = Load::start(&cluster, mix());
    load.recorder().progress(50).await;
    cluster.nodes.kill(cluster.key(1, 3));
    for old in [1, 2] {
        cluster.start_joining(1, old + 10);
        cluster.replace(1, old, old + 10).await;
        cluster.retire(1, old);
        load.recorder().progress(50).await;
    }
    cluster.nodes.start(cluster.key(1, 3));
    cluster.nodes.kill(cluster.key(1, 11));
    load.recorder().progress(100).await;
    cluster.nodes.start(cluster.key(1, 11));
    let recorder = load.finish().await;
    assert!(recorder.errors().is_empty(), "{:#?}", recorder.errors());
    cluster.agreed(1).await;
    cluster.nodes.finish().await;
}

/// A group of one grows to three, loses a member without harm, and shrinks again. The first member
/// leaves, too.
#[simulated::test]
async fn a_group_grows_and_shrinks() {
    let cluster = cluster(1).await;
    let load = Load::start(&cluster, mix());
    for place in [2, 3] {
        cluster.start_joining(1, place);
        assert_eq!(cluster.add(1, place).await, place);
    }
    assert_eq!(cluster.voters(1).await, [1, 2, 3]);
    cluster.nodes.kill(cluster.key(1, 1));
    load.recorder().progress(100).await;
    cluster.nodes.start(cluster.key(1, 1));
    for node in [1, 2] {
        cluster.change_members(1, MemberChange::Remove(node)).await;
        load.recorder().progress(50).await;
        // It hears that it was removed, stays up, and says so.
        eventually("it knows that it was removed", LONG, || async {
            let status = cluster.status(1, node).await;
            let why = status.and_then(|status| status.replica.not_voting);
            why.is_some_and(|why| why.contains("removed from"))
        })
        .await;
        cluster.retire(1, node);
    }
    assert_eq!(cluster.voters(1).await, [3]);
    let last = cluster.try_change(1, &MemberChange::Remove(3)).await;
    assert!(
        last.expect_err("refused")
            .contains("only member with a vote")
    );
    let recorder = load.finish().await;
    assert!(recorder.errors().is_empty(), "{:#?}", recorder.errors());
    cluster.nodes.finish().await;
}

/// Members lose their power at any moment while one of them is replaced. Whoever leads takes the
/// next step.
#[simulated::test]
async fn a_replacement_outlives_any_crash() {
    let cluster = cluster(3).await;
    let load = Load::start(&cluster, mix());
    load.recorder().progress(50).await;
    cluster.nodes.kill(cluster.key(1, 3));
    cluster.start_empty(1, 3);
    let change = {
        let cluster = cluster.clone();
        world::sync::spawn(async move { cluster.replace(1, 3, 3).await })
    };
    for _ in 0..8 {
        sleep(between(20, 600)).await;
        let any = cluster.key(1, 1 + random_u64() % 3);
        cluster.nodes.restart(any);
    }
    assert_eq!(change.await.expect("no panic"), 4);
    assert_eq!(cluster.voters(1).await, [1, 2, 4]);
    load.finish().await;
    cluster.agreed(1).await;
    cluster.nodes.finish().await;
}

/// A learner that never answers holds nothing up, and can be removed again.
#[simulated::test]
async fn a_replacement_can_be_cancelled() {
    let cluster = cluster(3).await;
    cluster.start_joining(1, 9);
    let change = MemberChange::Add {
        address: Some("10.0.1.9:7000".to_owned()),
        goal: Some(raft_api::Goal::Replace(3)),
    };
    eventually("it is admitted", LONG, || async {
        cluster.try_change(1, &change).await == Ok(4)
    })
    .await;
    cluster.retire(1, 9);
    sleep(Duration::from_secs(5)).await;
    let members = cluster.membership(1).await.expect("they answer").members;
    let kinds: Vec<MemberKind> = members.iter().map(|m| m.kind).collect();
    assert_eq!(kinds.len(), 4, "{kinds:?}");
    assert_eq!(cluster.change_members(1, MemberChange::Remove(4)).await, 4);
    assert_eq!(cluster.voters(1).await, [1, 2, 3]);
    cluster.nodes.finish().await;
}

/// Two of three members are lost for good, and the group continues from the third. When the lost
/// ones come back with their old data, they are a majority of the old members: they end as soon as
/// they hear of the group.
#[simulated::test]
async fn a_group_continues_without_its_majority() {
    let cluster = cluster(3).await;
    let load = Load::start(&cluster, mix());
    load.recorder().progress(100).await;
    // Every acknowledged write is on the leader's disk.
    let left = cluster.leader(1).await;
    for node in (1..=3).filter(|node| *node != left) {
        cluster.nodes.kill(cluster.key(1, node));
    }
    sleep(between(100, 1000)).await;
    let survivor = cluster.key(1, left);
    cluster.nodes.kill(survivor);
    let found = cluster.recover(1, left).await;
    assert_eq!((found.group, found.node), (1, left));
    let again = cluster.recover(1, left).await;
    assert!(again.membership.voters.keys().eq([&left]), "{again:?}");
    assert_eq!(again.last_index, found.last_index + 1);
    cluster.nodes.start(survivor);
    load.recorder().progress(100).await;

    for node in (1..=3).filter(|node| *node != left) {
        let key = cluster.key(1, node);
        cluster.nodes.start(key);
        eventually("it ends", LONG, || async {
            let ended = cluster.nodes.take_fatal().pop();
            ended.is_some_and(|(_, why)| why.contains("continued without a majority"))
        })
        .await;
        cluster.nodes.kill(key);
        cluster.start_empty(1, node);
        assert!(cluster.add(1, node).await > 1024);
    }
    assert_eq!(cluster.voters(1).await.len(), 3);
    load.recorder().progress(100).await;
    let recorder = load.finish().await;
    assert!(recorder.errors().is_empty(), "{:#?}", recorder.errors());
    cluster.agreed(1).await;
    cluster.nodes.finish().await;
}

/// The two lost members come back. They are a majority of the old group, and never meet the
/// survivor. The controllers tell them.
#[simulated::test]
async fn a_majority_that_was_left_behind_ends() {
    let cluster = cluster(3).await;
    let left = cluster.leader(1).await;
    let survivor = cluster.key(1, left);
    let others: Vec<u64> = (1..=3).filter(|node| *node != left).collect();
    cluster.kill_group(1);
    cluster.recover(1, left).await;
    cluster.nodes.start(survivor);
    eventually("the controllers know the new era", LONG, || async {
        let at = cluster.clone();
        let known = async move { at.controller().membership(1, LONG).await };
        let known = cluster.nodes.run(known).await.expect("they answer");
        known.is_some_and(|at| at.era > 0)
    })
    .await;

    for node in &others {
        trace::left_behind(1, *node);
        let key = cluster.key(1, *node);
        cluster.nodes.cut(survivor, key);
        cluster.nodes.cut(key, survivor);
        cluster.nodes.start(key);
    }
    they_end(&cluster, &others).await;
    cluster.nodes.heal();
    cluster.nodes.finish().await;
}

/// The member from which the group continued is lost as well. The controllers know its era, so
/// another one that is left can go on only in a later one.
#[simulated::test]
async fn a_group_continues_after_its_only_member_is_lost() {
    let cluster = cluster(3).await;
    cluster.kill_group(1);
    trace::left_behind(1, 1);
    cluster.recover(1, 3).await;
    cluster.nodes.start(cluster.key(1, 3));
    eventually("the controllers know the new era", LONG, || async {
        let at = cluster.clone();
        let known = async move { at.controller().membership(1, LONG).await };
        let known = cluster.nodes.run(known).await.expect("they answer");
        known.is_some_and(|at| at.era == 3)
    })
    .await;
    cluster.nodes.kill(cluster.key(1, 3));

    let left = cluster.key(1, 1);
    cluster.recover(1, 1).await;
    cluster.nodes.start(left);
    they_end(&cluster, &[1]).await;
    cluster.nodes.kill(left);
    let found = cluster.recover_after(1, 1, 3).await;
    assert_eq!(found.membership.era, 1, "as the first attempt left it");
    cluster.nodes.start(left);
    // A member that leads asks the controllers every ten seconds.
    sleep(Duration::from_secs(25)).await;
    assert_eq!(cluster.nodes.take_fatal(), []);
    assert_eq!(cluster.voters(1).await, [1]);
    cluster.nodes.finish().await;
}

/// An operator makes two members the only one of their group, each in its place. One of them ends.
#[simulated::test]
async fn of_two_survivors_one_ends() {
    let cluster = cluster(3).await;
    cluster.kill_group(1);
    trace::left_behind(1, 1);
    for node in [1, 2] {
        cluster.recover(1, node).await;
        cluster.nodes.start(cluster.key(1, node));
    }
    they_end(&cluster, &[1]).await;
    let alone = cluster.voters(1).await;
    assert_eq!(alone.len(), 1, "{alone:?}");
    cluster.nodes.finish().await;
}

/// Waits until exactly these members of group 1 have ended because it continued without them.
async fn they_end(cluster: &KvCluster, nodes: &[u64]) {
    let mut ended = Vec::new();
    eventually("they end", LONG, || {
        for (key, why) in cluster.nodes.take_fatal() {
            assert!(why.contains("continued without a majority"), "{why}");
            ended.push(key);
        }
        let all = ended.len() >= nodes.len();
        async move { all }
    })
    .await;
    let expected: Vec<_> = nodes.iter().map(|node| cluster.key(1, *node)).collect();
    ended.sort();
    assert_eq!(ended, expected);
}
