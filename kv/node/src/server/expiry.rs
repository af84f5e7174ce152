//! Deletes expired keys, and advances the log time while keys have deadlines.
//!
//! Keys expire by log time, which advances only with commands. A new leader continues from the last
//! one, so the time since then is lost. The leader of an idle group therefore proposes a command at
//! the next deadline, and in between at intervals that grow with the time that it has led. So a
//! change of leader loses at most an eighth of the leadership, or a second of it, plus the time
//! without a leader. The [clocks](super::clocks) make up for a loss of more than half a second.
//!
//! Writers commit many keys in each round trip. So while deletions are late, each pass has more of
//! them than the last.

use super::proposer::Proposer;
use futures_util::future::join_all;
use kv_machine::KvMachine;
use kv_machine::inspect::inspect;
use kv_machine::member_shared::MemberShared;
use kv_machine::query::{Deadline, Query};
use raft::Replica;
use std::sync::Arc;
use std::time::Duration;
use world::clock::{now, sleep, timeout};

/// Shortest interval between two commands while keys have deadlines.
const SHORTEST_TICK: Duration = Duration::from_millis(20);
/// Longest interval between two commands while keys have deadlines.
const LONGEST_TICK: Duration = Duration::from_secs(1);
/// Between these, the interval is the time of this leadership divided by this.
const TICK_PART: u32 = 8;
/// Shortest pause between two checks of the deadlines.
const PAUSE: Duration = Duration::from_millis(5);
/// Deletions are late when a key has expired this many milliseconds ago.
const LATE_MS: u64 = 100;
/// Most commands of one pass. Clients wait for all of them.
const MAX_WIDTH: u64 = 16;
/// Time limit for one command.
const PROPOSE: Duration = Duration::from_secs(5);

/// Runs until the future is dropped. Does nothing on a member that does not lead.
pub(super) async fn run(
    replica: Replica<KvMachine>,
    shared: Arc<MemberShared>,
    proposer: Arc<Proposer>,
) {
    loop {
        while !replica.is_leader() {
            sleep(SHORTEST_TICK).await;
            replica.changed().await;
        }
        let (term, since, mut width) = (replica.leader().1, now(), 1);
        while replica.is_leader() && replica.leader().1 == term {
            let tick = (since.elapsed() / TICK_PART).clamp(SHORTEST_TICK, LONGEST_TICK);
            let count = || shared.expired.get() + shared.expired_fields.get();
            let before = count();
            let (wait, is_late) = step(&replica, &proposer, tick, width).await;
            let deleted = count().saturating_sub(before);
            width = if is_late {
                2 * width.min(deleted)
            } else {
                width / 2
            };
            width = width.clamp(1, MAX_WIDTH);
            if is_late && deleted > 0 {
                continue;
            }
            sleep(PAUSE).await;
            tokio::select! {
                biased;
                _ = timeout(wait, shared.until_deadline()) => {}
                () = term_ends(&replica, term) => {}
            }
        }
    }
}

/// Resolves soon after the term has changed. This member may lead the next one too.
async fn term_ends(replica: &Replica<KvMachine>, term: u64) {
    while replica.leader().1 == term {
        sleep(SHORTEST_TICK).await;
        replica.changed().await;
    }
}

/// Proposes a command if a key is due, or if there was none for `tick`; `width` of them if
/// deletions are late. Returns the time until the next check, and whether deletions are late.
async fn step(
    replica: &Replica<KvMachine>,
    proposer: &Proposer,
    tick: Duration,
    width: u64,
) -> (Duration, bool) {
    let Some(now) = replica.log_time() else {
        return (Duration::ZERO, false);
    };
    // The milliseconds until the next key or field is due, and its shard.
    let mut due = None;
    for (query, now) in [
        (Query::Deadline, Some(now)),
        (Query::Date, replica.time_of_day()),
    ] {
        let found = next(replica, query).await.zip(now);
        let left = found.map(|((shard, at), now)| (i128::from(at) - i128::from(now), shard));
        due = due.into_iter().chain(left).min();
    }
    let Some(due) = due else {
        return (LONGEST_TICK, false);
    };
    let idle = Duration::from_millis(now.saturating_sub(replica.applied_time()));
    let until_due = Duration::from_millis(due.0.max(0) as u64);
    if until_due.is_zero() || idle >= tick {
        let is_late = -due.0 >= i128::from(LATE_MS);
        let commands = 0..if is_late { width } else { 1 };
        join_all(commands.map(|_| proposer.expire(due.1, PROPOSE))).await;
        return (until_due.min(tick), is_late);
    }
    (until_due.min(tick - idle), false)
}

/// The earliest deadline of the group's keys, and their shard.
async fn next(replica: &Replica<KvMachine>, query: Query) -> Option<Deadline> {
    inspect(replica, query).await?
}
