//! Clients on machines of their own that keep a cluster busy until they are stopped.

use super::kv_cluster::KvCluster;
use super::recorder::{Recorder, token};
use crate::history::Call;
use crate::sim::nodes::Launch;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::JoinHandle;
use world::random::random_u64;

/// What the clients of a [`Load`] do.
#[derive(Clone, Copy, Debug)]
pub struct Mix {
    /// Number of clients.
    pub clients: u64,
    /// Number of keys they share.
    pub keys: u64,
    /// Only reads and appends of unique tokens, instead of all kinds of operations.
    pub appends_only: bool,
    /// Longest pause of a client between two operations.
    pub pause: Duration,
    /// Bytes added to half of the puts, to make values long. Appends stay short.
    pub padding: usize,
    /// Timeout of one operation; `None`: the cluster's.
    pub deadline: Option<Duration>,
}

impl Default for Mix {
    fn default() -> Self {
        Mix {
            clients: 5,
            keys: 5,
            appends_only: false,
            pause: Duration::from_millis(50),
            padding: 0,
            deadline: None,
        }
    }
}

/// Running clients, each on a machine of its own.
pub struct Load {
    recorder: Recorder,
    stop: Arc<AtomicBool>,
    clients: Vec<JoinHandle<()>>,
    mix: Mix,
    cluster: KvCluster,
}

/// The n-th key of a mix.
pub fn key(n: u64) -> Vec<u8> {
    format!("key-{n}").into_bytes()
}

impl Load {
    /// Starts the clients.
    pub fn start(cluster: &KvCluster, mix: Mix) -> Load {
        let recorder = Recorder::default();
        let stop = Arc::new(AtomicBool::new(false));
        let clients = (1..=mix.clients)
            .map(|number| {
                let (recorder, stop, cluster) = (recorder.clone(), stop.clone(), cluster.clone());
                cluster.nodes.client_node().launch(async move {
                    let client = match mix.deadline {
                        Some(deadline) => cluster.client_within(deadline),
                        None => cluster.client(),
                    };
                    let recording = recorder.recording(client, number);
                    let mut count = 0;
                    while !stop.load(Ordering::Relaxed) {
                        count += 1;
                        let at = key(random_u64() % mix.keys);
                        recording.perform(&at, draw(mix, number, count)).await;
                        let most = u64::try_from(mix.pause.as_millis())
                            .unwrap_or(u64::MAX)
                            .max(1);
                        tokio::time::sleep(Duration::from_millis(random_u64() % most)).await;
                    }
                })
            })
            .collect();
        Load {
            recorder,
            stop,
            clients,
            mix,
            cluster: cluster.clone(),
        }
    }

    /// The history of the clients.
    pub fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    /// Stops the clients, reads every key once more, and judges the whole history. Returns it.
    pub async fn finish(self) -> Recorder {
        self.stop.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.await.expect("a client panicked");
        }
        let (recorder, cluster, mix) = (self.recorder.clone(), self.cluster.clone(), self.mix);
        self.cluster
            .nodes
            .run(async move {
                let recording = recorder.recording(cluster.client(), 0);
                for n in 0..mix.keys {
                    assert!(
                        recording.perform(&key(n), Call::Get).await,
                        "the last read failed"
                    );
                }
            })
            .await;
        assert!(!self.recorder.is_empty(), "the clients did nothing");
        self.recorder.judge();
        self.recorder
    }
}

fn draw(mix: Mix, client: u64, count: u64) -> Call {
    let value = token(client, count);
    if mix.appends_only {
        return if random_u64().is_multiple_of(3) {
            Call::Get
        } else {
            Call::Append(value)
        };
    }
    // Few distinct values, so that a compare-and-set has a chance to match.
    let common = || Some(Bytes::from(format!("v{}", random_u64() % 3)));
    match random_u64() % 10 {
        0..=3 => Call::Get,
        4 => Call::Put(common().unwrap_or_default()),
        5 => Call::Put([&value[..], &vec![b'.'; mix.padding]].concat().into()),
        6 | 7 => Call::Append(value),
        8 => Call::Delete,
        _ => Call::Cas(common(), Some(value)),
    }
}
