//! Jobs that a server sends to their *home*, and the receipts that make them run once. Feature
//! level 5.
//!
//! The home is a shard. Its leader runs all jobs that wait as one transaction, a *round*, whose
//! record is in that shard. So is the session in which their request has its number. Logs contain
//! receipts and sessions their reports, so variants are only appended.

use crate::limits::bounded;
use crate::op::Outcome;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use raft_api::Seq;
use serde::{Deserialize, Serialize};

/// Most bytes of an encoded [`JobsReport`] in a receipt. A session keeps a little more.
pub const MAX_REPORT: usize = 63 << 10;

/// A request of a server. Its session has no other under way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobsRequest {
    /// The session, and the request's number in it.
    pub seq: Seq,
    /// The jobs.
    #[serde(deserialize_with = "bounded")]
    pub all: Vec<EncodedJob>,
    /// See [`BatchLeader::locks`].
    pub locks: bool,
}

/// One job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncodedJob {
    /// An encoded [`EncodedProgram`](crate::program::EncodedProgram). Empty: its caller is gone.
    pub program: Bytes,
    /// It is carried out only if the one before it is.
    pub follows: bool,
}

/// Where the jobs on some keys go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BatchLeader {
    /// The lowest shard of a group.
    pub shard: ShardId,
    /// They join the rounds that take locks. Others do not wait for those.
    pub locks: bool,
}

/// What has come of a job. Only `Done` has had an effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobOutcome {
    /// It was carried out.
    Done(Vec<Outcome>),
    /// It may be sent again.
    Again,
    /// The home lacks the source of its script.
    NoSource,
    /// The group of this shard is silent, or has a lasting lock on one of its keys.
    Blocked(ShardId),
    /// It needs more than a job may have beside strangers.
    Heavy,
    /// Its reply is too long for a receipt.
    Long,
    /// It is a write of one group. Others like it are changing its keys, so it can join them.
    Free,
}

/// The answer to [`JobsRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobsReport {
    /// One for each job. None: the number was used up, and no job was carried out.
    #[serde(deserialize_with = "bounded")]
    pub fates: Vec<JobOutcome>,
    /// Channels that are locked until the round's messages are sent, each with its shard.
    #[serde(deserialize_with = "bounded")]
    pub channels: Vec<(ShardId, Bytes)>,
    /// For each job, where its keys belong now. A receipt does not keep these.
    #[serde(deserialize_with = "bounded")]
    pub homes: Vec<Option<BatchLeader>>,
    /// Hashes of the keys of its round that belong to this home now. Nor does it keep these.
    #[serde(deserialize_with = "bounded")]
    pub hot: Vec<u64>,
}

impl JobsReport {
    /// Whether a job was carried out.
    pub fn has_done(&self) -> bool {
        self.fates
            .iter()
            .any(|fate| matches!(fate, JobOutcome::Done(_)))
    }
}

/// Uses up the number of a request, and keeps its answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// That of the request.
    pub seq: Seq,
    /// The answer.
    pub report: JobsReport,
}

impl Receipt {
    /// Whether a session can keep it.
    pub fn fits(&self) -> bool {
        postcard::serialized_size(&self.report).is_ok_and(|size| size <= MAX_REPORT)
    }
}
