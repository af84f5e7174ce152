//! A kv server: starts the replica, its ports and its background tasks, and stops them.

mod arrivals;
mod backup;
pub(crate) mod clocks;
mod eviction;
mod expiry;
mod families;
mod forwarder;
mod guarded;
mod headroom;
mod janitor;
mod lists;
pub(crate) mod local;
mod measuring;
pub(crate) mod peers;
mod proposer;
mod served;
pub(crate) mod service;
mod spare;

use crate::mover::{Mover, Peers};
use crate::redis::{LightRunner, RedisOptions, RedisPorts, Stop};
use backup::BackupService;
use ctrler::access::Guard;
use ctrler::finding;
use ctrler::leases::follow_with_users;
use ctrler::report::Reporter;
use ctrler::server::Watch;
use ctrler_client::Client;
use ctrler_client::config::GroupId;
use ctrler_client::finder::Finder;
use ctrler_client::level::LOWEST_SERVED;
use forwarder::Forwarder;
use futures_util::future::join;
use guarded::Guarded;
use kv_engine::{BatchLeaderQueue, Cluster, ClusterLevel};
use kv_machine::inspect::inspect;
use kv_machine::member_shared::MemberShared;
use kv_machine::query::{Page, Query};
use kv_machine::{KvMachine, rise_to_lowest_served};
use kv_redis::level::NEWEST;
use local::Local;
use proposer::Proposer;
use raft::Replica;
use raft::replica::{Fatal, Options};
use service::KvService;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};
use world::Boxed;
use world::disk::Disk;
use world::net::{BoxFuture, Hello, HelloSource, Limits, Server, Usage};

/// Pause between two attempts to learn the id of the cluster.
const STAMP_PAUSE: Duration = Duration::from_millis(500);
/// Time limit for one request to the controllers.
const STAMP_DEADLINE: Duration = Duration::from_secs(5);

/// Options of a kv server.
#[derive(Clone)]
pub struct ServerOptions {
    /// Options of its replica. The group must be at least 1, or that of a spare. With the
    /// level of an older build, the server tells its group that it knows no higher one.
    pub replica: Options,
    /// The address to listen on.
    pub listen: String,
    /// Addresses of the controllers, "host:port".
    pub ctrlers: Vec<String>,
    /// The ports for clients of Redis.
    pub redis: RedisOptions,
}

/// Runs a kv server until `shutdown` resolves, or until it fails. The simulation runs this function
/// too.
pub fn run(
    options: ServerOptions,
    disk: Disk,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Boxed<'static, Result<(), Fatal>> {
    run_watched(options, disk, shutdown, Watch::default())
}

/// Like [`run`], and shows the server in `watch` while its replica runs.
pub fn run_watched(
    options: ServerOptions,
    disk: Disk,
    shutdown: impl Future<Output = ()> + Send + 'static,
    watch: Watch<KvMachine>,
) -> Boxed<'static, Result<(), Fatal>> {
    run_with_restarts(options, disk, Box::pin(shutdown), watch)
}

/// Not generic and boxed, so the server is compiled here and not again by each caller.
fn run_with_restarts(
    mut options: ServerOptions,
    disk: Disk,
    mut shutdown: Boxed<'static, ()>,
    watch: Watch<KvMachine>,
) -> Boxed<'static, Result<(), Fatal>> {
    Box::pin(async move {
        let waited = spare::wait_for_group(&mut options, &disk, &mut shutdown, &watch);
        if waited.await?.is_break() {
            return Ok(());
        }
        loop {
            match start(options.clone(), disk.clone(), &mut shutdown, &watch).await {
                Err(end @ Fatal::Emptied) => {
                    warn!(group = options.replica.group, "{end}");
                    ctrler::access::secret::forget(&disk).await;
                }
                Err(end) if end.is_restart() => info!(group = options.replica.group, "{end}"),
                ended => return ended,
            }
        }
    })
}

async fn start(
    options: ServerOptions,
    disk: Disk,
    mut shutdown: impl Future<Output = ()> + Send + Unpin,
    watch: &Watch<KvMachine>,
) -> Result<(), Fatal> {
    let (group, node) = (options.replica.group, options.replica.node);
    let limits = limits_of(&options.replica);
    let Some(address) = options.replica.peers.get(&node).filter(|_| group > 0) else {
        return Err(Fatal::Other(format!(
            "a kv server is a member of a group from 1 on and one of its own peers; given: node {node} \
             of group {group}"
        )));
    };
    // Binds the ports before it opens the disk, so that a second start with the same flags fails
    // without touching the data.
    let server = Server::bind(&options.listen, limits.clone())
        .await
        .map_err(|error| Fatal::Other(error.to_string()))?;
    let (stop, ports_run) = Stop::new();
    let redis = RedisPorts::bind(&options.redis, &server, address, ports_run)
        .await
        .map_err(Fatal::Other)?;
    let listening = listening(&server, &redis, watch);
    let (member, mut running) = Member::open(options.replica, disk, &server, listening).await?;
    let replica = member.replica.clone();
    let node = replica.identity().node;
    info!(group, node, listen = %server.local_addr(), "kv server started");
    let _shown = watch.show(replica.clone(), server.usage(), member.guard.clone());

    let mut tasks = Box::pin(member.run_tasks(server, redis, options.ctrlers));
    let ended = tokio::select! {
        biased;
        end = &mut running => {
            // Until its admission it has only forwarded commands, which needs no replica.
            if matches!(end, Err(Fatal::Admitted(_))) {
                tokio::select! {
                    biased;
                    () = stop.drain() => {}
                    _ = &mut tasks => {}
                }
            }
            return end;
        }
        () = &mut shutdown => {
            info!(group, node, "stopping");
            // Everything else keeps working until another member leads, and the clients of Redis
            // have their replies.
            let leaving = join(replica.step_aside(), stop.drain());
            tokio::select! {
                biased;
                end = &mut running => return stopped(end),
                _ = leaving => Ok(()),
                reason = &mut tasks => Err(Fatal::Other(reason)),
            }
        }
        reason = &mut tasks => Err(Fatal::Other(reason)),
    };
    // Closes all connections. Callers with a request in progress do not know its outcome, and
    // retry.
    drop(tasks);
    replica.stop();
    let end = running.await;
    ended.and(stopped(end))
}

/// The limits of a server's connections.
fn limits_of(options: &Options) -> Limits {
    let mut limits = options.limits.clone();
    limits.account = (limits.account).min(kv_thresholds::Threshold::AccountBytes.get());
    limits
}

/// The addresses of all ports of a server.
fn listening(server: &Server, redis: &RedisPorts, watch: &Watch<KvMachine>) -> Vec<SocketAddr> {
    let others = redis.listening().chain(watch.port().get().copied());
    others.chain([server.local_addr()]).collect()
}

/// How a server ends that was asked to stop: it does not start again.
fn stopped(end: Result<(), Fatal>) -> Result<(), Fatal> {
    match end {
        Err(end) if end.is_restart() => Ok(()),
        end => end,
    }
}

/// A started member of a group: what its tasks share.
struct Member {
    group: GroupId,
    replica: Replica<KvMachine>,
    reporter: Arc<Reporter<KvMachine>>,
    shared: Arc<MemberShared>,
    guard: Guard,
    disk: Disk,
    limits: Limits,
    /// The highest level that this member reads.
    reads: u32,
}

impl Member {
    /// Opens a directory, and starts the replica. The future is that of [`Replica::start`].
    async fn open(
        options: Options,
        disk: Disk,
        server: &Server,
        listening: Vec<SocketAddr>,
    ) -> Result<(Member, BoxFuture<Result<(), Fatal>>), Fatal> {
        let (group, limits) = (options.group, limits_of(&options));
        let shared = Arc::new(MemberShared::default());
        let machine =
            KvMachine::new(group, shared.clone()).with_chunk_bytes(options.store.chunk_bytes);
        let reads = match options.level {
            older @ LOWEST_SERVED..NEWEST => older,
            _ => NEWEST,
        };
        let replica_options = Options {
            level: reads,
            ..options
        };
        let (replica, running) = Replica::start(replica_options, disk.clone(), machine).await?;
        let guard = Guard::open(disk.clone(), replica.identity().cluster.is_some());
        let guard = guard.await.map_err(Fatal::Other)?;
        let reporter = Reporter::new(replica.clone(), &server.usage(), listening);
        let member = Member {
            reporter: Arc::new(reporter),
            group,
            replica,
            shared,
            guard,
            disk,
            limits,
            reads,
        };
        Ok((member, running))
    }

    /// Serves the ports, migrates shards and deletes expired keys. Returns only if one of these
    /// ends, with the reason.
    async fn run_tasks(
        self,
        server: Server,
        redis: RedisPorts,
        controllers: Vec<String>,
    ) -> String {
        let flags = controllers;
        let controllers = self.with_known(flags.clone());
        let finder = Finder::of_server(controllers.clone(), self.group);
        let service = self.service(&redis, finder.clone(), server.usage());
        let replica = self.replica.clone();
        let hello: HelloSource = Arc::new(move || replica.hello(None));
        let replica = self.replica.clone();
        // Controllers of another cluster refuse a member's hello. This client can ask them for
        // their cluster. Only the flags count: another cluster may have taken a former address.
        let anonymous = Client::new(flags.clone(), Arc::new(Hello::server));
        let ctrlers = Client::with_finder(&finder, hello.clone());
        let mover = Arc::new(self.mover(ctrlers.clone(), hello));

        let mut identified = false;
        let mut identifying = Box::pin(self.identify_cluster(ctrlers.clone(), anonymous, &finder));
        let mut caught_up = false;
        let mut catching_up = Box::pin(mover.catch_up());
        let mut serves = false;
        let mut beginning = Box::pin(rise_to_lowest_served(
            self.group,
            self.replica.clone(),
            self.shared.clone(),
        ));
        let mut moving = Box::pin(mover.clone().run());
        let mut reporting = Box::pin(mover.report_addresses());
        let mut following = Box::pin(mover.follow_era());
        let mut rising = Box::pin(mover.follow_level());
        let level = service.level.clone();
        let mut learning = Box::pin(level.follow(NEWEST));
        let mut sizing = Box::pin(mover.follow_disks());
        let mut cancelling = Box::pin(mover.follow_cancels());
        let mut counting = Box::pin(count_uses(self.shared.clone()));
        let mut guarding = Box::pin(self.follow_users_and_leases(&ctrlers, &level));
        let mut has_secret = false;
        let mut fetching = Box::pin(ctrler::access::secret::follow(&ctrlers, &self.disk));
        let mut finding = Box::pin(finding::as_member(finder.clone(), replica, flags));
        let mut expiring = Box::pin(expiry::run(
            self.replica.clone(),
            self.shared.clone(),
            service.proposer.clone(),
        ));
        let mut timing = Box::pin(clocks::run(&self.replica, &self.shared));
        let local = Arc::new(Local::new(service.clone()));
        let (cluster, runner) = (
            Cluster::new(local.settings(controllers.clone(), &self.limits)),
            service.runner.clone(),
        );
        (service.batch_leader)
            .get_or_init(|| BatchLeaderQueue::new(&cluster, move |program| runner.job(program)));
        let mut indexing = Box::pin(service::search::indexer::run(
            service.clone(),
            cluster.clone(),
        ));
        let mut tidying = Box::pin(janitor::run(service.clone(), cluster));
        let mut trimming = Box::pin(service.clone().trim_feeds());
        let mut evicting = Box::pin(eviction::run(service.clone(), controllers.clone()));
        let mut listing = Box::pin(lists::run(self.replica.clone()));
        let mut keeping = Box::pin(self.shared.pinned_states().run(self.disk.clone()));
        let mut sampling = Box::pin(self.reporter.sample());
        let mut redis = Box::pin(redis.serve(service.clone(), controllers, self.limits.clone()));
        let mut serving = server.serve(Arc::new(Guarded::new(service)));
        loop {
            tokio::select! {
                biased;
                result = &mut identifying, if !identified => match result {
                    Ok(()) => identified = true,
                    Err(reason) => return reason,
                },
                never = &mut timing => match never {},
                () = &mut catching_up, if !caught_up => caught_up = true,
                () = &mut beginning, if !serves => serves = true,
                () = &mut fetching, if !has_secret => has_secret = true,
                () = &mut moving => return "the mover ended".to_owned(),
                () = &mut reporting => return "the report of addresses ended".to_owned(),
                () = &mut following => return "the look-up of the era ended".to_owned(),
                () = &mut rising => return "the look-up of the level ended".to_owned(),
                () = &mut sizing => return "the setting of the quota ended".to_owned(),
                () = &mut cancelling => return "the cancelling of moves ended".to_owned(),
                () = &mut counting => return "the counting of uses ended".to_owned(),
                () = &mut serving => return "the port was closed".to_owned(),
                () = &mut redis => return "a Redis port was closed".to_owned(),
                reason = &mut guarding => return reason,
                never = &mut learning => match never {},
                never = &mut finding => match never {},
                () = &mut expiring => return "the expiry of keys ended".to_owned(),
                () = &mut tidying => return "the finishing of transactions ended".to_owned(),
                () = &mut trimming => return "the trimming of feeds ended".to_owned(),
                () = &mut listing => return "the listing of databases ended".to_owned(),
                () = &mut evicting => return "the eviction of keys ended".to_owned(),
                () = &mut keeping => return "the keeping of states for backups ended".to_owned(),
                never = &mut indexing => match never {},
                never = &mut sampling => match never {},
            }
        }
    }

    /// Keeps the users and the setting for leases up to date. Returns only if the disk fails, with
    /// the reason.
    async fn follow_users_and_leases(&self, ctrlers: &Client, level: &ClusterLevel) -> String {
        let reporter = &*self.reporter;
        let poll = move |known| follow_with_users(ctrlers, known, reporter, move || level.get());
        self.guard.clone().follow(poll).await
    }

    /// The controllers when they last answered, then those of the flags.
    fn with_known(&self, flags: Vec<String>) -> Vec<String> {
        let mut controllers = self.replica.identity().later.controllers;
        let more = flags.into_iter().filter(|flag| !controllers.contains(flag));
        let more: Vec<String> = more.collect();
        controllers.extend(more);
        controllers
    }

    fn service(&self, redis: &RedisPorts, finder: Finder, usage: Usage) -> KvService {
        // A forwarded request takes the clients' memory on the leader, not the members'.
        let replica = self.replica.clone();
        let as_client: HelloSource = Arc::new(move || Hello {
            cluster: replica.identity().cluster,
            ..Hello::server()
        });
        let forwarder = Forwarder::new(self.group, self.limits.clone(), as_client);
        let (replica, shared) = (self.replica.clone(), self.shared.clone());
        let backups = BackupService::new(replica, shared, self.disk.clone());
        let capacity = kv_wire::capacity::Capacity::of(self.limits.large_memory);
        let account = usage.account().limit();
        let ctrlers = Client::with_finder(&finder, Arc::new(Hello::server));
        let own_group = self.shared.clone();
        KvService {
            group: self.group,
            replica: self.replica.clone(),
            shared: self.shared.clone(),
            proposer: Arc::new(Proposer::new(self.replica.clone(), self.shared.clone())),
            searcher: Arc::new(service::search::Searcher::new(capacity.read, account)),
            arrivals: Arc::default(),
            families: Arc::default(),
            headroom: Arc::default(),
            sentinel_state: Arc::default(),
            forwarder: Arc::new(forwarder),
            guard: self.guard.clone(),
            finder,
            backups: Arc::new(backups),
            reporter: self.reporter.clone(),
            ports: Arc::new(redis.addresses()),
            runner: Arc::new(LightRunner::default()),
            batch_leader: Arc::default(),
            reads: self.reads,
            level: Arc::new(ClusterLevel::new(ctrlers, move || own_group.level())),
            capacity,
            usage,
        }
    }

    fn mover(&self, ctrlers: Client, hello: HelloSource) -> Mover {
        Mover {
            group: self.group,
            replica: self.replica.clone(),
            shared: self.shared.clone(),
            ctrlers: ctrlers.clone(),
            peers: Peers::new(ctrlers, self.limits.clone(), hello),
            recorded: Default::default(),
        }
    }

    /// Learns the id of the cluster, or checks the known one. Fails if the controllers belong to
    /// another cluster.
    async fn identify_cluster(
        &self,
        ctrlers: Client,
        anonymous: Client,
        finder: &Finder,
    ) -> Result<(), String> {
        match self.replica.identity().cluster {
            None => stamp(self.replica.clone(), ctrlers, self.group).await,
            Some(cluster) => same_cluster(cluster, anonymous, finder).await,
        }
    }
}

/// Stores the id of the cluster on this server's disk, after its controllers have recorded this
/// group with its bootstrap id.
async fn stamp(replica: Replica<KvMachine>, ctrlers: Client, group: GroupId) -> Result<(), String> {
    let mut warned = false;
    while replica.identity().cluster.is_none() {
        let page: Option<Page> = inspect(&replica, Query::Page).await;
        if let Some(uid) = page.and_then(|page| page.uid)
            && let Ok(Some(record)) = ctrlers.record(group, STAMP_DEADLINE).await
        {
            if record.group.uid == uid {
                if let Ok((cluster, _, _)) = ctrlers.cluster(STAMP_DEADLINE).await {
                    replica.set_cluster(cluster).await?;
                    info!(group, cluster = %format_args!("{cluster:032x}"), "cluster known");
                    return Ok(());
                }
            } else if !warned {
                warned = true;
                warn!(
                    group,
                    "the controllers know this group number with another bootstrap id"
                );
            }
        }
        world::clock::sleep(STAMP_PAUSE).await;
    }
    Ok(())
}

/// Ends the periods in which the uses of shards and keys are counted. Never returns.
async fn count_uses(shared: Arc<MemberShared>) {
    let mut began = world::clock::now();
    loop {
        shared.heat.turn(began.elapsed(), shared.shards());
        began = world::clock::now();
        world::clock::sleep(kv_machine::heat::PERIOD).await;
    }
}

/// Compares the cluster id on this server's disk with that of the controllers, when they answer.
/// Until then the server serves what it has.
async fn same_cluster(own_cluster: u128, ctrlers: Client, finder: &Finder) -> Result<(), String> {
    loop {
        match ctrlers.cluster(STAMP_DEADLINE).await {
            Ok((theirs, _, _)) if theirs == own_cluster => return Ok(()),
            // Controllers that were replaced and emptied begin a cluster that no group has joined.
            Ok((_, _, 0)) if finds_controllers(finder).await => {
                let present = finder.addresses(0, &[]).join(",");
                warn!(
                    present,
                    "--ctrlers names controllers that have begun another cluster"
                );
                return Ok(());
            }
            Ok((theirs, _, _)) => {
                return Err(format!(
                    "the data directory belongs to cluster {own_cluster:032x}, and --ctrlers are of \
                     cluster {theirs:032x}: start with the flags it was made with, or another \
                     directory"
                ));
            }
            // All controllers of the flags may have been replaced.
            Err(_) if finder.has_partner() => return Ok(()),
            Err(_) => world::clock::sleep(STAMP_PAUSE).await,
        }
    }
}

/// Whether a controller of the finder's cluster answers soon.
async fn finds_controllers(finder: &Finder) -> bool {
    let began = world::clock::now();
    while !finder.has_partner() && began.elapsed() < STAMP_DEADLINE {
        world::clock::sleep(STAMP_PAUSE).await;
    }
    finder.has_partner()
}
