//! Serves the port of a kv server: requests of clients and other groups, and Raft messages.
//! This file decodes and dispatches them; its modules do the work.
//!
//! The checks here only reject bad requests early. The state machine repeats those that matter when
//! it applies the command.

mod feeds;
mod jobs;
mod keys;
mod locks;
mod near;
mod peers;
mod places;
mod questions;
pub(crate) mod search;
mod status;
mod waits;

pub(crate) use questions::Runner;

use super::arrivals::Arrivals;
use super::backup::BackupService;
use super::forwarder::Forwarder;
use super::measuring;
use super::proposer::Proposer;
use super::served::Served;
use crate::mover::handler::MoveHandler;
use bytes::Bytes;
use ctrler::access::Guard;
use ctrler::report::{self, Reporter};
use ctrler::{autopilot, finding};
use ctrler_client::config::GroupId;
use ctrler_client::finder::Finder;
use ctrler_client::{directory, level};
use kv_machine::KvMachine;
use kv_machine::command::Command;
use kv_machine::inspect::inspect;
use kv_machine::member_shared::MemberShared;
use kv_machine::query::{Page, Query};
use kv_wire::api::{
    CHANNEL, FORWARD_CHANNEL, GROUP_CHANNEL, Op, Request, Response, check_key, check_read,
    check_write,
};
use raft::Replica;
use raft::measure::{Port, Stopwatch};
use raft::protocol::NodeId;
use raft::replica::{ChangeError, TransferError};
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;
use world::codec::{decode, encode};
use world::net::{BoxFuture, Hello, Service};

/// Longest deadline of a request. A later one is cut to this.
const MAX_DEADLINE: Duration = Duration::from_secs(60);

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
    pub(super) headroom: Arc<super::headroom::Headroom>,
    /// Without the members that it hears.
    pub(crate) sentinel_state: Arc<std::sync::Mutex<super::peers::SentinelState>>,
    pub(crate) finder: Finder,
    pub(crate) shared: Arc<MemberShared>,
    pub(super) proposer: Arc<Proposer>,
    pub(crate) searcher: Arc<search::Searcher>,
    pub(super) arrivals: Arc<Arrivals>,
    pub(super) families: Arc<super::families::Families>,
    pub(super) forwarder: Arc<Forwarder>,
    pub(super) backups: Arc<BackupService>,
    pub(super) reporter: Arc<Reporter<KvMachine>>,
    pub(super) ports: Arc<PortAddresses>,
    pub(super) runner: Arc<dyn Runner>,
    /// It calls this service, so it is made after it.
    pub(super) batch_leader: Arc<std::sync::OnceLock<kv_engine::BatchLeaderQueue>>,
    pub(crate) level: Arc<kv_engine::ClusterLevel>,
    /// The highest level that this member reads.
    pub(super) reads: u32,
    /// The limits of a transaction, by this server's memory.
    pub(crate) capacity: kv_wire::capacity::Capacity,
    /// The account of its memory, and its admission control.
    pub(crate) usage: world::net::Usage,
}

impl Service for KvService {
    fn welcome(&self, peer: &Hello) -> Result<Hello, String> {
        self.replica.welcome(peer)
    }

    fn closed(&self, peer: &Hello) {
        self.replica.closed(peer);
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
        if channel == directory::CHANNEL {
            return finding::answer(&self.finder, &self.replica, &self.guard, peer, &body);
        }
        let service = self.clone();
        let deadline = deadline.min(MAX_DEADLINE);
        match channel {
            CHANNEL => Box::pin(async move { service.client(body, deadline).await }),
            FORWARD_CHANNEL => Box::pin(async move { service.forwarded(body, deadline).await }),
            GROUP_CHANNEL => Box::pin(async move {
                let asked = MoveHandler {
                    group: service.group,
                    replica: &service.replica,
                    shared: &service.shared,
                };
                asked.answer(&body).await.to_bytes()
            }),
            kv_wire::near::CHANNEL => {
                Box::pin(async move { service.answer_near(body, deadline).await })
            }
            super::peers::CHANNEL => Box::pin(async move { service.answer_peer(&body) }),
            level::CHANNEL => Box::pin(async move { service.build(&body).to_bytes() }),
            kv_machine::wire::backups::CHANNEL => {
                Box::pin(async move { service.backups.respond(body, deadline).await })
            }
            autopilot::CHANNEL => autopilot::answer_as_member(service.replica, body),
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
    async fn forwarded(&self, body: Bytes, deadline: Duration) -> Bytes {
        let is_write = matches!(
            decode(&body),
            Some(
                Request::Write { .. }
                    | Request::Step { .. }
                    | Request::Txn { .. }
                    | Request::Feed(_)
                    | Request::Open { .. }
                    | Request::Close { .. }
            )
        );
        let own_node = self.replica.identity().node;
        match self.replica.leader() {
            (Some(leader), _) if is_write && leader != own_node => {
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
                match self
                    .forwarder
                    .forward(leader, address, body, deadline, deposed)
                    .await
                {
                    Ok(answer) => answer,
                    Err(response) => encode(&response),
                }
            }
            _ => self.client(body, deadline).await,
        }
    }

    /// Answers a client.
    async fn client(&self, body: Bytes, deadline: Duration) -> Bytes {
        let Some(request) = decode(&body) else {
            return encode(&Response::Malformed(
                "a request that this version does not know".to_owned(),
            ));
        };
        // The body may be long. While the request waits, only the decoded copy is needed.
        drop(body);
        if Request::hold(&request).is_some() {
            return Box::pin(self.serve_unmeasured(request, deadline))
                .await
                .into_bytes();
        }
        let operation = measuring::begin(self.replica.measures(), Some(Port::Native), &request);
        let served = self.serve(request, deadline, operation.watch()).await;
        operation.end(served.outcome());
        served.into_bytes()
    }

    /// For a request that is meant to wait: it would count as slow.
    async fn serve_unmeasured(&self, request: Request, deadline: Duration) -> Served {
        self.serve(request, deadline, &self.replica.measures().stopwatch())
            .await
    }

    async fn serve(&self, request: Request, deadline: Duration, watch: &Stopwatch) -> Served {
        if let Request::Write { shard, seq, .. } | Request::Step { shard, seq, .. } = request {
            self.arrivals.in_order(shard, seq).await;
        }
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
                Box::pin(self.read_all(query, deadline, watch)).await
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
                Box::pin(self.read_all(query, deadline, watch)).await
            }
            Request::ScanFiltered {
                shard,
                from,
                count,
                filter,
            } => {
                Box::pin(self.read_all(
                    Query::ScanFiltered(shard, from, count, filter),
                    deadline,
                    watch,
                ))
                .await
            }
            Request::Write { shard, seq, ops } => match check_write(&ops) {
                Ok(()) => {
                    let grows = ops.iter().any(Op::stores);
                    let command = Command::Write { shard, seq, ops };
                    self.write_in_turn(Cow::Owned(command), grows, deadline, deadline / 2, watch)
                        .await
                }
                Err(reason) => self.too_large(reason),
            },
            Request::Step { shard, seq, step } => match step.check() {
                Ok(()) => Box::pin(self.take_step(shard, seq, step, deadline, watch)).await,
                Err(reason) => self.too_large(reason),
            },
            Request::Txn { shard, call } => {
                Box::pin(self.take_call(shard, *call, deadline, watch)).await
            }
            Request::Feed(request) => {
                Box::pin(self.take_feed_request(request, deadline, watch)).await
            }
            // A session takes little space, and clients need one to delete keys on a full disk.
            Request::Open { shard } => {
                self.write(Cow::Owned(Command::Open { shard }), false, deadline, watch)
                    .await
            }
            Request::Close { shard, session } => {
                let command = Command::Close { shard, session };
                self.write(Cow::Owned(command), false, deadline, watch)
                    .await
            }
            // Boxed, or the future of every request would be as large as these.
            Request::RedisPorts => Box::pin(self.ports()).await.into(),
            Request::Identify => Box::pin(self.identify()).await.into(),
            Request::Status => Box::pin(self.status()).await.into(),
            Request::Transfer { to } => {
                Served::from(match Box::pin(self.replica.transfer(to)).await {
                    Ok(leader) => Response::Leader(leader),
                    Err(TransferError::NotLeader { leader }) => self.not_leader(leader),
                    Err(error @ TransferError::Nobody { .. }) => {
                        Response::Invalid(error.to_string())
                    }
                    Err(TransferError::Stopped) => Response::Busy,
                })
            }
            Request::Members => Response::Members(self.replica.members()).into(),
            Request::ChangeMembers(change) => {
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

    fn not_leader(&self, leader: Option<NodeId>) -> Response {
        Response::NotLeader(self.replica.referral(leader))
    }

    async fn page(&self) -> Option<Page> {
        inspect(&self.replica, Query::Page).await
    }

    /// Answers a client's request.
    pub(crate) async fn answer(&self, request: Request, deadline: Duration) -> Response {
        if request.hold().is_some() {
            return Box::pin(self.serve_unmeasured(request, deadline))
                .await
                .into_response();
        }
        let operation = measuring::begin(self.replica.measures(), None, &request);
        let served = self.serve(request, deadline, operation.watch()).await;
        operation.end(served.outcome());
        served.into_response()
    }

    /// The refusal of a server that does not lead.
    pub(crate) fn not_the_leader(&self) -> Response {
        self.not_leader(self.replica.leader().0)
    }
}
