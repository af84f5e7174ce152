//! Sends the runs of a crowd of spread pipelines in *rounds*. A round has the next run of each
//! pipeline, and the next round begins when all of them are answered. So a round costs one entry in
//! each group, where runs that leave one by one would spread over many.
//!
//! A pipeline stays here until its last run, or until a run is not executed whole, so its
//! connection is woken only once. Only pipelines that need the same groups share rounds, so a group
//! that is down delays no others.

use super::GroupSet;
use crate::batcher::{BatchSender, Batcher};
use crate::failure::Failure;
use crate::route::RetryReason;
use crate::shared::{Entries, Recipient, ShardAddress};
use futures_util::future::join_all;
use kv_thresholds::Threshold;
use kv_wire::execute::reply_bytes;
use kv_wire::step::{Share, WriteResult};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Weak};
use tokio::sync::oneshot;
use world::clock::{Duration, Instant, now};

/// Consecutive commands of a pipeline for one group.
pub(in crate::engine) struct Run {
    pub(in crate::engine) address: ShardAddress,
    pub(in crate::engine) share: Share,
    pub(in crate::engine) deadline: Instant,
}

/// How far the runs of a pipeline have got. The commands without a result have had no effect,
/// except perhaps those of a run that has failed.
#[derive(Default)]
pub(in crate::engine) struct RunResults {
    /// The results of the first commands.
    pub(in crate::engine) written: Vec<WriteResult>,
    /// Why the next command was not executed, if it was tried.
    pub(in crate::engine) retry_reason: Option<RetryReason>,
    /// The failure of the whole run that begins with the next command.
    pub(in crate::engine) failure: Option<Failure>,
    /// The bytes of the replies in `written`.
    bytes: usize,
}

/// A pipeline that waits for its next round.
struct Item {
    /// The runs that have not been sent. There is at least one.
    runs: VecDeque<Run>,
    groups: GroupSet,
    /// The next run has already been left out of a round.
    is_postponed: bool,
    results: RunResults,
    done: oneshot::Sender<RunResults>,
    batcher: Weak<Batcher<Sender>>,
}

impl Item {
    fn queue(self) {
        if let Some(batcher) = self.batcher.upgrade() {
            batcher.add(self.groups, self);
        }
    }
}

struct Sender {
    entries: Entries,
    /// The timeout of a command.
    timeout: Duration,
}

/// The pipelines of one server that go in rounds. Each connection has at most one here.
pub(in crate::engine) struct Lockstep(Arc<Batcher<Sender>>);

impl Lockstep {
    pub(in crate::engine) fn new(entries: Entries, timeout: Duration) -> Lockstep {
        Lockstep(Batcher::new(Sender { entries, timeout }))
    }

    /// Executes runs in their order, and tries at least the first. A single run waits for no round.
    /// Fails if it is unknown how far they have got.
    pub(in crate::engine) async fn execute(
        &self,
        mut runs: VecDeque<Run>,
    ) -> Result<RunResults, Failure> {
        let mut results = RunResults::default();
        if runs.len() == 1 {
            self.0.sender().send_next(&mut runs, &mut results).await;
            return Ok(results);
        }
        let (done, receiver) = oneshot::channel();
        let item = Item {
            groups: groups_of(&runs),
            runs,
            is_postponed: false,
            results,
            done,
            batcher: Arc::downgrade(&self.0),
        };
        item.queue();
        receiver.await.map_err(|_| Failure::server_stops())
    }
}

fn groups_of(runs: &VecDeque<Run>) -> GroupSet {
    let groups = runs.iter().filter_map(|run| match run.address.to {
        Recipient::Group(group) => Some(group),
        Recipient::Here => None,
    });
    GroupSet::of(&BTreeSet::from_iter(groups))
}

/// Leaves to the next round the pipelines whose run is for the group to which most others go then.
/// On two groups all pipelines so come to take the same turns, and a round is a single entry.
/// A run is postponed only once, or new pipelines could keep it waiting beyond its deadline.
fn postpone_those_out_of_step(items: &mut Vec<Item>) {
    let mut counts = BTreeMap::<Recipient, usize>::new();
    for following in items.iter().filter_map(|item| item.runs.get(1)) {
        *counts.entry(following.address.to).or_default() += 1;
    }
    let of_most = (counts.into_iter()).find(|(_, count)| 2 * *count > items.len());
    if let Some((next, _)) = of_most {
        let is_ahead = |item: &mut Item| !item.is_postponed && item.runs[0].address.to == next;
        for mut item in items.extract_if(.., is_ahead) {
            item.is_postponed = true;
            item.queue();
        }
    }
}

impl Sender {
    /// Executes the first of `runs` in its group's next shared entry. Returns whether another one
    /// may follow at once.
    async fn send_next(&self, runs: &mut VecDeque<Run>, results: &mut RunResults) -> bool {
        let Some(run) = runs.pop_front() else {
            return false;
        };
        let outcome = self.entries.execute(run.address, run.share, run.deadline);
        let (written, retry) = match outcome.await {
            Ok(outcome) => outcome,
            Err(failure) => {
                results.failure = Some(failure);
                return false;
            }
        };
        for outcomes in written.iter().flatten() {
            results.bytes += reply_bytes(outcomes);
        }
        results.written.extend(written);
        results.retry_reason = retry.map(|(reason, _)| reason);
        // When the connection takes the replies, their memory is counted, and the timeout of the
        // other commands begins anew. A run with little time would shorten that of its whole entry.
        results.retry_reason.is_none()
            && results.bytes <= Threshold::RunBytes.get()
            && (runs.front()).is_some_and(|next| now() + self.timeout / 2 <= next.deadline)
    }

    /// Takes a pipeline through one round, and then queues it for the next or answers its owner.
    async fn advance(&self, mut item: Item) {
        let goes_on = tokio::select! {
            biased;
            () = item.done.closed() => return,
            goes_on = self.send_next(&mut item.runs, &mut item.results) => goes_on,
        };
        if goes_on {
            item.is_postponed = false;
            item.queue();
        } else {
            let _ = item.done.send(item.results);
        }
    }
}

impl BatchSender for Sender {
    type Destination = GroupSet;
    type Item = Item;

    /// A round has no limit, because [`Entries`] divides its runs among as many entries as needed.
    fn fit(&self, _: GroupSet, items: &VecDeque<Item>) -> usize {
        items.len()
    }

    async fn send(&self, _: GroupSet, mut items: Vec<Item>) {
        postpone_those_out_of_step(&mut items);
        if items.len() > 1 {
            world::mark!("write: the runs of several pipelines share a round");
        }
        let each = Vec::from_iter(items.into_iter().map(|item| self.advance(item)));
        join_all(each).await;
    }
}
