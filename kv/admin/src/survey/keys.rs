//! The size and load of each shard, and the hottest and largest keys.

use super::{Group, Server, Survey};
use bytes::Bytes;
use ctrler::report::{self, Family, Rate, Request, Response};
use ctrler_client::config::{GroupId, ShardId};
use futures_util::future::join_all;
use kv_client::api::ShardState;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use world::clock::{Instant, now};
use world::net::{Hello, Limits, Link};

/// Time limit for one answer.
const DEADLINE: Duration = Duration::from_secs(4);
/// Keys that are kept of each kind.
const KEPT: usize = 100;

/// What a shard has and does.
#[derive(Clone, Copy, Debug, Default)]
pub struct Load {
    /// The group that serves it.
    pub group: GroupId,
    /// Its keys.
    pub keys: u64,
    /// Their bytes, with the values.
    pub bytes: u64,
    /// Its reads and writes of the last seconds.
    pub rate: Rate,
}

/// Keys as they are stored, the first the most.
#[derive(Clone, Debug, Default)]
pub struct Keys {
    /// With their reads and writes of the last seconds.
    pub hottest: Vec<(Bytes, Rate)>,
    /// With their bytes.
    pub largest: Vec<(Bytes, u64)>,
    /// The shards of which all keys were weighed.
    pub searched: usize,
}

pub(super) fn link(server: &Server, hello: fn() -> Hello) -> Link {
    let any = Arc::new(|_: &Hello| Ok(()));
    Link::new(&server.address, Limits::default(), Arc::new(hello), any)
}

pub(super) async fn ask(link: &Link, request: Request) -> Option<Response> {
    let reply = link.call(report::CHANNEL, request.to_bytes(), DEADLINE);
    Response::from_bytes(&reply.await.ok()?)
}

impl Survey {
    /// The shards that a group serves.
    pub fn loads(&self) -> BTreeMap<ShardId, Load> {
        let mut loads = BTreeMap::<ShardId, Load>::new();
        for group in &self.groups {
            let copies = group.speaker().into_iter().flat_map(|said| &said.shards);
            for copy in copies.filter(|copy| copy.state != ShardState::Arriving && !copy.frozen) {
                let load = loads.entry(copy.shard).or_default();
                (load.group, load.keys, load.bytes) = (group.id, copy.keys, copy.bytes);
            }
        }
        for (_, server) in self.servers() {
            let store = server.sight().and_then(|sight| sight.store.as_ref());
            for (shard, rate) in store.into_iter().flat_map(|store| &store.rates) {
                if let Some(load) = loads.get_mut(shard) {
                    load.rate.add(*rate, server.leads());
                }
            }
        }
        loads
    }

    /// Asks the members for the keys that the caller may see. For the largest, one member of each
    /// group reads the head of every key, until the time is up.
    pub async fn keys(&self, hello: fn() -> Hello, limit: Option<Duration>) -> Keys {
        let (until, loads) = (limit.map(|limit| now() + limit), self.loads());
        let groups = self.groups.iter().filter(|group| group.id > 0);
        let each = groups.map(|group| async {
            let own = loads.iter().filter(|(_, load)| load.group == group.id);
            let shards = Vec::from_iter(own.map(|(shard, _)| *shard));
            let hottest = hottest(group, hello).await;
            let largest = largest(group, hello, shards, until).await;
            Keys { hottest, ..largest }
        });
        let mut all = Keys::default();
        for mut own in join_all(each).await {
            all.hottest.append(&mut own.hottest);
            all.largest.append(&mut own.largest);
            all.searched += own.searched;
        }
        all.trim();
        all
    }
}

impl Survey {
    /// Asks the leaders for the families of keys in transactions across groups, of those that the
    /// caller may see.
    pub async fn families(&self, hello: fn() -> Hello) -> Vec<Family> {
        let groups = self.groups.iter().filter(|group| group.id > 0);
        let each = groups.filter_map(Group::leader).map(|leader| async move {
            match ask(&link(leader, hello), Request::Families).await {
                Some(Response::Families(families)) => families,
                _ => Vec::new(),
            }
        });
        join_all(Vec::from_iter(each)).await.concat()
    }
}

impl Keys {
    fn trim(&mut self) {
        self.hottest.retain(|(_, rate)| rate.all() > 0);
        self.hottest.sort_by_key(|(_, rate)| Reverse(rate.all()));
        self.hottest.truncate(KEPT);
        self.largest.sort_by_key(|(_, bytes)| Reverse(*bytes));
        self.largest.truncate(KEPT);
    }
}

async fn hottest(group: &Group, hello: fn() -> Hello) -> Vec<(Bytes, Rate)> {
    let mut all = BTreeMap::<Bytes, Rate>::new();
    for server in group.servers.iter().filter(|one| one.said().is_some()) {
        if let Some(Response::Hottest(keys)) = ask(&link(server, hello), Request::Hottest).await {
            for (key, rate) in keys {
                all.entry(key).or_default().add(rate, server.leads());
            }
        }
    }
    all.into_iter().collect()
}

async fn largest(
    group: &Group,
    hello: fn() -> Hello,
    shards: Vec<ShardId>,
    until: Option<Instant>,
) -> Keys {
    // A follower has more time than the leader.
    let members = group.servers.iter().filter(|one| one.votes());
    let member = members.min_by_key(|one| (one.leads(), one.lag()));
    let mut found = Keys::default();
    let Some(link) = member.map(|member| link(member, hello)) else {
        return found;
    };
    for shard in shards {
        let mut cursor = Some(0);
        while let Some(from) = cursor.filter(|_| until.is_none_or(|until| now() < until)) {
            match ask(&link, Request::Largest(shard, from)).await {
                Some(Response::Largest(Some(mut step))) => {
                    found.largest.append(&mut step.keys);
                    found.trim();
                    cursor = step.next;
                }
                Some(_) => break,
                None => return found,
            }
        }
        found.searched += usize::from(cursor.is_none());
    }
    found
}
