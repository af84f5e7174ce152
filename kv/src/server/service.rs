//! Serves the port of a kv server: requests of clients and other groups, and Raft messages.
//!
//! The checks here only reject bad requests early. The state machine repeats those that matter when
//! it applies the command.

use super::backup::BackupService;
use super::forwarder::Forwarder;
use super::measuring;
use super::proposer::{Proposer, Unfit};
use super::served::Served;
use crate::machine::KvMachine;
use crate::machine::command::Command;
use crate::machine::inspect::inspect;
use crate::machine::query::{Answer, Page, Query};
use crate::machine::wakeup::Wakeup;
use crate::mover::handler::MoveHandler;
use bytes::Bytes;
use ctrler::access::Guard;
use ctrler::report::{self, Reporter};
use ctrler_client::config::{GroupId, ShardId};
use ctrler_client::level::{self, Build};
use kv_client::ShardSize;
use kv_client::api::{
    CHANNEL, FORWARD_CHANNEL, GROUP_CHANNEL, KvStatus, Op, Request, Response, ShardState,
    ShardStatus, check_key, check_read, check_write,
};
use raft::Replica;
use raft::measure::{Kind, Limit, Operation, Port, Stopwatch};
use raft::protocol::NodeId;
use raft::replica::{ChangeError, Charge, Class, FullDisk, ProposeError, ReadError, TransferError};
use std::sync::Arc;
use std::time::Duration;
use world::clock::{now, sleep, unix_ms};
use world::codec::{decode, encode};
use world::net::{BoxFuture, Hello, Service};

/// Longest deadline of a request. A later one is cut to this.
const MAX_DEADLINE: Duration = Duration::from_secs(60);
/// How long a follower waits for its leader to expire a key whose time of day has come by its own
/// clock, and how often it looks. Then it answers: its clock may be ahead.
const EXPIRY_WAIT: (Duration, Duration) = (Duration::from_millis(200), Duration::from_millis(20));

/// Where a server's Redis ports are, as its clients reach them: "host:port".
#[derive(Clone, Debug, Default)]
pub(crate) struct PortAddresses {
    /// The port for clients that know where keys are.
    pub(crate) redis: Option<String>,
    /// The port for any client.
    pub(crate) proxy: Option<String>,
}

/// Answers the requests that arrive on the port. Cheap to clone.
#[derive(Clone)]
pub(crate) struct KvService {
    pub(crate) group: GroupId,
    pub(crate) replica: Replica<KvMachine>,
    pub(crate) guard: Guard,
    pub(crate) wakeup: Arc<Wakeup>,
    pub(super) proposer: Arc<Proposer>,
    pub(super) forwarder: Arc<Forwarder>,
    pub(super) backups: Arc<BackupService>,
    pub(super) reporter: Arc<Reporter<KvMachine>>,
    pub(super) ports: Arc<PortAddresses>,
    /// The highest level that this member reads.
    pub(super) reads: u32,
}

impl Service for KvService {
    fn welcome(&self, peer: &Hello) -> Result<Hello, String> {
        self.replica.welcome(peer)
    }

    fn mail(&self, peer: &Hello, channel: u8, body: Bytes) {
        if channel == raft::replica::CHANNEL {
            self.replica.mail(peer, body);
        }
    }

    fn call(&self, peer: &Hello, channel: u8, deadline: Duration, body: Bytes) -> BoxFuture<Bytes> {
        if channel == raft::replica::CHANNEL {
            return self.replica.call(peer, deadline, body);
        }
        let (service, protocol) = (self.clone(), peer.protocol);
        let deadline = deadline.min(MAX_DEADLINE);
        match channel {
            CHANNEL => Box::pin(async move { service.client(body, protocol, deadline).await }),
            FORWARD_CHANNEL => {
                Box::pin(async move { service.forwarded(body, protocol, deadline).await })
            }
            GROUP_CHANNEL => Box::pin(async move {
                let asked = MoveHandler {
                    group: service.group,
                    replica: &service.replica,
                    wakeup: &service.wakeup,
                };
                asked.answer(&body).await.to_bytes()
            }),
            level::CHANNEL => Box::pin(async move { service.build(&body).to_bytes() }),
            crate::backup::wire::CHANNEL => {
                Box::pin(async move { service.backups.respond(body, deadline).await })
            }
            report::CHANNEL => Box::pin(async move { service.report(&body).await }),
            other => Box::pin(async move {
                encode(&Response::Malformed(format!(
                    "channel {other}: a kv server serves {CHANNEL} and {FORWARD_CHANNEL} to clients"
                )))
            }),
        }
    }
}

impl KvService {
    /// Answers a client that cannot reach the leader: a write goes there, and anything else is
    /// answered here.
    async fn forwarded(&self, body: Bytes, protocol: (u16, u16), deadline: Duration) -> Bytes {
        let is_write = matches!(
            decode(&body),
            Some(Request::Write { .. } | Request::Open { .. } | Request::Close { .. })
        );
        let own = self.replica.identity().node;
        match self.replica.leader() {
            (Some(leader), _) if is_write && leader != own => {
                // A clone, because each handle remembers the last change that it has seen.
                let replica = self.replica.clone();
                let deposed = async move {
                    while replica.leader().0 == Some(leader) {
                        replica.changed().await;
                    }
                };
                let Some(address) = self.replica.address(leader) else {
                    return encode(&Response::NotLeader(None));
                };
                let to = (leader, address);
                match self.forwarder.forward(to, body, deadline, deposed).await {
                    Ok(answer) => answer,
                    Err(response) => encode(&response),
                }
            }
            _ => self.client(body, protocol, deadline).await,
        }
    }

    /// Answers a client that speaks these versions of the protocol.
    async fn client(&self, body: Bytes, protocol: (u16, u16), deadline: Duration) -> Bytes {
        let Some(request) = decode(&body) else {
            return encode(&Response::Malformed(
                "a request that this version does not know".to_owned(),
            ));
        };
        // The body may be long. While the request waits, only the decoded copy is needed.
        drop(body);
        let operation = measuring::begin(self.replica.measures(), Some(Port::Native), &request);
        if matches!(request, Request::Status) {
            let status = self.status().await;
            operation.end(measuring::outcome(&status));
            return match status {
                Response::Status(page) => kv_client::status_wire::to_bytes(page, protocol),
                other => encode(&other),
            };
        }
        let served = self.serve(request, deadline, operation.watch()).await;
        operation.end(served.outcome());
        served.into_bytes()
    }

    async fn serve(&self, request: Request, deadline: Duration, watch: &Stopwatch) -> Served {
        match request {
            Request::Get { shard, key } => match check_key(&key) {
                Ok(()) => {
                    let query = Query::Get { shard, key };
                    self.read_keys(shard, query, deadline, watch).await
                }
                Err(reason) => self.too_large(reason),
            },
            Request::Read { shard, reads, .. } if reads == [kv_redis::Read::Sizes] => {
                let query = Query::Sizes { shard: Some(shard) };
                Served::of_read(self.read(query, deadline, watch).await)
            }
            Request::Read {
                shard,
                reads,
                limit,
            } => match check_read(&reads) {
                Ok(()) => {
                    let query = Query::Read {
                        shard,
                        reads,
                        limit,
                    };
                    self.read_keys(shard, query, deadline, watch).await
                }
                Err(reason) => self.too_large(reason),
            },
            Request::Scan { shard, from, count } => {
                let query = Query::Scan { shard, from, count };
                Served::of_read(self.read(query, deadline, watch).await)
            }
            Request::Write { shard, seq, ops } => match check_write(&ops) {
                Ok(()) => {
                    let grows = ops.iter().any(Op::stores);
                    let command = Command::Write { shard, seq, ops };
                    self.write(command, grows, deadline, watch).await
                }
                Err(reason) => self.too_large(reason),
            },
            // A session takes little space, and clients need one to delete keys on a full disk.
            Request::Open { shard } => {
                self.write(Command::Open { shard }, false, deadline, watch)
                    .await
            }
            Request::Close { shard, session } => {
                let command = Command::Close { shard, session };
                self.write(command, false, deadline, watch).await
            }
            Request::Doors => self.ports().await.into(),
            Request::Identify => self.identify().await.into(),
            Request::Status => self.status().await.into(),
            Request::Transfer { to } => Served::from(match self.replica.transfer(to).await {
                Ok(leader) => Response::Leader(leader),
                Err(TransferError::NotLeader { leader }) => self.not_leader(leader),
                Err(error @ TransferError::Nobody { .. }) => Response::Invalid(error.to_string()),
                Err(TransferError::Stopped) => Response::Busy,
            }),
            Request::Members => Response::Members(self.replica.members()).into(),
            Request::ChangeMembers(change) => {
                // Boxed, or the future of every request would be as large as this one.
                Served::from(match Box::pin(self.replica.change_members(change)).await {
                    Ok(node) => Response::Member(node),
                    Err(ChangeError::NotLeader { leader }) => self.not_leader(leader),
                    Err(ChangeError::Refused(reason)) => Response::Invalid(reason),
                    Err(ChangeError::Unknown) => Response::Unknown,
                    Err(ChangeError::Busy | ChangeError::Stopped) => Response::Busy,
                })
            }
        }
    }

    /// Reads keys. If one of them has expired by the leader's clocks, but not yet by those of the
    /// state, this first advances them with a command and reads again. Otherwise the key could be
    /// absent here and come back under the next leader.
    async fn read_keys(
        &self,
        shard: ShardId,
        query: Query,
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Served {
        let start = now();
        loop {
            let left = (start + deadline).saturating_duration_since(now());
            let (expires, served) = match self.read(query.clone(), left, watch).await {
                Ok((Answer::Timed(Some(expires), response), charge)) => {
                    (expires, Served::Read(response, charge))
                }
                other => return Served::of_read(other),
            };
            let Some(log_ms) = self.replica.log_time() else {
                let is_due = expires.unix_ms.is_some_and(|date| date as i64 <= unix_ms());
                if !is_due || start.elapsed() >= EXPIRY_WAIT.0.min(deadline / 2) {
                    return served;
                }
                sleep(EXPIRY_WAIT.1).await;
                continue;
            };
            let has_come = |date| self.replica.time_of_day().is_some_and(|now| date <= now);
            if expires.log_ms > log_ms && !expires.unix_ms.is_some_and(has_come) {
                return served;
            }
            world::mark!("read: a key has expired since the last command");
            self.proposer.expire(shard, left).await;
        }
    }

    async fn read(
        &self,
        query: Query,
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Result<(Answer, Charge), Response> {
        if self.replica.is_catching_up() {
            return Err(Response::Busy);
        }
        let error = match self.replica.read_typed_timed(query, deadline, watch).await {
            Ok(reply) => return Ok(reply),
            Err(error) => error,
        };
        Err(match error {
            ReadError::NoLeader => {
                let (leader, _) = self.replica.leader();
                let own = self.replica.identity().node;
                self.not_leader(leader.filter(|leader| *leader != own))
            }
            // A read has no effect, so the client may repeat it in any case.
            ReadError::Busy | ReadError::Deadline | ReadError::Stopped => Response::Busy,
        })
    }

    /// Proposes a client's command. `grows`: it may make the state grow, so a full disk refuses it.
    async fn write(
        &self,
        command: Command,
        grows: bool,
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Served {
        let Some((_inside, deadline)) = self.wakeup.door().enter(deadline).await else {
            return Response::Busy.into();
        };
        let bytes = match self.proposer.encode(command, deadline).await {
            Ok(bytes) => bytes,
            Err(Unfit::NotLeader) if self.replica.is_elected() => return Response::Busy.into(),
            Err(Unfit::NotLeader) => return self.not_the_leader().into(),
            // The answer of an older build. The caller sends the older form, if there is one.
            Err(Unfit::TooNew { needs, level }) => {
                let group = self.group;
                let reason =
                    format!("it needs feature level {needs}, and group {group} has {level}");
                return Response::Malformed(reason).into();
            }
        };
        if self.replica.is_catching_up() {
            return Response::Busy.into();
        }
        let class = if grows { Class::Growing } else { Class::Plain };
        let proposed = self
            .replica
            .propose_typed_timed(bytes, class, deadline, watch);
        Served::from(match proposed.await {
            Ok(reply) => {
                measuring::count_limits(self.replica.measures(), &reply);
                return Served::Reply(reply);
            }
            Err(ProposeError::NotLeader { leader }) => self.not_leader(leader),
            Err(ProposeError::Busy) => Response::Busy,
            Err(ProposeError::Full(disk)) => self.full(disk),
            Err(error @ ProposeError::TooLarge { .. }) => Response::Invalid(error.to_string()),
            Err(ProposeError::Unknown(_) | ProposeError::Stopped) => Response::Unknown,
        })
    }

    /// The refusal of a request that exceeds a limit.
    fn too_large(&self, reason: String) -> Served {
        self.replica.measures().hit(Limit::RequestSize);
        Response::Invalid(reason).into()
    }

    /// The refusal of a write because a disk is nearly full. Only the leader knows the disks of all
    /// members, so the others refer to it.
    fn full(&self, disk: FullDisk) -> Response {
        let own = self.replica.identity().node;
        let (leader, _) = self.replica.leader();
        if leader != Some(own) {
            return self.not_leader(leader);
        }
        world::mark!("write: refused, a disk is nearly full");
        Response::Full(format!(
            "the disk of node {} of group {} is nearly full: {} bytes are free, and the last are kept \
             for deletions; delete keys or add disk space",
            disk.node, self.group, disk.free
        ))
    }

    fn not_leader(&self, leader: Option<NodeId>) -> Response {
        Response::NotLeader(leader.and_then(|id| Some((id, self.replica.address(id)?))))
    }

    async fn page(&self) -> Option<Page> {
        inspect(&self.replica, Query::Page).await
    }

    /// Executes a command of a client without a session. `grows`: it may make the state grow.
    pub(crate) async fn execute(
        &self,
        command: &Command,
        grows: bool,
        deadline: Duration,
    ) -> Response {
        let mut command = command.clone();
        // Decided before it is proposed, so that the commands of a pipeline keep their order.
        if let Command::Execute { ops, .. } = &mut command
            && let Some(older) = kv_client::older::ops(ops)
            && matches!(self.proposer.level(deadline).await, Ok(..3))
        {
            *ops = older;
        }
        let shard = match &command {
            Command::Execute { shard, .. } => Some(*shard),
            _ => None,
        };
        let operation = Operation::begin(self.replica.measures(), None, Kind::Write, shard);
        let served = self
            .write(command, grows, deadline, operation.watch())
            .await;
        operation.end(served.outcome());
        served.into_response()
    }

    /// Answers a client's request.
    pub(crate) async fn answer(&self, request: Request, deadline: Duration) -> Response {
        let operation = measuring::begin(self.replica.measures(), None, &request);
        let served = self.serve(request, deadline, operation.watch()).await;
        operation.end(served.outcome());
        served.into_response()
    }

    /// The refusal of a server that does not lead.
    pub(crate) fn not_the_leader(&self) -> Response {
        self.not_leader(self.replica.leader().0)
    }

    /// The shards that this group serves, with the number of their keys. A follower may be behind.
    async fn served(&self) -> Vec<(ShardId, u64)> {
        if self.replica.is_catching_up() {
            return Vec::new();
        }
        let page = self.page().await.unwrap_or_default();
        let served = |shard: &&ShardStatus| match shard.state {
            ShardState::Serving => true,
            ShardState::Leaving => !shard.frozen,
            _ => false,
        };
        let shards = page.shards.iter().filter(served);
        shards.map(|shard| (shard.shard, shard.keys)).collect()
    }

    /// The sizes of the shards that this group serves. A follower may be behind. `None`: this
    /// member cannot tell.
    pub(crate) async fn sizes(&self) -> Option<Vec<ShardSize>> {
        match inspect(&self.replica, Query::Sizes { shard: None }).await? {
            Response::Replies(replies) if !self.replica.is_catching_up() => {
                ShardSize::from_reply(replies.first()?)
            }
            _ => None,
        }
    }

    /// The shards that this group serves, receives or hands over. `None`: this member cannot tell.
    pub(crate) async fn present(&self) -> Option<Vec<ShardId>> {
        let shards = self.page().await?.shards.into_iter();
        let present = shards.filter(|shard| shard.state != ShardState::Held);
        Some(present.map(|shard| shard.shard).collect())
    }

    /// Answers a call about this server's health.
    async fn report(&self, body: &[u8]) -> Bytes {
        let backups = async {
            let history: crate::backup::History = inspect(&self.replica, Query::Backups).await?;
            Some(report::Backups {
                last: history.last_backup_ms,
                restoring: history.restoring.is_some(),
            })
        };
        self.reporter.answer(body, backups).await
    }

    /// Answers a call about builds and levels.
    fn build(&self, body: &[u8]) -> level::Response {
        if level::Request::from_bytes(body) != Some(level::Request::Build) {
            return level::Response::Invalid("a kv server answers only for its build".to_owned());
        }
        let level = Some(self.wakeup.level()).filter(|level| *level > 0);
        level::Response::Build(Build::own(self.reads, level))
    }

    async fn ports(&self) -> Response {
        let (leader, term) = self.replica.leader();
        let served = self.served().await;
        Response::Doors {
            node: self.replica.identity().node,
            leader,
            term,
            redis: self.ports.redis.clone(),
            proxy: self.ports.proxy.clone(),
            keys: served.into_iter().map(|(_, keys)| keys).sum(),
        }
    }

    async fn identify(&self) -> Response {
        let Some(page) = self.page().await else {
            return Response::Busy;
        };
        Response::Identity {
            group: self.group,
            uid: page.uid,
            servers: self.replica.addresses().into_values().collect(),
        }
    }

    async fn status(&self) -> Response {
        let Some(page) = self.page().await else {
            return Response::Busy;
        };
        Response::Status(Box::new(KvStatus {
            replica: self.replica.status(),
            config: page.config,
            shards: page.shards,
            sweeping: page.sweeping,
            dead: page.dead,
            redis: self.ports.redis.clone(),
            redis_proxy: self.ports.proxy.clone(),
        }))
    }
}
