//! What depends on where a command has come in.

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

/// Where a command has come in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// The cluster port. Its server's own replica carries it out, or its client is told where to
    /// go. Only pops and transactions use a session.
    Cluster,
    /// The proxy port. It goes to any group, in a session.
    Proxy,
    /// A call of the Rust client. It goes likewise, but shares no request, and is always atomic.
    Library,
}

impl<'a> Context<'a> {
    /// The replica that carries out all of this caller's commands.
    pub(super) fn own(self) -> Option<&'a dyn OwnGroup> {
        (self.engine.own.as_deref()).filter(|_| !self.has_sessions())
    }

    /// Whether the commands of this caller go in sessions, and so to any group.
    pub fn has_sessions(self) -> bool {
        self.caller.port != Port::Cluster
    }

    /// The number of shards. The cluster port serves without controllers.
    pub(super) fn known_shards(self) -> Option<u32> {
        let own = self.own().map(OwnGroup::shards).filter(|own| *own > 0);
        own.or(self.engine.shards.get().copied())
    }

    /// The same, with a wait for the first configuration.
    pub async fn shards(self) -> Result<u32, Failure> {
        if let Some(shards) = self.known_shards() {
            return Ok(shards);
        }
        let config = Box::pin(self.config()).await?;
        Ok(*(self.engine.shards).get_or_init(|| config.shards.len() as u32))
    }

    /// Where the commands on a shard go, as far as is known.
    pub(super) fn destination(self, shard: ShardId) -> Option<Recipient> {
        match self.caller.port {
            Port::Cluster => Some(Recipient::Here),
            Port::Proxy | Port::Library => {
                self.engine.cluster.group_of(shard).map(Recipient::Group)
            }
        }
    }

    /// Where a command on a shard may share a request, and its time. `None`: it has too little left
    /// to go alone afterwards, or this member does not serve it. `read_only`: a follower may.
    pub(super) fn shared_with(
        self,
        shard: ShardId,
        read_only: bool,
    ) -> Option<(Recipient, StepDeadline)> {
        let to = self.destination(shard)?;
        let place = match to {
            _ if self.caller.port == Port::Library => return None,
            Recipient::Here if read_only || self.own()?.leads() => WaitTarget::Shard(shard),
            Recipient::Here => return None,
            Recipient::Group(group) => WaitTarget::Group(Some(group)),
        };
        let allowed = self.allow(place).ok()?;
        let least = LEAST_TIME.max(self.caller.time.timeout() / 2);
        (allowed.left() >= least).then_some((to, allowed))
    }

    fn target(self, slot: u32, shard: ShardId) -> Result<Target, Failure> {
        let allowed = self.allow(WaitTarget::Shard(shard))?;
        Ok(Target {
            slot,
            shard,
            allowed,
        })
    }

    /// [`Route::Alone`](crate::route::Route::Alone) for a write of these shards, the lowest first.
    pub(super) async fn write_alone(
        self,
        named: &[ShardId],
        ops: Vec<Op>,
    ) -> Result<Vec<Outcome>, Failure> {
        let home = named[0];
        if let Some(own) = self.own() {
            let slot = one_slot(ops.iter().flat_map(Op::key_list))?;
            let at = self.target(slot, home)?;
            if pops::followed(&ops).is_none() {
                return own.write(at, ops).await;
            }
            // After a change of leader only a session has the outcome of a pop.
            own.until_served(at).await?;
        }
        self.settle().await?;
        let write = |cluster: Cluster| async move { cluster.write_alone(home, ops).await };
        self.call(named, write).await
    }

    /// Carries out reads of the shard that has a slot, at one moment. Their replies may have
    /// `limit` bytes.
    pub(super) async fn read_in(
        self,
        slot: u32,
        reads: Vec<Read>,
        read_only: bool,
        limit: usize,
    ) -> Result<Vec<Reply>, Failure> {
        let (shard, limit) = (slot::shard_of(slot, self.shards().await?), limit as u64);
        let Some(own) = self.own() else {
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
        match own.read(at, request, read_only).await? {
            Response::Replies(replies) => Ok(replies),
            other => Err(other.into()),
        }
    }

    /// One step through a shard: keys, and the next cursor unless they are the last.
    pub async fn scan(
        self,
        shard: ShardId,
        from: u64,
        count: u32,
        filter: ScanFilter,
    ) -> Result<(Vec<Bytes>, Option<u64>), Failure> {
        let Some(own) = self.own() else {
            let scan =
                |cluster: Cluster| async move { cluster.scan(shard, from, count, filter).await };
            return self.call(&[shard], scan).await;
        };
        let at = self.target(slot::slots(shard, self.shards().await?).0, shard)?;
        match own
            .read(
                at,
                Request::ScanFiltered {
                    shard,
                    from,
                    count,
                    filter,
                },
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

/// The hash slot of all keys; an error when they are in several.
pub fn one_slot<'a>(keys: impl IntoIterator<Item = &'a Bytes>) -> Result<u32, Failure> {
    let mut found = None;
    for key in keys {
        let slot = slot::slot(key);
        if *found.get_or_insert(slot) != slot {
            return Err(Failure::CrossSlot);
        }
    }
    Ok(found.unwrap_or(0))
}
