//! Starts a replica: recovers what is on disk, spawns the tasks, and supervises them until one
//! fails or the replica stops.

use super::apply::Applier;
use super::apply::events::Apply;
use super::consensus::Consensus;
use super::error::Fatal;
use super::handle::Replica;
use super::log_task;
use super::members::{bootstrap, first_release, founder};
use super::net::peers::Peers;
use super::options::Options;
use super::shared::{Receivers, Shared};
use super::snapshot::old_state;
use super::space::disk_watch;
use super::trace;
use crate::identity::{self, Identity, IdentityError};
use crate::log::{Log, LogError, LogOwner, Recovered};
use crate::machine::Machine;
use crate::space::Ledger;
use crate::store::{Opened, Stamp, Store};
use bytes::Bytes;
use raft_protocol::{Core, Membership, Start};
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinHandle};
use world::Boxed;
use world::disk::{DirLock, Disk};
use world::net::BoxFuture;
use world::random;

impl<M: Machine> Replica<M> {
    /// Opens the data directory on `disk`, or creates it, and starts the replica.
    ///
    /// The returned future runs the replica, so it has to be polled, or at least kept. Dropping it
    /// aborts all tasks. It resolves with an error when the replica fails, and with `Ok` after
    /// [`Replica::stop`].
    pub async fn start(
        mut options: Options,
        disk: Disk,
        mut machine: M,
    ) -> Result<(Replica<M>, BoxFuture<Result<(), Fatal>>), Fatal> {
        let mut found = recover(&mut options, &disk).await?;
        machine.start(options.node);
        machine.load(found.store.rows())?;
        let commands = std::mem::take(&mut found.of_first_release);
        first_release::detect(&mut found.identity, &disk, &mut machine, commands).await?;
        let (identity, stamp) = (found.identity.clone(), found.store.stamp());
        let ledger = found.store.ledger().clone();
        let (shared, ends) = Shared::new(options, ledger, identity, &found.core, &stamp);
        trace::start(
            shared.site,
            &found.core,
            found.identity.id(),
            found.identity.boot,
            found.log_damaged,
            found.state_lost,
        );
        let reads = shared.options.level.into();
        world::observe(shared.site, world::Event::Build { reads });
        let applier = shared.clone();
        let apply = |store, events| -> Applying {
            Box::pin(Applier::new(applier, store, machine, events).run())
        };
        let tasks = Tasks::spawn(&shared, ends, found, Box::new(apply));
        let end = supervise(shared.clone(), tasks);
        Ok((Replica::new(shared), end))
    }
}

/// What a start has found on disk.
pub(super) struct Found {
    pub(super) identity: Identity,
    pub(super) lock: DirLock,
    pub(super) store: Store,
    pub(super) log: Log,
    pub(super) core: Core,
    /// Synced entries of the log were lost.
    log_damaged: bool,
    /// The state was lost, and will be rebuilt.
    state_lost: bool,
    /// See [`first_release::commands`].
    of_first_release: Vec<Bytes>,
}

pub(super) fn recover<'a>(
    options: &'a mut Options,
    disk: &'a Disk,
) -> Boxed<'a, Result<Found, Fatal>> {
    Box::pin(async move {
        let (identity, lock) = open_identity(options, disk).await?;
        options.node = identity.node;
        let (mut store, lost) = match Store::open(disk, options.store.clone()).await? {
            Opened::Ready(store) => (*store, None),
            Opened::Lost(store, reason) => (*store, Some(reason)),
        };
        let stamp = store.stamp();
        let (log, recovered) = open_log(options, store.ledger(), &identity, &stamp).await?;

        // If the log does not reach back to the state, only a snapshot of another member can help.
        // Otherwise the log can be applied again, even to an empty state.
        let state_lost = recovered.base.index > stamp.index;
        let missing = || format!("{} is missing", disk.path("CURRENT").display());
        let lost = lost.or_else(|| state_lost.then(missing));
        if let Some(reason) = &lost {
            let (group, node) = (options.group, options.node);
            let cure = match state_lost {
                true => "a peer's snapshot",
                false => "the log",
            };
            tracing::error!(group, node, %reason, "state lost: to be rebuilt from {cure}");
        }

        let log_damaged = recovered.damage.is_some();
        let of_first_release = first_release::commands(&recovered);
        let core = core(options, &identity, &stamp, recovered, state_lost)?;
        if stamp.membership.voters.is_empty() {
            store.set_configuration(bootstrap::initial_membership(&identity));
        }
        Ok(Found {
            identity,
            lock,
            store,
            log,
            core,
            log_damaged,
            state_lost: lost.is_some(),
            of_first_release,
        })
    })
}

pub(super) fn open_identity<'a>(
    options: &'a Options,
    disk: &'a Disk,
) -> Boxed<'a, Result<(Identity, DirLock), Fatal>> {
    Box::pin(async move {
        let (group, node) = (options.group, options.node);
        let members = options.peers.keys().copied().collect();
        let opened = disk.clone();
        let open = move || {
            // Wrong members are refused before anything is written.
            identity::check_members(&opened, group, node, &members)?;
            identity::open(&opened, group, node)
        };
        Ok(disk.job(open).await?)
    })
}

pub(super) fn open_log<'a>(
    options: &'a Options,
    ledger: &'a Ledger,
    identity: &'a Identity,
    stamp: &'a Stamp,
) -> Boxed<'a, Result<(Log, Recovered), Fatal>> {
    Box::pin(async move {
        let (group, node, disk) = (options.group, options.node, ledger.disk());
        // The directory keeps its owner, also when the group admits it under another number.
        let owner = LogOwner {
            group,
            node: identity.id(),
            disk: identity.disk,
        };
        let (opened, log_options, covered) = (ledger.clone(), options.log.clone(), stamp.meta());
        let bootstrapped = identity.bootstrapped;
        let open = move || {
            // `Log::open` would create a missing log, and the next restart would accept that one.
            match bootstrapped && !Log::exists(opened.disk())? {
                true => Ok(None),
                false => Log::open(opened, owner, log_options, &covered).map(Some),
            }
        };
        let opened: Result<_, LogError> = disk.job(open).await;
        let Some((log, recovered)) = opened? else {
            // The member may have voted and acknowledged entries. Without its log it would break
            // those promises.
            return Err(Fatal::Other(format!(
                "{}: the log is gone, but this member has already taken part in its group: restore the directory",
                disk.path("log").display()
            )));
        };
        if let Some(torn) = &recovered.torn {
            tracing::info!(group, node, "cut an unfinished write off the log: {torn}");
        }
        if let Some(damage) = &recovered.damage {
            tracing::error!(
                group,
                node,
                "damaged log, cut there; this node abstains: {damage}"
            );
        }
        Ok((log, recovered))
    })
}

fn core(
    options: &Options,
    identity: &Identity,
    stamp: &Stamp,
    recovered: Recovered,
    state_lost: bool,
) -> Result<Core, Fatal> {
    let mut base = recovered.base;
    if base.membership.voters.is_empty() {
        base.membership = match base.index == stamp.index {
            true => stamp.membership.clone(),
            false => Membership::default(),
        };
    }
    if base.membership.voters.is_empty() {
        if base.index > 0 && identity.later.changed {
            return Err(Fatal::Other(format!(
                "the log begins after entry {} and does not say who the members are there: start with \
                 an empty directory, and replace this member",
                base.index
            )));
        }
        base.membership = bootstrap::initial_membership(identity);
    }
    Ok(Core::new(Start {
        id: options.node,
        settings: options.settings(),
        seed: random::random_u64(),
        hard_state: recovered.hard_state,
        commit: recovered.commit,
        applied: stamp.index.max(base.index),
        base,
        entries: recovered.entries,
        bootstrapped: identity.bootstrapped,
        state_lost,
    }))
}

/// The tasks of a running replica. Dropping them aborts them.
struct Tasks {
    raft: JoinHandle<()>,
    log: JoinHandle<Result<(), Fatal>>,
    apply: JoinHandle<Result<(), Fatal>>,
    disk_watch: JoinHandle<()>,
    /// See [`bootstrap::announce`].
    announced: JoinHandle<()>,
    /// Until this member may vote.
    bootstrap: Option<JoinHandle<Result<(), Fatal>>>,
    _lock: DirLock,
}

/// The apply task. No other one knows the type of the machine, so the others are compiled once.
type Applying = Boxed<'static, Result<(), Fatal>>;

impl Tasks {
    fn spawn(
        shared: &Arc<Shared>,
        ends: Receivers,
        found: Found,
        apply: Box<dyn FnOnce(Store, mpsc::UnboundedReceiver<Apply>) -> Applying>,
    ) -> Tasks {
        let (log_ops, log_rx) = mpsc::unbounded_channel();
        let applied = found.core.base().index.max(found.store.stamp().index);
        let raft = Consensus::new(
            shared.clone(),
            found.core,
            Peers::new(shared.clone()),
            log_ops,
            found.log.reader(),
            ends.inbox,
            ends.internal,
            applied,
        );
        let applying = apply(found.store, ends.apply);
        Tasks {
            raft: world::sync::spawn(raft.run()),
            log: world::sync::spawn(log_task::run(shared.clone(), found.log, log_rx)),
            apply: tokio::spawn(applying),
            disk_watch: world::sync::spawn(disk_watch::run(shared.clone())),
            announced: world::sync::spawn(bootstrap::announce(shared.clone())),
            bootstrap: (!found.identity.bootstrapped).then(|| {
                let bootstrap = bootstrap::bootstrap(shared.clone());
                world::sync::spawn(async move { Ok(bootstrap.await?) })
            }),
            _lock: found.lock,
        }
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        self.raft.abort();
        self.log.abort();
        self.apply.abort();
        self.disk_watch.abort();
        self.announced.abort();
        if let Some(bootstrap) = &self.bootstrap {
            bootstrap.abort();
        }
    }
}

/// Waits until a task fails, or until all have ended after a stop.
fn supervise(shared: Arc<Shared>, mut tasks: Tasks) -> Boxed<'static, Result<(), Fatal>> {
    Box::pin(async move {
        loop {
            tokio::select! {
                biased;
                error = shared.lifecycle.failed() => return Err(error),
                ended = &mut tasks.log => {
                    // Without an error, it ends only after the Raft task has.
                    flatten(ended)?;
                    break;
                }
                ended = &mut tasks.apply => {
                    flatten(ended)?;
                    return Err(Fatal::Other("the apply task ended".into()));
                }
                ended = bootstrapped(&mut tasks.bootstrap) => {
                    tasks.bootstrap = None;
                    flatten(ended)?;
                }
            }
        }
        if let Err(error) = (&mut tasks.raft).await {
            return Err(Fatal::Other(format!("the Raft task failed: {error}")));
        }
        if !shared.lifecycle.is_stopping() {
            return Err(Fatal::Other("the Raft task ended".into()));
        }
        // The apply task is last: it flushes the state.
        shared.apply.send(Apply::Stop);
        flatten((&mut tasks.apply).await)?;
        // Waits for a change of the identity. Later ones would overwrite those of the next start.
        shared.identity.close().await;
        let end = shared.lifecycle.take_end();
        if let Some(Fatal::OldState { index }) = end {
            old_state::remove(&shared, index).await?;
        }
        match end {
            Some(Fatal::Identity(IdentityError::SecondGroup(reason))) => {
                Err(founder::record(&shared, reason).await)
            }
            end => end.map_or(Ok(()), Err),
        }
    })
}

/// The end of the bootstrap task; never resolves if there is none.
async fn bootstrapped(
    task: &mut Option<JoinHandle<Result<(), Fatal>>>,
) -> Result<Result<(), Fatal>, JoinError> {
    match task {
        Some(task) => task.await,
        None => std::future::pending().await,
    }
}

fn flatten(ended: Result<Result<(), Fatal>, JoinError>) -> Result<(), Fatal> {
    ended.unwrap_or_else(|error| Err(Fatal::Other(format!("a task failed: {error}"))))
}
