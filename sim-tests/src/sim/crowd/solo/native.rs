//! A soloist's calls of the Rust client, each with the Redis commands that do the same.

use super::super::chance::{one_in, pick};
use super::Soloist;
use super::unit::{Command, Unit, Wrapping};
use crate::history::End;
use crate::sim::conditions::was_calm;
use crate::sim::trace::now_us;
use bytes::Bytes;
use kv_client::{Client, PutOptions, ReadError, TimeToLive, WriteError};
use kv_redis::{Protocol, Reply};
use std::sync::Mutex;
use std::time::Duration;
use world::sync::lock;

/// Later than any run ends.
const TTL: Duration = Duration::from_secs(1_000_000);

/// Commands, and their replies.
type Called = (Vec<String>, Result<Vec<Reply>, WriteError>);

impl Soloist<'_> {
    pub(super) async fn natively(&mut self) -> Option<()> {
        let (scene, called) = (self.scene, now_us());
        let wait = scene.wait(None, None);
        let (lines, result) = match one_in(2) {
            true => closure(self.client, &self.prefix).await,
            false => call(self.client, &self.prefix).await,
        };
        let outcome = result.map(Reply::Array).map_err(|error| {
            let is_excused = !was_calm(called, now_us()) || wait.may_time_out(scene.timeout());
            assert!(
                is_excused,
                "I41: {lines:.99?} of {called} µs has failed without a fault: {error}"
            );
            match error {
                WriteError::Unknown(_) => End::Unknown,
                WriteError::Invalid(why) => {
                    panic!("I58: {lines:.99?} is refused: {why}")
                }
                _ => End::Refused,
            }
        });
        let commands = lines.iter().map(|line| Command::of(line)).collect();
        let unit = Unit {
            protocol: Protocol::V2,
            ..self.style.unit(Wrapping::Multi, commands)
        };
        self.take(&unit, outcome, false)
    }
}

/// A transaction in which a value decides which key is read next.
async fn closure(client: &Client, prefix: &str) -> Called {
    let last = &Mutex::new(Vec::new());
    let value = &"v".repeat(pick(&[1, 2, 300]));
    let transaction = client.transaction(|tx| async move {
        let (mut key, mut run) = (format!("{prefix}U0"), Vec::new());
        for _ in 0..2 {
            let found = tx.get(key.as_bytes()).await.map_err(WriteError::from)?;
            run.push((format!("get {key}"), Reply::value(found.clone())));
            key = format!("{prefix}U{}", found.map_or(1, |it| it.len() % 3));
        }
        tx.put(key.as_bytes(), value.as_bytes());
        run.push((format!("set {key} {value}"), Reply::ok()));
        *lock(last) = run;
        Ok::<_, WriteError>(())
    });
    let result = transaction.await;
    let (lines, replies): (Vec<_>, Vec<_>) = lock(last).drain(..).unzip();
    (lines, result.map(|()| replies))
}

/// One call, on a key that holds a number if it exists.
async fn call(client: &Client, prefix: &str) -> Called {
    let name = format!("{prefix}number");
    let (key, flag) = (name.as_bytes(), |is: bool| Reply::Integer(is.into()));
    let lifetime = |ttl| match ttl {
        TimeToLive::Absent => Reply::Integer(-2),
        TimeToLive::Unlimited => Reply::Integer(-1),
        TimeToLive::Limited(left) => Reply::Integer(left.as_millis() as i64),
    };
    let (line, reply) = match pick(&[0, 0, 1, 2, 3, 4, 5, 6]) {
        0 => (
            "incrby # 7",
            client.increment(key, 7).await.map(Reply::Integer),
        ),
        1 => ("expire # 1000000", client.expire(key, TTL).await.map(flag)),
        2 => {
            let put = client.put_with(key, b"5", PutOptions::new().if_absent());
            (
                "setnx # 5",
                put.await.map(|version| flag(version.is_some())),
            )
        }
        3 => ("del #", client.delete(key).await.map(flag)),
        4 => (
            "pttl #",
            client.ttl(key).await.map(lifetime).map_err(Into::into),
        ),
        5 => {
            let found = client.get_with_version(key).await.map_err(Into::into);
            (
                "get #",
                found.map(|it| Reply::value(it.map(|(value, _)| value))),
            )
        }
        _ => {
            let listed = listed(client, key).await.map_err(Into::into);
            ("exists #", listed.map(|keys| Reply::count(keys.len())))
        }
    };
    (vec![line.replace('#', &name)], reply.map(|one| vec![one]))
}

async fn listed(client: &Client, prefix: &[u8]) -> Result<Vec<Bytes>, ReadError> {
    let (mut keys, mut all) = (client.keys(prefix), Vec::new());
    while let Some(more) = keys.next().await? {
        all.extend(more);
    }
    Ok(all)
}
