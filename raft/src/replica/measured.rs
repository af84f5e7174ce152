//! What the handle of a replica tells about time and memory.

use super::apply::events::Asked;
use super::apply::typed::{QuerySlot, ReplySlot};
use super::error::{ProposeError, ReadError};
use super::flow::reply_budget::Charge;
use super::handle::{Class, Replica};
use super::proposal::Proposal;
use crate::machine::{Machine, TypedMachine};
use crate::measure::{Measures, Stopwatch};
use bytes::Bytes;
use raft_protocol::NodeId;
use std::sync::Arc;
use std::time::Duration;

/// A follower, as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Follower {
    /// Its number in the group.
    pub node: NodeId,
    /// Entries of the leader's log that it has not acknowledged.
    pub lag: u64,
    /// The time since its last message, or since the election if that is later.
    pub silent: Duration,
}

/// What a replica holds, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held {
    /// On disk: the log.
    pub log_files: u64,
    /// On disk: the state.
    pub state_files: u64,
    /// In memory: entries of the log.
    pub log: usize,
    /// In memory: rows that are not flushed.
    pub unflushed_rows: usize,
    /// In memory: commands that are not applied, each with 4 KiB more.
    pub pending_writes: usize,
    /// In memory: replies to reads that are not sent.
    pub unsent_replies: usize,
}

impl<M: Machine> Replica<M> {
    /// What was counted and timed since this replica started.
    pub fn measures(&self) -> &Measures {
        &self.shared.measures
    }

    /// The other members, if this one leads.
    pub fn followers(&self) -> Vec<Follower> {
        let status = self.shared.raft.status();
        let follower = |(node, matched): &(NodeId, u64)| Follower {
            node: *node,
            lag: status.last_index.saturating_sub(*matched),
            silent: self.shared.raft.silence(*node),
        };
        status.matched.iter().map(follower).collect()
    }

    /// What it holds at present.
    pub fn held(&self) -> Held {
        let shared = &self.shared;
        Held {
            log_files: shared.log.bytes(),
            state_files: shared.apply.state_bytes(),
            log: shared.raft.status().log_bytes,
            unflushed_rows: shared.space.unflushed_rows(),
            pending_writes: shared.flow.in_flight(),
            unsent_replies: shared.flow.replies().bytes(),
        }
    }

    /// The feature level of the state, as far as the log is applied; 0 before there is one.
    pub fn level(&self) -> u32 {
        self.shared.apply.level()
    }

    /// The highest feature level that this member reads.
    pub fn reads_level(&self) -> u32 {
        self.shared.options.level
    }

    /// Like [`Replica::propose`] and its like, and marks the stages on `watch`.
    pub async fn propose_timed(
        &self,
        command: Bytes,
        class: Class,
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Result<Bytes, ProposeError> {
        self.propose_in(command.into(), class, None, deadline, watch.clone())
            .await
    }

    /// Like [`Replica::read`], and marks the stages on `watch`.
    pub async fn read_timed(
        &self,
        query: Bytes,
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Result<Bytes, ReadError> {
        self.read_asked(Asked::Bytes(query), deadline, watch.clone())
            .await
    }
}

impl<M: TypedMachine> Replica<M> {
    /// Like [`Replica::propose_typed`], and marks the stages on `watch`.
    pub async fn propose_typed_timed(
        &self,
        command: Proposal,
        class: Class,
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Result<M::Reply, ProposeError> {
        let slot = Arc::new(ReplySlot::<M>::new());
        let typed = Arc::downgrade(&slot);
        self.propose_in(command, class, Some(typed), deadline, watch.clone())
            .await?;
        slot.take().ok_or(ProposeError::Unknown("it has no reply"))
    }

    /// Like [`Replica::read_typed`], and marks the stages on `watch`.
    pub async fn read_typed_timed(
        &self,
        query: M::Query,
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Result<(M::Answer, Charge), ReadError> {
        let slot = Arc::new(QuerySlot::<M>::new(query));
        let typed = Arc::downgrade(&slot);
        self.read_asked(Asked::Typed(typed), deadline, watch.clone())
            .await?;
        slot.take().ok_or(ReadError::Stopped)
    }
}
