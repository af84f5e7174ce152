//! The keys as one command sees them. The [`Engine`] carries it out, and [`refusal`] puts a failure
//! into the words of its port.

mod keys;
mod kind;
mod refusal;

pub(super) use keys::{Outcomes, ReadFailure, only_reply};
pub(super) use kind::Kind;
pub(super) use refusal::{cross_slot, in_part, is_temporary};

use crate::server::service::KvService;
use ctrler::access::{Guard, Rights};
use ctrler_client::config::ShardId;
use kv_engine::route::RetryReason;
use kv_engine::timeouts::{CommandTime, StepDeadline, Timeouts, WaitTarget};
use kv_engine::{Caller, Context, Engine, Failure, InDoubtWrites, Port, ReplyBudget};
use kv_redis::Reply;
use kv_redis::level::GUARDED_FOLLOWING;
use kv_thresholds::Threshold;
use kv_wire::ShardSize;
use kv_wire::api::{MAX_KEY, MAX_STRING, Op, Outcome};
use kv_wire::capacity::Capacity;
use kv_wire::feed::{Call, FeedReply, FeedRequest};
use kv_wire::read_only::READ_ONLY;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use world::account::{Account, Charge};
use world::admission::Gate;
use world::clock::{Instant, now, sleep};

/// Why a command is refused that has waited for memory in vain.
pub(super) const NO_MEMORY: &str =
    "the server is overloaded: other commands have held the memory it needs";
/// Time between two looks at the replies that clients have not taken.
const LOOK: Duration = Duration::from_millis(20);

/// The keys behind a port, as one command sees them: it knows how long that may wait.
pub(super) struct CommandContext {
    port: Arc<PortState>,
    caller: Caller,
    /// Scans leave out the keys that these do not let read.
    rights: Rights,
}

/// What a command has behind it that has left its burst without a reply.
#[derive(Clone, Copy)]
pub(super) struct PriorAttempt {
    pub(super) began: Instant,
    /// `None`: the burst has not come to it.
    pub(super) stop: Option<RetryReason>,
    /// Of a read: the bytes of its reply, which is long.
    pub(super) long: Option<usize>,
}

/// What all commands of a port share.
struct PortState {
    kind: Kind,
    service: KvService,
    engine: Arc<Engine>,
}

impl CommandContext {
    pub(super) fn new(
        kind: Kind,
        service: KvService,
        engine: Arc<Engine>,
        timeout: Duration,
    ) -> CommandContext {
        let port = PortState {
            kind,
            service,
            engine,
        };
        let caller = Caller {
            port: match kind {
                Kind::Cluster => Port::Cluster,
                Kind::Proxy => Port::Proxy,
            },
            time: CommandTime::PerStep(timeout),
            doubts: Arc::default(),
            client: 0,
            stopped: None,
        };
        CommandContext {
            port: Arc::new(port),
            caller,
            rights: Rights::none(),
        }
    }

    /// How long a command may wait for other servers.
    pub(super) fn timeout(&self) -> Duration {
        self.caller.time.timeout()
    }

    /// The time that the commands of a new connection have.
    pub(super) fn timeouts(&self) -> Arc<Timeouts> {
        Timeouts::new(self.timeout())
    }

    /// The same keys for a command that a connection begins now.
    pub(super) fn within(
        &self,
        timeouts: &Arc<Timeouts>,
        doubts: Arc<InDoubtWrites>,
        rights: Rights,
    ) -> CommandContext {
        CommandContext {
            port: self.port.clone(),
            caller: Caller {
                port: self.caller.port,
                time: CommandTime::Begun {
                    timeouts: timeouts.clone(),
                    at: world::clock::now(),
                    kept_waiting: None,
                },
                doubts,
                client: self.caller.client,
                stopped: None,
            },
            rights,
        }
    }

    /// The same for a command that its burst has left, with the rest of its time.
    pub(super) fn after(mut self, tried: Option<PriorAttempt>) -> CommandContext {
        if let Some(tried) = tried.filter(|tried| tried.stop.is_some()) {
            self.begin_at(tried.began);
            self.caller.stopped = tried.stop;
        }
        self
    }

    /// The same for a client at an address.
    pub(super) fn for_client(mut self, address: IpAddr) -> CommandContext {
        self.caller.client = match address {
            IpAddr::V4(address) => address.to_bits().into(),
            IpAddr::V6(address) => address.to_bits() as u64,
        };
        self
    }

    /// Lets the time of its command count from another moment.
    pub(super) fn begin_at(&mut self, at: Instant) {
        if let CommandTime::Begun { at: begun, .. } = &mut self.caller.time {
            *begun = at;
        }
    }

    /// Takes in until when the client of its command gets other replies, if it does.
    pub(super) fn keep_waiting(&mut self, until: Option<Instant>) {
        if let CommandTime::Begun { kept_waiting, .. } = &mut self.caller.time {
            *kept_waiting = until;
        }
    }

    /// The same for a try that begins now, and has at least this time.
    pub(super) fn anew(&self, time: Duration) -> CommandContext {
        self.within(
            &Timeouts::new(time.max(self.timeout())),
            self.caller.doubts.clone(),
            self.rights.clone(),
        )
    }

    /// The same for work that has no place in the order of a connection's commands.
    pub(super) fn apart(&self) -> CommandContext {
        let time = Timeouts::new(self.timeout());
        self.within(&time, Arc::default(), self.rights.clone())
    }

    /// The same for a command that carries its writes to any group, as the proxy port does.
    pub(super) fn as_proxy(&self) -> CommandContext {
        let mut store = self.apart();
        store.caller.port = Port::Proxy;
        store
    }

    /// The same for a part of this command, within its time.
    pub(super) fn everywhere(&self) -> CommandContext {
        let mut store = self.as_proxy();
        store.caller.time = self.caller.time.clone();
        store
    }

    /// The engine, at work for this command.
    pub(super) fn context(&self) -> Context<'_> {
        self.port.engine.context(&self.caller)
    }

    /// The groups, as the engine reaches them.
    pub(super) fn cluster(&self) -> &kv_engine::Cluster {
        self.port.engine.cluster()
    }

    /// The server's users.
    pub(super) fn guard(&self) -> &Guard {
        &self.port.service.guard
    }

    /// The time that the next step may wait for a place, or the reply if it has none.
    pub(super) fn allow(&self, place: WaitTarget) -> Result<StepDeadline, Reply> {
        self.told(self.context().allow(place))
    }

    /// The reply to a command that was not carried out, and never will be.
    pub(super) fn unavailable(&self, reason: &str) -> Reply {
        self.refusal(Failure::unavailable(reason))
    }

    /// Refuses a command that has waited for memory in vain.
    pub(super) fn no_memory(&self) -> Reply {
        self.account().note_refusal();
        self.unavailable(NO_MEMORY)
    }

    /// A failure in the words of this port.
    pub(super) fn refusal(&self, failure: Failure) -> Reply {
        refusal::reply(failure, self.port.kind)
    }

    /// A result with its failure in those words.
    pub(super) fn told<T>(&self, result: Result<T, Failure>) -> Result<T, Reply> {
        result.map_err(|failure| self.refusal(failure))
    }

    /// Awaits something that needs any groups, in the time that the command has.
    pub(super) async fn in_time<T>(&self, work: impl Future<Output = T>) -> Result<T, Reply> {
        let allowed = self.allow(WaitTarget::AllGroups)?;
        world::clock::timeout(allowed.left(), work)
            .await
            .map_err(|_| {
                allowed.ran_out();
                self.unavailable("a group has not answered in time")
            })
    }

    /// The answers of all shards of a request.
    pub(super) async fn ask_feeds(&self, request: FeedRequest) -> Result<Vec<FeedReply>, Reply> {
        self.told(self.context().ask_feeds(request).await)
    }

    pub(super) fn rights(&self) -> &Rights {
        &self.rights
    }

    /// The rule of the cluster port: the keys of a write are in one slot.
    pub(super) fn check_slots(&self, ops: &[Op]) -> Result<(), Reply> {
        let bound = ops
            .iter()
            .filter(|op| self.port.kind == Kind::Cluster && !is_slotless(op));
        self.told(kv_engine::one_slot(bound.flat_map(Op::key_list)).map(drop))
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
        let newest = self
            .port
            .engine
            .cluster()
            .ctrlers()
            .query(None, self.timeout() / 16);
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
        self.told(self.context().sizes(&shards).await)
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

    /// The refusal of a write of several steps, if a shard follows a Redis.
    pub(super) async fn check_writable(&self, shard: ShardId) -> Result<(), Reply> {
        if self.level() < GUARDED_FOLLOWING {
            return Ok(());
        }
        match self
            .ask_feeds(FeedRequest::new(Call::Pause, [shard]))
            .await?[..]
        {
            [FeedReply::Pause(pause)] if pause.lasts() => Err(Reply::Error(READ_ONLY.into())),
            _ => Ok(()),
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
        self.told(self.context().shards().await)
    }

    /// The reply that an outcome is.
    pub(super) fn reply(outcome: Outcome) -> Reply {
        match outcome {
            Outcome::Reply(reply) => reply,
            Outcome::TooLarge(reason) => refusal::reply(Failure::Invalid(reason), Kind::Proxy),
            Outcome::Forgotten => Reply::error(
                "the command was carried out, and its reply is lost: it was longer than 64 KiB",
            ),
            Outcome::Aborted => Reply::error("another command of the transaction failed"),
            other => Reply::error(format_args!("unexpected outcome {other:?}")),
        }
    }

    /// The feature level of the cluster, as far as this server knows it.
    pub(super) fn level(&self) -> u32 {
        self.port.service.level.get()
    }

    /// Whether the cluster has a level. A server that has just started may have to wait for the
    /// controllers to find that out.
    pub(super) async fn has_level(&self, wanted: u32) -> Result<bool, Reply> {
        if self.level() < wanted {
            self.in_time(self.port.service.level.until_known()).await?;
        }
        Ok(self.level() >= wanted)
    }

    /// The limits of a transaction.
    pub(super) fn capacity(&self) -> Capacity {
        self.port.service.capacity
    }

    /// Bytes of the longest string that a client can send.
    pub(super) fn longest_string(&self) -> usize {
        MAX_STRING.min(self.capacity().bytes - MAX_KEY)
    }

    /// The memory of the server.
    pub(super) fn account(&self) -> &Account {
        self.port.service.usage.account()
    }

    /// The admission control of the server.
    pub(super) fn gate(&self) -> &Gate {
        self.port.service.usage.gate()
    }

    /// Waits for the memory of a reply that is being collected, and has so many bytes now. It is
    /// held as values, and then encoded. Half of the command's time is kept for the work.
    pub(super) async fn hold_listing(
        &self,
        memory: &mut Charge,
        bytes: usize,
    ) -> Result<(), Reply> {
        if bytes <= Threshold::LongReply.get() {
            memory.set(2 * bytes);
            return Ok(());
        }
        let allowed = self.allow(WaitTarget::Memory)?;
        if !memory.grow(2 * bytes, now() + allowed.left() / 2).await {
            allowed.ran_out();
            return Err(self.no_memory());
        }
        Ok(())
    }

    /// Waits until the replies that clients have not taken leave room for a further long one.
    pub(super) async fn await_readers(&self, allowed: &StepDeadline) -> Result<(), Reply> {
        while self.account().has_many_replies() {
            if allowed.left() <= LOOK {
                allowed.ran_out();
                return Err(self.no_memory());
            }
            sleep(LOOK).await;
        }
        Ok(())
    }

    /// For a reply that may have `own` bytes, and more while the account has room.
    pub(super) fn room(&self, own: usize) -> Arc<ReplyBudget> {
        ReplyBudget::new(own, Some(self.account()))
    }
}

/// Whether it is a `PUBLISH`, which clients of a cluster send to any server.
pub(super) fn is_slotless(op: &Op) -> bool {
    matches!(op, Op::Redis(op) if op.message().is_some_and(|message| !message.sharded))
}
