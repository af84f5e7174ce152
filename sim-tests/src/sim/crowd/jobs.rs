//! The ledger of the jobs of the [workers](super::workers).

use crate::sim::Key;
use crate::sim::redis::{Failure, judge};
use kv_redis::Reply;
use std::collections::{BTreeMap, BTreeSet};

/// What has become of the jobs.
#[derive(Default)]
pub(super) struct Jobs {
    /// Those whose pushes were acknowledged.
    pub(super) pushed: BTreeSet<String>,
    received: BTreeSet<String>,
    /// The pops without a known outcome, each with its server and the life of that.
    pub(super) unanswered: BTreeMap<u64, (Key, Option<u64>)>,
    pub(super) pops: u64,
}

/// The jobs in a reply.
pub(super) fn jobs_in(reply: &Reply) -> Vec<String> {
    match reply {
        Reply::Bulk(job) if job.starts_with(b"job") => vec![String::from_utf8_lossy(job).into()],
        Reply::Array(all) => all.iter().flat_map(jobs_in).collect(),
        _ => Vec::new(),
    }
}

impl Jobs {
    /// Takes in the reply to the pop with a number.
    pub(super) fn answer(&mut self, number: u64, reply: Reply) {
        let answer = judge(reply);
        if !matches!(answer, Err(Failure::Unknown(_))) {
            self.unanswered.remove(&number);
        }
        for job in answer.iter().flat_map(jobs_in) {
            assert!(self.received.insert(job.clone()), "I67: {job} is doubled");
        }
    }

    /// The jobs that are neither received nor among those that are `left` in the queues.
    pub(super) fn missing(&self, left: &[String]) -> Vec<String> {
        let mut known = self.received.clone();
        for job in left {
            assert!(known.insert(job.clone()), "I67: {job} is doubled");
        }
        self.pushed.difference(&known).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_one_received() -> Jobs {
        let mut jobs = Jobs::default();
        jobs.pushed
            .extend(["job1", "job2", "job3"].map(String::from));
        let reply = Reply::Array(vec![Reply::bulk("a"), Reply::bulk("job1")]);
        jobs.answer(1, reply);
        jobs
    }

    #[test]
    fn a_job_that_is_neither_received_nor_left_is_missing() {
        assert_eq!(with_one_received().missing(&["job3".into()]), ["job2"]);
    }

    #[test]
    #[should_panic = "I67: job1 is doubled"]
    fn a_job_that_is_received_and_left_is_doubled() {
        with_one_received().missing(&["job1".into()]);
    }
}
