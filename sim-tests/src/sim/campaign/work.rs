//! The clients of a run: what they do during the load phase, and their last write after it.

use crate::campaign::plan::{Options, Work};
use crate::history::{Answer, Call, short};
use crate::sim::faults::between;
use crate::sim::kv_cluster::KvCluster;
use crate::sim::nodes::Launch;
use crate::sim::recorder::{Recorder, RecordingClient, token};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use madsim::runtime::NodeHandle;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use world::random::random_u64;

/// Limit for an operation on a shard of the spared group: several disk stalls and an election.
const SPARED: Duration = Duration::from_secs(5);

/// The client of the group that no fault touches. It appends to and reads one key of each of these
/// shards, in turns, until `stop`: the group must keep serving, whatever happens to the others and
/// to the controllers (I21). `ready` is notified when every shard has answered once, since finding
/// a shard for the first time needs the controllers.
///
/// # Panics
/// When an operation takes longer than [`SPARED`].
pub async fn untouched(
    cluster: KvCluster,
    shards: Vec<ShardId>,
    recorder: Recorder,
    stop: Arc<AtomicBool>,
    ready: oneshot::Sender<()>,
) {
    let mut ready = Some(ready);
    let recording = recorder.recording(cluster.client_within(SPARED), UNTOUCHED);
    let mut round = 0;
    while !stop.load(Ordering::Relaxed) {
        round += 1;
        for shard in &shards {
            let key = cluster.key_of(*shard, 0);
            let call = match (round + u64::from(*shard)) % 2 {
                0 => Call::Get,
                _ => Call::Append(token(UNTOUCHED, round)),
            };
            assert!(
                recording.perform(&key, call).await,
                "I21: shard {shard}, which no fault touches, did not answer within {SPARED:?}: {:?}",
                recorder.errors().last()
            );
        }
        if let Some(ready) = ready.take() {
            let _ = ready.send(());
        }
        sleep(between(100, 400)).await;
    }
}

/// The client of [`Options::visitor`]. Runs until `stop`.
pub async fn visit(
    cluster: KvCluster,
    options: Options,
    recorder: Recorder,
    stop: Arc<AtomicBool>,
) {
    let mut count = 0;
    while options.visitor && !stop.load(Ordering::Relaxed) {
        count += 1;
        let client = cluster.client_within(Duration::from_millis(options.deadline_ms));
        operation(
            &recorder.recording(client, VISITOR),
            &options,
            VISITOR,
            count,
        )
        .await;
        sleep(between(0, options.pause_ms)).await;
    }
}

/// Running clients.
pub struct Clients {
    /// What they record their operations in.
    pub recorder: Recorder,
    /// When set, they end after their present operations.
    pub stop: Arc<AtomicBool>,
    options: Options,
    tasks: Vec<(NodeHandle, JoinHandle<RecordingClient>)>,
}

/// Clients that have stopped, with their sessions still open.
pub struct Resting {
    options: Options,
    clients: Vec<(NodeHandle, RecordingClient)>,
}

/// The client number of [`untouched`].
const UNTOUCHED: u64 = 1_000_000;
/// The client number of [`visit`].
const VISITOR: u64 = UNTOUCHED + 1;
/// Added to a client's number in the tokens that it writes at the end, so that they are unique.
const LAST: u64 = 3_000_000;

/// The n-th key. Batches write two keys of one shard (`second`: the other one): the hash tag
/// between braces decides the shard.
pub fn key(options: &Options, n: u64, second: bool) -> Vec<u8> {
    match (options.work, second) {
        (Work::Batches, false) => format!("{{k{n}}}a").into_bytes(),
        (Work::Batches, true) => format!("{{k{n}}}b").into_bytes(),
        _ if options.odd_keys => odd_key(n),
        _ => format!("k{n}").into_bytes(),
    }
}

/// Edge cases of keys: neighbours and prefixes of each other, braces that look like hash tags but
/// are none, the shortest and the longest.
fn odd_key(n: u64) -> Vec<u8> {
    const ODD: &[&[u8]] = &[
        b"",
        b"\0",
        b"\0\0",
        b"\xff",
        b"\xff\xff",
        b"a",
        b"a\0",
        b"a\0\xff",
        b"{",
        b"}{",
        b"{}",
        b"{}a",
        b"{a}{b}",
        b"{a",
        b"\xc3\x28 not UTF-8",
    ];
    match ODD.get(n as usize) {
        Some(key) => key.to_vec(),
        None => vec![b'k' + (n % 16) as u8; kv_client::api::MAX_KEY],
    }
}

impl Clients {
    /// Starts the clients, each on a machine of its own.
    pub fn start(cluster: &KvCluster, options: &Options, recorder: Recorder) -> Clients {
        let stop = Arc::new(AtomicBool::new(false));
        let start = |client| {
            let (cluster, options) = (cluster.clone(), options.clone());
            let (recorder, stop) = (recorder.clone(), stop.clone());
            let node = cluster.nodes.client_node();
            let task = node.launch(async move {
                // All operations that it has under way go through the same sessions.
                let within = cluster.client_within(Duration::from_millis(options.deadline_ms));
                let lane = |lane| {
                    let number = client * options.depth + lane;
                    let recording = recorder.recording(within.clone(), number);
                    world::sync::spawn(perform(recording, options.clone(), number, stop.clone()))
                };
                let lanes: Vec<_> = (1..=options.depth).map(lane).collect();
                for lane in lanes {
                    lane.await.expect("a client panicked");
                }
                recorder.recording(within, client * options.depth + 1)
            });
            (node, task)
        };
        let tasks = (0..options.clients).map(start).collect();
        let options = options.clone();
        Clients {
            recorder,
            stop,
            options,
            tasks,
        }
    }

    /// Stops the clients after their present operations.
    pub async fn stop(self) -> Resting {
        self.stop.store(true, Ordering::Relaxed);
        let mut clients = Vec::new();
        for (node, task) in self.tasks {
            clients.push((node, task.await.expect("a client panicked")));
        }
        Resting {
            options: self.options,
            clients,
        }
    }
}

impl Resting {
    /// Every client writes once more to every key, in the sessions that it has.
    ///
    /// # Panics
    /// When a write is not answered. `id` is the invariant that is violated then.
    pub async fn write_once_more(self, id: &'static str) {
        let one = |(node, recording): (NodeHandle, RecordingClient)| {
            let options = self.options.clone();
            node.launch(async move {
                for n in 0..options.keys {
                    last_write(&recording, &options, n, id).await;
                }
            })
        };
        let clients: Vec<_> = self.clients.into_iter().map(one).collect();
        for client in clients {
            client.await.expect("a client's last writes panicked");
        }
    }
}

/// Attempts at a last write: at first a client may ask members that are broken forever.
const TRIES: u64 = 3;

async fn last_write(recording: &RecordingClient, options: &Options, n: u64, id: &str) {
    let key = key(options, n, false);
    let mut why = None;
    for attempt in 0..TRIES {
        let call = match options.work {
            // No counter has this value, so nothing changes.
            Work::Counters => Call::Cas(Some(Bytes::from_static(b"-")), None),
            _ => Call::Append(token(LAST + recording.number(), TRIES * n + attempt)),
        };
        match recording.attempt(&key, call).await {
            Ok(_) => return,
            Err(error) => why = Some(error),
        }
    }
    panic!(
        "{id}: client {} cannot write to {} any more: {}",
        recording.number(),
        short(&key),
        why.map_or(String::new(), |why| why.to_string())
    );
}

/// Longest time after which a hasty caller gives up (ms).
const HASTY_MS: u64 = 60;
/// A hasty caller gives up one operation of this many.
const HASTY_ONE_IN: u64 = 20;

async fn perform(recording: RecordingClient, options: Options, number: u64, stop: Arc<AtomicBool>) {
    let (mut count, mut hasty) = (0, options.hasty);
    while !stop.load(Ordering::Relaxed) {
        count += 1;
        let operation = operation(&recording, &options, number, count);
        if hasty > 0 && random_u64().is_multiple_of(HASTY_ONE_IN) {
            hasty -= 1;
            let given_up = timeout(between(0, HASTY_MS), operation).await.is_err();
            if given_up {
                world::mark!("campaign: a caller gave up");
            }
        } else if options.answered_ms > 0 {
            let limit = Duration::from_millis(options.answered_ms);
            assert!(
                timeout(limit, operation).await.is_ok(),
                "I31: client {number} has no answer after {limit:?}"
            );
        } else {
            operation.await;
        }
        sleep(between(0, options.pause_ms)).await;
    }
}

async fn operation(recording: &RecordingClient, options: &Options, client: u64, count: u64) {
    let hot = random_u64() % 100 < options.hot_percent;
    let n = if hot { 0 } else { random_u64() % options.keys };
    let at = key(options, n, false);
    match options.work {
        Work::Mixed => {
            recording.perform(&at, mixed(options, client, count)).await;
        }
        Work::Appends if random_u64().is_multiple_of(3) => {
            recording.perform(&at, Call::Get).await;
        }
        Work::Appends => {
            recording
                .perform(&at, Call::Append(token(client, count)))
                .await;
        }
        Work::Counters => raise(recording, &at).await,
        Work::Batches if random_u64().is_multiple_of(3) => {
            let second = random_u64().is_multiple_of(2);
            recording.perform(&key(options, n, second), Call::Get).await;
        }
        Work::Batches => {
            let other = key(options, n, true);
            recording
                .append_both(&at, &other, token(client, count))
                .await;
        }
    }
}

fn mixed(options: &Options, client: u64, count: u64) -> Call {
    let value = token(client, count);
    // Few distinct values, so that a compare-and-set has a chance to match.
    let common = || Some(Bytes::from(format!("v{}", random_u64() % 3)));
    match random_u64() % 10 {
        0..=3 => Call::Get,
        4 => Call::Put(common().unwrap_or_default()),
        5 => Call::Put(padded(options, &value)),
        6 | 7 => Call::Append(value),
        8 => Call::Delete,
        // Expects a value that differs from the present one only in the middle, or only at the
        // beginning.
        _ if options.padding > 0 && random_u64().is_multiple_of(3) => {
            let other = token(client, random_u64() % count);
            Call::Cas(Some(padded(options, &other)), Some(value))
        }
        _ => Call::Cas(common(), Some(value)),
    }
}

/// A long value. There are only two lengths, so a key's value becomes longer and shorter, and
/// values of one length end in the same bytes.
fn padded(options: &Options, token: &[u8]) -> Bytes {
    let len = options.padding / [1, 1, 3][(random_u64() % 3) as usize];
    let mut value = token.to_vec();
    value.resize(len.max(token.len()), b'.');
    value.into()
}

/// Reads a counter and increments it, unless another client was faster.
async fn raise(recording: &RecordingClient, key: &[u8]) {
    let Some(Answer::Value(found)) = recording.ask(key, Call::Get).await else {
        return;
    };
    let text = found.as_deref().map(String::from_utf8_lossy);
    let count: u64 = text.map_or(0, |t| t.parse().expect("a counter is a number"));
    let next = Bytes::from((count + 1).to_string());
    recording.perform(key, Call::Cas(found, Some(next))).await;
}
