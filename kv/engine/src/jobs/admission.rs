//! [Admission control](crate::overload) for a job sequence: under which limit it counts, and when
//! it gives up its permit. A sequence is admitted before its first attempt, and checked again
//! before each route.

use super::queue::QueueKind;
use super::{JobSequence, SequenceOutcomes};
use crate::failure::Failure;
use crate::overload;
use crate::route::Route;
use kv_wire::slot;
use smallvec::SmallVec;
use std::pin::pin;
use world::admission::{Refusal, Request, Work};
use world::clock::{Duration, now, timeout};

impl JobSequence<'_> {
    /// Waits for a permit for this kind of work. Sequences of different *flows*, which are clients
    /// or hot hash slots, take turns.
    pub(super) async fn be_admitted(&mut self, work: Work, flow: u64) -> Result<(), Failure> {
        let cluster = &self.jobs.queues.transactor.cluster;
        let (class, jobs) = ((work, self.groups()), self.plans.len());
        let request = Request {
            flow,
            ..overload::request(class, jobs, cluster.timeout(), self.deadline)
        };
        // Reports renew leader hints, and are rare under overload. Without hints, the jobs on a hot
        // key would go to several batch leaders, whose batches wait for each other.
        if self.is_contended && cluster.gate().has_waiters() {
            self.jobs.hints.renew(&self.plans[0].keys);
        }
        let began = now();
        let permit = cluster.gate().enter(request).await;
        self.was_queued |= began.elapsed() > request.target;
        self.is_refused = permit.is_err();
        self.permit = Some((permit?, work));
        Ok(())
    }

    /// Decides whether the sequence may take a route. A heavy job would keep quick ones waiting, so
    /// it needs a permit of another class. Under overload, an attempt with little time is refused,
    /// since it would end in `UNKNOWN`.
    pub(super) async fn check_admission(&mut self, route: Route) -> Result<(), Failure> {
        if route == Route::Heavy && !matches!(self.permit, Some((_, Work::Computations))) {
            self.permit = None;
            self.plans.truncate(1);
            Box::pin(self.be_admitted(Work::Computations, self.first_slot())).await?;
        }
        let cluster = &self.jobs.queues.transactor.cluster;
        let least = match route {
            // A batch leader that leaves a job out needs a further entry to say so.
            Route::BatchLeader => Some(self.timeout() / 4 + cluster.margin() / 2),
            _ => self.was_queued.then(|| self.timeout() / 4),
        };
        if least.is_some_and(|least| now() + least > self.deadline) {
            cluster
                .gate()
                .note_refusal(Work::Transactions, self.plans.len());
            self.is_refused = true;
            return Err(Refusal::Overloaded.into());
        }
        Ok(())
    }

    /// Waits in a queue of blocked jobs, for a lock or a silent group. A long wait costs no work,
    /// so the sequence gives up its permit after a short time.
    pub(super) async fn while_blocked(
        &mut self,
        queue_kind: QueueKind,
    ) -> Result<SequenceOutcomes, Failure> {
        let (permit, brief) = (self.permit.take(), self.timeout() / overload::TARGET);
        let (done, permit) = {
            // `false`: blocked jobs are not forwarded, and wait at their own server.
            let mut done = pin!(self.in_txn_batch(queue_kind, false));
            match timeout(brief, &mut done).await {
                Ok(done) => (done, permit),
                Err(_) => {
                    drop(permit);
                    (done.await, None)
                }
            }
        };
        self.permit = permit;
        done
    }

    /// The hash slot of the first key. It is the flow of a contended sequence, so that hot keys
    /// take turns.
    pub(super) fn first_slot(&self) -> u64 {
        let first = self.plans[0].keys.first();
        first.map_or(0, |key| slot::slot(key).into())
    }

    fn timeout(&self) -> Duration {
        self.jobs.queues.transactor.cluster.timeout()
    }

    /// The admission class of the sequence: a hash of its groups, and of whether its keys are
    /// contended. So neither a group that is down nor a crowd on hot keys takes the permits of
    /// other jobs.
    fn groups(&self) -> u64 {
        let cluster = &self.jobs.queues.transactor.cluster;
        let mut groups = SmallVec::<u64, 4>::new();
        for key in self.plans.iter().flat_map(|plan| &plan.keys) {
            let group = cluster.group_of(slot::shard(key, self.shards)).unwrap_or(0);
            if let Err(position) = groups.binary_search(&group) {
                groups.insert(position, group);
            }
        }
        let mix = |sum: u64, group: &u64| sum.rotate_left(11) ^ group;
        groups.iter().fold(u64::from(self.is_contended), mix)
    }
}
