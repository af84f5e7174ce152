//! Clients that work all the time on a few keys, their history, and keys that only lie there.

use crate::Result;
use crate::cluster::{PATIENCE, SHARDS};
use crate::old_kvctl::OldKvctl;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use kv_client::{Client, ClientBuilder, Op, WriteError, slot};
use sim_tests::history::{Answer, Call, History, Operation};
use sim_tests::linear::{self, Violation};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use world::rng::Rng;
use world::sync::lock;

const CLIENTS: u64 = 8;
/// Those of them that keep the old `kvctl`, if the others can use today's library.
const OLD_CLIENTS: u64 = 2;
/// Between two operations of a client. It bounds the history, and so the memory of the checker.
const PAUSE: Duration = Duration::from_millis(15);
/// Keys at rest in each shard, so that moves and conversions take their time.
const AT_REST: usize = 1000;

#[derive(Default)]
struct Record {
    history: History,
    answered: u64,
    /// The part of those that the old `kvctl` has carried.
    answered_by_old_kvctl: u64,
    /// No outage is as long as the clients' timeout, so any of these fails the run.
    errors: Vec<String>,
}

struct Shared {
    began: Instant,
    stop: AtomicBool,
    /// The clients below this number work through the old `kvctl`, for as long as that is set.
    old_clients: u64,
    old_kvctl: watch::Sender<Option<Arc<OldKvctl>>>,
    record: Mutex<Record>,
}

pub struct Load {
    client: Client,
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<()>>,
    runtime: Runtime,
}

impl Load {
    /// Writes the keys at rest, and starts the clients. `only_old`: today's library cannot reach
    /// the cluster yet.
    pub fn start(client: ClientBuilder, old_kvctl: OldKvctl, only_old: bool) -> Result<Load> {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        let client = client.timeout(PATIENCE).build();
        let client = client.map_err(|error| error.to_string())?;
        for shard in 0..SHARDS {
            let kvctl = only_old.then_some(&old_kvctl);
            let written = runtime.block_on(write_at_rest(&client, kvctl, shard));
            written.map_err(|error| format!("the keys at rest: {error}"))?;
        }
        let shared = Arc::new(Shared {
            began: Instant::now(),
            stop: AtomicBool::new(false),
            old_clients: if only_old { CLIENTS } else { OLD_CLIENTS },
            old_kvctl: watch::Sender::new(Some(Arc::new(old_kvctl))),
            record: Mutex::default(),
        });
        let spawn = |n| runtime.spawn(work(shared.clone(), client.separate(), n));
        Ok(Load {
            clients: (0..CLIENTS).map(spawn).collect(),
            client,
            shared,
            runtime,
        })
    }

    /// Kills the processes of the old `kvctl`, whose writes stay in doubt. The clients go on with
    /// today's library.
    pub fn end_old_kvctl(&self) {
        self.shared.old_kvctl.send_replace(None);
    }

    /// The number of operations that have an answer.
    pub fn answered(&self) -> u64 {
        lock(&self.shared.record).answered
    }

    /// The part of those that the old `kvctl` has carried. `None`: it is no longer used.
    pub fn answered_by_old_kvctl(&self) -> Option<u64> {
        let is_used = self.shared.old_kvctl.borrow().is_some();
        is_used.then(|| lock(&self.shared.record).answered_by_old_kvctl)
    }

    /// Stops the clients, reads every key once more, and judges. Returns the size of the history.
    pub fn check(self) -> Result<usize> {
        self.shared.stop.store(true, Ordering::Relaxed);
        self.runtime.block_on(async {
            for client in self.clients {
                client.await.map_err(|error| error.to_string())?;
            }
            for shard in 0..SHARDS {
                for key in busy(shard) {
                    perform(&self.shared, &self.client, CLIENTS, &key, Call::Get).await;
                }
                check_at_rest(&self.client, shard).await?;
            }
            Ok::<(), String>(())
        })?;
        let record = lock(&self.shared.record);
        match (linear::check(&record.history), &record.errors[..]) {
            (Err(Violation::NotLinearizable { key, report }), _) => Err(format!(
                "the history of {key:?} is not linearizable:\n{report}"
            )),
            (Err(Violation::Undecided { key }), _) => {
                Err(format!("the history of {key:?} cannot be judged"))
            }
            (Ok(()), []) => Ok(record.history.len()),
            (Ok(()), errors) => {
                let (all, first) = (errors.len(), errors[..errors.len().min(10)].join("\n"));
                Err(format!(
                    "the history is linearizable, but with {all} errors:\n{first}"
                ))
            }
        }
    }
}

/// A hash tag of the shard.
fn tag(shard: u32) -> String {
    let mut tags = (0..).map(|n| format!("{{{n}}}"));
    let tag = tags.find(|tag| slot::shard(tag.as_bytes(), SHARDS) == shard);
    tag.expect("every shard has slots")
}

/// The keys that the clients work on. The first gets no puts, which could hide a lost append.
fn busy(shard: u32) -> [Bytes; 2] {
    let tag = tag(shard);
    ["grows", "changes"].map(|name| format!("{tag}{name}").into())
}

/// Keys and values. Every hundredth value has several pieces.
fn at_rest(shard: u32) -> impl Iterator<Item = (Bytes, Bytes)> {
    let tag = tag(shard);
    (0..AT_REST).map(move |n| {
        let key = format!("{tag}rests-{n}");
        let value = key.repeat(if n % 100 == 0 { 3000 } else { 3 });
        (key.into(), value.into())
    })
}

async fn write_at_rest(client: &Client, old_kvctl: Option<&OldKvctl>, shard: u32) -> Result {
    let Some(kvctl) = old_kvctl else {
        let puts = at_rest(shard).map(|(key, value)| Op::Put { key, value });
        let written = client.batch(puts.collect()).await;
        return written.map(drop).map_err(|error| error.to_string());
    };
    let put =
        async |(key, value): (Bytes, Bytes)| kvctl.perform(&key, &Call::Put(value)).await.map(drop);
    let puts = stream::iter(at_rest(shard)).map(Ok);
    puts.try_for_each_concurrent(CLIENTS as usize, put).await
}

async fn check_at_rest(client: &Client, shard: u32) -> Result {
    let read = |(key, value): (Bytes, Bytes)| {
        let client = client.clone();
        tokio::spawn(async move {
            match client.get(&key).await {
                Ok(Some(found)) if found == value => Ok(()),
                Ok(_) => Err(format!("{key:?} has lost its value")),
                Err(error) => Err(format!("{key:?}: {error}")),
            }
        })
    };
    for part in at_rest(shard).collect::<Vec<_>>().chunks(100) {
        for reading in part.iter().cloned().map(read).collect::<Vec<_>>() {
            reading.await.map_err(|error| error.to_string())??;
        }
    }
    Ok(())
}

async fn work(shared: Arc<Shared>, client: Client, number: u64) {
    let keys: Vec<_> = (0..SHARDS).map(busy).collect();
    let mut rng = Rng::new(world::random::random_u64());
    let mut count = 0;
    while !shared.stop.load(Ordering::Relaxed) {
        count += 1;
        let value = Bytes::from(format!("[{number}.{count}]"));
        let [grows, changes] = &keys[rng.index(keys.len())];
        let (key, call) = match rng.below(6) {
            0 => (grows, Call::Get),
            1 | 2 => (grows, Call::Append(value)),
            3 => (changes, Call::Get),
            4 => (changes, Call::Append(value)),
            _ => (changes, Call::Put(value)),
        };
        perform(&shared, &client, number, key, call).await;
        tokio::time::sleep(PAUSE).await;
    }
}

/// Why a call has no answer.
enum Failure {
    /// It has had no effect.
    Refused(String),
    /// It may have had an effect.
    Unknown(String),
    /// Its process was killed on purpose, so it may have had an effect.
    Killed,
}

async fn send(
    shared: &Shared,
    client: &Client,
    number: u64,
    key: &[u8],
    call: &Call,
) -> std::result::Result<Answer, Failure> {
    let mut old_kvctl = shared.old_kvctl.subscribe();
    let kvctl = old_kvctl.borrow_and_update().clone();
    if let Some(kvctl) = kvctl.filter(|_| number < shared.old_clients) {
        let answer = tokio::select! {
            biased;
            _ = old_kvctl.changed() => Err(Failure::Killed),
            answer = kvctl.perform(key, call) => answer.map_err(Failure::Unknown),
        };
        lock(&shared.record).answered_by_old_kvctl += u64::from(answer.is_ok());
        return answer;
    }
    let answer = match call {
        Call::Put(value) => client.put(key, value).await.map(|()| Answer::Written),
        Call::Append(value) => client.append(key, value).await.map(Answer::Length),
        _ => client.get(key).await.map(Answer::Value).map_err(Into::into),
    };
    answer.map_err(|error| match error {
        WriteError::Unknown(_) => Failure::Unknown(error.to_string()),
        _ => Failure::Refused(error.to_string()),
    })
}

async fn perform(shared: &Shared, client: &Client, number: u64, key: &[u8], call: Call) {
    let now = || shared.began.elapsed().as_micros() as u64;
    let called = now();
    let answer = send(shared, client, number, key, &call).await;
    let returned = now();
    let mut record = lock(&shared.record);
    match &answer {
        Ok(_) => record.answered += 1,
        Err(Failure::Killed) => {}
        Err(Failure::Refused(error) | Failure::Unknown(error)) => {
            record.errors.push(format!("{call:?}: {error}"));
        }
    }
    if !matches!(answer, Err(Failure::Refused(_))) {
        let operation = Operation {
            client: number,
            call,
            called,
            returned: answer.ok().map(|answer| (returned, answer)),
        };
        record.history.add(key, operation);
    }
}
