//! The keys as one command sees them. [`writes`] and [`reads`] take it along its route: to this
//! server's replica ([`cluster`]), or to the group that has the key ([`proxy`]). [`refusal`] has
//! the errors of both. What connections share on the way is in [`routing`](super::routing).

mod cluster;
mod doubts;
mod kind;
mod older;
mod parts;
mod proxy;
mod reads;
mod refusal;
mod scans;
mod spread;
mod together;
mod transactions;
mod turns;
mod writes;

pub(super) use refusal::is_unavailable;

pub(super) use doubts::Doubts;
pub(super) use kind::Kind;
pub(super) use parts::{PARTS, divide};
pub(super) use refusal::{cross_slot, in_part};
pub(super) use writes::Outcomes;

use super::room::Room;
use super::routing::{Batches, Entries, Job, Routing, To};
use super::timeouts::{Allowed, CommandTime, Place, Timeouts};
use super::topology::Topology;
use crate::server::service::KvService;
use bytes::Bytes;
use cluster::OwnGroup;
use ctrler::access::{Guard, Rights};
use ctrler_client::config::ShardId;
use kv_client::api::{MAX_KEY, MAX_STRING, MAX_VALUE, Op, Outcome};
use kv_client::capacity::Capacity;
use kv_client::feed::{Errand, Told};
use kv_client::step::Lane;
use kv_client::{Client, ShardSize, WriteError, slot};
use kv_redis::{Read, Reply};
use proxy::AnyGroup;
use refusal::Refusal;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Commands of a port that collect the keys for a long reply at a time.
const LONG_LISTINGS: usize = 2;

/// The keys behind a port, as one command sees them: it knows how long that may wait.
pub(super) struct Store {
    port: Arc<Behind>,
    time: CommandTime,
    doubts: Arc<Doubts>,
    /// Scans leave out the keys that these do not let read.
    rights: Rights,
}

/// What all commands of a port share.
struct Behind {
    kind: Kind,
    service: KvService,
    client: Client,
    topology: Arc<Topology>,
    /// The number of shards, once it is known. It never changes.
    shards: OnceLock<u32>,
    routing: Arc<Routing>,
    turns: Arc<turns::Turns>,
    /// Each pipeline that goes to several groups holds a clone.
    spread: Arc<()>,
    listings: Semaphore,
    /// The [pool](super::room::pool) for long replies.
    replies: Arc<Semaphore>,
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

impl Store {
    pub(super) fn new(
        kind: Kind,
        service: KvService,
        client: Client,
        topology: Arc<Topology>,
        routing: Arc<Routing>,
        timeout: Duration,
    ) -> Store {
        let port = Behind {
            kind,
            service,
            client,
            topology,
            shards: OnceLock::new(),
            routing,
            turns: Arc::default(),
            spread: Arc::default(),
            listings: Semaphore::new(LONG_LISTINGS),
            replies: super::room::pool(),
        };
        Store {
            port: Arc::new(port),
            time: CommandTime::PerStep(timeout),
            doubts: Arc::default(),
            rights: Rights::none(),
        }
    }

    /// How long a command may wait for other servers.
    pub(super) fn timeout(&self) -> Duration {
        self.time.timeout()
    }

    /// The time that the commands of a new connection have.
    pub(super) fn timeouts(&self) -> Arc<Timeouts> {
        Timeouts::new(self.timeout())
    }

    /// The same keys for a command that a connection begins now.
    pub(super) fn within(
        &self,
        timeouts: &Arc<Timeouts>,
        doubts: Arc<Doubts>,
        rights: Rights,
    ) -> Store {
        Store {
            port: self.port.clone(),
            time: CommandTime::Begun(timeouts.clone(), world::clock::now()),
            doubts,
            rights,
        }
    }

    /// The same for a try that begins now, and has at least this time.
    pub(super) fn anew(&self, time: Duration) -> Store {
        self.within(
            &Timeouts::new(time.max(self.timeout())),
            self.doubts.clone(),
            self.rights.clone(),
        )
    }

    /// The same for work that has no place in the order of a connection's commands.
    pub(super) fn apart(&self) -> Store {
        let time = Timeouts::new(self.timeout());
        self.within(&time, Arc::default(), self.rights.clone())
    }

    /// Runs a job whose keys are not all known before. It follows the connection's earlier writes.
    pub(super) async fn compute(&self, job: Arc<dyn Job>) -> Outcomes {
        self.told(self.in_a_batch(job, &[], self.shards().await?).await)
    }

    /// Runs a job that names keys of the `named` shards, with others that want the same keys.
    async fn in_a_batch(
        &self,
        job: Arc<dyn Job>,
        named: &[ShardId],
        shards: u32,
    ) -> Result<Vec<Outcome>, Refusal> {
        self.any_group().settle().await?;
        let doubt = |(error, home)| {
            if matches!(error, WriteError::Unknown(_)) {
                self.doubts.add(Lane::Steps(home));
            }
            error
        };
        let batches = &self.port.routing.batches;
        let call = |client: Client| async move {
            batches
                .submit(job, shards, client.timeout())
                .await
                .map_err(doubt)
        };
        self.any_group().carry_across(named, call).await
    }

    /// Where a command on a shard may share a request, and its time. `None`: it has too little left
    /// to go alone afterwards, or this member does not serve it. `read_only`: a follower may.
    fn shared_with(&self, shard: ShardId, read_only: bool) -> Option<(To, Allowed)> {
        let (to, place) = match self.port.kind {
            Kind::Cluster if read_only || self.leads() => (To::Here, Place::Shard(shard)),
            Kind::Cluster => return None,
            Kind::Proxy => {
                let group = self.port.client.group_of(shard)?;
                (To::Group(group), Place::Group(Some(group)))
            }
        };
        let allowed = self.time.allow(place)?;
        (allowed.left() >= Entries::LEAST_TIME.max(self.timeout() / 2)).then_some((to, allowed))
    }

    pub(super) fn batches(&self) -> &Batches {
        &self.port.routing.batches
    }

    /// The server's users.
    pub(super) fn guard(&self) -> &Guard {
        &self.port.service.guard
    }

    /// The time that the next step may wait for a place, or the reply if it has none.
    pub(super) fn allow(&self, place: Place) -> Result<Allowed, Reply> {
        self.told(self.time.allow(place).ok_or(Refusal::Overdue))
    }

    /// The reply to a command that was not carried out, and never will be.
    pub(super) fn unavailable(&self, reason: &str) -> Reply {
        Refusal::unavailable(reason).reply(self.port.kind)
    }

    /// A result with its refusal in the words of this port.
    fn told<T>(&self, result: Result<T, Refusal>) -> Result<T, Reply> {
        result.map_err(|refusal| refusal.reply(self.port.kind))
    }

    fn any_group(&self) -> AnyGroup<'_> {
        AnyGroup {
            client: &self.port.client,
            time: &self.time,
            doubts: &self.doubts,
        }
    }

    fn own_group(&self, slot: u32, shard: ShardId) -> Result<OwnGroup<'_>, Refusal> {
        Ok(OwnGroup {
            service: &self.port.service,
            topology: &self.port.topology,
            slot,
            shard,
            allowed: self
                .time
                .allow(Place::Shard(shard))
                .ok_or(Refusal::Overdue)?,
        })
    }

    /// A call of the server's own client about one shard, in the time that the command has.
    pub(super) async fn carry<T, E: Into<WriteError>, F: Future<Output = Result<T, E>>>(
        &self,
        shard: ShardId,
        call: impl FnOnce(Client) -> F,
    ) -> Result<T, Reply> {
        self.told(self.any_group().carry(shard, call).await)
    }

    /// Like [`Store::carry`], for a call that writes. It follows the connection's earlier writes.
    pub(super) async fn change<T, F: Future<Output = Result<T, WriteError>>>(
        &self,
        shard: ShardId,
        call: impl FnOnce(Client) -> F,
    ) -> Result<T, Reply> {
        self.settle().await?;
        self.told(self.any_group().change(shard, call).await)
    }

    /// Waits until no earlier write of the connection can take effect any more.
    pub(super) async fn settle(&self) -> Result<(), Reply> {
        self.told(self.any_group().settle().await)
    }

    /// Awaits something that needs any groups, in the time that the command has.
    pub(super) async fn in_time<T>(&self, work: impl Future<Output = T>) -> Result<T, Reply> {
        let allowed = self.allow(Place::AllGroups)?;
        world::clock::timeout(allowed.left(), work)
            .await
            .map_err(|_| {
                allowed.ran_out();
                self.unavailable("a group has not answered in time")
            })
    }

    /// The answers of all shards of an errand.
    pub(super) async fn errand(&self, errand: Errand) -> Result<Vec<Told>, Reply> {
        self.told(self.any_group().errand(errand).await)
    }

    pub(super) fn rights(&self) -> &Rights {
        &self.rights
    }

    /// The rule of the cluster port: the keys of a write are in one slot.
    pub(super) fn check_slots(&self, ops: &[Op]) -> Result<(), Reply> {
        let bound = ops
            .iter()
            .filter(|op| self.port.kind == Kind::Cluster && !is_slotless(op));
        self.told(one_slot(bound.flat_map(Op::key_list)).map(drop))
    }

    pub(super) fn kind(&self) -> Kind {
        self.port.kind
    }

    /// The sizes of the shards that this server's group serves, as far as this member knows.
    pub(super) async fn own_sizes(&self) -> Result<Vec<ShardSize>, Reply> {
        let sizes = self.port.service.sizes().await;
        sizes.ok_or_else(|| self.unavailable("this member does not know its shards yet"))
    }

    /// The shards that this server's group serves, receives or hands over. If the controllers
    /// answer soon, also those whose move here waits behind another one.
    pub(super) async fn present_shards(&self) -> Result<Vec<ShardId>, Reply> {
        let newest = self.port.client.ctrlers().query(None, self.timeout() / 16);
        let owners = newest.await.map(|config| config.shards).unwrap_or_default();
        let mut shards = (self.port.service.present().await)
            .ok_or_else(|| self.unavailable("this member does not know its shards yet"))?;
        let own = Some(self.port.service.group);
        shards.extend(
            (0..)
                .zip(owners)
                .filter_map(|(id, to)| (to == own).then_some(id)),
        );
        shards.sort_unstable();
        shards.dedup();
        Ok(shards)
    }

    /// The sizes of shards anywhere, read linearizably.
    pub(super) async fn sizes(&self, shards: Vec<ShardId>) -> Result<Vec<ShardSize>, Reply> {
        self.told(self.any_group().sizes(&shards).await)
    }

    pub(super) fn status(&self) -> raft_api::ReplicaStatus {
        self.port.service.replica.status()
    }

    /// What this member has deleted by itself: keys and fields that had expired, and evicted keys.
    pub(super) fn deleted(&self) -> [u64; 3] {
        let own = &self.port.service.wakeup;
        [&own.expired, &own.expired_fields, &own.evicted].map(|count| count.get())
    }

    /// The newest limit of a database that this member has seen.
    pub(super) fn limit(&self, database: u8) -> kv_redis::eviction::Limit {
        self.port.service.wakeup.limits().of(database)
    }

    /// Notes the limit that some shard has. A group without shards hears of none by itself.
    pub(super) fn learn_limit(&self, database: u8, limit: kv_redis::eviction::Limit) {
        if limit > self.limit(database) {
            self.port.service.wakeup.limits().raise(database, limit);
        }
    }

    /// Whether any database refuses writes at its limit.
    pub(super) fn has_binding_limits(&self) -> bool {
        self.port.service.wakeup.limits().refuse()
    }

    pub(super) fn leads(&self) -> bool {
        self.port.service.replica.is_leader()
    }

    /// Number of shards of the cluster.
    pub(super) async fn shards(&self) -> Result<u32, Reply> {
        if let Some(shards) = self.port.shards.get() {
            return Ok(*shards);
        }
        // The cluster port serves without controllers. The proxy port needs their configuration.
        let shards = match (self.port.kind, self.port.service.wakeup.shards()) {
            (Kind::Cluster, known @ 1..) => known,
            _ => {
                let config = self.told(Box::pin(self.any_group().config()).await)?;
                config.shards.len() as u32
            }
        };
        Ok(*self.port.shards.get_or_init(|| shards))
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

    /// The feature level of this server's group.
    pub(super) fn level(&self) -> u32 {
        self.port.service.wakeup.level()
    }

    /// That, and the level of the cluster.
    pub(super) fn levels(&self) -> super::levels::Levels {
        self.port.routing.level.beside(self.level())
    }

    /// Whether the controllers have told the latter.
    pub(super) fn knows_cluster_level(&self) -> bool {
        self.port.routing.level.is_known()
    }

    /// The limits of a transaction.
    pub(super) fn capacity(&self) -> Capacity {
        self.port.service.capacity
    }

    /// Bytes of the longest string that a client can send.
    pub(super) fn longest_string(&self) -> usize {
        match self.level() {
            ..=3 => MAX_VALUE,
            _ => MAX_STRING.min(self.capacity().bytes - MAX_KEY),
        }
    }

    /// A turn to collect the keys for a long reply.
    pub(super) async fn listing_turn(&self) -> Option<SemaphorePermit<'_>> {
        self.port.listings.acquire().await.ok()
    }

    /// Whether single writes are sent as steps. This server's level is only a guess at that of a
    /// key's group, and either way works at both. The level of a group that has never joined says
    /// nothing, so it takes the way that keeps a pipeline's order.
    pub(super) fn sends_steps(&self) -> bool {
        let own = &self.port.service.wakeup;
        self.port.kind == Kind::Proxy && (own.level() >= 3 || own.shards() == 0)
    }

    /// For a reply that may have `own` bytes, and more while the port's pool has them.
    pub(super) fn room(&self, own: usize) -> Arc<Room> {
        Room::new(own, Some(&self.port.replies))
    }

    /// A read of keys in any slots, at one moment. The inner error says why it cannot be one: it
    /// exceeds a limit, or the level of a group is too low.
    pub(super) async fn read_across(
        &self,
        read: &Read,
        room: &Arc<Room>,
    ) -> Result<Result<Reply, Reply>, Unread> {
        match self
            .read_spread(read, self.shards().await?, &room.judge())
            .await
        {
            Err(never) if never.stop().is_some() => Ok(self.told(Err(never.of(read.key_list())))),
            found => self
                .told(found)?
                .map(Ok)
                .map_err(|bytes| Unread::Long(bytes as usize)),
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
        let slot = self.told(one_slot(read.key_list()))?;
        let found = self
            .read_in(slot, vec![read.clone()], read_only, limit)
            .await?;
        // A coordinator has higher limits than a member.
        if matches!(found, Err(Refusal::Heavy))
            || matches!(found, Err(Refusal::Invalid(_))) && self.level() >= 4
        {
            return Ok(Box::pin(self.read_across(&read, &Room::new(limit, None))).await??);
        }
        let mut replies = self
            .told(found)?
            .map_err(|bytes| Unread::Long(bytes as usize))?;
        let missing = || Reply::error("the server gave no reply to this command");
        Ok(replies.pop().unwrap_or_else(missing))
    }
}

/// Whether it is a `PUBLISH`, which clients of a cluster send to any server.
pub(super) fn is_slotless(op: &Op) -> bool {
    matches!(op, Op::Redis(op) if op.message().is_some_and(|message| !message.sharded))
}

/// Whether keys are in several hash slots.
pub(super) fn are_spread<'a>(keys: impl IntoIterator<Item = &'a Bytes>) -> bool {
    let mut keys = keys.into_iter();
    keys.next()
        .is_some_and(|first| keys.any(|key| slot::slot(key) != slot::slot(first)))
}

/// The hash slot of all keys; an error when they are in several.
fn one_slot<'a>(keys: impl IntoIterator<Item = &'a Bytes>) -> Result<u32, Refusal> {
    let mut found = None;
    for key in keys {
        let slot = slot::slot(key);
        if *found.get_or_insert(slot) != slot {
            return Err(Refusal::CrossSlot);
        }
    }
    Ok(found.unwrap_or(0))
}
