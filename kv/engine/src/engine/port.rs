//! The differences between the cluster port, the proxy port and the Rust client.
//!
//! A command of the cluster port is executed by the server's own replica, or is redirected. Other
//! commands go to whichever group has their keys. The methods here hide that difference from the
//! rest of the engine, and send the reads, writes and scans that need a request of their own.

use super::Context;
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::local::{OwnGroup, Target};
use crate::pops;
use crate::shared::Recipient;
use crate::timeouts::LEAST_TIME;
use crate::timeouts::{StepDeadline, WaitTarget};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::{Read, Reply};
use kv_wire::api::{Op, Outcome, Request, Response, ScanFilter};
use kv_wire::slot;

/// The interface through which a command has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// The cluster port. The server's own replica executes the command, or the client is
    /// redirected. Only [pops](crate::pops) and transactions use a session.
    Cluster,
    /// The proxy port. The command may go to any group, and a write goes in a session.
    Proxy,
    /// A call of the Rust client. It may go to any group, in a session, but it shares no request
    /// with other calls, and is always atomic.
    Library,
}

impl<'a> Context<'a> {
    /// The replica that executes all of this caller's commands. `None` except on the cluster port.
    pub(super) fn own_group(self) -> Option<&'a dyn OwnGroup> {
        (self.engine.own_group.as_deref()).filter(|_| !self.has_sessions())
    }

    /// Whether the commands of this caller go in sessions, and so to any group.
    pub fn has_sessions(self) -> bool {
        self.caller.port != Port::Cluster
    }

    /// The number of shards, if it is known without waiting. The cluster port takes it from its
    /// replica, so that it can serve while the controllers are down.
    pub(super) fn known_shards(self) -> Option<u32> {
        let own_shards = self
            .own_group()
            .map(OwnGroup::shards)
            .filter(|own_shards| *own_shards > 0);
        own_shards.or(self.engine.shards.get().copied())
    }

    /// The number of shards. Waits for the first configuration if the number is not known yet.
    pub async fn shards(self) -> Result<u32, Failure> {
        if let Some(shards) = self.known_shards() {
            return Ok(shards);
        }
        let config = Box::pin(self.config()).await?;
        Ok(*(self.engine.shards).get_or_init(|| config.shards.len() as u32))
    }

    /// Where this caller's commands on a shard go. `None`: no group is known to have the shard.
    pub(super) fn destination(self, shard: ShardId) -> Option<Recipient> {
        match self.caller.port {
            Port::Cluster => Some(Recipient::Here),
            Port::Proxy | Port::Library => {
                self.engine.cluster.group_of(shard).map(Recipient::Group)
            }
        }
    }

    /// The recipient of the shared request that a command on `shard` may join, and the deadline of
    /// the command's wait for it. With `read_only`, a follower may serve the cluster port.
    ///
    /// `None`: the command must go alone. It is a call of the Rust client, or no recipient is
    /// known, or this member does not lead, or too little time would be left to retry it alone.
    pub(super) fn shared_with(
        self,
        shard: ShardId,
        read_only: bool,
    ) -> Option<(Recipient, StepDeadline)> {
        let to = self.destination(shard)?;
        let wait_target = match to {
            _ if self.caller.port == Port::Library => return None,
            Recipient::Here if read_only || self.own_group()?.leads() => WaitTarget::Shard(shard),
            Recipient::Here => return None,
            Recipient::Group(group) => WaitTarget::Group(Some(group)),
        };
        let step_deadline = self.step_deadline(wait_target).ok()?;
        let least = LEAST_TIME.max(self.caller.time.timeout() / 2);
        (step_deadline.left() >= least).then_some((to, step_deadline))
    }

    fn target(self, slot: u32, shard: ShardId) -> Result<Target, Failure> {
        let step_deadline = self.step_deadline(WaitTarget::Shard(shard))?;
        Ok(Target {
            slot,
            shard,
            step_deadline,
        })
    }

    /// Sends a write on [`Route::Alone`](crate::route::Route::Alone). `named` lists the shards of
    /// its keys, the lowest first.
    pub(super) async fn write_alone(
        self,
        named: &[ShardId],
        ops: Vec<Op>,
    ) -> Result<Vec<Outcome>, Failure> {
        let session_shard = named[0];
        if let Some(own_group) = self.own_group() {
            let slot = one_slot(ops.iter().flat_map(Op::key_list))?;
            let at = self.target(slot, session_shard)?;
            if pops::followed(&ops).is_none() {
                return own_group.write(at, ops).await;
            }
            // After a change of leader only a session has the outcome of a pop. So a pop goes in
            // one, below. This only redirects its client if the shard is not served here.
            own_group.until_served(at).await?;
        }
        self.settle().await?;
        let write = |cluster: Cluster| async move { cluster.write_alone(session_shard, ops).await };
        self.call(named, write).await
    }

    /// Executes reads atomically in the shard that has `slot`. Their replies may have `limit`
    /// bytes.
    pub(super) async fn read_in(
        self,
        slot: u32,
        reads: Vec<Read>,
        read_only: bool,
        limit: usize,
    ) -> Result<Vec<Reply>, Failure> {
        let (shard, limit) = (slot::shard_of(slot, self.shards().await?), limit as u64);
        let Some(own_group) = self.own_group() else {
            let read = |cluster: Cluster| async move { cluster.read(reads, limit).await };
            return self.call(&[shard], read).await;
        };
        let (at, request) = (
            self.target(slot, shard)?,
            Request::Read {
                shard,
                reads,
                limit,
            },
        );
        match own_group.read(at, request, read_only).await? {
            Response::Replies(replies) => Ok(replies),
            other => Err(other.into()),
        }
    }

    /// Scans a part of a shard. Returns keys and the next cursor, which is `None` at the shard's
    /// end.
    pub async fn scan(
        self,
        shard: ShardId,
        from: u64,
        count: u32,
        filter: ScanFilter,
    ) -> Result<(Vec<Bytes>, Option<u64>), Failure> {
        let Some(own_group) = self.own_group() else {
            let scan =
                |cluster: Cluster| async move { cluster.scan(shard, from, count, filter).await };
            return self.call(&[shard], scan).await;
        };
        let at = self.target(slot::slots(shard, self.shards().await?).0, shard)?;
        match own_group
            .read(
                at,
                Request::ScanFiltered {
                    shard,
                    from,
                    count,
                    filter,
                },
                // `read_only`: a follower may answer a scan.
                true,
            )
            .await?
        {
            Response::Keys { keys, next } => Ok((keys, next)),
            other => Err(other.into()),
        }
    }
}

/// Whether keys are in several hash slots.
pub fn are_spread<'a>(keys: impl IntoIterator<Item = &'a Bytes>) -> bool {
    let mut keys = keys.into_iter();
    keys.next()
        .is_some_and(|first| keys.any(|key| slot::slot(key) != slot::slot(first)))
}

/// The hash slot of all keys, or 0 if there are none. Fails if they are in several slots.
pub fn one_slot<'a>(keys: impl IntoIterator<Item = &'a Bytes>) -> Result<u32, Failure> {
    let mut first_slot = None;
    for key in keys {
        let slot = slot::slot(key);
        if *first_slot.get_or_insert(slot) != slot {
            return Err(Failure::CrossSlot);
        }
    }
    Ok(first_slot.unwrap_or(0))
}
