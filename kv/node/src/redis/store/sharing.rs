//! Lets the runs of several connections share a step, if they come at the same moment.
//!
//! Only those with the same home do. They are in one session anyway, so a shard that is not served
//! stops no more of them than before. The brake of a move slows all runs of a step.

use ctrler_client::config::ShardId;
use kv_client::api::MAX_BATCH;
use kv_client::step::{Batch, MAX_RUN, Step, Stepped, Written};
use kv_client::{Client, WriteError};
use kv_thresholds::Threshold;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::oneshot;
use world::sync::lock;

/// A run joins a step that has at most this much less time than itself.
const SLACK: Duration = Duration::from_millis(100);

type Ran = Result<Vec<Written>, WriteError>;

/// A step that is not sent yet.
#[derive(Default)]
struct Gathered {
    writes: Vec<Batch>,
    /// The length of each run, and who waits for it.
    runs: Vec<(usize, oneshot::Sender<Ran>)>,
    ops: usize,
    bytes: usize,
    /// The least and the most time that they have.
    times: (Duration, Duration),
}

/// The steps that gather, by their homes. Each connection has at most one run here.
#[derive(Default)]
pub(super) struct Sharing(Mutex<BTreeMap<ShardId, Gathered>>);

impl Sharing {
    /// The results of the first writes of a run. The others have had no effect.
    pub(super) async fn run(
        self: &Arc<Self>,
        client: Client,
        home: ShardId,
        step: &Arc<Step>,
    ) -> Ran {
        match self.join(&client, home, step) {
            Some(ran) => ran
                .await
                .unwrap_or_else(|_| Err(WriteError::Unknown("the server stops".into()))),
            None => Box::pin(send(&client, home, step.clone())).await,
        }
    }

    /// `None`: it does not fit.
    fn join(
        self: &Arc<Self>,
        client: &Client,
        home: ShardId,
        step: &Step,
    ) -> Option<oneshot::Receiver<Ran>> {
        let (Step::Run(writes), time) = (step, client.timeout()) else {
            return None;
        };
        let mut all = lock(&self.0);
        let gathered = all.entry(home).or_insert_with(|| {
            world::sync::spawn(self.clone().send_gathered(client.clone(), home));
            Gathered {
                times: (time, time),
                ..Gathered::default()
            }
        });
        let (ops, bytes) = (
            gathered.ops + step.ops().count(),
            gathered.bytes + step.bytes(),
        );
        let times = (gathered.times.0.min(time), gathered.times.1.max(time));
        let fits = gathered.writes.len() + writes.len() <= MAX_RUN
            && ops <= MAX_BATCH
            && bytes <= Threshold::SharedRunBytes.get();
        if !gathered.runs.is_empty() && (!fits || times.1 - times.0 > SLACK) {
            return None;
        }
        let (done, ran) = oneshot::channel();
        gathered.writes.extend_from_slice(writes);
        gathered.runs.push((writes.len(), done));
        (gathered.ops, gathered.bytes, gathered.times) = (ops, bytes, times);
        Some(ran)
    }

    async fn send_gathered(self: Arc<Self>, client: Client, home: ShardId) {
        // One commit wakes many connections.
        tokio::task::yield_now().await;
        let Gathered {
            writes,
            runs,
            times,
            ..
        } = lock(&self.0).remove(&home).unwrap_or_default();
        let (client, step) = (client.with_timeout(times.0), Step::Run(writes).into());
        let mut ran = send(&client, home, step).await.map(Vec::into_iter);
        for (length, done) in runs {
            let _ = done.send(match &mut ran {
                Ok(written) => Ok(written.take(length).collect()),
                Err(error) => Err(error.clone()),
            });
        }
    }
}

async fn send(client: &Client, home: ShardId, step: Arc<Step>) -> Ran {
    results(client.step(home, step).await?)
}

/// What the answer to a run says of its first writes.
pub(super) fn results(answer: Stepped) -> Ran {
    match answer {
        Stepped::Ran(written, _) => Ok(written),
        other => Err(WriteError::Unknown(format!("unexpected answer {other:?}"))),
    }
}
