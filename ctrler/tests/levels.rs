//! The level of the cluster: where it begins, and that only a request raises it beyond the lowest
//! one that is served.

use crate::common::StateMachine;
use crate::server::{Controllers, LONG};
use ctrler::machine::{ClusterInfo, Command, CommandV1, Controller, LEVEL};
use ctrler_client::ClientError;
use ctrler_client::api;
use ctrler_client::level::{Build, LOWEST_SERVED, Request, Response};
use raft::machine::Machine;
use raft::replica::{Options, Replica};
use raft::store::StoreError;
use std::time::Duration;
use world::clock::{now, sleep};
use world::codec::encode;
use world::testing::block_on_test;

/// Long enough for a controller that would raise the level by itself to do so.
const A_WHILE: Duration = Duration::from_secs(1);

async fn comes_to(all: &Controllers, level: u32) {
    let (client, began) = (all.client(&[1, 2, 3]), now());
    while client.level(LONG).await != Ok(Some(level)) {
        assert!(began.elapsed() < LONG, "not at level {level}");
        sleep(A_WHILE / 20).await;
    }
}

#[test]
fn a_new_cluster_is_at_the_newest_level_from_its_first_answer_on() {
    block_on_test(async {
        let all = Controllers::start().await;
        assert_eq!(all.client(&[2]).level(LONG).await, Ok(Some(LEVEL)));
    });
}

#[test]
fn the_level_rises_on_request_and_only_when_all_controllers_read_it() {
    block_on_test(async {
        let mut all = Controllers::prepare().await;
        for id in 1..=3 {
            all.run_as(id, LEVEL - 1);
        }
        comes_to(&all, LEVEL - 1).await;
        for id in 1..=2 {
            all.stop(id).await;
            all.run(id);
        }
        let client = all.client(&[1, 2, 3]);
        let refused = client.raise_level(LEVEL, LONG).await;
        assert!(
            matches!(refused, Err(ClientError::Invalid(_))),
            "{refused:?}"
        );

        all.stop(3).await;
        all.run(3);
        assert_eq!(all.client(&[3]).level(LONG).await, Ok(Some(LEVEL - 1)));
        sleep(A_WHILE).await;
        assert_eq!(client.level(LONG).await, Ok(Some(LEVEL - 1)));
        // A client that knows one controller is led to the leader, and may repeat the request.
        for id in 1..=3 {
            assert_eq!(all.client(&[id]).raise_level(LEVEL, LONG).await, Ok(LEVEL));
        }
        assert_eq!(client.raise_level(2, LONG).await, Ok(LEVEL));
        let beyond = client.raise_level(LEVEL + 1, LONG).await;
        assert!(matches!(beyond, Err(ClientError::Invalid(_))), "{beyond:?}");
    });
}

#[test]
fn a_cluster_of_the_first_release_rises_to_the_lowest_served_level_and_no_further() {
    block_on_test(async {
        let mut all = Controllers::prepare().await;
        all.peers.retain(|id, _| *id == 1);
        let options = Options::new(0, 1, all.peers.clone());
        let started = Replica::start(options, all.disks[&1].disk(), Controller::default());
        let (replica, running) = started.await.unwrap();
        let running = tokio::spawn(running);
        let (cluster, shards) = (7, 10);
        let command = Command::encode(CommandV1::Bootstrap(ClusterInfo { cluster, shards }));
        while replica.propose(command.clone(), LONG).await.is_err() {
            sleep(A_WHILE / 20).await;
        }
        replica.stop();
        running.await.unwrap().unwrap();

        all.run(1);
        let client = all.client(&[1]);
        assert_eq!(client.cluster(LONG).await, Ok((7, 10, 0)));
        assert_eq!(client.level(LONG).await, Ok(Some(LOWEST_SERVED)));
        sleep(A_WHILE).await;
        assert_eq!(client.level(LONG).await, Ok(Some(LOWEST_SERVED)));
        assert_eq!(client.raise_level(LEVEL, LONG).await, Ok(LEVEL));
    });
}

#[test]
fn a_bootstrap_sets_the_level_of_a_new_cluster_alone() {
    let info = ClusterInfo {
        cluster: 77,
        shards: 10,
    };
    let mut stepwise = StateMachine::not_bootstrapped();
    stepwise.apply(CommandV1::Bootstrap(info));
    let at_1 = stepwise.all_rows();
    let late = stepwise.apply(CommandV1::BootstrapAt(info, LEVEL));
    assert!(matches!(late, api::Response::Invalid(_)), "{late:?}");
    assert_eq!(stepwise.all_rows(), at_1);

    let mut new = StateMachine::not_bootstrapped();
    let newer = Command::encode(CommandV1::BootstrapAt(info, LEVEL + 1));
    let refused = new.machine.apply(&mut new.rows, new.at, &newer);
    assert!(matches!(refused, Err(StoreError::Newer { .. })));
    assert!(new.rows.is_empty());
    new.apply(CommandV1::BootstrapAt(info, LEVEL));
    stepwise.apply(CommandV1::Level(LEVEL));
    assert_eq!(new.all_rows(), stepwise.all_rows());
    let bytes = Command::encode(CommandV1::BootstrapAt(info, 3));
    assert_eq!(bytes[..], [0, 5, 77, 10, 3]);
}

/// These bytes are on the wire. A change of any of them needs a new version.
#[test]
fn golden_bytes() {
    for (request, golden) in [
        (Request::Build, &[0, 0][..]),
        (Request::Level, &[0, 1]),
        (Request::Raise(3), &[0, 2, 3]),
    ] {
        assert_eq!(request.to_bytes(), golden);
        assert_eq!(Request::from_bytes(golden), Some(request));
    }
    let mut build = Build::own(3, Some(2));
    build.version = Some("v".into());
    for (response, golden) in [
        (Response::Build(build), &[0, 0, 1, 1, b'v', 3, 1, 2][..]),
        (Response::Level(3), &[0, 1, 3]),
        (Response::Invalid("x".into()), &[0, 2, 1, b'x']),
        (Response::NotLeader(None), &[0, 3, 0]),
        (Response::Busy, &[0, 4]),
        (Response::Unknown, &[0, 5]),
    ] {
        assert_eq!(response.to_bytes(), golden);
        assert_eq!(Response::from_bytes(golden), Some(response));
    }
    let of_an_older_build = encode(&api::Response::Malformed("channel 4".into()));
    assert_eq!(Response::from_bytes(&of_an_older_build), None);
}
