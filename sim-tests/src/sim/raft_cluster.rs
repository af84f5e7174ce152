//! One Raft group without the layers above it. Its state machine records every command, so that
//! scenarios can count what was applied.

use super::nodes::{Key, Nodes, Program, eventually};
use bytes::Bytes;
use raft::replica::{Confirmation, Fatal, MemberChange, Options, ProposeError, ReplicaStatus};
use raft::store::{Rows, StoreError};
use raft::{LogPosition, Machine, Replica};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::disk::SimDiskOptions;
use world::net::Server;
use world::sync::lock;

/// The port of every replica.
const PORT: u16 = 7000;

/// The shape of a [`RaftCluster`].
#[derive(Clone)]
pub struct RaftOptions {
    /// Number of members.
    pub replicas: u64,
    /// Latency, capacity and faults of every disk.
    pub disk: SimDiskOptions,
    /// Adjusts the replica's options (limits for snapshots, …) at every start.
    pub adjust: Arc<dyn Fn(&mut Options) + Send + Sync>,
}

impl Default for RaftOptions {
    fn default() -> Self {
        RaftOptions {
            replicas: 3,
            disk: SimDiskOptions::default(),
            adjust: Arc::new(|_| {}),
        }
    }
}

impl RaftOptions {
    /// A group of this many members, with default options.
    pub fn of(replicas: u64) -> RaftOptions {
        RaftOptions {
            replicas,
            ..RaftOptions::default()
        }
    }

    /// The same options, further adjusted by `more`.
    pub fn and(self, more: impl Fn(&mut Options) + Send + Sync + 'static) -> RaftOptions {
        let before = self.adjust;
        RaftOptions {
            adjust: Arc::new(move |options| {
                before(options);
                more(options);
            }),
            ..self
        }
    }

    /// Flushes and compacts every few entries, so that members that lag soon need a snapshot.
    pub fn small_log(replicas: u64) -> RaftOptions {
        RaftOptions {
            replicas,
            adjust: Arc::new(|options| {
                options.keep_log_bytes = 1 << 10;
                options.patience = Duration::ZERO;
                options.cache_log_bytes = 1 << 9;
                options.flush_log_bytes = 2 << 10;
                options.log.segment_bytes = 64 << 10;
                options.log.fill_bytes = 16 << 10;
                options.log.recover_bytes = 64 << 10;
                options.store.chunk_bytes = 1 << 10;
                options.store.part_bytes = 16 << 10;
            }),
            ..RaftOptions::default()
        }
    }
}

/// A state machine that stores every command as a row under its index, and reports it to the
/// harness.
struct RecordingMachine {
    node: u64,
    seen: Arc<Mutex<Seen>>,
}

/// What the state machines of a cluster applied, over all restarts.
#[derive(Default)]
struct Seen {
    /// Index -> command. The first replica to apply an index decides; the others must agree.
    log: BTreeMap<u64, Vec<u8>>,
    /// The highest index that each node applied since its last start.
    applied: BTreeMap<u64, u64>,
}

impl Machine for RecordingMachine {
    fn load(&mut self, rows: &Rows) -> Result<(), StoreError> {
        let _ = rows;
        Ok(())
    }

    fn apply(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        command: &[u8],
    ) -> Result<Bytes, StoreError> {
        rows.put(&at.index.to_be_bytes(), command)?;
        let mut seen = lock(&self.seen);
        let before = seen.applied.get(&self.node);
        assert!(
            before.is_none_or(|before| *before < at.index),
            "node {} applied {} after {before:?}",
            self.node,
            at.index
        );
        let known = seen.log.entry(at.index).or_insert_with(|| command.to_vec());
        assert_eq!(
            known, command,
            "node {} applied another command at {}",
            self.node, at.index
        );
        seen.applied.insert(self.node, at.index);
        Ok(Bytes::copy_from_slice(&at.index.to_be_bytes()))
    }

    /// All commands in log order, each preceded by its length.
    fn read(&self, rows: &Rows, _: u64, _query: &[u8]) -> Result<Bytes, StoreError> {
        let mut all = Vec::new();
        for (_, command) in rows.range(&[], &[], usize::MAX, usize::MAX)? {
            all.extend_from_slice(&(command.len() as u64).to_be_bytes());
            all.extend_from_slice(&command);
        }
        Ok(all.into())
    }
}

/// The commands in the answer to a read.
fn commands_in(mut rest: &[u8]) -> Vec<Vec<u8>> {
    let mut commands = Vec::new();
    while let Some((length, tail)) = rest.split_first_chunk::<8>() {
        let (command, tail) = tail.split_at(u64::from_be_bytes(*length) as usize);
        commands.push(command.to_vec());
        rest = tail;
    }
    commands
}

/// The running replicas, by node.
type Handles = Arc<Mutex<BTreeMap<u64, Replica<RecordingMachine>>>>;

fn ip(node: u64) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 1, node as u8)
}

/// The program of a node: a replica with its server, until either ends or shutdown is asked for.
fn program(
    options: &RaftOptions,
    node: u64,
    handles: Handles,
    seen: Arc<Mutex<Seen>>,
    leases: Arc<AtomicBool>,
) -> Program {
    let peers: BTreeMap<u64, String> = (1..=options.replicas)
        .map(|n| (n, format!("{}:{PORT}", ip(n))))
        .collect();
    let adjust = options.adjust.clone();
    Arc::new(move |disk, shutdown| {
        let (handles, seen, leases) = (handles.clone(), seen.clone(), leases.clone());
        let mut options = Options::new(1, node, peers.clone());
        adjust(&mut options);
        Box::pin(async move {
            lock(&seen).applied.remove(&node);
            let machine = RecordingMachine { node, seen };
            let (replica, mut running) = Replica::start(options, disk, machine).await?;
            replica.set_leases(leases.load(Ordering::Relaxed));
            lock(&handles).insert(node, replica.clone());
            let listen = format!("0.0.0.0:{PORT}");
            let server = Server::bind(&listen, Default::default()).await;
            let server = server.map_err(|e| Fatal::Other(e.to_string()))?;
            let mut serving = Box::pin(server.serve(Arc::new(replica.clone())));
            tokio::select! {
                biased;
                ended = &mut running => return ended,
                () = &mut serving => return Ok(()),
                () = shutdown => {}
            }
            tokio::select! {
                biased;
                ended = &mut running => return ended,
                () = &mut serving => {}
                () = replica.step_aside() => {}
            }
            replica.stop();
            running.await
        })
    })
}

/// A running group. Cheap to clone. Node ids count from 1.
#[derive(Clone)]
pub struct RaftCluster {
    /// The machines that the nodes run on.
    pub nodes: Nodes,
    keys: Arc<BTreeMap<u64, Key>>,
    handles: Handles,
    seen: Arc<Mutex<Seen>>,
    leases: Arc<AtomicBool>,
}

impl RaftCluster {
    /// Starts all members.
    pub fn new(options: RaftOptions) -> RaftCluster {
        let nodes = Nodes::new();
        super::invariants::install();
        super::wire::install();
        let handles = Handles::default();
        let seen = Arc::<Mutex<Seen>>::default();
        let leases = Arc::<AtomicBool>::default();
        let mut keys = BTreeMap::new();
        for node in 1..=options.replicas {
            let program = program(
                &options,
                node,
                handles.clone(),
                seen.clone(),
                leases.clone(),
            );
            let name = format!("raft-{node}");
            let key = nodes.add(&name, ip(node), options.disk.clone(), program);
            keys.insert(node, key);
            nodes.start(key);
        }
        RaftCluster {
            nodes,
            keys: Arc::new(keys),
            handles,
            seen,
            leases,
        }
    }

    /// All node ids.
    pub fn ids(&self) -> Vec<u64> {
        self.keys.keys().copied().collect()
    }

    /// The machine of a node.
    pub fn key(&self, node: u64) -> Key {
        self.keys[&node]
    }

    /// Fails a node's power: un-synced data may be lost.
    pub fn kill(&self, node: u64) {
        lock(&self.handles).remove(&node);
        self.nodes.kill(self.key(node));
    }

    /// Kills a node's process; its machine stays up, so written data survives.
    pub fn crash(&self, node: u64) {
        lock(&self.handles).remove(&node);
        self.nodes.crash(self.key(node));
    }

    /// True from a start until the next kill or crash.
    pub fn is_up(&self, node: u64) -> bool {
        self.nodes.is_up(self.key(node))
    }

    /// Cuts these nodes off from everybody, each other included.
    pub fn isolate(&self, nodes: &[u64]) {
        nodes.iter().for_each(|n| self.nodes.isolate(self.key(*n)));
    }

    /// Undoes [`RaftCluster::isolate`].
    pub fn rejoin(&self, nodes: &[u64]) {
        nodes.iter().for_each(|n| self.nodes.rejoin(self.key(*n)));
    }

    /// All node ids except these.
    pub fn others(&self, nodes: &[u64]) -> Vec<u64> {
        let mut ids = self.ids();
        ids.retain(|n| !nodes.contains(n));
        ids
    }

    /// Starts a node that is down.
    pub fn start(&self, node: u64) {
        self.nodes.start(self.key(node));
    }

    /// The replica of a node that is up and has opened its disk.
    fn replica(&self, node: u64) -> Option<Replica<RecordingMachine>> {
        lock(&self.handles).get(&node).cloned()
    }

    /// The status of a node; `None` when it is down or still opens its disk.
    pub fn status(&self, node: u64) -> Option<ReplicaStatus> {
        self.replica(node).map(|replica| replica.status())
    }

    /// Whether a node is up, and takes its disk for sick.
    pub fn is_sick(&self, node: u64) -> bool {
        self.replica(node)
            .is_some_and(|replica| replica.health().ailment.is_some())
    }

    /// The leader of the highest term among these nodes. A leader counts only once its no-op is
    /// committed.
    pub fn leader_among(&self, nodes: &[u64]) -> Option<u64> {
        let leads = |n: &&u64| self.replica(**n).is_some_and(|r| r.is_leader());
        let leaders = nodes.iter().filter(leads);
        leaders
            .copied()
            .max_by_key(|n| self.status(*n).map(|s| s.term))
    }

    /// Waits for a leader among these nodes, which must hear each other.
    pub async fn wait_leader(&self, nodes: &[u64]) -> u64 {
        let limit = Duration::from_secs(30);
        eventually("a leader", limit, || async {
            self.leader_among(nodes).is_some()
        })
        .await;
        self.leader_among(nodes).expect("just seen")
    }

    /// Proposes a command on one node and returns the index at which it was applied.
    pub async fn propose(
        &self,
        node: u64,
        command: impl Into<Vec<u8>>,
        deadline: Duration,
    ) -> Result<u64, ProposeError> {
        let Some(replica) = self.replica(node) else {
            return Err(ProposeError::NotLeader { leader: None });
        };
        let reply = replica
            .propose(Bytes::from(command.into()), deadline)
            .await?;
        Ok(u64::from_be_bytes(
            reply[..8].try_into().expect("the recorder replies 8 bytes"),
        ))
    }

    /// Asks a leader to hand over. Returns the new leader, if there is one.
    pub async fn transfer(&self, from: u64, to: u64) -> Option<u64> {
        self.replica(from)?.transfer(Some(to)).await.ok()
    }

    /// Asks a leader to remove a member. Returns whether that is committed.
    pub async fn remove(&self, leader: u64, node: u64) -> bool {
        let Some(replica) = self.replica(leader) else {
            return false;
        };
        let change = MemberChange::Remove(node);
        replica.change_members(change).await.is_ok()
    }

    /// Switches leases on or off at every member, also at its later starts.
    pub fn set_leases(&self, on: bool) {
        self.leases.store(on, Ordering::Relaxed);
        for replica in lock(&self.handles).values() {
            replica.set_leases(on);
        }
    }

    /// Proposes a command until a leader has applied it, and returns its index. When an outcome is
    /// unknown it proposes again, so the command may be in the log more than once.
    pub async fn agree(&self, command: &[u8], limit: Duration) -> u64 {
        self.agree_among(&self.ids(), command, limit).await
    }

    /// Like [`RaftCluster::agree`], but proposes only on these nodes.
    pub async fn agree_among(&self, nodes: &[u64], command: &[u8], limit: Duration) -> u64 {
        let since = world::clock::now();
        loop {
            let asked = nodes.iter().filter(|n| {
                let replica = self.replica(**n);
                replica.is_some_and(|r| r.status().role == raft::protocol::Role::Leader)
            });
            for node in asked {
                if let Ok(i) = self.propose(*node, command, Duration::from_secs(3)).await {
                    return i;
                }
            }
            assert!(since.elapsed() < limit, "no agreement within {limit:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// A linearizable read of all commands on one node. `None`: refused, or no answer in time.
    pub async fn read(&self, node: u64, deadline: Duration) -> Option<Vec<Vec<u8>>> {
        let all = self.replica(node)?.read(Bytes::new(), deadline).await;
        Some(commands_in(&all.ok()?))
    }

    /// The same, but a leader may answer by its lease.
    pub async fn read_leased(&self, node: u64, deadline: Duration) -> Option<Vec<Vec<u8>>> {
        let replica = self.replica(node)?;
        let all = replica.read_by(Bytes::new(), Confirmation::Lease, deadline);
        Some(commands_in(&all.await.ok()?))
    }

    /// Every command that any node has applied so far, by index.
    pub fn applied(&self) -> BTreeMap<u64, Vec<u8>> {
        lock(&self.seen).log.clone()
    }

    /// At how many indices the command was applied.
    pub fn times(&self, command: &[u8]) -> usize {
        lock(&self.seen)
            .log
            .values()
            .filter(|c| &c[..] == command)
            .count()
    }

    /// Waits until all these nodes have applied the same entries, through at least `index`, and
    /// have equal digests.
    pub async fn settle(&self, nodes: &[u64], index: u64) {
        eventually("equal replicas", Duration::from_secs(60), || async {
            let status: Vec<_> = nodes.iter().filter_map(|n| self.status(*n)).collect();
            status.len() == nodes.len()
                && status.iter().all(|s| s.applied >= index)
                && status
                    .windows(2)
                    .all(|w| (w[0].applied, w[0].digest) == (w[1].applied, w[1].digest))
        })
        .await;
    }
}
