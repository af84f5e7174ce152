//! The bridge between a Redis command and the [`Engine`], which executes it. A [`CommandContext`]
//! carries what the engine must know about the command: its port, its time, and its connection's
//! in-doubt writes. It also gives the command's handler access to this server's state.
//!
//! Each port has a base context, from which the client state derives one for each command or burst.
//! [`keys`] has the calls that read and write, and [`refusal`] turns a failure into a Redis error.
//!
//! A *step* here is any one wait of a command, for another server or for memory. An *in-doubt
//! write* is one whose outcome is unknown. The connection's later writes wait for it, to keep their
//! order.

mod keys;
mod kind;
mod prechecks;
mod refusal;

pub(super) use keys::{Outcomes, ReadFailure, only_reply};
pub(super) use kind::Kind;
pub(super) use prechecks::Versions;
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
/// Time between two checks of how much memory unread replies take.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// One command's access to the engine and to this server, with the time that it may wait.
pub(super) struct CommandContext {
    port: Arc<PortState>,
    caller: Caller,
    /// The user's rights. Scans leave out the keys that the user may not read.
    rights: Rights,
}

/// What a burst has already tried for a command that it gives back without a reply. The retry skips
/// the route that failed, and keeps the original timeout.
#[derive(Clone, Copy)]
pub(super) struct PriorAttempt {
    /// When the burst was opened.
    pub(super) began: Instant,
    /// Why the command has to be retried. `None` if the burst has not attempted it.
    pub(super) retry_reason: Option<RetryReason>,
    /// The size of the reply in bytes, if the burst has ended at a read whose reply was too long.
    pub(super) long_reply_bytes: Option<usize>,
}

/// What all commands of a port share.
struct PortState {
    kind: Kind,
    service: KvService,
    engine: Arc<Engine>,
}

impl CommandContext {
    /// The base context of a port. It belongs to no connection, so each step has the full timeout.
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
            in_doubt: Arc::default(),
            client: 0,
            retry_reason: None,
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

    /// Creates the timeouts for the commands of a new connection.
    pub(super) fn timeouts(&self) -> Arc<Timeouts> {
        Timeouts::new(self.timeout())
    }

    /// Derives the context for a command that a connection begins now, with that connection's
    /// timeouts, in-doubt writes and rights.
    pub(super) fn for_connection(
        &self,
        timeouts: &Arc<Timeouts>,
        in_doubt: Arc<InDoubtWrites>,
        rights: Rights,
    ) -> CommandContext {
        CommandContext {
            port: self.port.clone(),
            caller: Caller {
                port: self.caller.port,
                time: CommandTime::OfConnection {
                    timeouts: timeouts.clone(),
                    at: world::clock::now(),
                    kept_waiting: None,
                },
                in_doubt,
                client: self.caller.client,
                retry_reason: None,
            },
            rights,
        }
    }

    /// If a burst has attempted the command, continues with that attempt's time and retry reason.
    pub(super) fn after_attempt(mut self, prior_attempt: Option<PriorAttempt>) -> CommandContext {
        if let Some(prior_attempt) = prior_attempt.filter(|prior| prior.retry_reason.is_some()) {
            self.begin_at(prior_attempt.began);
            self.caller.retry_reason = prior_attempt.retry_reason;
        }
        self
    }

    /// Records why the command's own attempt at its group's leader has failed, so that the engine
    /// does not repeat it. `None` changes nothing.
    pub(super) fn retry_after(&mut self, reason: Option<RetryReason>) {
        self.caller.retry_reason = reason.or(self.caller.retry_reason);
    }

    /// Sets the client's address, by which clients take turns under overload.
    pub(super) fn for_client(mut self, address: IpAddr) -> CommandContext {
        self.caller.client = match address {
            IpAddr::V4(address) => address.to_bits().into(),
            IpAddr::V6(address) => address.to_bits() as u64,
        };
        self
    }

    /// Lets the command's time count from another moment.
    pub(super) fn begin_at(&mut self, at: Instant) {
        if let CommandTime::OfConnection { at: began, .. } = &mut self.caller.time {
            *began = at;
        }
    }

    /// Lets the command's time count from `until`, because withheld replies keep its client from
    /// giving up until then. `None` removes that extension.
    pub(super) fn keep_waiting(&mut self, until: Option<Instant>) {
        if let CommandTime::OfConnection { kept_waiting, .. } = &mut self.caller.time {
            *kept_waiting = until;
        }
    }

    /// Derives the context for a new attempt of this command. Its timeout starts now, and is the
    /// usual one or `time`, whichever is longer. So `Duration::ZERO` selects the usual one.
    pub(super) fn with_new_timeout(&self, time: Duration) -> CommandContext {
        self.for_connection(
            &Timeouts::new(time.max(self.timeout())),
            self.caller.in_doubt.clone(),
            self.rights.clone(),
        )
    }

    /// Derives a context for work outside the order of the connection's commands. It has a timeout
    /// of its own, and does not wait for the connection's in-doubt writes.
    pub(super) fn detached(&self) -> CommandContext {
        let time = Timeouts::new(self.timeout());
        self.for_connection(&time, Arc::default(), self.rights.clone())
    }

    /// Derives a [detached](CommandContext::detached) context that reaches any group, as the proxy
    /// port does.
    pub(super) fn as_proxy(&self) -> CommandContext {
        let mut context = self.detached();
        context.caller.port = Port::Proxy;
        context
    }

    /// Derives a context that reaches any group, for a part of this command that shares its time.
    /// The derived context does not wait for the connection's in-doubt writes.
    pub(super) fn as_proxy_same_deadline(&self) -> CommandContext {
        let mut context = self.as_proxy();
        context.caller.time = self.caller.time.clone();
        context
    }

    /// The engine, bound to this command's port, time and in-doubt writes.
    pub(super) fn engine(&self) -> Context<'_> {
        self.port.engine.context(&self.caller)
    }

    /// The groups, as the engine reaches them.
    pub(super) fn cluster(&self) -> &kv_engine::Cluster {
        self.port.engine.cluster()
    }

    pub(super) fn service(&self) -> &KvService {
        &self.port.service
    }

    /// The guard, which knows the users, and judges logins and rights.
    pub(super) fn guard(&self) -> &Guard {
        &self.port.service.guard
    }

    /// The deadline for the command's next wait for `target`, or the error reply if no time is
    /// left.
    pub(super) fn step_deadline(&self, target: WaitTarget) -> Result<StepDeadline, Reply> {
        self.or_refusal(self.engine().step_deadline(target))
    }

    /// The reply to a command that was not executed, and never will be.
    pub(super) fn unavailable(&self, reason: &str) -> Reply {
        self.refusal(Failure::unavailable(reason))
    }

    /// Refuses a command that has waited for memory in vain.
    pub(super) fn no_memory(&self) -> Reply {
        self.account().note_refusal();
        self.unavailable(NO_MEMORY)
    }

    /// The error reply that a client of this port gets for a failure.
    pub(super) fn refusal(&self, failure: Failure) -> Reply {
        refusal::reply(failure, self.port.kind)
    }

    /// Replaces the failure in a result by its [error reply](CommandContext::refusal).
    pub(super) fn or_refusal<T>(&self, result: Result<T, Failure>) -> Result<T, Reply> {
        result.map_err(|failure| self.refusal(failure))
    }

    /// Awaits work that may depend on any group, and fails if the command's time runs out first.
    pub(super) async fn in_time<T>(&self, work: impl Future<Output = T>) -> Result<T, Reply> {
        let deadline = self.step_deadline(WaitTarget::AllGroups)?;
        world::clock::timeout(deadline.left(), work)
            .await
            .map_err(|_| {
                // Makes the later commands of the pipeline fail fast.
                deadline.ran_out();
                self.unavailable("a group has not answered in time")
            })
    }

    /// Sends a request to the feeds of its shards (their queues of events or messages), and gathers
    /// their replies.
    pub(super) async fn ask_feeds(&self, request: FeedRequest) -> Result<Vec<FeedReply>, Reply> {
        self.or_refusal(self.engine().ask_feeds(request).await)
    }

    pub(super) fn rights(&self) -> &Rights {
        &self.rights
    }

    /// Enforces the rule of the cluster port that the keys of a write are in one slot.
    pub(super) fn check_slots(&self, ops: &[Op]) -> Result<(), Reply> {
        let bound = ops
            .iter()
            .filter(|op| self.port.kind == Kind::Cluster && !is_slotless(op));
        self.or_refusal(kv_engine::one_slot(bound.flat_map(Op::key_list)).map(drop))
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
    /// answer soon, also those whose move here has to wait for another move.
    pub(super) async fn present_shards(&self) -> Result<Vec<ShardId>, Reply> {
        // `None` asks for the newest configuration.
        let newest = self
            .port
            .engine
            .cluster()
            .ctrlers()
            .query(None, self.timeout() / 16);
        let owners = newest.await.map(|config| config.shards).unwrap_or_default();
        let mut shards = (self.port.service.present().await)
            .ok_or_else(|| self.unavailable("this member does not know its shards yet"))?;
        let own_group = Some(self.port.service.group);
        shards.extend(
            (0..)
                .zip(owners)
                .filter_map(|(id, to)| (to == own_group).then_some(id)),
        );
        shards.sort_unstable();
        shards.dedup();
        Ok(shards)
    }

    /// The sizes of shards anywhere, read linearizably.
    pub(super) async fn sizes(&self, shards: Vec<ShardId>) -> Result<Vec<ShardSize>, Reply> {
        self.or_refusal(self.engine().sizes(&shards).await)
    }

    pub(super) fn status(&self) -> raft_api::ReplicaStatus {
        self.port.service.replica.status()
    }

    /// How many expired keys, expired fields and evicted keys this member has deleted, in that
    /// order.
    pub(super) fn deleted(&self) -> [u64; 3] {
        let shared = &self.port.service.shared;
        [&shared.expired, &shared.expired_fields, &shared.evicted].map(|count| count.get())
    }

    /// The newest `maxmemory` limit of a database that this member has seen.
    pub(super) fn limit(&self, database: u8) -> kv_redis::eviction::Limit {
        self.port.service.shared.limits().of(database)
    }

    /// Records a limit that some shard has reported. A group without shards would not learn it
    /// otherwise.
    pub(super) fn learn_limit(&self, database: u8, limit: kv_redis::eviction::Limit) {
        if limit > self.limit(database) {
            self.port.service.shared.limits().raise(database, limit);
        }
    }

    /// Refuses a write of several log entries in advance if the shard is read-only, because it
    /// follows a Redis server.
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

    /// Whether any database refuses writes at its `maxmemory` limit.
    pub(super) fn has_binding_limits(&self) -> bool {
        self.port.service.shared.limits().refuse()
    }

    pub(super) fn leads(&self) -> bool {
        self.port.service.replica.is_leader()
    }

    /// Whether this member leads, and the engine's configuration gives a key to its group. If that
    /// configuration is missing or differs, a newer one is fetched in the background.
    pub(super) fn leads_key(&self, key: &[u8]) -> bool {
        let is_own = self.cluster().group_of_key(key) == Some(self.port.service.group);
        if !is_own {
            self.cluster().refresh();
        }
        is_own && self.leads()
    }

    /// Number of shards of the cluster.
    pub(super) async fn shards(&self) -> Result<u32, Reply> {
        self.or_refusal(self.engine().shards().await)
    }

    /// Converts the outcome of an operation into its reply.
    pub(super) fn reply(outcome: Outcome) -> Reply {
        match outcome {
            Outcome::Reply(reply) => reply,
            // This error is worded alike on both ports, so the kind does not matter.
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

    /// Whether the cluster has reached a feature level. A server that has just started may have to
    /// wait for the controllers to find that out.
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

    /// The memory budget of the server, in which a [`Charge`] is one reservation.
    pub(super) fn account(&self) -> &Account {
        self.port.service.usage.account()
    }

    /// The admission control of the server.
    pub(super) fn gate(&self) -> &Gate {
        self.port.service.usage.gate()
    }

    /// Waits for the memory of a *listing*: a reply, such as that of `KEYS`, that is being
    /// collected and has `bytes` so far. It takes twice that, first as values and then encoded.
    /// Half of the command's time is kept for the work.
    pub(super) async fn hold_listing(
        &self,
        memory: &mut Charge,
        bytes: usize,
    ) -> Result<(), Reply> {
        if bytes <= Threshold::LongReply.get() {
            memory.set(2 * bytes);
            return Ok(());
        }
        let deadline = self.step_deadline(WaitTarget::Memory)?;
        if !memory.grow(2 * bytes, now() + deadline.left() / 2).await {
            deadline.ran_out();
            return Err(self.no_memory());
        }
        Ok(())
    }

    /// Waits until the replies that clients have not taken leave room for a further long one.
    pub(super) async fn await_readers(&self, deadline: &StepDeadline) -> Result<(), Reply> {
        while self.account().has_many_replies() {
            if deadline.left() <= POLL_INTERVAL {
                deadline.ran_out();
                return Err(self.no_memory());
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// The budget for a reply that may have `free_bytes` without a charge, and more while the
    /// account has room.
    pub(super) fn reply_budget(&self, free_bytes: usize) -> Arc<ReplyBudget> {
        ReplyBudget::new(free_bytes, Some(self.account()))
    }
}

/// Whether an operation is a `PUBLISH`, which clients of a cluster send to any server.
pub(super) fn is_slotless(op: &Op) -> bool {
    matches!(op, Op::Redis(op) if op.message().is_some_and(|message| !message.sharded))
}
