//! Finds the masters of the source: among its addresses, through a Sentinel, or in a cluster.

use super::link::{Dial, Info, Link, Login, Renamed, command, elements, text};
use super::notice::Stop;
use bytes::Bytes;
use kv_client::slot::{self, SLOTS};
use kv_redis::Reply;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long a server may take to say who is the master. Then the next one is asked.
const PROBE: Duration = Duration::from_secs(2);

/// A Redis or Valkey, and the way to it.
#[derive(Clone)]
pub struct Source {
    /// Opens its sockets.
    pub dial: Arc<dyn Dial>,
    /// A master and its replicas, Sentinels, or nodes of a cluster.
    pub addresses: Vec<String>,
    /// The login at all of them.
    pub login: Login,
    /// What its `rename-command` says.
    pub renamed: Renamed,
    /// The master that Sentinels are asked for, if they watch several.
    pub master_name: Option<String>,
    /// The longest silence while an answer is awaited.
    pub timeout: Duration,
}

impl Source {
    pub(super) async fn link(&self, address: &str, patience: Duration) -> Result<Link, Stop> {
        Link::open(&*self.dial, address, &self.login, &self.renamed, patience).await
    }
}

/// Hash slots: the first and the last of rising ranges.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Slots(Vec<(u32, u32)>);

impl Slots {
    fn all() -> Slots {
        Slots(vec![(0, SLOTS - 1)])
    }

    pub fn overlap(&self, first: u32, last: u32) -> bool {
        let next = self.0.get(self.0.partition_point(|range| range.1 < first));
        next.is_some_and(|range| range.0 <= last)
    }

    pub fn have(&self, key: &[u8]) -> bool {
        self.0[..] == [(0, SLOTS - 1)] || self.overlap(slot::slot(key), slot::slot(key))
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Master {
    pub slots: Slots,
    pub address: String,
}

/// A place in the commands of a master: the id of its history, and the bytes so far.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Mark {
    pub id: String,
    pub offset: u64,
}

impl Mark {
    pub fn of(info: &Info) -> Mark {
        Mark {
            id: info.get("master_replid").into(),
            offset: info.number("master_repl_offset"),
        }
    }
}

/// What one server says.
enum Role {
    /// It is a master without a cluster, and its process has this id.
    Master(String),
    ReplicaOf(String),
    /// It is a Sentinel, or in a cluster.
    Names(Vec<Master>),
}

pub(super) fn address(host: &str, port: &str) -> String {
    match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}

/// Asks the source, on connections that it keeps.
pub(super) struct Finder<'a> {
    source: &'a Source,
    /// Whom to ask, the last one that has answered first.
    known: Vec<String>,
    links: BTreeMap<String, Link>,
    pub is_cluster: bool,
}

impl<'a> Finder<'a> {
    pub fn new(source: &'a Source) -> Finder<'a> {
        Finder {
            source,
            known: source.addresses.clone(),
            links: BTreeMap::new(),
            is_cluster: false,
        }
    }

    async fn ask_within(
        &mut self,
        address: &str,
        commands: &[Vec<Bytes>],
        time: Duration,
    ) -> Result<Vec<Reply>, Stop> {
        let mut link = match self.links.remove(address) {
            Some(link) => link,
            None => {
                let mut link = self.source.link(address, time).await?;
                // A cache must go on knowing its cold keys. Before Redis 7.2 this is an error.
                link.exchange(&[command("CLIENT NO-TOUCH ON", [])]).await?;
                link
            }
        };
        link.patience = time;
        let replies = link.ask_all(commands).await?;
        self.links.insert(address.into(), link);
        Ok(replies)
    }

    pub async fn ask(
        &mut self,
        address: &str,
        commands: &[Vec<Bytes>],
    ) -> Result<Vec<Reply>, Stop> {
        self.ask_within(address, commands, self.source.timeout)
            .await
    }

    async fn probe(&mut self, address: &str, words: Vec<Bytes>) -> Result<Reply, Stop> {
        Ok(self.ask_within(address, &[words], PROBE).await?.remove(0))
    }

    /// What a server says of its replication, if it is a master.
    pub async fn replication(&mut self, address: &str) -> Result<Info, Stop> {
        let info = Info::of(&self.probe(address, command("INFO replication", [])).await?);
        match info.get("role") {
            "master" => Ok(info),
            _ => Err(Stop::Unavailable(format!(
                "the source {address} is no master at present"
            ))),
        }
    }

    /// The masters, in the order of their slots.
    pub async fn masters(&mut self) -> Result<Vec<Master>, Stop> {
        let (mut asked, mut found) = (self.known.clone(), BTreeMap::new());
        let (mut at, mut trouble) = (0, Stop::Unavailable("the source has no master".into()));
        while let Some(address) = asked.get(at).cloned() {
            at += 1;
            match self.role(&address).await {
                Ok(Role::Names(all)) => {
                    let others = all
                        .iter()
                        .map(|one| &one.address)
                        .filter(|_| self.is_cluster);
                    for address in others.chain([&address]) {
                        self.known.retain(|known| known != address);
                        self.known.insert(0, address.clone());
                    }
                    return Ok(all);
                }
                Ok(Role::Master(process)) => _ = found.entry(process).or_insert(address),
                Ok(Role::ReplicaOf(master)) if found.is_empty() && !asked.contains(&master) => {
                    asked.push(master)
                }
                Ok(Role::ReplicaOf(_)) => {}
                Err(stop) if stop.may_pass() => trouble = stop,
                Err(stop) => return Err(stop),
            }
        }
        match &Vec::from_iter(found.into_values())[..] {
            [] => Err(trouble),
            [address] => Ok(vec![Master {
                slots: Slots::all(),
                address: address.clone(),
            }]),
            all => Err(Stop::Unavailable(format!(
                "the source has several masters: {}",
                all.join(", ")
            ))),
        }
    }

    /// The same, if they have these slots.
    pub async fn masters_of(&mut self, slots: &[Slots]) -> Result<Vec<Master>, Stop> {
        let all = self.masters().await?;
        match all.iter().map(|one| &one.slots).eq(slots) {
            true => Ok(all),
            false => Err(Stop::Anew("slots of the source have moved".into())),
        }
    }

    /// Checks that no slot is on its way. Only a master's own line shows that: `[93->-NODE]`.
    pub async fn check_quiet(&mut self, masters: &[Master]) -> Result<(), Stop> {
        for Master { address, .. } in if self.is_cluster { masters } else { &[] } {
            let nodes = text(&self.probe(address, command("CLUSTER NODES", [])).await?);
            if nodes.contains("->-") || nodes.contains("-<-") {
                return Err(Stop::Unavailable(format!(
                    "the source {address}: a slot is migrating"
                )));
            }
        }
        Ok(())
    }

    async fn role(&mut self, at: &str) -> Result<Role, Stop> {
        let server = Info::of(&self.probe(at, command("INFO server", [])).await?);
        let version = server.get("redis_version");
        match [server.get("redis_mode"), server.get("server_mode")]
            .concat()
            .as_str()
        {
            "sentinel" => self.named_by_sentinel(at).await.map(Role::Names),
            _ if self.links[at].has_wrong_password() => Err(self.links[at].judge("NOAUTH")),
            // Their commands have lifetimes, which would count from the wrong moment.
            _ if version
                .split('.')
                .next()
                .and_then(|major| major.parse().ok())
                < Some(7) =>
            {
                let version = version.escape_debug();
                Err(Stop::Refused(format!(
                    "the source {at} has the version {version}: expected Redis 7 or later, or Valkey. Stop its \
                     writers, and use `kvctl import`"
                )))
            }
            "cluster" => {
                self.is_cluster = true;
                let rows = self.probe(at, command("CLUSTER SLOTS", [])).await?;
                let gap =
                    || Stop::Unavailable(format!("the source {at}: some slots have no master"));
                of_cluster(at, elements(&rows))
                    .map(Role::Names)
                    .ok_or_else(gap)
            }
            _ => {
                let info = Info::of(&self.probe(at, command("INFO replication", [])).await?);
                Ok(match info.get("role") {
                    "master" => Role::Master(server.get("run_id").into()),
                    _ => Role::ReplicaOf(address(info.get("master_host"), info.get("master_port"))),
                })
            }
        }
    }

    async fn named_by_sentinel(&mut self, at: &str) -> Result<Vec<Master>, Stop> {
        let all = self.probe(at, command("SENTINEL MASTERS", [])).await?;
        let field = |master: &Reply, name: &str| {
            let (pairs, _) = elements(master).as_chunks();
            pairs
                .iter()
                .find(|[field, _]| text(field) == name)
                .map_or(String::new(), |[_, value]| text(value))
        };
        let names = Vec::from_iter(elements(&all).iter().map(|master| field(master, "name")));
        let name = match (&self.source.master_name, &names[..]) {
            (Some(name), _) if names.contains(name) => name,
            (None, [only]) => only,
            _ => {
                let why =
                    format!("the Sentinel {at} watches {names:?}: choose one with --master-name");
                return Err(Stop::Refused(why));
            }
        };
        // This names the new master some seconds earlier.
        let ask = command("SENTINEL GET-MASTER-ADDR-BY-NAME", [name.clone().into()]);
        match elements(&self.probe(at, ask).await?) {
            [host, port] => Ok(vec![Master {
                slots: Slots::all(),
                address: address(&text(host), &text(port)),
            }]),
            _ => Err(Stop::Unavailable(format!(
                "the Sentinel {at} names no master"
            ))),
        }
    }
}

/// The first slot, the last slot and the master of each row in the reply of a node to
/// `CLUSTER SLOTS`, in the order of the slots. `None`: a row cannot be read.
pub fn slot_ranges(node: &str, rows: &[Reply]) -> Option<Vec<(u32, u32, String)>> {
    let mut ranges = Vec::new();
    for row in rows {
        let [Reply::Integer(first), Reply::Integer(last), master, ..] = elements(row) else {
            return None;
        };
        let (host, port) = (
            text(elements(master).first()?),
            text(elements(master).get(1)?),
        );
        let master = match host.as_str() {
            "" => format!("{}:{port}", node.rsplit_once(':')?.0),
            _ => address(&host, &port),
        };
        ranges.push((
            u32::try_from(*first).ok()?,
            u32::try_from(*last).ok()?,
            master,
        ));
    }
    ranges.sort();
    Some(ranges)
}

/// The masters in that reply, if all slots have one.
fn of_cluster(node: &str, rows: &[Reply]) -> Option<Vec<Master>> {
    let (mut all, mut next) = (Vec::<Master>::new(), 0);
    for (first, last, address) in slot_ranges(node, rows)? {
        (first == next).then_some(())?;
        next = last.checked_add(1)?;
        match all.iter_mut().find(|one| one.address == address) {
            None => all.push(Master {
                slots: Slots(vec![(first, last)]),
                address,
            }),
            Some(Master {
                slots: Slots(own), ..
            }) => match own.last_mut() {
                Some(range) if range.1 + 1 == first => range.1 = last,
                _ => own.push((first, last)),
            },
        }
    }
    (next == SLOTS).then_some(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_has_a_master_for_every_slot() {
        let row = |(first, last, host): (i64, i64, &str)| {
            let master = Reply::Array(vec![Reply::bulk(host), Reply::Integer(7)]);
            Reply::Array(vec![Reply::Integer(first), Reply::Integer(last), master])
        };
        let rows = [(20, 16_383, ""), (0, 4, ""), (10, 19, "::1"), (5, 9, "")].map(row);
        let all = of_cluster("asked:1", &rows).expect("all slots");
        assert_eq!((&*all[0].address, &*all[1].address), ("asked:7", "[::1]:7"));
        assert_eq!(all[0].slots, Slots(vec![(0, 9), (20, 16_383)]));
        assert!(all[0].slots.overlap(12, 20) && !all[0].slots.overlap(10, 19));
        assert_eq!(of_cluster("asked:1", &rows[..3]), None);
        assert_eq!(of_cluster("asked:1", &rows[1..]), None);
    }
}
