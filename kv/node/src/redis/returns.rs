//! Puts back the elements of [pops](kv_engine::pops) whose replies were not sent.

use super::stop::Running;
use bytes::Bytes;
use kv_engine::pops::{LONGEST, Pop, Return, Returner};
use kv_engine::{Engine, Failure};
use kv_redis::level::POP_RETURNS;
use kv_redis::{Op, Words};
use raft::measure::Counter;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tracing::warn;
use world::clock::{Duration, now, sleep, unix_ms};
use world::sync::spawn;

/// Time between two tries of a return that was refused.
const PAUSE: Duration = Duration::from_millis(200);

/// A return. A server that stops waits for it as for a connection.
type Queued = (Op, Option<Running>);

/// The connections' end of the queue of returns.
pub(super) struct Returns {
    returner: Returner,
    /// The pops whose replies had elements, and were not sent.
    pub(super) abandoned: Arc<Counter>,
}

/// The other end. Each pop that was under way adds at most one item.
pub(super) struct Queue(UnboundedReceiver<Queued>);

impl Returns {
    pub(super) fn new(running: &Running) -> (Returns, Queue) {
        let ((sender, queue), abandoned) = (unbounded_channel(), Arc::<Counter>::default());
        let (running, counter) = (running.downgrade(), abandoned.clone());
        let returner = Arc::new(move || -> Return {
            let (running, counter, sender) = (running(), counter.clone(), sender.clone());
            Box::new(move |op| {
                counter.add(1);
                let _ = sender.send((op, running));
            })
        });
        let returns = Returns {
            returner,
            abandoned,
        };
        (returns, Queue(queue))
    }

    /// Begins to follow an operation if it is a pop, and the cluster has the level for its return.
    pub(super) fn follow(&self, op: &mut Op, level: u32) -> Option<Pop> {
        let is_pop = op.words().and_then(Words::popped_kind).is_some();
        (is_pop && level >= POP_RETURNS).then(|| Pop::follow(op, unix_ms(), &self.returner))?
    }
}

impl Queue {
    /// Executes the queued returns, until the future is dropped.
    pub(super) async fn run(mut self, engine: Arc<Engine>) -> Infallible {
        let mut all = Vec::new();
        while self.0.recv_many(&mut all, usize::MAX).await > 0 {
            // The last pop is undone first, so that a list gets its order back.
            all.reverse();
            all.sort_by_key(|(op, _)| Reverse(op.words().and_then(Words::return_stamp)));
            let mut by_key = BTreeMap::<Bytes, Vec<Queued>>::new();
            for queued in all.drain(..) {
                let key = queued.0.key_list()[0].clone();
                by_key.entry(key).or_default().push(queued);
            }
            for (returns, engine) in by_key.into_values().map(|of_key| (of_key, engine.clone())) {
                spawn(async move {
                    for (op, _running) in returns {
                        put_back(&engine, op).await;
                    }
                });
            }
        }
        std::future::pending().await
    }
}

/// Writes a return exactly once, and tries again while it has certainly had no effect. It
/// waits at a lock and joins no transaction, because only its shard knows what has cancelled it.
async fn put_back(engine: &Engine, op: Op) {
    world::mark!("pop: its elements go back");
    let end = now() + LONGEST;
    let cluster = engine.cluster().with_timeout(LONGEST);
    loop {
        let write = async {
            let shard = kv_wire::slot::shard(op.key_list()[0], cluster.shards().await?);
            (cluster.write_in(shard, vec![kv_wire::Op::Redis(op.clone())])).await
        };
        match write.await {
            Ok(_) => return,
            Err(failure) if matches!(failure, Failure::Unknown(..)) || now() >= end => {
                return warn!(%failure, "the elements of a pop that no client has got may be lost");
            }
            Err(_) => sleep(PAUSE).await,
        }
    }
}
