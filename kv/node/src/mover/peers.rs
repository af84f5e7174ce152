//! Calls to other groups, where the directory and the controllers' records have them.

use super::wire::{GroupRef, MAX_SHARDS, MoveCall, MoveReply, MoveRequest};
use bytes::Bytes;
use ctrler_client::Client;
use ctrler_client::config::{ConfigNum, GroupId, Record};
use kv_wire::api::GROUP_CHANNEL;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use world::clock::{Instant, now};
use world::net::{Hello, Limits, Link};
use world::sync::lock;

/// A record that is older than this is looked up again.
const FRESH: Duration = Duration::from_secs(2);
/// Time limit for one request to the controllers.
const LOOKUP: Duration = Duration::from_secs(3);
/// Time limit for one request to a member of another group.
const CALL: Duration = Duration::from_secs(2);
/// Most open links. At the limit, the least recently used one is closed.
/// [`world::net::OTHER_FILES`] counts them.
const MAX_LINKS: usize = 64;

/// The connection that a call uses. Rows have their own, so that they delay no other call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// For short calls.
    Talk,
    /// For rows.
    Bulk,
}

/// The other groups.
pub struct Peers {
    ctrlers: Client,
    limits: Limits,
    hello: Arc<dyn Fn() -> Hello + Send + Sync>,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    /// The records, with the time of the last lookup. `None`: look it up again.
    records: BTreeMap<GroupId, (Option<Instant>, Record)>,
    /// The links, each with the value of `uses` at its last use.
    links: BTreeMap<(GroupId, String, Lane), (u64, Link)>,
    uses: u64,
    /// The member of each group that answered last.
    good: BTreeMap<GroupId, String>,
}

impl Peers {
    /// Other groups, whose addresses come from `ctrlers`.
    pub fn new(
        ctrlers: Client,
        limits: Limits,
        hello: Arc<dyn Fn() -> Hello + Send + Sync>,
    ) -> Peers {
        Peers {
            ctrlers,
            limits,
            hello,
            known: Mutex::new(Known::default()),
        }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        lock(&self.known)
    }

    /// The controllers' record of a group. `fresh`: not from the cache.
    pub async fn record(&self, group: GroupId, fresh: bool) -> Result<Record, String> {
        if !fresh
            && let Some((Some(at), record)) = self.known().records.get(&group)
            && at.elapsed() < FRESH
        {
            return Ok(record.clone());
        }
        match self.ctrlers.record(group, LOOKUP).await {
            Ok(Some(record)) => {
                let known = (Some(now()), record.clone());
                self.known().records.insert(group, known);
                Ok(record)
            }
            Ok(None) => Err(format!("group {group} is not known to the controllers")),
            // A migration continues while the controllers are down: it uses the old addresses, and
            // the next lookup follows after the usual interval.
            Err(error) => match self.known().records.get_mut(&group) {
                Some((at, record)) if !fresh => {
                    *at = Some(now());
                    Ok(record.clone())
                }
                _ => Err(error.to_string()),
            },
        }
    }

    fn link(&self, group: GroupId, server: &str, lane: Lane) -> Link {
        let mut known = self.known();
        let key = (group, server.to_owned(), lane);
        if known.links.len() >= MAX_LINKS && !known.links.contains_key(&key) {
            let oldest = known.links.iter().min_by_key(|(_, (used, _))| *used);
            if let Some(oldest) = oldest.map(|(key, _)| key.clone()) {
                known.links.remove(&oldest);
            }
        }
        known.uses += 1;
        let uses = known.uses;
        let (used, link) = known.links.entry(key).or_insert_with(|| {
            let check = move |peer: &Hello| match peer.group {
                Some(there) if there == group => Ok(()),
                Some(there) => Err(format!(
                    "expected a member of group {group}, found one of group {there}"
                )),
                None => Err(format!(
                    "expected a member of group {group}, found a client"
                )),
            };
            let (limits, hello) = (self.limits.clone(), self.hello.clone());
            let link = Link::new(server, limits, hello, Arc::new(check));
            (uses, link)
        });
        *used = uses;
        link.clone()
    }

    /// Sends a request to a group. The request names the bootstrap id that the controllers have
    /// recorded, so that no other group with the same number answers it.
    ///
    /// # Errors
    /// No member has answered. The text is the reason of the last one.
    pub async fn ask(
        &self,
        from: GroupRef,
        group: GroupId,
        num: ConfigNum,
        request: MoveRequest,
    ) -> Result<MoveReply, String> {
        let lane = if request.is_copy()
            || matches!(
                request,
                MoveRequest::Pull { .. } | MoveRequest::PullAt { .. }
            ) {
            Lane::Bulk
        } else {
            Lane::Talk
        };
        let record = self.record(group, false).await?;
        let to = GroupRef {
            group,
            uid: record.group.uid,
        };
        let body = MoveCall {
            from,
            to,
            num,
            request,
        }
        .to_bytes();
        let servers = self
            .ctrlers
            .finder()
            .addresses(group, &record.group.servers);
        let answer = self.call(group, servers, lane, &body).await;
        let mut known = self.known();
        match &answer {
            Ok((server, _)) => {
                known.good.insert(group, server.clone());
            }
            Err(_) => {
                // The group may have moved. The record stays in the cache nevertheless, because the
                // controllers may be down.
                if let Some((at, _)) = known.records.get_mut(&group) {
                    *at = None;
                }
                known.good.remove(&group);
            }
        }
        answer.map(|(_, answer)| answer)
    }

    /// Calls the members of a group in turn, the one that answered last first, and follows hints to
    /// the leader. Returns the first answer and the member that gave it.
    async fn call(
        &self,
        group: GroupId,
        mut servers: Vec<String>,
        lane: Lane,
        body: &Bytes,
    ) -> Result<(String, MoveReply), String> {
        let good = self.known().good.get(&group).cloned();
        if let Some(place) = servers.iter().position(|s| Some(s) == good.as_ref()) {
            servers.rotate_left(place);
        }
        let mut reason = format!("group {group} has no servers");
        for next in 0..servers.len() {
            let server = servers[next].clone();
            let link = self.link(group, &server, lane);
            let answer = link.call(GROUP_CHANNEL, body.clone(), CALL).await;
            match answer.map(|bytes| MoveReply::from_bytes(&bytes)) {
                Ok(MoveReply::NotLeader(hint)) => {
                    reason = format!("{server} does not lead group {group}");
                    // The hinted member is next, if it was not asked yet.
                    let hinted = hint
                        .and_then(|hint| servers.iter().skip(next + 1).position(|s| *s == hint));
                    if let Some(place) = hinted {
                        servers.swap(next + 1, next + 1 + place);
                    }
                }
                Ok(answer) => return Ok((server, answer)),
                Err(error) => reason = error.to_string(),
            }
        }
        Err(reason)
    }
}

/// The first shards of a list, as many as one request may name.
pub fn bounded(mut shards: Vec<u32>) -> Vec<u32> {
    shards.truncate(MAX_SHARDS);
    shards
}
