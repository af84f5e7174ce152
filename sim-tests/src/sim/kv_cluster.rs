//! A whole cluster of controllers and kv groups in one simulation. Its servers run the same entry
//! points as the binaries.

use super::nodes::{Key, Nodes, Program, eventually};
use crate::campaign::plan::SPARES;
use ctrler_client::config::{Config, ConfigNum, Group, GroupId, ShardId};
use kv_client::Client;
use kv_client::api;
use kv_node::redis::RedisOptions;
use kv_redis::level::NEWEST;
use raft::replica::Options;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use world::disk::SimDiskOptions;
use world::net::{Hello, Limits, Link};
use world::sync::lock;

/// The highest feature level that the previous release reads.
pub const PREVIOUS: u32 = NEWEST - 1;
/// The Sentinel port of every kv server.
pub const SENTINEL_PORT: u16 = 26379;
/// The port of every server.
const PORT: u16 = 7000;
/// The kv servers' port for Redis clients that know where keys are.
const REDIS_PORT: u16 = 8000;
/// The kv servers' port for any Redis client.
const REDIS_PROXY_PORT: u16 = 9000;
/// Limit for administrative requests.
const LONG: Duration = Duration::from_secs(60);

/// The shape of a [`KvCluster`].
#[derive(Clone)]
pub struct KvOptions {
    /// Number of controllers.
    pub ctrlers: u64,
    /// Number of groups: 1, 2, … They are started, and join only when told to.
    pub groups: u64,
    /// Members of each group.
    pub replicas: u64,
    /// Number of shards. Ten unless it is set, so that scenarios can name each.
    pub shards: u32,
    /// Latency, capacity and faults of every disk.
    pub disk: SimDiskOptions,
    /// Adjusts the options of every replica, controllers included.
    pub adjust: Arc<dyn Fn(&mut Options) + Send + Sync>,
    /// Timeout of one client operation.
    pub deadline: Duration,
    /// Timeout of a command on the Redis ports; `None`: the servers' default.
    pub redis_timeout: Option<Duration>,
    /// All servers begin with the previous release: see [`KvCluster::install`].
    pub previous_release: bool,
}

impl Default for KvOptions {
    fn default() -> Self {
        KvOptions {
            ctrlers: 3,
            groups: 1,
            replicas: 3,
            shards: 10,
            disk: SimDiskOptions::default(),
            adjust: Arc::new(|_| {}),
            deadline: Duration::from_secs(60),
            redis_timeout: None,
            previous_release: false,
        }
    }
}

impl KvOptions {
    /// Members of a group; 0 is the controllers'.
    fn members(&self, group: GroupId) -> u64 {
        match group {
            0 => self.ctrlers,
            _ => self.replicas,
        }
    }

    /// The program of a server: the same entry point that its binary calls.
    fn program(&self, setup: &Setup, group: GroupId, node: u64) -> Program {
        let replica = Options::new(group, node, members(group, self.members(group)));
        self.program_of(setup, group, node, replica)
    }

    /// The program of a server that waits to join a group.
    fn joining(&self, setup: &Setup, group: GroupId, machine: (GroupId, u64)) -> Program {
        self.program_of(
            setup,
            machine.0,
            machine.1,
            Options::new(group, 0, BTreeMap::new()),
        )
    }

    /// Each start gets the present addresses of the server and of the controllers, and the first
    /// ones of its peers.
    fn program_of(
        &self,
        setup: &Setup,
        group: GroupId,
        place: u64,
        mut replica: Options,
    ) -> Program {
        if self.previous_release {
            replica.level = PREVIOUS;
        }
        (self.adjust)(&mut replica);
        let (shards, ctrlers, setup) = (self.shards, self.ctrlers, setup.clone());
        let timeout = self.redis_timeout;
        Arc::new(move |disk, shutdown| {
            let mut replica = replica.clone();
            let installed = lock(&setup.builds).get(&(group, place)).copied();
            if let Some(level) = installed {
                replica.level = level;
            }
            let own = setup.address(group, place);
            replica.peers.insert(replica.node, own);
            let listen = format!("0.0.0.0:{}", setup.port(group, place));
            if replica.group == 0 {
                let options = ctrler::server::ServerOptions {
                    replica,
                    listen,
                    shards,
                    ctrlers: Vec::new(),
                };
                Box::pin(ctrler::server::run(options, disk, shutdown))
            } else {
                let options = kv_node::server::ServerOptions {
                    replica,
                    listen,
                    ctrlers: (1..=ctrlers).map(|n| setup.address(0, n)).collect(),
                    redis: redis_ports(timeout),
                };
                Box::pin(kv_node::server::run(options, disk, shutdown))
            }
        })
    }
}

/// The Redis ports of every kv server, whose commands have this timeout.
pub(super) fn redis_ports(timeout: Option<Duration>) -> RedisOptions {
    RedisOptions {
        cluster: Some(format!("0.0.0.0:{REDIS_PORT}")),
        proxy: Some(format!("0.0.0.0:{REDIS_PROXY_PORT}")),
        sentinel: Some(format!("0.0.0.0:{SENTINEL_PORT}")),
        timeout,
        ..RedisOptions::default()
    }
}

/// Small limits: flushes, snapshots, merges and log compaction happen after some tens of KiB.
pub fn small(options: &mut Options) {
    options.log.segment_bytes = 64 << 10;
    options.log.fill_bytes = 16 << 10;
    options.log.recover_bytes = 0;
    options.log.reserve_bytes = 64 << 10;
    options.store.overlay_bytes = 24 << 10;
    options.store.overlay_limit = 128 << 10;
    options.store.cache_bytes = 32 << 10;
    options.store.merge_min_bytes = 8 << 10;
    options.store.chunk_bytes = 4 << 10;
    options.store.part_bytes = 16 << 10;
    options.store.open_files = 4;
    options.store.reserve_bytes = 16 << 10;
    options.keep_log_bytes = 8 << 10;
    options.flush_log_bytes = 16 << 10;
    options.max_kept_log_bytes = 256 << 10;
    options.patience = Duration::ZERO;
    options.cache_log_bytes = 2 << 10;
    options.max_unflushed_bytes = 32 << 10;
    options.max_unapplied_bytes = 64 << 10;
}

/// What an operator has changed about machines, by group and place, for their next start.
#[derive(Clone, Default)]
struct Setup {
    /// The ports of the servers that moved to another address. All others have [`PORT`].
    ports: Arc<Mutex<BTreeMap<(GroupId, u64), u16>>>,
    /// The highest level that the installed build reads.
    builds: Arc<Mutex<BTreeMap<(GroupId, u64), u32>>>,
}

impl Setup {
    fn port(&self, group: GroupId, place: u64) -> u16 {
        lock(&self.ports)
            .get(&(group, place))
            .copied()
            .unwrap_or(PORT)
    }

    fn address(&self, group: GroupId, place: u64) -> String {
        format!("{}:{}", ip(group, place), self.port(group, place))
    }
}

/// A running cluster. Cheap to clone. Group 0 is the controllers'.
#[derive(Clone)]
pub struct KvCluster {
    /// The machines that the servers run on.
    pub nodes: Nodes,
    pub(super) options: KvOptions,
    pub(super) keys: Arc<Mutex<BTreeMap<(GroupId, u64), Key>>>,
    setup: Setup,
}

fn ip(group: GroupId, place: u64) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, group as u8, place as u8)
}

/// One of the Redis ports of a kv server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RedisPort {
    /// For clients that know where keys are.
    Cluster,
    /// For any client.
    Proxy,
    /// For clients that ask where a proxy port is.
    Sentinel,
}

/// Where Redis clients reach a kv server.
pub fn redis_address(port: RedisPort, group: GroupId, node: u64) -> String {
    let ip = ip(group, node);
    let port = match port {
        RedisPort::Cluster => REDIS_PORT,
        RedisPort::Sentinel => SENTINEL_PORT,
        RedisPort::Proxy => REDIS_PROXY_PORT,
    };
    format!("{ip}:{port}")
}

fn members(group: GroupId, count: u64) -> BTreeMap<u64, String> {
    let address = |n| format!("{}:{PORT}", ip(group, n));
    (1..=count).map(|n| (n, address(n))).collect()
}

impl KvCluster {
    /// Starts all servers. No group has joined yet.
    pub fn new(options: KvOptions) -> KvCluster {
        let nodes = Nodes::new();
        super::invariants::install();
        super::ownership::install();
        let (mut keys, setup) = (BTreeMap::new(), Setup::default());
        for group in 0..=options.groups {
            for node in 1..=options.members(group) {
                let name = match group {
                    0 => format!("ctrler-{node}"),
                    _ => format!("kv-{group}-{node}"),
                };
                let program = options.program(&setup, group, node);
                let key = nodes.add(&name, ip(group, node), options.disk.clone(), program);
                keys.insert((group, node), key);
                nodes.start(key);
            }
        }
        KvCluster {
            nodes,
            options,
            keys: Arc::new(Mutex::new(keys)),
            setup,
        }
    }

    /// Starts all servers, and waits until the controllers have accepted the join of these groups.
    pub async fn with_groups(options: KvOptions, joined: &[GroupId]) -> KvCluster {
        let cluster = KvCluster::new(options);
        cluster.join(joined).await;
        cluster
    }

    /// Starts a server that waits to join a group, on a new machine. `place` is a number that no
    /// machine of the group has: it stands for the machine from now on, like the id of an initial
    /// member. Its number in the group is another one.
    pub fn start_joining(&self, group: GroupId, place: u64) {
        self.start_joining_at(group, group, place);
    }

    /// The same on a machine that need not count as one of that group.
    pub fn start_joining_at(&self, joins: GroupId, group: GroupId, place: u64) {
        let program = self.options.joining(&self.setup, joins, (group, place));
        let name = format!("joins-{group}-{place}");
        let disk = self.options.disk.clone();
        let key = self.nodes.add(&name, ip(group, place), disk, program);
        let before = lock(&self.keys).insert((group, place), key);
        assert!(before.is_none(), "the place is taken");
        self.nodes.start(key);
    }

    /// Ends a machine for good, which may be down already.
    pub fn retire(&self, group: GroupId, place: u64) {
        let key = lock(&self.keys).remove(&(group, place));
        let key = key.expect("the machine exists");
        if self.nodes.is_up(key) {
            self.nodes.kill(key);
        }
    }

    /// Starts a server with an empty directory. Its machine must be down.
    pub fn start_empty(&self, group: GroupId, node: u64) {
        let key = self.key(group, node);
        super::ledger::replaced(group, node);
        self.nodes.replace_disk(key, self.options.disk.clone());
        self.nodes.start(key);
    }

    /// The machine of a server.
    pub fn key(&self, group: GroupId, node: u64) -> Key {
        lock(&self.keys)[&(group, node)]
    }

    /// All machines of a group.
    pub fn group(&self, group: GroupId) -> Vec<Key> {
        let keys = lock(&self.keys);
        let of_group = keys.iter().filter(|((g, _), _)| *g == group);
        of_group.map(|(_, key)| *key).collect()
    }

    /// All machines but the spares, controllers first.
    pub fn all(&self) -> Vec<Key> {
        let keys = lock(&self.keys);
        keys.range(..(SPARES, 0)).map(|(_, key)| *key).collect()
    }

    /// Addresses of the present controllers.
    pub fn ctrlers(&self) -> Vec<String> {
        let places = self.members(0).into_iter();
        places.map(|place| self.address(0, place)).collect()
    }

    /// Where a server is reached, or was when it ran last.
    pub fn address(&self, group: GroupId, place: u64) -> String {
        self.setup.address(group, place)
    }

    /// Gives a server that is down another address, from its next start on.
    pub fn readdress(&self, group: GroupId, place: u64) {
        let port = self.setup.port(group, place) + 1;
        lock(&self.setup.ports).insert((group, place), port);
    }

    /// Gives a server the build that reads this level, from its next start on.
    pub fn install(&self, group: GroupId, place: u64, reads: u32) {
        lock(&self.setup.builds).insert((group, place), reads);
    }

    /// Number of kv groups: 1, 2, …
    pub fn groups(&self) -> u64 {
        self.options.groups
    }

    /// Node ids of a group's members.
    pub fn members(&self, group: GroupId) -> Vec<u64> {
        let keys = lock(&self.keys);
        let of_group = keys.keys().filter(|(g, _)| *g == group);
        of_group.map(|(_, node)| *node).collect()
    }

    /// A client of the store with the default timeout. It must be made and used on a machine (see
    /// [`Nodes::run`]).
    pub fn client(&self) -> Client {
        self.client_within(self.options.deadline)
    }

    /// A client of the store whose operations time out after `deadline`.
    pub fn client_within(&self, deadline: Duration) -> Client {
        Client::builder(self.ctrlers())
            .timeout(deadline)
            .build()
            .expect("well-formed addresses")
    }

    /// The n-th of the keys that hash to this shard.
    pub fn key_of(&self, shard: ShardId, n: usize) -> Vec<u8> {
        (0u64..)
            .map(|i| format!("s{i}").into_bytes())
            .filter(|key| kv_client::slot::shard(key, self.options.shards) == shard)
            .nth(n)
            .expect("every shard has keys without end")
    }

    /// A client of the controllers. It must be made and used on a machine.
    pub fn controller(&self) -> ctrler_client::Client {
        ctrler_client::Client::new(self.ctrlers(), Arc::new(hello))
    }

    /// Asks the members of a group, one after the other, for its identity: its unique id and its
    /// servers. Waits without a limit.
    pub async fn identify(&self, group: GroupId) -> Group {
        let request = postcard::to_vec(&api::Request::Identify).expect("encodes");
        for node in (1..=self.options.replicas).cycle() {
            let target = self.address(group, node);
            let link = Link::new(
                target,
                Limits::default(),
                Arc::new(hello),
                Arc::new(|_: &Hello| Ok(())),
            );
            let answer = link
                .call(api::CHANNEL, request.clone().into(), Duration::from_secs(1))
                .await;
            if let Ok(body) = answer
                && let Ok(api::Response::Identity {
                    uid: Some(uid),
                    servers,
                    ..
                }) = postcard::from_bytes(&body)
            {
                return Group { servers, uid };
            }
            sleep(Duration::from_millis(50)).await;
        }
        unreachable!("the cycle is endless")
    }

    /// Joins groups and returns the configuration that contains them. Their shards may still be
    /// moving.
    pub async fn join(&self, groups: &[GroupId]) -> ConfigNum {
        let cluster = self.clone();
        let groups = groups.to_vec();
        self.nodes
            .run(async move {
                let mut joining = BTreeMap::new();
                for group in groups {
                    let identity = timeout(LONG, cluster.identify(group)).await;
                    joining.insert(group, identity.expect("the group answers"));
                }
                let done = cluster.controller().join(joining, LONG).await;
                done.expect("the join is accepted")
            })
            .await
    }

    /// Removes groups and returns the configuration without them. Does not wait until they have
    /// handed off their shards.
    pub async fn leave(&self, groups: &[GroupId]) -> ConfigNum {
        let (controller, groups) = (self.clone(), groups.to_vec());
        self.nodes
            .run(async move { controller.controller().leave(groups, LONG).await })
            .await
            .expect("the leave is accepted")
    }

    /// Pins a shard to a group.
    pub async fn move_shard(&self, shard: ShardId, group: GroupId) -> ConfigNum {
        let cluster = self.clone();
        self.nodes
            .run(async move { cluster.controller().move_shard(shard, group, LONG).await })
            .await
            .expect("the move is accepted")
    }

    /// The latest configuration.
    pub async fn config(&self) -> Config {
        let cluster = self.clone();
        self.nodes
            .run(async move { cluster.controller().query(None, LONG).await })
            .await
            .expect("the controllers answer")
    }

    /// Waits until every group has settled the latest configuration: no shard is moving.
    pub async fn settled(&self) {
        let cluster = self.clone();
        self.nodes
            .run(async move { cluster.wait_settled().await })
            .await;
    }

    /// The same, for a caller on a machine.
    pub async fn wait_settled(&self) {
        let settled = timeout(2 * LONG, self.until_settled()).await;
        settled.expect("not within two minutes: all groups settled");
    }

    /// The same without a limit.
    pub async fn until_settled(&self) {
        let controller = self.controller();
        loop {
            if let Ok(config) = controller.query(None, LONG).await
                && let Ok(records) = controller.records(LONG).await
                && config
                    .groups
                    .keys()
                    .all(|g| records.get(g).is_some_and(|r| r.settled >= config.num))
            {
                return;
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits until a group that left in configuration `since` holds nothing and may be shut down.
    pub async fn left(&self, group: GroupId, since: ConfigNum) {
        let cluster = self.clone();
        self.nodes
            .run(async move { cluster.wait_left(group, since).await })
            .await;
    }

    async fn wait_left(&self, group: GroupId, since: ConfigNum) {
        let controller = &self.controller();
        eventually(
            "the group has handed over",
            Duration::from_secs(120),
            || async move {
                let record = controller.record(group, LONG).await;
                matches!(record, Ok(Some(r)) if r.settled >= since && !r.holds)
            },
        )
        .await;
    }

    /// Fails the power of every server of a group that is up.
    pub fn kill_group(&self, group: GroupId) {
        for key in self.group(group) {
            if self.nodes.is_up(key) {
                self.nodes.kill(key);
            }
        }
    }

    /// Starts every server of a group that is down.
    pub fn start_group(&self, group: GroupId) {
        for key in self.group(group) {
            if !self.nodes.is_up(key) {
                self.nodes.start(key);
            }
        }
    }
}

/// The greeting of a program that belongs to no group.
pub(super) fn hello() -> Hello {
    Hello::client()
}
