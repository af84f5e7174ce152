//! Where commands on keys are carried out: by this server's replica, or by the group that has the
//! key.

use super::patience::{Allowed, Patience, Place};
use super::topology::Topology;
use crate::machine::command::Command;
use crate::server::service::KvService;
use bytes::Bytes;
use ctrler_client::config::{Config, ShardId};
use kv_client::api::{Op, Outcome, Request, Response};
use kv_client::{Client, ShardSize, WriteError, slot};
use kv_redis::{Read, Reply};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use world::clock::{Instant, now, sleep, timeout};

/// Which port a connection came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Clients that know where keys are, as in Redis Cluster.
    Cluster,
    /// Any client.
    Proxy,
}

/// How long a command on the cluster port waits for a shard that is on its way here, or for a
/// leader.
const ARRIVAL: Duration = Duration::from_secs(2);
/// Pause between two looks.
const PAUSE: Duration = Duration::from_millis(10);

/// The commands of one connection that are under way. All run in the connection's own task.
#[derive(Default)]
pub(super) struct Flow {
    under_way: AtomicUsize,
    waiting: AtomicBool,
    /// Fair: writes pass it in the order in which they were begun.
    turn: tokio::sync::Mutex<()>,
}

impl Flow {
    pub(super) fn begin(&self) {
        self.under_way.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn end(&self) {
        self.under_way.fetch_sub(1, Ordering::Relaxed);
    }

    pub(super) fn waits(&self) -> bool {
        self.waiting.load(Ordering::Relaxed)
    }

    /// A command that was refused may be sent again only when none behind it was sent: it would
    /// take effect after them. While it waits none is.
    fn hold(self: &Arc<Self>) -> Option<Hold> {
        if self.under_way.load(Ordering::Relaxed) > 1 {
            return None;
        }
        self.waiting.store(true, Ordering::Relaxed);
        Some(Hold(self.clone()))
    }
}

struct Hold(Arc<Flow>);

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.waiting.store(false, Ordering::Relaxed);
    }
}

/// The keys behind a port, as one command sees them: it knows how long that may wait.
pub(super) struct Store {
    kind: Kind,
    service: Arc<KvService>,
    client: Client,
    topology: Arc<Topology>,
    timeout: Duration,
    /// The patience of the command's connection, and when the command was begun. Without a command
    /// each step has the whole timeout.
    command: Option<(Arc<Patience>, Instant)>,
}

/// Why a read has no reply yet.
pub(super) enum Unread {
    /// It has an error instead.
    Error(Reply),
    /// The size of the reply in bytes: it is above the limit.
    Long(usize),
}

impl From<Reply> for Unread {
    fn from(error: Reply) -> Unread {
        Unread::Error(error)
    }
}

/// What to do about a refusal on the cluster port.
enum Refusal {
    /// Nothing was done: the client is told this.
    Reply(Reply),
    /// Nothing was done, and it may work in a moment; the reply if it does not.
    Wait(Reply),
}

impl Store {
    pub(super) fn new(
        kind: Kind,
        service: KvService,
        client: Client,
        topology: Arc<Topology>,
        timeout: Duration,
    ) -> Store {
        Store {
            kind,
            service: Arc::new(service),
            client,
            topology,
            timeout,
            command: None,
        }
    }

    /// How long a command may wait for other servers.
    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The patience of a new connection.
    pub(super) fn patience(&self) -> Arc<Patience> {
        Patience::new(self.timeout)
    }

    /// The same keys for a command that a connection begins now.
    pub(super) fn within(&self, patience: &Arc<Patience>) -> Store {
        Store {
            kind: self.kind,
            service: self.service.clone(),
            client: self.client.clone(),
            topology: self.topology.clone(),
            timeout: self.timeout,
            command: Some((patience.clone(), now())),
        }
    }

    /// The time that the next step may wait for a place, or the reply if it has none.
    pub(super) fn allow(&self, place: Place) -> Result<Allowed, Reply> {
        let allowed = match &self.command {
            Some((patience, begun)) => patience.allow(*begun, place),
            None => self.patience().allow(now(), place),
        };
        allowed.ok_or_else(|| self.unavailable("a command before this one has run out of time"))
    }

    /// The reply to a command that was not carried out, and never will be.
    pub(super) fn unavailable(&self, reason: &str) -> Reply {
        match self.kind {
            Kind::Cluster => down(reason),
            // After a word of Redis Cluster, clients send a whole pipeline again, with the commands
            // that were carried out.
            Kind::Proxy => Reply::Error(format!(
                "UNAVAILABLE the command was not carried out: {reason}"
            )),
        }
    }

    /// A step on the proxy port: a call of the server's own client about one shard, in the time
    /// that the command has. A write that the client reports as unavailable is never sent later.
    pub(super) async fn carry<T, E: Into<WriteError>, F: Future<Output = Result<T, E>>>(
        &self,
        shard: ShardId,
        call: impl FnOnce(Client) -> F,
    ) -> Result<T, Reply> {
        let owner = self.config().await?.shards.get(shard as usize).copied();
        let allowed = self.allow(Place::Group(owner.flatten()))?;
        let result = call(self.client.with_timeout(allowed.left())).await;
        result.map_err(|error| {
            allowed.failed();
            match error.into() {
                WriteError::Invalid(reason) => Reply::error(reason),
                WriteError::Full(reason) => Reply::Error(format!("MISCONF {reason}")),
                WriteError::Unavailable(reason) => self.unavailable(&reason),
                WriteError::Unknown(reason) => unknown(&reason),
            }
        })
    }

    pub(super) fn kind(&self) -> Kind {
        self.kind
    }

    /// The sizes of the shards that this server's group serves, as far as this member knows.
    pub(super) async fn own_sizes(&self) -> Result<Vec<ShardSize>, Reply> {
        let sizes = self.service.sizes().await;
        sizes.ok_or_else(|| self.unavailable("this member does not know its shards yet"))
    }

    /// The shards that this server's group serves, receives or hands over.
    pub(super) async fn present_shards(&self) -> Result<Vec<ShardId>, Reply> {
        let shards = self.service.present().await;
        shards.ok_or_else(|| self.unavailable("this member does not know its shards yet"))
    }

    /// The sizes of shards anywhere, read linearizably.
    pub(super) async fn sizes(&self, shards: Vec<ShardId>) -> Result<Vec<ShardSize>, Reply> {
        let allowed = self.allow(Place::AllGroups)?;
        let sizes = self
            .client
            .with_timeout(allowed.left())
            .sizes(&shards)
            .await;
        sizes.map_err(|error| {
            allowed.failed();
            self.unavailable(&error.to_string())
        })
    }

    pub(super) fn status(&self) -> raft_api::ReplicaStatus {
        self.service.replica.status()
    }

    pub(super) fn leads(&self) -> bool {
        self.service.replica.is_leader()
    }

    /// Number of shards of the cluster.
    pub(super) async fn shards(&self) -> Result<u32, Reply> {
        Ok(self.config().await?.shards.len() as u32)
    }

    /// The newest configuration that the server's own client has seen.
    async fn config(&self) -> Result<Arc<Config>, Reply> {
        let allowed = self.allow(Place::Controllers)?;
        match self.client.with_timeout(allowed.left()).config().await {
            Ok(config) if !config.shards.is_empty() => Ok(config),
            Ok(_) => Err(self.unavailable("no configuration yet")),
            Err(error) => {
                allowed.failed();
                Err(self.unavailable(&error.to_string()))
            }
        }
    }

    /// The reply that an outcome is.
    pub(super) fn reply(outcome: Outcome) -> Reply {
        match outcome {
            Outcome::Reply(reply) => reply,
            Outcome::TooLarge(reason) => Reply::error(reason),
            Outcome::Forgotten => Reply::error(
                "the command was carried out, and its reply is lost: it was longer than 64 KiB",
            ),
            Outcome::Aborted => Reply::error("another command of the transaction failed"),
            other => Reply::error(format_args!("unexpected outcome {other:?}")),
        }
    }

    /// Carries operations out, atomically. All keys are in one slot.
    pub(super) async fn write(
        &self,
        ops: Vec<Op>,
        flow: &Arc<Flow>,
    ) -> Result<Vec<Outcome>, Reply> {
        let slot = one_slot(ops.iter().flat_map(Op::keys))?;
        let shards = {
            // The first commands of a server wait for a configuration, and are woken in any order.
            let _turn = flow.turn.lock().await;
            self.shards().await?
        };
        let shard = shard_of(slot, shards);
        if self.kind == Kind::Proxy {
            let write = |client: Client| async move { client.batch(ops).await };
            return self.carry(shard, write).await;
        }
        let allowed = self.allow(Place::Shard(shard))?;
        let grows = ops.iter().any(Op::stores);
        let command = Command::Execute { shard, ops };
        let started = now();
        let mut hold = None;
        loop {
            let response = self.service.execute(&command, grows, allowed.left()).await;
            let refusal = match response {
                Response::Written(outcomes) => return Ok(outcomes),
                Response::Unknown => {
                    allowed.failed();
                    return Err(unknown("the leader changed, or did not commit it in time"));
                }
                other => self.refusal_in(&allowed, slot, shard, other).await,
            };
            match refusal {
                Refusal::Reply(reply) => return Err(reply),
                Refusal::Wait(reply) if gives_up(started, &allowed) => return Err(reply),
                Refusal::Wait(reply) => {
                    if hold.is_none() {
                        hold = flow.hold();
                    }
                    if hold.is_none() {
                        return Err(reply);
                    }
                    sleep(PAUSE).await;
                }
            }
        }
    }

    /// Carries out a command that changes nothing. All its keys are in one slot. `read_only`: any
    /// member of the group may, else only its leader. `limit`: most bytes of the reply.
    pub(super) async fn read(
        &self,
        read: Read,
        read_only: bool,
        limit: usize,
    ) -> Result<Reply, Unread> {
        let slot = one_slot(read.keys())?;
        let one = |mut replies: Vec<Reply>| {
            let missing = || Reply::error("the server gave no reply to this command");
            replies.pop().unwrap_or_else(missing)
        };
        let (reads, limit) = (vec![read], limit as u64);
        let shard = shard_of(slot, self.shards().await?);
        if self.kind == Kind::Proxy {
            let read = |client: Client| async move { client.read_within(reads, limit).await };
            let found = self.carry(shard, read).await?;
            return found.map(one).map_err(|bytes| Unread::Long(bytes as usize));
        }
        let request = Request::Read {
            shard,
            reads,
            limit,
        };
        match self.ask(slot, shard, request, read_only).await? {
            Response::Replies(replies) => Ok(one(replies)),
            Response::Long(bytes) => Err(Unread::Long(bytes as usize)),
            other => Err(unexpected(&other).into()),
        }
    }

    /// Some keys of a shard, and the next cursor.
    pub(super) async fn scan(
        &self,
        shard: ShardId,
        from: u64,
        count: u32,
    ) -> Result<(Vec<Bytes>, Option<u64>), Reply> {
        if self.kind == Kind::Proxy {
            let scan = |client: Client| async move { client.scan(shard, from, count).await };
            return self.carry(shard, scan).await;
        }
        let slot = slot::slots(shard, self.shards().await?).0;
        let request = Request::Scan { shard, from, count };
        match self.ask(slot, shard, request, true).await? {
            Response::Keys { keys, next } => Ok((keys, next)),
            other => Err(unexpected(&other)),
        }
    }

    /// A read on the cluster port.
    async fn ask(
        &self,
        slot: u32,
        shard: ShardId,
        request: Request,
        read_only: bool,
    ) -> Result<Response, Reply> {
        let allowed = self.allow(Place::Shard(shard))?;
        let started = now();
        loop {
            let response = match read_only || self.leads() {
                true => {
                    // The replica's own deadline begins when it has room for the read.
                    let answer = self.service.answer(request.clone(), allowed.left());
                    let answer = timeout(allowed.left(), answer).await;
                    answer.unwrap_or(Response::Busy)
                }
                false => self.service.not_the_leader(),
            };
            let refusal = match response {
                answer @ (Response::Replies(_) | Response::Long(_) | Response::Keys { .. }) => {
                    return Ok(answer);
                }
                other => self.refusal_in(&allowed, slot, shard, other).await,
            };
            match refusal {
                Refusal::Wait(_) if !gives_up(started, &allowed) => sleep(PAUSE).await,
                Refusal::Reply(reply) | Refusal::Wait(reply) => return Err(reply),
            }
        }
    }

    /// The same as [`Store::refusal`], in the time that the command has left.
    async fn refusal_in(
        &self,
        allowed: &Allowed,
        slot: u32,
        shard: ShardId,
        response: Response,
    ) -> Refusal {
        let refusal = timeout(allowed.left(), self.refusal(slot, shard, response)).await;
        allowed.failed();
        refusal.unwrap_or_else(|_| Refusal::Reply(down("the slot's leader was not found in time")))
    }

    /// What a refusal means to a client of the cluster port.
    async fn refusal(&self, slot: u32, shard: ShardId, response: Response) -> Refusal {
        match response {
            Response::WrongGroup { .. } => {
                let view = self.topology.view().await;
                match view.owner(shard) {
                    Some(group) if group != self.topology.group() => {
                        match view.leader(group).and_then(|member| member.redis.clone()) {
                            Some(address) => Refusal::Reply(moved(slot, &address)),
                            None => Refusal::Wait(down("the slot's group has no leader")),
                        }
                    }
                    // On its way here.
                    Some(_) => Refusal::Wait(Reply::Error(
                        "TRYAGAIN The slot is being moved to this server".into(),
                    )),
                    None => Refusal::Reply(down("Hash slot not served")),
                }
            }
            Response::NotLeader(leader) => {
                let view = self.topology.view().await;
                let own = self.topology.group();
                let member = leader.and_then(|(node, _)| view.member(own, node));
                let member = member.filter(|member| member.answers);
                // The view has no members of a group that has left.
                let owner = view.owner(shard).filter(|owner| *owner != own);
                let member = member.or_else(|| view.leader(owner?));
                match member.and_then(|member| member.redis.clone()) {
                    Some(address) => Refusal::Reply(moved(slot, &address)),
                    None => Refusal::Wait(down("the group has no leader")),
                }
            }
            Response::Busy => Refusal::Reply(Reply::Error("TRYAGAIN The server is busy".into())),
            Response::Full(reason) => Refusal::Reply(Reply::Error(format!("MISCONF {reason}"))),
            Response::Invalid(reason) => Refusal::Reply(Reply::error(reason)),
            other => Refusal::Reply(unexpected(&other)),
        }
    }
}

pub(super) fn shard_of(slot: u32, shards: u32) -> ShardId {
    (u64::from(slot) * u64::from(shards) / u64::from(slot::SLOTS)) as ShardId
}

/// Whether a command that has waited since `started` for a shard or a leader waits no longer.
fn gives_up(started: Instant, allowed: &Allowed) -> bool {
    // A write that is proposed in its last moment would have an unknown outcome.
    let over = started.elapsed() > ARRIVAL || allowed.left() < 10 * PAUSE;
    if over {
        allowed.ran_out();
    }
    over
}

/// Clients split the address at its last colon, and take brackets for a part of the host's name.
fn moved(slot: u32, address: &str) -> Reply {
    let address = address.replace(['[', ']'], "");
    Reply::Error(format!("MOVED {slot} {address}"))
}

fn down(reason: &str) -> Reply {
    Reply::Error(format!("CLUSTERDOWN {reason}"))
}

fn unexpected(response: &Response) -> Reply {
    Reply::error(format_args!("unexpected answer {response:?}"))
}

/// Not a word that clients take as "try again".
fn unknown(reason: &str) -> Reply {
    Reply::Error(format!(
        "UNKNOWN the command may or may not have taken effect: {reason}"
    ))
}

/// The reply to a command of several writes, one of which has failed with this error.
pub(super) fn in_part(error: &Reply) -> Reply {
    let Reply::Error(reason) = error else {
        return error.clone();
    };
    Reply::Error(format!(
        "UNKNOWN the command may have changed some of its keys: {reason}"
    ))
}

/// The hash slot of all keys; an error when they are in several.
fn one_slot<'a>(keys: impl IntoIterator<Item = &'a Bytes>) -> Result<u32, Reply> {
    let mut found = None;
    for key in keys {
        let slot = slot::slot(key);
        if *found.get_or_insert(slot) != slot {
            return Err(Reply::Error(
                "CROSSSLOT Keys in request don't hash to the same slot".into(),
            ));
        }
    }
    Ok(found.unwrap_or(0))
}
