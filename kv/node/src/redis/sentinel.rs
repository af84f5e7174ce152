//! Answers as a Sentinel would, so that a client with several addresses finds a proxy port. Servers
//! check each other only while clients ask or listen.

mod choosing;

use super::names::{SWITCH, host_and_port, id};
use super::options::RedisOptions;
use super::pubsub::Hub;
use super::stop::Dismissal;
use super::topology::{Candidate, Reach, Topology};
use crate::server::peers::SentinelState;
use bytes::Bytes;
use choosing::{Chooser, SILENCE, works};
use ctrler_client::config::GroupId;
use kv_redis::Reply;
use kv_redis::table::Sentinel as Asked;
use raft::identity::SPARE;
use raft::protocol::NodeId;
use std::sync::{Arc, Mutex};
use world::clock::{Duration, Instant, now, sleep, timeout};
use world::sync::{lock, spawn};

/// The name of the cluster, unless flags give others. The examples of all clients have it.
const NAME: &str = "mymaster";
/// Most other servers that a client is told of. Some connect to all of them.
const PEERS: usize = 8;
/// Time between two checks of the servers while somebody listens. A result that is younger is
/// reused.
const PERIOD: Duration = Duration::from_millis(350);
/// Takes the place of [`PERIOD`] while the master does not answer.
const DOUBTING: Duration = Duration::from_millis(50);
/// Clients often give a Sentinel a tenth of a second. So after this time they get the result of the
/// last check, if that is [`RECENT`].
const QUICK: Duration = Duration::from_millis(40);
/// The result of a check may stand in for a slow newer one up to this age.
const RECENT: Duration = Duration::from_secs(3);

/// A port of a server.
#[derive(Clone, PartialEq)]
struct Address {
    place: (GroupId, NodeId),
    address: String,
}

/// The result of one check of the servers.
struct CheckResult {
    at: Instant,
    master: Option<Address>,
    /// Since when that has not answered.
    missed: Option<Instant>,
    /// The Sentinel ports of the other servers that work.
    others: Vec<Address>,
}

pub(super) struct Sentinel {
    names: Vec<String>,
    topology: Arc<Topology>,
    /// Where clients reach this server's proxy port, if it has one.
    own_proxy: Option<String>,
    sentinel_state: Arc<Mutex<SentinelState>>,
    /// The subscribers of the Sentinel port.
    hub: Arc<Hub>,
    dismissal: Arc<Dismissal>,
    /// With the last master that subscribers know of. Locked during a check.
    chooser: tokio::sync::Mutex<(Chooser, Option<Address>)>,
    last_check: Mutex<Option<Arc<CheckResult>>>,
    /// Held by the task that repeats the check for the subscribers.
    watching: tokio::sync::Mutex<()>,
}

impl Sentinel {
    /// `own_proxy`: where clients reach this server's proxy port.
    pub(super) fn new(
        options: &RedisOptions,
        topology: Arc<Topology>,
        own_proxy: Option<String>,
        sentinel_state: Arc<Mutex<SentinelState>>,
        hub: Arc<Hub>,
        dismissal: Arc<Dismissal>,
    ) -> Arc<Sentinel> {
        Arc::new(Sentinel {
            names: match &options.sentinel_names[..] {
                [] => vec![NAME.to_owned()],
                names => names.to_vec(),
            },
            own_proxy,
            sentinel_state,
            topology,
            hub: hub.of_events(),
            dismissal,
            chooser: Default::default(),
            last_check: Mutex::default(),
            watching: Default::default(),
        })
    }

    /// The subscribers of the Sentinel port.
    pub(super) fn hub(&self) -> Arc<Hub> {
        self.hub.clone()
    }

    fn place(&self) -> (GroupId, NodeId) {
        (self.topology.group(), self.topology.node())
    }

    /// Checks the servers, unless that has just been done, and announces a new master to
    /// subscribers.
    async fn check(&self) -> Arc<CheckResult> {
        let (chooser, announced) = &mut *self.chooser.lock().await;
        let is_fresh = |found: &Arc<CheckResult>| {
            found.at.elapsed() < found.missed.map_or(PERIOD, |_| DOUBTING)
        };
        if let Some(found) = lock(&self.last_check).clone().filter(is_fresh) {
            return found;
        }
        let (began, doubted) = (now(), chooser.choice.map(|choice| choice.master.0));
        let all = self.topology.candidates(doubted).await;
        let at = |place, address: Option<&String>| {
            Some(Address {
                place,
                address: address?.clone(),
            })
        };
        // A spare names the same master as the members do.
        let own_group = self.place().0;
        let is_known = |one: &Candidate| one.place.0 == own_group || own_group == SPARE;
        let master = match all.iter().any(is_known) {
            true => chooser
                .choose(&all, [began, now()])
                .and_then(|one| at(one.place, one.proxy.as_ref())),
            // No controller has told it of a cluster with its group.
            false => {
                at(self.place(), self.own_proxy.as_ref()).filter(|_| !self.dismissal.is_cut_off())
            }
        };
        lock(&self.sentinel_state).choice = chooser.choice;
        if let Some(new) = &master
            && let Some(old) = announced
                .replace(new.clone())
                .filter(|old| old.address != new.address)
        {
            self.tell(&old, new);
        }
        let others = (all.iter())
            .filter(|one| one.place != self.place() && works(one, &all))
            .filter_map(|one| at(one.place, one.sentinel_state.port.as_ref()));
        let is_unreached = |one: &Candidate| {
            master
                .as_ref()
                .is_some_and(|master| master.place == one.place)
                && one.reach != Reach::Answers
        };
        let is_lost = self.dismissal.is_cut_off() && all.iter().any(is_unreached);
        let found = Arc::new(CheckResult {
            at: now(),
            master: master.filter(|_| !is_lost),
            missed: chooser.missed,
            others: others.take(PEERS).collect(),
        });
        lock(&self.last_check).insert(found).clone()
    }

    fn tell(&self, old: &Address, new: &Address) {
        tracing::info!(
            old = old.address,
            new = new.address,
            "Sentinel clients get another master"
        );
        let (old, new) = (host_and_port(&old.address), host_and_port(&new.address));
        for name in &self.names {
            let event = format!("{name} {} {} {} {}", old.0, old.1, new.0, new.1);
            self.hub.registry().tell_listeners(SWITCH, event.into());
        }
    }

    /// What clients are told. While the master may be failing, they wait for the outcome.
    async fn present(self: &Arc<Self>) -> Arc<CheckResult> {
        loop {
            let (sentinel, last) = (self.clone(), lock(&self.last_check).clone());
            // It goes on for the next caller.
            let checking = spawn(async move { sentinel.check().await });
            let found = match last.filter(|last| last.at.elapsed() < RECENT) {
                Some(last) => timeout(QUICK, checking)
                    .await
                    .ok()
                    .and_then(Result::ok)
                    .unwrap_or(last),
                None => self.check().await,
            };
            if found.master.is_none()
                || found
                    .missed
                    .is_none_or(|since| since.elapsed() > 2 * SILENCE)
            {
                return found;
            }
            sleep(DOUBTING).await;
        }
    }

    /// Answers a subcommand of `SENTINEL`. `args` are the words after the subcommand's name.
    pub(super) async fn answer(self: &Arc<Self>, asked: Asked, args: &[Bytes]) -> Reply {
        let found = self.present().await;
        let (master, others) = (found.master.as_ref(), &found.others);
        let describe = |name: &String| describe_master(name, master, others.len());
        let is_asked = |name: &&String| args.first().is_some_and(|asked| asked == name.as_bytes());
        match (asked, self.names.iter().find(is_asked)) {
            (Asked::MyId, _) => Reply::bulk(id(self.place().0, self.place().1)),
            (Asked::Masters, _) => Reply::Array(self.names.iter().map(describe).collect()),
            (Asked::Address, name) => match master.filter(|_| name.is_some()) {
                Some(master) => {
                    let (host, port) = host_and_port(&master.address);
                    Reply::Array([host, port.to_string()].map(Reply::bulk).into())
                }
                None => Reply::NullArray,
            },
            (_, None) => Reply::error("No such master with that name"),
            (Asked::Master, Some(name)) => describe(name),
            (Asked::Replicas, _) => Reply::Array(Vec::new()),
            (Asked::Sentinels, _) => {
                let describe = |other: &Address| {
                    Reply::Map(fields(
                        &id(other.place.0, other.place.1),
                        Some(other),
                        "sentinel",
                    ))
                };
                Reply::Array(others.iter().map(describe).collect())
            }
            (Asked::Quorum, _) if master.is_none() => {
                Reply::Error("NOQUORUM This server knows of no proxy port that works".into())
            }
            (Asked::Quorum, _) => {
                Reply::Simple(format!("OK {} usable Sentinels.", others.len() + 1))
            }
        }
    }

    /// `ROLE` on the Sentinel port.
    pub(super) fn role(&self) -> Reply {
        let names = self.names.iter().cloned().map(Reply::bulk);
        Reply::Array(vec![Reply::bulk("sentinel"), Reply::Array(names.collect())])
    }

    /// Its section of `INFO` there.
    pub(super) async fn lines(self: &Arc<Self>) -> Vec<String> {
        let found = self.present().await;
        let (status, address) = found
            .master
            .as_ref()
            .map_or(("sdown", ""), |master| ("ok", &master.address));
        let count = found.others.len() + 1;
        let master = |(number, name)| {
            format!(
                "master{number}:name={name},status={status},address={address},slaves=0,sentinels={count}"
            )
        };
        let first = [
            format!("sentinel_masters:{}", self.names.len()),
            "sentinel_tilt:0".into(),
        ];
        first
            .into_iter()
            .chain(self.names.iter().enumerate().map(master))
            .collect()
    }

    /// Repeats the check while anybody listens to [`SWITCH`].
    pub(super) fn watch(self: &Arc<Self>) {
        let sentinel = self.clone();
        spawn(async move {
            // The task that has the lock goes on for this subscriber too.
            let Ok(_only) = sentinel.watching.try_lock() else {
                return;
            };
            while sentinel.hub.registry().has_listeners(SWITCH) {
                let found = sentinel.check().await;
                sleep(found.missed.map_or(PERIOD, |_| PERIOD / 2)).await;
            }
        });
    }
}

fn fields(name: &str, of: Option<&Address>, flags: &str) -> Vec<(Reply, Reply)> {
    let (host, port) = host_and_port(of.map_or("", |of| &of.address));
    let run_id = of.map(|of| id(of.place.0, of.place.1)).unwrap_or_default();
    let pairs = [
        ("name", name.to_owned()),
        ("ip", host),
        ("port", port.to_string()),
        ("runid", run_id),
        ("flags", flags.to_owned()),
    ];
    pairs
        .map(|(name, value)| (Reply::bulk(name), Reply::bulk(value)))
        .into()
}

/// Without a port that works it is down, and clients ask the next server.
fn describe_master(name: &str, master: Option<&Address>, others: usize) -> Reply {
    let flags = master.map_or("s_down,master", |_| "master");
    let more = [
        ("role-reported", "master".to_owned()),
        ("num-slaves", "0".to_owned()),
        ("num-other-sentinels", others.to_string()),
        ("quorum", "1".to_owned()),
    ];
    let mut all = fields(name, master, flags);
    all.extend(more.map(|(name, value)| (Reply::bulk(name), Reply::bulk(value))));
    Reply::Map(all)
}
