//! The two servers of a machine: which role each gets, and their starts and stops.

use crate::address::{Address, Program};
use crate::founding::{ClusterId, Stage};
use crate::host::{Host, Role, Server};
use crate::record::Record;
use raft::identity::{self, Identity};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

struct Child {
    /// Dropping it stops the server.
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<Result<(), String>>,
}

/// The servers that run.
pub(crate) struct Children {
    pub(crate) host: Arc<dyn Host>,
    running: BTreeMap<Program, Child>,
}

impl Children {
    pub(crate) fn new(host: Arc<dyn Host>) -> Children {
        let running = BTreeMap::new();
        Children { host, running }
    }

    /// The identity of a server's directory. `None` if it has none, or a damaged one, which the
    /// server reports itself.
    pub(crate) async fn identity(&self, program: Program) -> Option<Identity> {
        let disk = self.host.disk(program);
        let own = disk.clone();
        disk.job(move || identity::read(&own).ok()).await
    }

    /// See [`Answer::bootstrapped`](crate::founding::Answer::bootstrapped).
    pub(crate) async fn bootstrapped(&self) -> Option<ClusterId> {
        let cluster = self.identity(Program::Controller).await?.cluster?;
        (self.identity(Program::Member).await?.bootstrapped).then_some(cluster)
    }

    /// Whether one of the servers has ever met another member of its group.
    pub(crate) async fn have_met_peers(&self) -> bool {
        let controller = self.identity(Program::Controller).await;
        let identities = [controller, self.identity(Program::Member).await];
        (identities.iter().flatten()).any(|identity| !identity.met.is_empty())
    }

    /// Starts a server unless it runs. Fails if it cannot run.
    pub(crate) async fn keep(
        &mut self,
        program: Program,
        record: &Record,
        address: &Address,
    ) -> Result<(), String> {
        match self.running.get(&program) {
            Some(child) if child.task.is_finished() => return self.stop(program).await,
            Some(_) => return Ok(()),
            None => {}
        }
        let identity = self.identity(program).await;
        if identity.is_none()
            && matches!(
                record.stage,
                Stage::Member {
                    has_peers: false,
                    ..
                }
            )
        {
            return Err(format!(
                "{} is missing or damaged, and no other machine has a copy of this server's data: \
                 restore the whole data directory, or empty it to begin a new cluster",
                self.host.disk(program).path(identity::FILE).display()
            ));
        }
        let server = Server {
            program,
            address: address.clone(),
            role: role(program, record, address, identity.as_ref()),
            controllers: controllers(record, address),
        };
        let (stop, stopped) = oneshot::channel();
        let (stop, task) = (
            Some(stop),
            world::sync::spawn(self.host.run(server, stopped)),
        );
        self.running.insert(program, Child { stop, task });
        Ok(())
    }

    /// Stops a server if it runs, and waits for its end.
    pub(crate) async fn stop(&mut self, program: Program) -> Result<(), String> {
        let Some(child) = self.running.get_mut(&program) else {
            return Ok(());
        };
        child.stop = None;
        let ended = (&mut child.task).await;
        self.running.remove(&program);
        ended.map_err(|error| error.to_string())?
    }

    /// Stops both servers at once, and waits for their ends.
    pub(crate) async fn stop_all(&mut self) -> Result<(), String> {
        (self.running.values_mut()).for_each(|child| child.stop = None);
        let member = self.stop(Program::Member).await;
        self.stop(Program::Controller).await.and(member)
    }
}

/// Where a machine at `address` looks for the controllers.
pub(crate) fn controllers(record: &Record, address: &Address) -> Vec<String> {
    // The machine's own controller may have moved since it was recorded.
    let former = record.address.of(Program::Controller);
    let others = record.controllers.iter().filter(|other| **other != former);
    let mut all = Vec::from_iter(others.cloned().chain([address.of(Program::Controller)]));
    all.sort();
    all.dedup();
    all
}

/// A server bootstraps only while its machine founds. Later an empty directory makes a spare: as an
/// initial member it could found a second group.
fn role(program: Program, record: &Record, own: &Address, identity: Option<&Identity>) -> Role {
    let founders = record.stage.founders();
    let position = founders.iter().position(|it| it.machine == record.machine);
    // A spare that has begun a later group has the number 1 too.
    let is_initial = matches!(record.stage, Stage::Founding(_))
        || identity.is_some_and(|identity| identity.id() != 0 && identity.group <= FIRST_GROUP);
    let Some(position) = position.filter(|_| is_initial) else {
        return Role::Spare;
    };
    let id = position as u64 + 1;
    let mut peers =
        BTreeMap::from_iter((1..).zip(founders.iter().map(|it| it.address.of(program))));
    peers.insert(id, own.of(program));
    Role::Initial { id, peers }
}

/// The group of which the founders' members are the initial members.
pub(crate) const FIRST_GROUP: u64 = 1;
