//! The client in the form of release df87bec, against a real cluster.
#![allow(deprecated, reason = "the subject of these tests")]

use crate::cluster::Up;
use crate::machine::turn;
use bytes::Bytes;
use kv::api::{MAX_KEY, Op, Outcome};
use kv::client::{Client, ClientError, ClientOptions, ctrlers};
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(30);

fn client(ctrlers: &[&str], deadline: Duration) -> Client {
    let ctrlers = ctrlers.iter().map(|one| one.to_string()).collect();
    Client::new(ClientOptions { ctrlers, deadline })
}

fn run<T>(work: impl Future<Output = T> + Send) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(work)
}

#[test]
fn the_client_of_the_first_release_reads_writes_and_changes_groups() {
    let _turn = turn();
    let mut up = Up::start(2, 1, 1);
    let client = client(&["no port", &up.ctrlers], DEADLINE);
    run(async {
        single_writes(&client).await.expect("the cluster answers");
        batches(&client).await.expect("the cluster answers");
        groups(&client).await.expect("the controllers answer");
        client.close(DEADLINE).await;
    });
    assert_eq!(up.kvctl(&["get", "{t}a"]).ok(), "12\n");

    let late = self::client(&[&up.ctrlers], Duration::from_millis(200));
    up.kill_all();
    let put = run(late.put(b"a", b"1"));
    assert!(matches!(put, Err(ClientError::Unavailable(_))), "{put:?}");
}

fn mismatch(exists: bool, actual: Option<&'static str>) -> Outcome {
    let actual = actual.map(Bytes::from);
    Outcome::Mismatch { exists, actual }
}

async fn single_writes(client: &Client) -> Result<(), ClientError> {
    client.put(b"a", b"1").await?;
    assert_eq!(client.append(b"a", b"2").await?, 2);
    assert_eq!(client.get(b"a").await?, Some("12".into()));

    let create = || client.compare_and_set(b"a", None, Some(b"3"));
    assert_eq!(create().await?, mismatch(true, Some("12")));
    client.put(b"a", &[0; 5000]).await?;
    assert_eq!(create().await?, mismatch(true, None));
    assert!(client.delete(b"a").await?);
    assert!(!client.delete(b"a").await?);
    let replace = client.compare_and_set(b"a", Some(b"12"), None);
    assert_eq!(replace.await?, mismatch(false, None));
    assert_eq!(create().await?, Outcome::Swapped);
    assert_eq!(client.get(b"a").await?, Some("3".into()));

    let long = client.get(&vec![0; MAX_KEY + 1]).await;
    assert!(matches!(long, Err(ClientError::Invalid(_))), "{long:?}");
    Ok(())
}

async fn batches(client: &Client) -> Result<(), ClientError> {
    let (a, b) = (|| Bytes::from("{t}a"), || Bytes::from("{t}b"));
    let create = || Op::CompareAndSet {
        key: b(),
        expected: None,
        value: Some("x".into()),
    };
    let ops = vec![
        Op::Put {
            key: a(),
            value: "1".into(),
        },
        Op::Append {
            key: a(),
            value: "2".into(),
        },
        Op::Delete { key: b() },
        create(),
    ];
    let outcomes = [
        Outcome::Written { len: 1 },
        Outcome::Written { len: 2 },
        Outcome::Deleted { existed: false },
        Outcome::Swapped,
    ];
    assert_eq!(client.batch(ops).await?, outcomes);
    let failed = client
        .batch(vec![Op::Delete { key: a() }, create()])
        .await?;
    assert_eq!(failed, [Outcome::Aborted, mismatch(true, Some("x"))]);

    let shards = client.config().await?.shards.len() as u32;
    assert_ne!(kv::slot::shard(b"a", shards), kv::slot::shard(b"b", shards));
    let apart = ["a", "b"].map(|key| Op::Delete { key: key.into() });
    let apart = client.batch(apart.into()).await;
    assert!(matches!(apart, Err(ClientError::Invalid(_))), "{apart:?}");
    Ok(())
}

async fn groups(client: &Client) -> Result<(), ctrlers::ClientError> {
    let ctrlers = client.ctrlers();
    let config = ctrlers.query(None, DEADLINE).await?;
    assert_eq!(client.config().await.as_deref(), Ok(&config));
    let current = kv_client::Client::builder(&client.options().ctrlers[1..]).build();
    let current = current.expect("an address").config().await;
    let current = current.expect("a configuration");
    assert_eq!(config.groups[&2].birth, current.groups[&2].uid);
    assert_eq!(
        ctrlers.records(DEADLINE).await?[&2].group,
        config.groups[&2]
    );

    let refused = ctrlers.move_shard(0, 77, DEADLINE).await;
    assert!(
        matches!(refused, Err(ctrlers::ClientError::Invalid(_))),
        "{refused:?}"
    );

    // The client learns of the leave from group 2, and converts the configuration anew.
    let left = ctrlers.leave(vec![2], DEADLINE).await?;
    let record = ctrlers.record(2, DEADLINE).await?;
    assert_eq!(record.and_then(|record| record.left), Some(left));
    let follows = async {
        for key in 0_u32.. {
            client.get(&key.to_be_bytes()).await.expect("a read");
            if client.config().await.expect("a configuration").num == left {
                break;
            }
        }
    };
    let followed = tokio::time::timeout(DEADLINE, follows).await;
    assert!(followed.is_ok(), "the configuration stays the old one");
    Ok(())
}

#[test]
fn without_a_valid_address_every_call_says_so() {
    let _turn = turn();
    for (addresses, said) in [(&[][..], "no controller"), (&["nowhere"], "nowhere")] {
        let client = client(addresses, DEADLINE);
        let put = run(client.put(b"a", b"1"));
        assert!(
            matches!(&put, Err(ClientError::Unavailable(why)) if why.contains(said)),
            "{put:?}"
        );
        let query = run(client.ctrlers().query(None, DEADLINE));
        assert!(
            matches!(&query, Err(ctrlers::ClientError::Unavailable(why)) if why.contains(said)),
            "{query:?}"
        );
    }
}
