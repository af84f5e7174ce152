//! Answers as a Sentinel would, so that a client with several addresses finds a proxy port.
//!
//! All proxy ports are masters, and nothing has to be agreed on. A server names its own, unless it
//! is cut off from its group. When another one is gone, it tells its subscribers to come to it.

use super::names::{SWITCH, host_and_port, id};
use super::options::RedisOptions;
use super::pubsub::Hub;
use super::stop::Dismissal;
use super::topology::{Proxy, Topology};
use bytes::Bytes;
use kv_redis::Reply;
use kv_redis::table::Sentinel as Asked;
use std::collections::BTreeMap;
use std::sync::Arc;
use world::clock::{Duration, sleep};
use world::sync::spawn;

/// The name of the cluster, unless flags give others. The examples of all clients have it.
const NAME: &str = "mymaster";
/// Most other servers that a client is told of. Some connect to all of them.
const PEERS: usize = 8;
/// Time between two looks for servers that are gone, while somebody listens.
const PERIOD: Duration = Duration::from_millis(350);
/// Looks in a row that must miss a server. One late answer would make clients reconnect in vain.
const MISSES: u32 = 2;

pub(super) struct Sentinel {
    names: Vec<String>,
    topology: Arc<Topology>,
    /// This server, if it has a proxy port.
    own: Option<Proxy>,
    hub: Arc<Hub>,
    dismissal: Arc<Dismissal>,
    /// Held by the task that tells the subscribers.
    watching: tokio::sync::Mutex<()>,
}

impl Sentinel {
    /// `own`: where clients reach this server's proxy port.
    pub(super) fn new(
        options: &RedisOptions,
        (topology, own): (Arc<Topology>, Option<String>),
        (hub, dismissal): (Arc<Hub>, Arc<Dismissal>),
    ) -> Arc<Sentinel> {
        let (group, node) = (topology.group(), topology.node());
        Arc::new(Sentinel {
            names: match &options.sentinel_names[..] {
                [] => vec![NAME.to_owned()],
                names => names.to_vec(),
            },
            own: own.map(|address| Proxy {
                group,
                node,
                address,
            }),
            topology,
            hub,
            dismissal,
            watching: Default::default(),
        })
    }

    /// The proxy port that this server names, among those that work. `None`: it knows of none.
    fn choose<'a>(&'a self, working: Option<&'a [Proxy]>) -> Option<&'a Proxy> {
        let is_cut_off = self.dismissal.is_cut_off();
        let works = |own: &&Proxy| !is_cut_off && working.is_none_or(|all| all.contains(own));
        let other = || working?.iter().find(|it| Some(*it) != self.own.as_ref());
        self.own.as_ref().filter(works).or_else(other)
    }

    /// Answers a subcommand. `args`: those behind it.
    pub(super) async fn answer(&self, asked: Asked, args: &[Bytes]) -> Reply {
        let own = (self.topology.group(), self.topology.node());
        let view = self.topology.glance().await;
        let working = view.and_then(|view| view.working_proxies(own.0));
        let master = self.choose(working.as_deref());
        let others = working
            .iter()
            .flatten()
            .filter(|other| (other.group, other.node) != own);
        let others = Vec::from_iter(others.take(PEERS));
        let describe = |name: &String| describe_master(name, master, others.len());
        let is_asked = |name: &&String| args.first().is_some_and(|asked| asked == name.as_bytes());
        match (asked, self.names.iter().find(is_asked)) {
            (Asked::MyId, _) => Reply::bulk(id(own.0, own.1)),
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
                let describe = |other: &&Proxy| {
                    Reply::Map(fields(
                        &id(other.group, other.node),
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

    /// Tells the subscribers of [`SWITCH`] of each proxy port that is gone, while there are any.
    pub(super) fn watch(self: &Arc<Self>) {
        let sentinel = self.clone();
        spawn(async move {
            // The task that has the lock goes on for this subscriber too.
            let Ok(_only) = sentinel.watching.try_lock() else {
                return;
            };
            let mut misses = BTreeMap::new();
            while sentinel.hub.registry().has_listeners(SWITCH) {
                sentinel.look(&mut misses).await;
                sleep(PERIOD).await;
            }
        });
    }

    /// `misses`: for each port that has worked, the looks that have missed it since.
    async fn look(&self, misses: &mut BTreeMap<String, u32>) {
        let view = self.topology.view().await;
        let working = view.working_proxies(self.topology.group());
        let Some(master) = self.choose(working.as_deref()) else {
            return;
        };
        misses.values_mut().for_each(|count| *count += 1);
        misses.extend(working.iter().flatten().map(|one| (one.address.clone(), 0)));
        for (gone, _) in misses.extract_if(.., |_, count| *count >= MISSES) {
            let (old, new) = (host_and_port(&gone), host_and_port(&master.address));
            for name in &self.names {
                let event = format!("{name} {} {} {} {}", old.0, old.1, new.0, new.1);
                self.hub.registry().tell_listeners(SWITCH, event.into());
            }
        }
    }
}

fn fields(name: &str, of: Option<&Proxy>, flags: &str) -> Vec<(Reply, Reply)> {
    let (host, port) = host_and_port(of.map_or("", |of| &of.address));
    let run_id = of.map(|of| id(of.group, of.node)).unwrap_or_default();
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
fn describe_master(name: &str, master: Option<&Proxy>, others: usize) -> Reply {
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
