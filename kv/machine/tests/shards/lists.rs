//! A scan of a small database reads no keys of the others.

use super::cluster::Cluster;
use bytes::Bytes;
use kv_machine::command::{Ack, Command};
use kv_machine::query::Query;
use kv_redis::database;
use kv_thresholds::Threshold;
use kv_wire::api::{Op, Response, ScanFilter};

fn put(cluster: &mut Cluster, database: u8, names: std::ops::Range<u32>) {
    for name in names {
        let key = database::key(database, &name.to_string().into());
        cluster.execute(
            None,
            Op::Put {
                key,
                value: Bytes::new(),
            },
        );
    }
}

/// The keys of a database, and the steps that its scan takes.
fn scan(cluster: &mut Cluster, database: u8) -> (usize, usize) {
    let (mut cursor, mut found, mut steps) = (Some(0), 0, 0);
    while let Some(from) = cursor {
        let query = Query::ScanFiltered(
            0,
            from,
            10,
            ScanFilter {
                database,
                kind: None,
            },
        );
        let Response::Keys { keys, next } = cluster.owner().ask(&query) else {
            panic!("no keys");
        };
        (cursor, found, steps) = (next, found + keys.len(), steps + 1);
    }
    (found, steps)
}

#[test]
fn a_database_that_begins_beside_a_large_one_is_listed_from_its_first_key() {
    Threshold::ScanKeys.lower(10);
    let mut cluster = Cluster::new(&[4], usize::MAX);
    put(&mut cluster, 0, 0..500);
    assert_eq!(scan(&mut cluster, 1), (0, 1));
    put(&mut cluster, 1, 0..6);
    cluster.execute(
        None,
        Op::Delete {
            key: database::key(1, &"3".into()),
        },
    );
    assert_eq!(scan(&mut cluster, 1), (5, 1));
}

#[test]
fn any_other_is_listed_in_steps_while_it_changes_and_again_after_a_move() {
    Threshold::ScanKeys.lower(10);
    let mut cluster = Cluster::new(&[4, 4], usize::MAX);
    put(&mut cluster, 0, 0..5);
    put(&mut cluster, 2, 0..500);
    for owner in [1, 0] {
        assert!(scan(&mut cluster, 0).1 > 40);
        assert_eq!(cluster.owner().ask::<Vec<u32>>(&Query::Unlisted), [0]);
        let mut first = 0;
        while Ack::from_bytes(&cluster.owner().commit(&Command::List { shard: 0 }, 1)) == Ack::Done
        {
            cluster.execute(
                None,
                Op::Delete {
                    key: first.to_string().into(),
                },
            );
            put(&mut cluster, 0, first + 5..first + 6);
            assert_eq!(scan(&mut cluster, 0).0, 5);
            first += 1;
        }
        assert_eq!(scan(&mut cluster, 0), (5, 1));
        (first..first + 5).for_each(|n| {
            drop(cluster.execute(
                None,
                Op::Delete {
                    key: n.to_string().into(),
                },
            ))
        });
        put(&mut cluster, 0, 0..5);
        cluster.move_to(owner);
    }
}
