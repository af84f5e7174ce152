//! A controller server: bootstraps the cluster, and answers requests from its replica.

mod bootstrap;
mod forgetting;
mod guarded;
pub(crate) mod leading;
mod level;
mod measuring;
mod secret;
mod users;
mod watched;

pub use watched::{Watch, Watched};

use crate::access::Guard;
use crate::autopilot::{Desk, spare::Spare};
use crate::finding;
use crate::machine::{Command, CommandV1, Controller, LEVEL};
use crate::report::{self, Reporter};
use bytes::Bytes;
use ctrler_client::Client;
use ctrler_client::api::{CHANNEL, Request, Response};
use ctrler_client::finder::Finder;
use ctrler_client::level::LOWEST_SERVED;
use guarded::Guarded;
use raft::measure::Stopwatch;
use raft::replica::{
    ChangeError, Class, Fatal, FullDisk, Options, ProposeError, ReadError, Replica, TransferError,
};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tracing::info;
use world::Boxed;
use world::codec::{decode, encode};
use world::disk::Disk;
use world::net::{BoxFuture, Hello, Server, Service};

/// Longest deadline of a request. A later one is cut to this.
const MAX_DEADLINE: Duration = Duration::from_secs(60);

/// Options of a controller.
#[derive(Clone)]
pub struct ServerOptions {
    /// Options of its replica. The group must be 0. With the level of an older build, the
    /// controller tells the others that it knows no higher one.
    pub replica: Options,
    /// The address to listen on.
    pub listen: String,
    /// The number of shards, if this start bootstraps the cluster. Ignored otherwise.
    pub shards: u32,
    /// For a [spare](crate::autopilot::spare): the addresses of the controllers.
    pub ctrlers: Vec<String>,
}

/// Runs a controller until `shutdown` resolves, or until it fails. The simulation runs this
/// function too.
pub fn run(
    options: ServerOptions,
    disk: Disk,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Boxed<'static, Result<(), Fatal>> {
    run_watched(options, disk, shutdown, Watch::default())
}

/// Like [`run`], and shows the controller in `watch` while its replica runs.
pub fn run_watched(
    options: ServerOptions,
    disk: Disk,
    shutdown: impl Future<Output = ()> + Send + 'static,
    watch: Watch<Controller>,
) -> Boxed<'static, Result<(), Fatal>> {
    run_with_restarts(options, disk, Box::pin(shutdown), watch)
}

/// Not generic and boxed, so the controller is compiled here and not again by each caller.
fn run_with_restarts(
    mut options: ServerOptions,
    disk: Disk,
    mut shutdown: Boxed<'static, ()>,
    watch: Watch<Controller>,
) -> Boxed<'static, Result<(), Fatal>> {
    Box::pin(async move {
        let spare = Spare {
            listen: &options.listen,
            ctrlers: &options.ctrlers,
            is_controller: true,
            disk: &disk,
        };
        tokio::select! {
            biased;
            assigned = spare.wait(&mut options.replica) => assigned?,
            () = &mut shutdown => return Ok(()),
        }
        loop {
            match start(options.clone(), disk.clone(), &mut shutdown, &watch).await {
                Err(end @ Fatal::Emptied) => {
                    tracing::warn!("{end}");
                    crate::access::secret::forget(&disk).await;
                }
                Err(end) if end.is_restart() => info!("{end}"),
                ended => return ended,
            }
        }
    })
}

async fn start(
    options: ServerOptions,
    disk: Disk,
    mut shutdown: impl Future<Output = ()> + Send + Unpin,
    watch: &Watch<Controller>,
) -> Result<(), Fatal> {
    let node = options.replica.node;
    if options.replica.group != 0 || !options.replica.peers.contains_key(&node) {
        return Err(Fatal::Other(format!(
            "a controller is a member of group 0 and one of its own peers; given: node {node} of group {}",
            options.replica.group
        )));
    }
    // Binds the port before it opens the disk, so that a second start with the same flags fails
    // without touching the data.
    let server = Server::bind(&options.listen, options.replica.limits.clone())
        .await
        .map_err(|error| Fatal::Other(error.to_string()))?;
    let reads = match options.replica.level {
        older @ LOWEST_SERVED..LEVEL => older,
        _ => LEVEL,
    };
    let own = Options {
        level: reads,
        ..options.replica
    };
    let (replica, mut running) = Replica::start(own, disk.clone(), Controller::default()).await?;
    let guard = Guard::open(disk.clone(), replica.identity().cluster.is_some());
    let guard = guard.await.map_err(Fatal::Other)?;
    let node = replica.identity().node;
    info!(node, listen = %server.local_addr(), "controller started");
    if replica.is_catching_up() {
        // Controllers settle nothing with others: the groups follow them.
        replica.caught_up().await;
    }

    let desk = Arc::new(Desk::new(replica.clone()));
    let _shown = watch.show_with(
        replica.clone(),
        server.usage(),
        guard.clone(),
        Some(desk.clone()),
    );
    let mut piloting = desk.run();
    let mut forgetting = forgetting::run(replica.clone());
    let mut sharing = secret::run(replica.clone(), disk);
    let finder = Finder::of_server(Vec::new(), 0);
    let others = Client::with_finder(&finder, Arc::new(Hello::server));
    let mut following = Box::pin(users::follow(guard.clone(), replica.clone(), others));
    let listening = watch
        .port()
        .get()
        .copied()
        .into_iter()
        .chain([server.local_addr()]);
    let reporter = Arc::new(Reporter::new(replica.clone(), &server.usage(), listening));
    let mut sampling = Box::pin(reporter.sample());
    let inner = CtrlerService {
        reporter: reporter.clone(),
        replica: replica.clone(),
        reads,
        watch: Stopwatch::default(),
    };
    let mut finding = Box::pin(finding::as_controller(finder.clone(), replica.clone()));
    let mut serving = server.serve(Arc::new(Guarded {
        finder,
        guard,
        inner,
        desk: desk.clone(),
    }));
    let mut bootstrap = Box::pin(bootstrap::run(replica.clone(), options.shards));
    let mut bootstrapped = false;
    let ended = loop {
        tokio::select! {
            biased;
            end = &mut running => return end,
            () = &mut shutdown => {
                info!(node, "stopping");
                // The port stays open until another member leads.
                tokio::select! {
                    biased;
                    end = &mut running => return stopped(end),
                    () = replica.step_aside() => break Ok(()),
                    () = &mut serving => break Err(Fatal::Other("the port was closed".into())),
                }
            }
            done = &mut bootstrap, if !bootstrapped => match done {
                Ok(()) => bootstrapped = true,
                Err(error) => break Err(error),
            },
            reason = &mut following => break Err(Fatal::Other(reason)),
            () = &mut serving => break Err(Fatal::Other("the port was closed".into())),
            never = &mut sampling => match never {},
            never = &mut finding => match never {},
            never = &mut piloting => match never {},
            never = &mut forgetting => match never {},
            never = &mut sharing => match never {},
        }
    };
    // It may be changing the identity, and the replica waits for that.
    drop(bootstrap);
    drop(following);
    drop(piloting);
    drop(forgetting);
    drop(sharing);
    // Closes all connections. Callers with a request in progress do not know its outcome, and
    // retry.
    drop(serving);
    replica.stop();
    let end = running.await;
    ended.and(stopped(end))
}

/// How a server ends that was asked to stop: it does not start again.
fn stopped(end: Result<(), Fatal>) -> Result<(), Fatal> {
    match end {
        Err(end) if end.is_restart() => Ok(()),
        end => end,
    }
}

#[derive(Clone)]
struct CtrlerService {
    replica: Replica<Controller>,
    reporter: Arc<Reporter<Controller>>,
    /// The highest level that this controller reads.
    reads: u32,
    /// Of the request for which the service was cloned.
    watch: Stopwatch,
}

impl Service for CtrlerService {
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
        let service = self.clone();
        Box::pin(async move {
            if channel == ctrler_client::level::CHANNEL {
                let deadline = deadline.min(MAX_DEADLINE);
                let answer = level::answer(&service.replica, service.reads, &body, deadline);
                return answer.await.to_bytes();
            }
            if channel == report::CHANNEL {
                let no_shards = async { (None, Vec::new(), None) };
                return service.reporter.answer(&body, no_shards).await;
            }
            if channel != CHANNEL {
                return response(&Response::Malformed(format!(
                    "channel {channel}: a controller serves {CHANNEL}"
                )));
            }
            match decode::<Request>(&body) {
                Some(request) => {
                    let deadline = deadline.min(MAX_DEADLINE);
                    service.measured(request, body, deadline).await
                }
                None => response(&Response::Malformed(
                    "a request that this version does not know".into(),
                )),
            }
        })
    }
}

impl CtrlerService {
    async fn serve(&self, request: Request, body: Bytes, deadline: Duration) -> Bytes {
        match request {
            Request::Status => response(&Response::Status(self.replica.status())),
            Request::Query(Some(_)) | Request::Next { .. } => {
                // A configuration never changes, so any controller that has it may answer.
                match self.replica.inspect(body.clone()).await {
                    Ok(reply) if is_config(&reply) => reply,
                    _ => {
                        world::mark!(
                            "ctrler: a configuration not known here is asked of the leader"
                        );
                        self.read(body, deadline).await
                    }
                }
            }
            Request::Query(None)
            | Request::Record(_)
            | Request::Records
            | Request::Membership(_)
            | Request::Cluster => self.read(body, deadline).await,
            Request::Transfer(to) => response(&match self.replica.transfer(to).await {
                Ok(leader) => Response::Leader(leader),
                Err(TransferError::NotLeader { leader }) => {
                    Response::NotLeader(self.address(leader))
                }
                Err(error @ TransferError::Nobody { .. }) => Response::Invalid(error.to_string()),
                Err(TransferError::Stopped) => Response::Busy,
            }),
            Request::Members => response(&Response::Members(self.replica.members())),
            Request::ChangeMembers(change) => {
                response(&match self.replica.change_members(change).await {
                    Ok(node) => Response::Member(node),
                    Err(ChangeError::NotLeader { leader }) => {
                        Response::NotLeader(self.address(leader))
                    }
                    Err(ChangeError::Refused(reason)) => Response::Invalid(reason),
                    Err(ChangeError::Unknown | ChangeError::Busy | ChangeError::Stopped) => {
                        Response::Busy
                    }
                })
            }
            Request::Open => self.write(CommandV1::Open, deadline).await,
            Request::Close(session) => self.write(CommandV1::Close(session), deadline).await,
            Request::Write(seq, change) => {
                self.write(CommandV1::Write(seq, change), deadline).await
            }
        }
    }

    /// A linearizable read. A deposed leader cannot answer it, because no quorum confirms it.
    async fn read(&self, query: Bytes, deadline: Duration) -> Bytes {
        match self.replica.read_timed(query, deadline, &self.watch).await {
            Ok(reply) => reply,
            Err(ReadError::NoLeader) => response(&Response::NotLeader(self.leader())),
            Err(ReadError::Busy | ReadError::Deadline | ReadError::Stopped) => {
                response(&Response::Busy)
            }
        }
    }

    async fn write(&self, command: CommandV1, deadline: Duration) -> Bytes {
        let grows = matches!(&command, CommandV1::Write(_, change) if change.configures());
        let command = Command::encode(command);
        let class = if grows { Class::Growing } else { Class::Plain };
        let proposed = self
            .replica
            .propose_timed(command, class, deadline, &self.watch)
            .await;
        response(&match proposed {
            Ok(reply) => return reply,
            Err(ProposeError::Full(disk)) => self.full(disk),
            Err(ProposeError::NotLeader { leader }) => Response::NotLeader(self.address(leader)),
            Err(ProposeError::Busy) => Response::Busy,
            Err(error @ ProposeError::TooLarge { .. }) => Response::Invalid(error.to_string()),
            Err(ProposeError::Unknown(_) | ProposeError::Stopped) => Response::Unknown,
        })
    }

    /// The refusal of a change because a disk is nearly full. Only the leader knows the disks of
    /// all controllers, so the others refer to it.
    fn full(&self, disk: FullDisk) -> Response {
        if !self.replica.is_leader() {
            return Response::NotLeader(self.leader());
        }
        world::mark!("ctrler: a change is refused, a disk is nearly full");
        Response::Full(format!(
            "the disk of controller {} is nearly full: {} bytes are free, and the last are kept for \
             reports of the groups; add disk space",
            disk.node, disk.free
        ))
    }

    /// The leader's node id and address, unless this node is the leader.
    fn leader(&self) -> Option<(u64, String)> {
        let (leader, _) = self.replica.leader();
        self.address(leader.filter(|leader| *leader != self.replica.identity().node))
    }

    fn address(&self, leader: Option<u64>) -> Option<(u64, String)> {
        self.replica.referral(leader)
    }
}

/// True for an encoded [`Response::Config`]. Reads only the first byte, which is the variant,
/// because decoding a large configuration is expensive.
fn is_config(reply: &[u8]) -> bool {
    reply.first() == Some(&CONFIG_VARIANT)
}

/// The index of `Config` among the variants of [`Response`]. A golden test fixes it.
const CONFIG_VARIANT: u8 = 0;

fn response(response: &Response) -> Bytes {
    encode(response)
}
