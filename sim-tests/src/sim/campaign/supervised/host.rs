//! Runs the supervisor of a simulated machine, and its servers as tasks. Judges what the supervisor
//! asks of its host (I70, I73, I75).

use super::fleet::{Fleet, Machine, REDIS_PORT};
use crate::campaign::supervised::{LISTED, Naming};
use crate::sim::{kv_cluster, nodes};
use kv_node::redis::RedisOptions;
use kv_supervisor::{Address, DEFAULT_PORT, Host, Program, Role, Server, Status};
use raft::identity::SPARE;
use raft::replica::{Fatal, Options};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;
use world::Boxed;
use world::disk::Disk;
use world::sync::lock;

/// The pause before a server that has ended is started again.
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone)]
struct SimHost {
    fleet: Arc<Fleet>,
    machine: Arc<Machine>,
}

/// Starts the supervisor of a machine that is down.
pub(super) fn boot(fleet: &Arc<Fleet>, machine: &Arc<Machine>) {
    let at = |host: &str| Address::new(host, DEFAULT_PORT);
    let listed = fleet.machines[..LISTED].iter().map(|it| at(&it.name));
    let (list, address) = match machine.state().has_list {
        true => {
            let given = (machine.naming == Naming::Flag).then(|| at(&machine.name));
            (Vec::from_iter(listed), given)
        }
        false => (Vec::new(), Some(at("127.0.0.1"))),
    };
    let options = kv_supervisor::Options {
        list,
        address,
        listen: at("0.0.0.0"),
        host_name: machine.name.clone(),
        password: None,
    };
    let host = SimHost {
        fleet: fleet.clone(),
        machine: machine.clone(),
    };
    let program: nodes::Program = Arc::new(move |disk, shutdown| {
        let (host, options) = (host.clone(), options.clone());
        Box::pin(async move {
            let own = Arc::new(host.clone());
            if let Err(why) = kv_supervisor::run(options, disk, own, shutdown).await {
                host.exited(why);
            }
            Ok(())
        })
    });
    lock(&machine.state).status = Status::default();
    fleet.nodes.replace_program(machine.key, program);
    fleet.nodes.start(machine.key);
}

impl SimHost {
    fn is_copy(&self) -> bool {
        self.machine.key == self.fleet.copy.key
    }

    /// Only the supervisor of a copied directory has a reason to give up.
    fn exited(&self, why: String) {
        if !self.is_copy() {
            let name = &self.machine.name;
            let text = format!("I74: the supervisor of {name} has exited: {why}");
            self.fleet.fail(text);
        }
        lock(&self.machine.state).error = Some(why);
    }

    /// One start of a server, with the options that its flags would give it.
    fn start(
        &self,
        server: &Server,
        shutdown: Boxed<'static, ()>,
    ) -> Boxed<'static, Result<(), Fatal>> {
        let program = server.program;
        let mut replica = match &server.role {
            Role::Initial { id, peers } => {
                Options::new(u64::from(program == Program::Member), *id, peers.clone())
            }
            Role::Spare => Options::new(SPARE, 0, [(0, server.address.of(program))].into()),
        };
        replica.machine = Some(server.address.to_string());
        if self.fleet.options.small_limits {
            kv_cluster::small(&mut replica);
        }
        let listen = Address::new("0.0.0.0", server.address.port).of(program);
        let (ctrlers, disk) = (server.controllers.clone(), self.disk(program));
        match program {
            Program::Controller => {
                let options = ctrler::server::ServerOptions {
                    replica,
                    listen,
                    shards: self.fleet.options.shards,
                    ctrlers,
                };
                ctrler::server::run(options, disk, shutdown)
            }
            Program::Member => {
                let redis = RedisOptions {
                    proxy: Some(format!("0.0.0.0:{REDIS_PORT}")),
                    ..RedisOptions::default()
                };
                let options = kv_node::server::ServerOptions {
                    replica,
                    listen,
                    ctrlers,
                    redis,
                };
                kv_node::server::run(options, disk, shutdown)
            }
        }
    }
}

impl Host for SimHost {
    fn run(
        &self,
        server: Server,
        mut stop: oneshot::Receiver<()>,
    ) -> Boxed<'static, Result<(), String>> {
        let (fleet, name, program) = (&self.fleet, &self.machine.name, server.program);
        if self.is_copy() {
            fleet.fail(format!(
                "I75: a copy of a running machine's directory starts a server: {server:?}"
            ));
        }
        let founds = server.role != Role::Spare && self.machine.identity(program).is_none();
        if founds && fleet.has_served() {
            fleet.fail(format!(
                "I70: {name} founds a cluster, although one has served clients and a listed \
                 machine still has its directory: {server:?}"
            ));
        }
        let host = self.clone();
        Box::pin(async move {
            loop {
                let (shutdown, asked) = oneshot::channel::<()>();
                let mut running = host.start(&server, Box::pin(async { _ = asked.await }));
                let ended = tokio::select! {
                    biased;
                    ended = &mut running => Some(ended),
                    _ = &mut stop => None,
                };
                drop(shutdown);
                let is_stopped = ended.is_none();
                let ended = match ended {
                    Some(ended) => ended,
                    None => running.await,
                };
                // The end of a process releases its lock, and ends its writes.
                host.machine.disk(program).process_kill();
                if let Err(error) = ended {
                    lock(&host.machine.state).error = Some(format!("{}: {error}", program.name()));
                }
                if is_stopped || timeout(PAUSE, &mut stop).await.is_ok() {
                    return Ok(());
                }
            }
        })
    }

    fn disk(&self, program: Program) -> Disk {
        self.machine.disk(program).disk()
    }

    fn set_aside(&self, program: Program) -> Result<(), String> {
        let (fleet, machine) = (&self.fleet, &self.machine);
        if let Some(own) = machine.identity(program).filter(|_| fleet.has_served()) {
            let committed = lock(&fleet.known).committed.get(&own.group).cloned();
            let is_member = committed.as_ref().map_or(own.bootstrapped, |(_, it)| {
                let sets = [&it.voters, &it.outgoing, &it.learners];
                sets.iter().any(|set| set.contains(&own.node))
            });
            if is_member {
                fleet.fail(format!(
                    "I73: {} sets the directory of node {} of group {} aside, whose removal is not \
                     committed; the last committed change, with its index, is {committed:?}",
                    machine.name, own.node, own.group
                ));
            }
        }
        machine.disk(program).wipe();
        let mut state = lock(&machine.state);
        state.has_set_aside = true;
        state.views[program as usize] = None;
        Ok(())
    }

    fn has_set_aside(&self) -> bool {
        lock(&self.machine.state).has_set_aside
    }

    fn delete_set_aside(&self) -> Result<(), String> {
        lock(&self.machine.state).has_set_aside = false;
        Ok(())
    }

    fn publish(&self, status: &Status) -> Result<(), String> {
        lock(&self.machine.state).status = status.clone();
        Ok(())
    }
}
