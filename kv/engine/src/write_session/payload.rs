//! What the numbered requests of a [`WriteSession`](super::WriteSession) contain: the operations of
//! a write, a step, or forwarded jobs. [`Payload`] lets one implementation of sessions serve all
//! three.

use crate::answer::Answer;
use ctrler_client::config::ShardId;
use kv_redis::Words;
use kv_wire::api::{Op, Outcome, Request};
use kv_wire::limits::size;
use kv_wire::step::{Share, Step, StepReply};
use kv_wire::txn::Call;
use kv_wire::txn_batch::{EncodedJob, JobsReport, JobsRequest};
use raft_api::Seq;
use std::sync::{Arc, Weak};
use world::clock::Instant;

/// The content of a numbered request. The default one is a filler, which does nothing.
pub trait Payload: Default + Send + Sync + 'static {
    /// The result of executing the payload.
    type Done: Send;
    /// Whether the answer takes one log entry, so that its time is the latency of a write.
    const TAKES_ONE_ENTRY: bool = true;

    /// Whether the payload is a filler.
    fn is_empty(&self) -> bool;
    /// Bytes of the payload's keys and values.
    fn bytes(&self) -> usize;
    /// Whether the payload may make the stored data grow.
    fn stores(&self) -> bool;
    /// Builds the request for one attempt.
    fn request(self: Arc<Self>, shard: ShardId, seq: Seq) -> Request;
    /// Extracts the result from an answer. Any other answer is returned as the error.
    fn done(answer: Answer) -> Result<Self::Done, Answer>;
    /// Whether a result is that of a filler.
    fn did_nothing(done: &Self::Done) -> bool;
}

impl Payload for Vec<Op> {
    type Done = Vec<Outcome>;

    fn is_empty(&self) -> bool {
        self[..].is_empty()
    }

    fn bytes(&self) -> usize {
        size(self)
    }

    fn stores(&self) -> bool {
        self.iter().any(Op::stores)
    }

    fn request(self: Arc<Self>, shard: ShardId, seq: Seq) -> Request {
        let ops = self.to_vec();
        Request::Write { shard, seq, ops }
    }

    fn done(answer: Answer) -> Result<Vec<Outcome>, Answer> {
        match answer {
            Answer::Written(outcomes) => Ok(outcomes),
            other => Err(other),
        }
    }

    fn did_nothing(outcomes: &Vec<Outcome>) -> bool {
        outcomes.is_empty()
    }
}

/// A step whose *shares*, the writes of each connection in it, may be withdrawn while it is in
/// flight.
///
/// Resent copies of the step then differ. The copy that arrives first uses the number, and has a
/// result for each share that is still wanted.
#[derive(Default)]
pub struct RevocableStep {
    /// The step with all its shares.
    pub step: Arc<Step>,
    /// A token for each of the first shares. The share is wanted as long as its token lives.
    pub wanted: Vec<Weak<()>>,
}

impl RevocableStep {
    /// The step with empty runs in the places of the withdrawn shares.
    fn rest(&self) -> Arc<Step> {
        let is_gone = |wanted: &Weak<()>| wanted.strong_count() == 0;
        match &*self.step {
            Step::Shared(shares) if self.wanted.iter().any(is_gone) => {
                let mut shares = shares.clone();
                for (share, _) in shares
                    .iter_mut()
                    .zip(&self.wanted)
                    .filter(|of| is_gone(of.1))
                {
                    *share = Share::Run(Default::default());
                }
                Arc::new(Step::Shared(shares))
            }
            _ => self.step.clone(),
        }
    }
}

impl Payload for RevocableStep {
    type Done = StepReply;

    fn is_empty(&self) -> bool {
        *self.step == Step::Nothing
    }

    fn bytes(&self) -> usize {
        self.step.bytes()
    }

    fn stores(&self) -> bool {
        self.step.stores()
    }

    fn request(self: Arc<Self>, shard: ShardId, seq: Seq) -> Request {
        if self.is_empty() {
            let ops = Vec::new();
            return Request::Write { shard, seq, ops };
        }
        let step = self.rest();
        Request::Step { shard, seq, step }
    }

    fn done(answer: Answer) -> Result<StepReply, Answer> {
        match answer {
            Answer::StepReply(reply) => Ok(reply),
            Answer::Written(outcomes) if outcomes.is_empty() => Ok(StepReply::Nothing),
            other => Err(other),
        }
    }

    fn did_nothing(reply: &StepReply) -> bool {
        *reply == StepReply::Nothing
    }
}

/// Jobs that are forwarded to their batch leader. A job whose caller is gone is left out of further
/// copies of the request.
#[derive(Default)]
pub struct JobsPayload {
    /// Each job with a token. The job is wanted as long as its token lives.
    pub jobs: Vec<(EncodedJob, Weak<()>)>,
    /// For each job, when it was encoded, and the age of its command then, in microseconds.
    pub ages: Vec<(Instant, u64)>,
    /// The earliest deadline of the jobs' commands.
    pub deadline: Option<Instant>,
    /// For each job, its words if it is a [pop](crate::pops).
    pub pops: Vec<Option<Words>>,
    /// The jobs join the batches that take locks, and not those that execute optimistically.
    pub locks: bool,
}

impl Payload for JobsPayload {
    type Done = JobsReport;
    const TAKES_ONE_ENTRY: bool = false;

    fn is_empty(&self) -> bool {
        self.jobs.is_empty()
    }

    fn bytes(&self) -> usize {
        self.jobs.iter().map(|(job, _)| job.program.len()).sum()
    }

    /// A full disk shows in the outcomes of the jobs, and not as a refusal of the request.
    fn stores(&self) -> bool {
        false
    }

    fn request(self: Arc<Self>, shard: ShardId, seq: Seq) -> Request {
        if self.is_empty() {
            let ops = Vec::new();
            return Request::Write { shard, seq, ops };
        }
        // A job that is not wanted keeps its position, with an empty program.
        let wanted = |(job, wanted): &(EncodedJob, Weak<()>)| EncodedJob {
            program: wanted
                .upgrade()
                .map(|_| job.program.clone())
                .unwrap_or_default(),
            ..*job
        };
        let (encoded, locks) = (self.jobs.iter().map(wanted).collect(), self.locks);
        // Ages and the time left are computed anew for each attempt.
        let age = |(packed, age): &(Instant, u64)| age + packed.elapsed().as_micros() as u64;
        let ages = self.ages.iter().map(age).collect();
        let left = self
            .deadline
            .map(|at| at.saturating_duration_since(world::clock::now()));
        let left_ms = left.and_then(|left| u32::try_from(left.as_millis()).ok());
        let jobs = JobsRequest {
            seq,
            jobs: encoded,
            locks,
        }
        .into();
        // Without a deadline, the longest possible time is reported as left.
        let call = Call::AgedJobs(jobs, ages, left_ms.unwrap_or(u32::MAX)).into();
        Request::Txn { shard, call }
    }

    fn done(answer: Answer) -> Result<JobsReport, Answer> {
        match answer {
            Answer::StepReply(StepReply::Report(report)) => Ok(*report),
            Answer::StepReply(StepReply::Nothing) => Ok(JobsReport::default()),
            Answer::Written(outcomes) if outcomes.is_empty() => Ok(JobsReport::default()),
            other => Err(other),
        }
    }

    fn did_nothing(report: &JobsReport) -> bool {
        !report.has_done()
    }
}
