//! The machines of a simulation. Each has an address, a disk that outlives its process, and a
//! program; any of them can be killed, paused, or cut off from others.

use super::activity;
use madsim::net::NetSim;
use madsim::runtime::{Handle, NodeHandle};
use madsim::task::NodeId as SimNode;
use raft::replica::Fatal;
use std::future::Future;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use world::clock::inject;
use world::disk::{Disk, SimDisk, SimDiskOptions};
use world::sync::lock;

/// Names a machine of [`Nodes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(pub usize);

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;
/// What a machine runs. It is given the machine's disk and a future that completes when the program
/// should shut down cleanly.
pub type Program = Arc<dyn Fn(Disk, BoxFuture<()>) -> BoxFuture<Result<(), Fatal>> + Send + Sync>;

struct Machine {
    name: String,
    sim: SimNode,
    disk: SimDisk,
    program: Program,
    shutdown: Option<oneshot::Sender<()>>,
    running: Option<JoinHandle<()>>,
    up: bool,
    starts: u64,
}

/// All machines of a simulation. Cheap to clone.
#[derive(Clone)]
pub struct Nodes {
    machines: Arc<Mutex<Vec<Machine>>>,
    fatal: Arc<Mutex<Vec<(Key, String)>>>,
    clients: Arc<Mutex<u32>>,
    desk: Arc<Mutex<Option<NodeHandle>>>,
}

impl Default for Nodes {
    fn default() -> Self {
        Nodes::new()
    }
}

impl Nodes {
    /// Starts a fresh trace, without machines.
    pub fn new() -> Nodes {
        super::trace::start();
        Nodes {
            machines: Arc::default(),
            fatal: Arc::default(),
            clients: Arc::default(),
            desk: Arc::default(),
        }
    }

    /// Adds a machine with an empty disk. [`Nodes::start`] starts its program.
    pub fn add(&self, name: &str, ip: Ipv4Addr, options: SimDiskOptions, program: Program) -> Key {
        let handle = Handle::current();
        let node = handle.create_node().name(name).ip(IpAddr::V4(ip)).build();
        activity::name(node.id(), name, ip);
        let mut machines = lock(&self.machines);
        let key = Key(machines.len());
        let seed = handle
            .seed()
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .wrapping_add(key.0 as u64);
        machines.push(Machine {
            name: name.into(),
            sim: node.id(),
            disk: SimDisk::new(name, seed, options),
            program,
            shutdown: None,
            running: None,
            up: false,
            starts: 0,
        });
        key
    }

    /// Adds a machine for a client: an address, without disk or program.
    pub fn client_node(&self) -> NodeHandle {
        let mut clients = lock(&self.clients);
        *clients += 1;
        let ip = Ipv4Addr::new(10, 99, (*clients >> 8) as u8, *clients as u8);
        let name = format!("client-{clients}");
        let handle = Handle::current();
        let node = handle.create_node().name(&name).ip(IpAddr::V4(ip)).build();
        activity::name(node.id(), &name, ip);
        node
    }

    /// Runs a task on the one machine that is kept for questions to servers.
    pub async fn at_desk<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let desk = {
            let mut desk = lock(&self.desk);
            desk.get_or_insert_with(|| self.client_node()).clone()
        };
        desk.launch(task).await.expect("a question panicked")
    }

    /// Runs a test's body on a machine of its own, since the main task of a simulation has no
    /// address.
    pub async fn run<T: Send + 'static>(
        &self,
        body: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let node = self.client_node();
        let result = node.launch(body).await;
        result.expect("the body of the test panicked")
    }

    /// Starts the machine's program on its disk.
    ///
    /// # Panics
    /// When the machine is up.
    pub fn start(&self, key: Key) {
        let mut machines = lock(&self.machines);
        let machine = &mut machines[key.0];
        assert!(!machine.up, "{} is already up", machine.name);
        let handle = Handle::current();
        handle.kill(machine.sim);
        handle.restart(machine.sim);
        activity::fault(machine.sim, "its process starts");
        let (shutdown, asked) = oneshot::channel();
        let program = (machine.program)(
            machine.disk.disk(),
            Box::pin(async move {
                let _ = asked.await;
            }),
        );
        let fatal = self.fatal.clone();
        let node = handle
            .get_node(machine.sim)
            .expect("the machine was made by this simulation");
        machine.running = Some(node.launch(async move {
            if let Err(error) = program.await {
                lock(&fatal).push((key, error.to_string()));
            }
        }));
        machine.shutdown = Some(shutdown);
        machine.up = true;
        machine.starts += 1;
    }

    fn down(&self, key: Key, fail: impl FnOnce(&SimDisk), end: fn(&Handle, SimNode)) {
        let mut machines = lock(&self.machines);
        let machine = &mut machines[key.0];
        // The disk fails first, so that nothing the dying process still does reaches it.
        fail(&machine.disk);
        end(&Handle::current(), machine.sim);
        activity::ended(machine.sim);
        machine.up = false;
        machine.shutdown = None;
        machine.running = None;
    }

    /// Fails the machine's power: un-synced data may be lost or torn.
    pub fn kill(&self, key: Key) {
        self.down(key, SimDisk::power_fail, Handle::kill);
    }

    /// The same, but its peers notice nothing: its connections break only at the next start.
    pub fn vanish(&self, key: Key) {
        self.down(key, SimDisk::power_fail, Handle::pause);
    }

    /// Kills the process (`kill -9`). The machine stays up, so written data survives.
    pub fn crash(&self, key: Key) {
        self.down(key, SimDisk::process_kill, Handle::kill);
    }

    /// Asks the program to shut down cleanly and waits until it has exited, without a limit. A
    /// caller that wants one watches [`Nodes::is_leaving`].
    pub async fn stop(&self, key: Key) {
        let (shutdown, running) = {
            let mut machines = lock(&self.machines);
            let machine = &mut machines[key.0];
            (machine.shutdown.take(), machine.running.take())
        };
        drop(shutdown);
        if let Some(running) = running {
            let _ = running.await;
        }
        self.down(key, SimDisk::process_kill, Handle::kill);
    }

    /// Fails the machine's power if it is up, and starts it.
    pub fn restart(&self, key: Key) {
        if self.is_up(key) {
            self.kill(key);
        }
        self.start(key);
    }

    /// True from a start until the next kill, crash or stop.
    pub fn is_up(&self, key: Key) -> bool {
        lock(&self.machines)[key.0].up
    }

    /// How often the machine was started, unless its program has ended or was asked to.
    pub fn life(&self, key: Key) -> Option<u64> {
        let machine = &lock(&self.machines)[key.0];
        let runs = (machine.running.as_ref()).is_some_and(|task| !task.is_finished());
        runs.then_some(machine.starts)
    }

    /// True while a machine that was asked to stop is still up, even when the caller no longer
    /// waits in [`Nodes::stop`].
    pub fn is_leaving(&self, key: Key) -> bool {
        let machines = lock(&self.machines);
        machines[key.0].up && machines[key.0].shutdown.is_none()
    }

    /// The machine's name, for messages.
    pub fn name(&self, key: Key) -> String {
        lock(&self.machines)[key.0].name.clone()
    }

    /// Gives a machine that is down a new, empty disk.
    pub fn replace_disk(&self, key: Key, options: SimDiskOptions) {
        let mut machines = lock(&self.machines);
        let machine = &mut machines[key.0];
        assert!(!machine.up, "{} is up", machine.name);
        machine.disk = SimDisk::new(&machine.name, world::random::random_u64(), options);
    }

    /// Gives a machine another program, from its next start on. Returns the one that it had.
    pub fn replace_program(&self, key: Key, program: Program) -> Program {
        std::mem::replace(&mut lock(&self.machines)[key.0].program, program)
    }

    /// The machine's disk, to inspect it or to make it fail.
    pub fn disk(&self, key: Key) -> SimDisk {
        lock(&self.machines)[key.0].disk.clone()
    }

    /// The machine on which the present task runs, unless that is a client's.
    pub fn current(&self) -> Option<Key> {
        let (machines, node) = (lock(&self.machines), madsim::plugin::node());
        machines.iter().position(|one| one.sim == node).map(Key)
    }

    pub(super) fn sim(&self, key: Key) -> SimNode {
        lock(&self.machines)[key.0].sim
    }

    /// Makes the machine's clock run fast (or slow, below 0) by this many parts per million.
    pub fn clock_rate(&self, key: Key, ppm: i64) {
        inject::set_rate_ppm(self.sim(key), ppm);
    }

    /// Moves the machine's clock ahead.
    pub fn clock_jump(&self, key: Key, by: Duration) {
        inject::jump(self.sim(key), by);
    }

    /// Sets the machine's time of day ahead by this many milliseconds (or behind, below 0).
    pub fn time_of_day(&self, key: Key, ms: i64) {
        inject::set_time_of_day(self.sim(key), ms);
    }

    /// Lets the machine wake from a suspension of this length, as a laptop does.
    pub fn wake_after(&self, key: Key, length: Duration) {
        inject::suspend(self.sim(key), length);
    }

    /// Suspends the process until [`Nodes::resume`]; its connections stay open.
    pub fn pause(&self, key: Key) {
        activity::fault(self.sim(key), "its process is paused");
        Handle::current().pause(self.sim(key));
    }

    /// Continues a process that [`Nodes::pause`] suspended.
    pub fn resume(&self, key: Key) {
        activity::fault(self.sim(key), "its process continues");
        Handle::current().resume(self.sim(key));
    }

    /// Cuts the machine off from every other one, in both directions.
    pub fn isolate(&self, key: Key) {
        activity::fault(self.sim(key), "it is cut off from all machines");
        NetSim::current().clog_node(self.sim(key));
    }

    /// Undoes [`Nodes::isolate`].
    pub fn rejoin(&self, key: Key) {
        NetSim::current().unclog_node(self.sim(key));
    }

    /// Cuts the link from one machine to another, in this direction only.
    pub fn cut(&self, from: Key, to: Key) {
        NetSim::current().clog_link(self.sim(from), self.sim(to));
    }

    /// Cuts the links between a client's machine and a server's, in both directions.
    pub fn cut_client(&self, client: &NodeHandle, from: Key) {
        let (client, server) = (client.id(), self.sim(from));
        NetSim::current().clog_link(client, server);
        NetSim::current().clog_link(server, client);
    }

    /// Undoes [`Nodes::cut`].
    pub fn mend(&self, from: Key, to: Key) {
        NetSim::current().unclog_link(self.sim(from), self.sim(to));
    }

    /// Splits the named machines into sides that do not hear each other. All other machines,
    /// clients among them, still hear everybody.
    pub fn partition(&self, sides: &[&[Key]]) {
        let all: Vec<Key> = sides.iter().flat_map(|side| side.iter().copied()).collect();
        let side = |key: &Key| sides.iter().position(|side| side.contains(key));
        for from in &all {
            for to in all.iter().filter(|to| *to != from) {
                if side(from) == side(to) {
                    self.mend(*from, *to)
                } else {
                    self.cut(*from, *to)
                }
            }
        }
    }

    /// Mends every link between machines of this collection.
    pub fn heal(&self) {
        let count = lock(&self.machines).len();
        for from in (0..count).map(Key) {
            self.rejoin(from);
            for to in (0..count).map(Key).filter(|to| *to != from) {
                self.mend(from, to);
            }
        }
    }

    /// Sets the packet loss (0 to 1) and latency of every link. Streams are only delayed by loss.
    pub fn network(&self, loss: f64, latency: std::ops::Range<Duration>) {
        NetSim::current().update_config(|config| {
            config.packet_loss_rate = loss;
            config.send_latency = latency;
        });
    }

    /// Takes the list of servers that exited with an error since the last call, with their errors.
    pub fn take_fatal(&self) -> Vec<(Key, String)> {
        std::mem::take(&mut *lock(&self.fatal))
    }

    /// Fails the test when a server exited with an error.
    pub fn assert_no_fatal(&self) {
        let fatal = self.take_fatal();
        let named: Vec<_> = fatal
            .iter()
            .map(|(k, e)| format!("{}: {e}", self.name(*k)))
            .collect();
        assert!(named.is_empty(), "servers exited with an error: {named:#?}");
    }

    /// Ends a test: takes every machine down, since tasks that still run would never be dropped.
    ///
    /// # Panics
    /// When a server exited with an error.
    pub async fn finish(&self) {
        self.assert_no_fatal();
        let keys: Vec<Key> = (0..lock(&self.machines).len()).map(Key).collect();
        for key in keys {
            match self.is_up(key) {
                true => self.kill(key),
                false => Handle::current().kill(self.sim(key)),
            }
        }
        madsim::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Waits until `condition` holds, and checks it every 20 ms of simulated time.
///
/// # Panics
/// When it does not hold within `limit`. `what` names it in the message.
pub async fn eventually<F: Future<Output = bool>>(
    what: &str,
    limit: Duration,
    mut condition: impl FnMut() -> F,
) {
    let since = world::clock::now();
    while !condition().await {
        assert!(since.elapsed() < limit, "not within {limit:?}: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// What [`world::sync::spawn`] is to `tokio::spawn`, for a task on another machine.
pub trait Launch {
    /// Starts a task there.
    #[track_caller]
    fn launch<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T>;
}

impl Launch for NodeHandle {
    fn launch<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.spawn::<world::Boxed<'static, T>>(Box::pin(task))
    }
}
