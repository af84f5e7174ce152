//! A user who takes the stable types of b43d3ea1 apart without wildcards. The examples and doctests
//! of its clients are those of 970c62b.
use ctrler_client::ClientError;
use ctrler_client::config::{Config, Group, MembershipIndex, Record};
use ctrler_client::users::{Grant, Right};
use kv_client::api::{MAX_LARGE_BYTES, MAX_LARGE_KEYS, MAX_STRING};
use kv_client::{BuildError, Client, Op, Outcome};
use std::error::Error;

fn describe(Config { num, shards, holders, groups, pins }: &Config) -> String {
    let groups = groups.iter().map(|(id, Group { servers, uid })| format!("{id} {uid:x} {}", servers.join(",")));
    format!("{num}: {shards:?} {holders:?} {pins:?} {:?}", Vec::from_iter(groups))
}

fn is_gone(Record { group: _, settled, holds, left }: &Record) -> bool {
    !holds && left.is_some_and(|num| num <= *settled)
}

fn reason(error: ClientError) -> String {
    match error {
        ClientError::Invalid(why) | ClientError::Full(why) | ClientError::Unavailable(why) | ClientError::Unknown(why) => why,
    }
}

fn may_write(Grant { right, prefix, .. }: &Grant, key: &[u8]) -> bool {
    *right >= Right::Write && key.starts_with(prefix)
}

fn bytes(op: &Op) -> usize {
    match op {
        Op::Put { key, value } | Op::Append { key, value } => key.len() + value.len(),
        Op::Delete { key } | Op::Expect { key, version: _ } | Op::CompareAndSet { key, expected: _, value: _ } => key.len(),
        Op::Redis(op) => op.bytes(),
    }
}

fn has_changed(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Written { len: _ } | Outcome::Swapped => true,
        Outcome::Deleted { existed } => *existed,
        Outcome::Mismatch { exists: _, actual: _ } | Outcome::TooLarge(_) | Outcome::Aborted | Outcome::Reply(_) => false,
        Outcome::Unchanged | Outcome::Changed | Outcome::Forgotten => false,
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let ctrler = std::env::args().nth(1).unwrap_or("127.0.0.1:7000".into());
    let client = Client::builder([ctrler]).build().map_err(|error| match error {
        BuildError::Address(why) => why,
        BuildError::NoControllers => "no controllers".to_owned(),
    })?;
    let config = client.ctrlers().query(None, client.timeout()).await.map_err(reason)?;
    println!("{}", describe(&config));
    for group in config.groups.into_values() {
        assert!(!is_gone(&Record { group, settled: 0, holds: true, left: None }));
    }
    assert!(MembershipIndex { era: 0, index: 9 } < MembershipIndex { era: 1, index: 0 });
    assert!(may_write(&Grant::new(Right::Write, "large:"), b"large:1"));

    let ops = Vec::from_iter((0..10_000).map(|n| Op::Put { key: format!("large:{n}").into(), value: "v".into() }));
    assert!(ops.len() <= MAX_LARGE_KEYS && ops.iter().all(|op| bytes(op) <= MAX_STRING));
    assert!(ops.iter().map(bytes).sum::<usize>() <= MAX_LARGE_BYTES);
    assert!(client.batch(ops).await?.iter().all(has_changed));
    Ok(())
}
