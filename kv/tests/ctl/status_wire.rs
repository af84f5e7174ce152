//! Status pages on the wire: each release gets the layout that it reads.

use kv_client::api::{KvStatus, Response, ShardState, ShardStatus};
use raft::protocol::Role;
use raft::replica::ReplicaStatus;

/// The versions of the protocol that the first release speaks, and those of the second.
const FIRST: (u16, u16) = (1, 1);
const SECOND: (u16, u16) = (1, 3);

/// The fields of [`replica`] that the first release has, and those that follow them since.
const REPLICA: [&[u8]; 2] = [
    &[1, 2, 3, 4, 1, 2, 9, 8, 7, 6, 5, 10, 0, 11, 1, 3, 9],
    &[12, 1, 1, 1, b'w'],
];

fn replica() -> ReplicaStatus {
    ReplicaStatus {
        group: 1,
        node: 2,
        role: Role::Leader,
        term: 4,
        leader: Some(2),
        last: 9,
        commit: 8,
        applied: 7,
        durable: 6,
        base: 5,
        disk_bytes: 10,
        not_voting: None,
        digest: 11,
        matched: vec![(3, 9)],
        free_bytes: 12,
        disk_short: true,
        writes_limited: Some("w".into()),
    }
}

/// What is left of [`replica`] in the layout of the first release.
fn first_replica() -> ReplicaStatus {
    ReplicaStatus {
        free_bytes: u64::MAX,
        disk_short: false,
        writes_limited: None,
        ..replica()
    }
}

#[test]
fn golden_bytes_of_a_controller() {
    use ctrler_client::api::Response;
    use ctrler_client::status_wire::{from_bytes, to_bytes};
    for (peer, golden, read) in [
        (FIRST, [&[8], REPLICA[0]].concat(), first_replica()),
        (SECOND, [&[8], REPLICA[0], REPLICA[1]].concat(), replica()),
    ] {
        assert_eq!(to_bytes(replica(), peer), golden);
        let decoded = from_bytes(&golden, Some(peer));
        assert_eq!(decoded, Some(Response::Status(read)));
        assert_eq!(from_bytes(&[10], Some(peer)), Some(Response::Busy));
    }
}

#[test]
fn golden_bytes_of_a_kv_server() {
    use kv_wire::status_wire::{from_bytes, to_bytes};
    let page = KvStatus {
        replica: replica(),
        config: 13,
        shards: vec![ShardStatus {
            shard: 14,
            state: ShardState::Serving,
            incarnation: 15,
            frozen: false,
            peer: None,
            keys: 16,
            bytes: 17,
        }],
        sweeping: 18,
        dead: 19,
        redis: Some("r".into()),
        redis_proxy: None,
    };
    let first = KvStatus {
        replica: first_replica(),
        redis: None,
        ..page.clone()
    };
    let (own, ports): (&[u8], &[u8]) =
        (&[13, 1, 14, 2, 15, 0, 0, 16, 17, 18, 19], &[1, 1, b'r', 0]);
    let second = [&[11], REPLICA[0], REPLICA[1], own, ports].concat();
    for (peer, golden, read) in [
        (FIRST, [&[11], REPLICA[0], own].concat(), first),
        (SECOND, second, page.clone()),
    ] {
        assert_eq!(to_bytes(Box::new(page.clone()), peer), golden);
        let decoded = from_bytes(&golden, Some(peer));
        assert_eq!(decoded, Some(Response::Status(Box::new(read))));
        assert_eq!(from_bytes(&[8], Some(peer)), Some(Response::Busy));
    }
}
