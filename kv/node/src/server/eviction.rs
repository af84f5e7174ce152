//! Every member weighs the databases that evict, so that a new leader knows their sizes. The leader
//! deletes keys of those that are too large. Without such a database the task sleeps.

use futures_util::future::join_all;
use kv_machine::KvMachine;
use kv_machine::command::Command;
use kv_machine::inspect::inspect;
use kv_machine::query::{Chosen, Query};
use kv_machine::wakeup::Wakeup;
use raft::Replica;
use std::sync::Arc;
use std::time::Duration;
use world::clock::{now, sleep};

/// Time between two looks for keys to evict, after one has found none.
const TICK: Duration = Duration::from_millis(20);
/// The same for keys to weigh. It is also the time in which the table of uses follows their number.
const WEIGHING: Duration = Duration::from_millis(250);
/// Most commands of one round.
const MAX_WIDTH: usize = 8;
/// Time limit for one command.
const PROPOSE: Duration = Duration::from_secs(5);

/// Runs until the future is dropped.
pub(super) async fn run(replica: Replica<KvMachine>, wakeup: Arc<Wakeup>) {
    let mut chosen = Box::<Chosen>::default();
    wakeup.limits().raised().await;
    loop {
        let evicts = wakeup.limits().evict();
        if inspect(&replica, Query::Weigh).await == Some(1u64) {
            // What is weighed may be too much already.
            evict(&replica, &wakeup, &mut chosen).await;
            continue;
        } else if !evicts {
            wakeup.limits().raised().await;
            continue;
        }
        let weighed = now();
        while weighed.elapsed() < WEIGHING {
            let began = now();
            if !evict(&replica, &wakeup, &mut chosen).await {
                // Samples in which no key may go take at most a twentieth of the time.
                sleep((20 * began.elapsed()).clamp(TICK, WEIGHING)).await;
            }
        }
    }
}

/// One round. Returns whether it has deleted keys.
async fn evict(replica: &Replica<KvMachine>, wakeup: &Wakeup, chosen: &mut Box<Chosen>) -> bool {
    let (mut commands, before) = (Vec::new(), wakeup.evicted.get());
    chosen.bytes = Default::default();
    while commands.len() < MAX_WIDTH
        && replica.is_leader()
        && let Some(next) = inspect(replica, Query::Victims(chosen.clone())).await
    {
        *chosen = next;
        match std::mem::take(&mut chosen.victims) {
            victims if victims.is_empty() => break,
            victims => commands.push(Command::Evict(victims).to_bytes()),
        }
    }
    join_all(
        commands
            .into_iter()
            .map(|command| replica.propose_own(command, PROPOSE)),
    )
    .await;
    wakeup.evicted.get() > before
}
