//! The messages with which servers forward jobs on hot keys to a *batch leader*, and the receipts
//! that make each job execute exactly once. From feature level 5 on.
//!
//! A job is a script, a `MULTI` or a command that may need locks. Instead of competing for the same
//! locks, the engines of all servers send conflicting jobs to the leader of one shard. That leader
//! executes all waiting jobs as one transaction, a *transaction batch*.
//!
//! The batch's commit record is in that shard, and so is the session that numbers each request. One
//! log entry therefore commits the changes together with a [`Receipt`] for each request, and a
//! retry gets the stored report. Logs contain receipts and sessions contain reports, so variants
//! are only appended.

use crate::limits::bounded;
use crate::op::Outcome;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use raft_api::Seq;
use serde::{Deserialize, Serialize};

/// Most bytes of an encoded [`JobsReport`] in a receipt. A session keeps a little more.
pub const MAX_REPORT: usize = 63 << 10;

/// The jobs that one server forwards to a batch leader. A session has only one such request in
/// flight.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobsRequest {
    /// The session, and the request's number in it.
    pub seq: Seq,
    #[serde(deserialize_with = "bounded")]
    pub jobs: Vec<EncodedJob>,
    /// Whether the jobs join a batch that takes locks, instead of an optimistic one.
    pub locks: bool,
}

/// One job of a [`JobsRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncodedJob {
    /// An encoded [`EncodedProgram`](crate::program::EncodedProgram). It is empty if the job's
    /// caller is gone.
    pub program: Bytes,
    /// The job is executed only if the preceding job is. This keeps a pipeline in order.
    pub follows: bool,
}

/// Where the jobs on some hot keys are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BatchLeader {
    /// The lowest shard of the group whose leader executes the jobs.
    pub shard: ShardId,
    /// Whether the jobs join the batches that take locks. If `false`, they join batches that
    /// execute optimistically within one group, and do not wait for the locking ones.
    pub locks: bool,
}

/// The result of a job in a transaction batch. Only `Done` has had an effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobOutcome {
    /// The job was executed, with these outcomes.
    Done(Vec<Outcome>),
    /// The job was left out of the batch, and may be sent again.
    Again,
    /// The batch leader does not have the source of the job's script.
    NoSource,
    /// The group of this shard is unresponsive, or one of the job's keys there has been locked for
    /// a second.
    Blocked(ShardId),
    /// The job needs more time or memory than it may use in a batch with other clients' jobs.
    Heavy,
    /// The job's reply is too long for a receipt.
    Long,
    /// The job is a write within one group, and other such writes are changing its keys without
    /// locks. It can go back and take their route.
    Free,
}

/// The answer to [`JobsRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobsReport {
    /// The outcome of each job. If the list is empty, the request's number was used up and no job
    /// was executed.
    #[serde(deserialize_with = "bounded")]
    pub outcomes: Vec<JobOutcome>,
    /// Channels that stay locked until the batch's messages are sent, each with its shard.
    #[serde(deserialize_with = "bounded")]
    pub channels: Vec<(ShardId, Bytes)>,
    /// For each job, the *leader hint*: the batch leader to which further jobs on its keys should
    /// go at once, or `None` if they need none. A receipt does not store the hints.
    #[serde(deserialize_with = "bounded")]
    pub leader_hints: Vec<Option<BatchLeader>>,
    /// Hashes of the batch's keys that now belong to this batch leader. A receipt does not store
    /// them.
    #[serde(deserialize_with = "bounded")]
    pub hot_key_hashes: Vec<u64>,
}

impl JobsReport {
    /// Whether at least one job was executed.
    pub fn has_done(&self) -> bool {
        self.outcomes
            .iter()
            .any(|outcome| matches!(outcome, JobOutcome::Done(_)))
    }
}

/// Uses up the number of a [`JobsRequest`] in its session, and stores the answer for retries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The session and the number of the request.
    pub seq: Seq,
    pub report: JobsReport,
}

impl Receipt {
    /// Whether the report is short enough for a session to store.
    pub fn fits(&self) -> bool {
        postcard::serialized_size(&self.report).is_ok_and(|size| size <= MAX_REPORT)
    }
}
