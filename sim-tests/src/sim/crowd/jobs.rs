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
    /// Those whose pushes were refused.
    pub(super) refused: BTreeSet<String>,
    received: BTreeSet<String>,
    /// The pops without a known outcome, each with its server and the life of that.
    pub(super) unanswered: BTreeMap<u64, (Key, Option<u64>)>,
    pops: u64,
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
    /// Notes a pop that is sent to a server in one of its lives, and returns its number.
    pub(super) fn begin_pop(&mut self, server: Key, life: Option<u64>) -> u64 {
        self.pops += 1;
        self.unanswered.insert(self.pops, (server, life));
        self.pops
    }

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
        if let Some(job) = self.refused.intersection(&known).next() {
            panic!("I67: {job} is there, although its push was refused");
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
    #[should_panic = "I67: job4 is there, although its push was refused"]
    fn a_job_whose_push_was_refused_must_not_appear() {
        let mut jobs = with_one_received();
        jobs.refused.insert("job4".into());
        jobs.missing(&["job4".into()]);
    }

    #[test]
    #[should_panic = "I67: job1 is doubled"]
    fn a_job_that_is_received_and_left_is_doubled() {
        with_one_received().missing(&["job1".into()]);
    }
}
