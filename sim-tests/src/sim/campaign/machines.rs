//! The servers of a run: which faults hold each of them down, whose disk was damaged, and who may
//! exit with an error. The `supervisor` restarts those that exit, and the `operator` makes them
//! members again.

mod operator;
mod supervisor;

use crate::campaign::fault::Down;
use crate::campaign::plan::SPARES;
use crate::sim::kv_cluster::KvCluster;
use crate::sim::nodes::Key;
use ctrler_client::config::GroupId;
use raft_api::Goal;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::sleep;
use world::sync::lock;

#[derive(Default)]
struct State {
    /// How many faults hold a machine down.
    held: BTreeMap<Key, u32>,
    paused: BTreeSet<Key>,
    /// How many faults make a disk fail at present. Its server may exit with an error.
    failing: BTreeMap<Key, u32>,
    /// Machines whose disk failed since their server started and works again. The server may not
    /// have noticed yet; the number counts the supervisor's checks since then.
    shaken: BTreeMap<Key, u32>,
    /// How many faults make a disk slow.
    late: BTreeMap<Key, u32>,
    /// Servers that were asked to shut down, with the supervisor's checks since then.
    leaving: BTreeMap<Key, u32>,
    /// Machines whose disk lost data that it had made durable.
    spoiled: BTreeSet<Key>,
    /// Those of them whose disk is an older image of itself.
    older: BTreeSet<Key>,
    /// Machines that an operator has not admitted yet, as what he admits them: those that lost
    /// their disk replace their former member, those with another address are still voters.
    to_admit: BTreeMap<Key, Goal>,
    /// Those of them whose member is to be removed first.
    to_remove: BTreeSet<Key>,
    /// Machines whose disk may have failed to remove a file. The next start removes it.
    untidy: BTreeSet<Key>,
    /// Somebody has taken backups.
    has_backups: bool,
    /// Machines that are down for good.
    dead: BTreeSet<Key>,
    /// Machines that are up and broken forever.
    broken_forever: BTreeSet<Key>,
    /// Machines whose server exited and is not yet being restarted.
    exited: Vec<Key>,
    /// How often a server exited in a row.
    tries: BTreeMap<Key, u32>,
    /// Machines whose server exited too often to be restarted before everything is healed.
    given_up: BTreeSet<Key>,
    /// The errors with which servers exited, and how often.
    errors: BTreeMap<(Key, String), u32>,
}

impl State {
    /// The server may exit with an error: its disk fails or did so a moment ago, was damaged, or is
    /// broken forever.
    fn is_excused(&self, key: Key) -> bool {
        self.failing.contains_key(&key)
            || self.shaken.contains_key(&key)
            || self.spoiled.contains(&key)
            || self.broken_forever.contains(&key)
    }

    /// A server that starts on a working disk is not affected by earlier failures of it.
    fn starts(&mut self, key: Key) {
        if !self.failing.contains_key(&key) {
            self.shaken.remove(&key);
            self.untidy.remove(&key);
        }
    }
}

/// Takes one from a count, and forgets the machine at 0.
fn one_less(counts: &mut BTreeMap<Key, u32>, key: Key) {
    if let Some(count) = counts.get_mut(&key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(&key);
        }
    }
}

/// The servers of a run. Cheap to clone.
#[derive(Clone)]
pub struct Machines {
    /// The cluster that they form.
    pub cluster: KvCluster,
    sites: Arc<BTreeMap<Key, (GroupId, u64)>>,
    state: Arc<Mutex<State>>,
}

impl Machines {
    /// The machines of a cluster whose servers are all up.
    pub fn new(cluster: KvCluster, groups: u64) -> Machines {
        let sites = (0..=groups)
            .chain([SPARES])
            .flat_map(|g| cluster.members(g).into_iter().map(move |n| (g, n)))
            .map(|(g, n)| (cluster.key(g, n), (g, n)))
            .collect();
        Machines {
            cluster,
            sites: Arc::new(sites),
            state: Arc::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Group and node id of a machine.
    pub fn site(&self, key: Key) -> (GroupId, u64) {
        self.sites[&key]
    }

    /// All machines.
    pub fn all(&self) -> Vec<Key> {
        self.sites.keys().copied().collect()
    }

    /// Notes that the disk fails, so the server may exit with an error, until
    /// [`Machines::disk_works`].
    pub fn disk_fails(&self, key: Key) {
        *self.state().failing.entry(key).or_default() += 1;
    }

    /// Notes that the disk is slow, so a shutdown may take long, until [`Machines::disk_hurries`].
    pub fn disk_is_late(&self, key: Key) {
        *self.state().late.entry(key).or_default() += 1;
    }

    /// Undoes one [`Machines::disk_is_late`].
    pub fn disk_hurries(&self, key: Key) {
        one_less(&mut self.state().late, key);
    }

    /// Undoes one [`Machines::disk_fails`]. A server that is still up may exit until it has been
    /// restarted or has had the time to notice the failure.
    pub fn disk_works(&self, key: Key) {
        let mut state = self.state();
        one_less(&mut state.failing, key);
        state.shaken.insert(key, 0);
    }

    /// Notes that the disk may fail to remove a file.
    pub fn may_be_untidy(&self, key: Key) {
        self.state().untidy.insert(key);
    }

    /// Notes that somebody takes backups. Members keep their states for minutes.
    pub fn note_backups(&self) {
        self.state().has_backups = true;
    }

    /// Whether somebody has taken backups.
    pub fn has_backups(&self) -> bool {
        self.state().has_backups
    }

    /// True when every file that the server removed is gone.
    pub fn is_tidy(&self, key: Key) -> bool {
        !self.state().untidy.contains(&key)
    }

    /// Notes that the disk was replaced (`whole`) or damaged. Neither its server nor the group can
    /// rely on what it held.
    pub fn spoil(&self, key: Key, whole: bool) {
        let (group, node) = self.site(key);
        match whole {
            true => crate::sim::ledger::replaced(group, node),
            false => crate::sim::ledger::damaged(group, node),
        }
        self.state().spoiled.insert(key);
    }

    /// Notes that the disk was replaced by an older image of itself.
    pub fn age(&self, key: Key) {
        self.spoil(key, true);
        self.state().older.insert(key);
    }

    fn start(&self, key: Key) {
        if !self.cluster.nodes.is_up(key) {
            // The exit of the previous run of the server is judged by the disk faults of that time.
            self.judge();
            self.state().starts(key);
            self.cluster.nodes.start(key);
        }
    }

    /// Machines whose disk was damaged or replaced.
    pub fn spoiled(&self) -> BTreeSet<Key> {
        self.state().spoiled.clone()
    }

    /// Machines whose disk is an older image of itself.
    pub fn older(&self) -> BTreeSet<Key> {
        self.state().older.clone()
    }

    /// Takes a server down, or keeps it down. It starts again after as many calls of
    /// [`Machines::release`].
    pub async fn hold(&self, key: Key, how: Down) {
        let first = {
            let mut state = self.state();
            let held = state.held.entry(key).or_default();
            *held += 1;
            *held == 1
        };
        if first {
            self.take_down(key, how).await;
        }
    }

    /// Takes a server down for good.
    pub async fn bury(&self, key: Key, how: Down) {
        self.state().dead.insert(key);
        self.hold(key, how).await;
    }

    async fn take_down(&self, key: Key, how: Down) {
        let nodes = &self.cluster.nodes;
        let paused = self.unpause(key);
        if !nodes.is_up(key) {
            return;
        }
        match how {
            Down::Power => nodes.kill(key),
            Down::Silent => nodes.vanish(key),
            Down::Process => nodes.crash(key),
            Down::Graceful if paused => nodes.crash(key),
            Down::Graceful => nodes.stop(key).await,
        }
        self.tell_down(key);
    }

    /// For the timeline: a server cannot report that it is gone.
    fn tell_down(&self, key: Key) {
        let (group, node) = self.site(key);
        world::observe(world::Site { group, node }, world::Event::Down);
    }

    /// Undoes one [`Machines::hold`], and starts the server when nothing else holds it down.
    pub fn release(&self, key: Key) {
        {
            let mut state = self.state();
            let Some(held) = state.held.get_mut(&key) else {
                return;
            };
            *held -= 1;
            if *held > 0 {
                return;
            }
            state.held.remove(&key);
            state.tries.remove(&key);
        }
        self.start(key);
    }

    /// Fails the power of a machine, and restores it after `down` unless something else holds it
    /// down.
    pub async fn blink(&self, key: Key, down: Duration) {
        self.hold(key, Down::Power).await;
        sleep(down).await;
        self.release(key);
    }

    /// True when the machine is up, and neither suspended nor broken forever.
    pub fn is_well(&self, key: Key) -> bool {
        let state = self.state();
        let here = !state.paused.contains(&key) && !state.broken_forever.contains(&key);
        here && self.cluster.nodes.is_up(key)
    }

    /// True when the machine is well and its server runs: it has not exited.
    pub fn serves(&self, key: Key) -> bool {
        let ended = {
            let state = self.state();
            state.exited.contains(&key) || state.given_up.contains(&key)
        };
        !ended && self.is_well(key)
    }

    /// Notes that the machine is broken forever, although it is up.
    pub fn give_up(&self, key: Key) {
        self.state().broken_forever.insert(key);
    }

    /// Suspends the server's process, if the machine is well.
    pub fn pause(&self, key: Key) {
        if self.is_well(key) {
            self.cluster.nodes.pause(key);
            self.state().paused.insert(key);
        }
    }

    /// Continues a suspended process. True when it was suspended.
    pub fn unpause(&self, key: Key) -> bool {
        let was = self.state().paused.remove(&key);
        if was {
            self.cluster.nodes.resume(key);
        }
        was
    }

    /// Ends all faults of processes and disks: continues and starts every server, and takes those
    /// in `broken` down forever.
    pub fn recover(&self, broken: &BTreeSet<Key>) {
        let broken = &(broken | &self.state().dead);
        self.restart_exited();
        self.check_shutdowns();
        for key in self.all() {
            self.unpause(key);
        }
        let given_up;
        {
            let mut state = self.state();
            state.held.clear();
            state.tries.clear();
            state.late.clear();
            for key in std::mem::take(&mut state.failing).into_keys() {
                state.shaken.insert(key, 0);
            }
            given_up = std::mem::take(&mut state.given_up);
            // No number of releases starts them again. (A fault that was aimed at "the leader" may
            // still hold and release one of them.)
            state
                .held
                .extend(broken.iter().map(|key| (*key, u32::MAX / 2)));
        }
        let nodes = &self.cluster.nodes;
        for key in self.all() {
            let disk = nodes.disk(key);
            disk.clear_faults();
            let crashed = disk.crashed() || given_up.contains(&key) || nodes.is_leaving(key);
            match (broken.contains(&key), nodes.is_up(key)) {
                (true, true) => {
                    nodes.kill(key);
                    self.tell_down(key);
                }
                (false, true) if crashed => {
                    nodes.kill(key);
                    self.start(key);
                }
                (false, false) => self.start(key),
                _ => {}
            }
        }
    }
}
