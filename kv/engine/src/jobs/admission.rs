//! Under which limit of [admission control](crate::overload) a run of jobs counts.

use super::queue::QueueKind;
use super::{Done, JobSequence};
use crate::failure::Failure;
use crate::overload;
use crate::route::Route;
use kv_wire::slot;
use smallvec::SmallVec;
use std::pin::pin;
use world::admission::{Refusal, Request, Work};
use world::clock::{Duration, now, timeout};

impl JobSequence<'_> {
    /// Waits until it may begin. Runs of different flows take turns.
    pub(super) async fn be_admitted(&mut self, work: Work, flow: u64) -> Result<(), Failure> {
        let cluster = &self.jobs.rounds.transactor.cluster;
        let (class, jobs) = ((work, self.groups()), self.plans.len());
        let request = Request {
            flow,
            ..overload::request(class, jobs, cluster.timeout(), self.deadline)
        };
        // Reports renew notes, and are rare under overload. Without notes, the jobs on a hot key
        // would go to several homes, whose rounds wait for each other.
        if self.has_met && cluster.gate().has_waiters() {
            self.jobs.notes.renew(&self.plans[0].keys);
        }
        let began = now();
        let permit = cluster.gate().enter(request).await;
        self.was_queued |= began.elapsed() > request.target;
        self.is_refused = permit.is_err();
        self.permit = Some((permit?, work));
        Ok(())
    }

    /// Decides whether it may take a route. A heavy computation would keep quick jobs waiting, so
    /// it needs another place. Under overload, an attempt with little time would end in `UNKNOWN`.
    pub(super) async fn check_admission(&mut self, route: Route) -> Result<(), Failure> {
        if route == Route::Heavy && !matches!(self.permit, Some((_, Work::Computations))) {
            self.permit = None;
            self.plans.truncate(1);
            Box::pin(self.be_admitted(Work::Computations, self.first_slot())).await?;
        }
        let cluster = &self.jobs.rounds.transactor.cluster;
        let least = match route {
            // A home that leaves a job out needs a further entry to say so.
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

    /// Waits in a lane for a lock or a group. A long wait costs no work, so it needs no place.
    pub(super) async fn while_blocked(&mut self, lane: QueueKind) -> Result<Done, Failure> {
        let (permit, brief) = (self.permit.take(), self.timeout() / overload::TARGET);
        let (done, permit) = {
            let mut done = pin!(self.in_a_round(lane, false));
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

    /// Its flow among the jobs on contended keys, so that the keys take turns.
    pub(super) fn first_slot(&self) -> u64 {
        let first = self.plans[0].keys.first();
        first.map_or(0, |key| slot::slot(key).into())
    }

    fn timeout(&self) -> Duration {
        self.jobs.rounds.transactor.cluster.timeout()
    }

    /// A number for the set of its groups, and for whether its keys are contended. So neither a
    /// group that is down nor a crowd on hot keys takes the places of other jobs.
    fn groups(&self) -> u64 {
        let cluster = &self.jobs.rounds.transactor.cluster;
        let mut groups = SmallVec::<u64, 4>::new();
        for key in self.plans.iter().flat_map(|plan| &plan.keys) {
            let group = cluster.group_of(slot::shard(key, self.shards)).unwrap_or(0);
            if let Err(place) = groups.binary_search(&group) {
                groups.insert(place, group);
            }
        }
        let mix = |sum: u64, group: &u64| sum.rotate_left(11) ^ group;
        groups.iter().fold(u64::from(self.has_met), mix)
    }
}
