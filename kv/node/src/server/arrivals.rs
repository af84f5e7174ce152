//! Lets a write that has overtaken an earlier one of its session wait a moment for it.
//!
//! In the log it would be refused, like all after it, and its client would send them all again.
//! Nothing here is about safety: the session checks the order when it applies a write.

use ctrler_client::config::ShardId;
use raft_api::Seq;
use std::collections::BTreeMap;
use std::sync::Mutex;
use tokio::sync::oneshot;
use world::clock::{Duration, timeout};
use world::sync::lock;

/// After this long the earlier write is taken for lost.
const MAX_WAIT: Duration = Duration::from_millis(25);
/// Most sessions that are remembered. The next write of a forgotten one does not wait.
const SESSIONS: usize = 4096;

#[derive(Default)]
struct Session {
    /// The highest number that has passed.
    last: u64,
    /// The writes that wait for an earlier one, each with its number and the sender that wakes it.
    early: Vec<(u64, oneshot::Sender<()>)>,
}

/// The order in which the writes of sessions go on to the log.
#[derive(Default)]
pub(super) struct Arrivals(Mutex<BTreeMap<(ShardId, u64), Session>>);

impl Arrivals {
    /// Returns when it is the turn of a write.
    pub(super) async fn in_order(&self, shard: ShardId, seq: Seq) {
        if let Some(turn) = self.arrive(shard, seq, true) {
            world::mark!("session: a write waits for one that it has overtaken");
            // Boxed, because few writes need it.
            let _ = Box::pin(timeout(MAX_WAIT, turn)).await;
            self.arrive(shard, seq, false);
        }
    }

    /// Lets a write pass, or returns what it waits for.
    fn arrive(&self, shard: ShardId, seq: Seq, may_wait: bool) -> Option<oneshot::Receiver<()>> {
        let (mut all, name) = (lock(&self.0), (shard, seq.session));
        if all.len() >= SESSIONS && !all.contains_key(&name) {
            all.pop_first();
        }
        let Session { last, early } = all.entry(name).or_default();
        let is_early = *last > 0 && seq.seq.saturating_sub(seq.acked.max(*last)) > 1;
        if may_wait && is_early {
            let (turn, awaited) = oneshot::channel();
            early.retain(|(_, turn)| !turn.is_closed());
            early.push((seq.seq, turn));
            return Some(awaited);
        }
        *last = seq.seq.max(*last);
        // A dropped sender ends the wait.
        early.retain(|(number, _)| number.saturating_sub(*last) > 1);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use oneshot::error::TryRecvError::{Closed, Empty};

    #[test]
    fn a_write_waits_for_the_one_before_it_unless_that_is_acknowledged() {
        let arrivals = Arrivals::default();
        let arrive = |seq, acked, may_wait| {
            let session = 7;
            arrivals.arrive(
                0,
                Seq {
                    session,
                    seq,
                    acked,
                },
                may_wait,
            )
        };
        assert!(arrive(5, 0, true).is_none(), "an unknown session");
        let mut seventh = arrive(7, 0, true).expect("early");
        let mut eighth = arrive(8, 0, true).expect("early");
        assert!(arrive(5, 0, true).is_none(), "a repetition");
        assert_eq!(seventh.try_recv(), Err(Empty));

        assert!(arrive(6, 0, true).is_none());
        assert_eq!(seventh.try_recv(), Err(Closed));
        assert_eq!(eighth.try_recv(), Err(Empty));
        assert!(arrive(7, 0, false).is_none());
        assert_eq!(eighth.try_recv(), Err(Closed));

        assert!(arrive(20, 19, true).is_none(), "another leader had those");
    }
}
