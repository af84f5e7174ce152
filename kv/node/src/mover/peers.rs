//! Calls to other groups, where the directory and the controllers' records have them.

use ctrler_client::Client;
use ctrler_client::config::{ConfigNum, GroupId, Record};
use ctrler_client::group::{Call, Declined, GroupClient, Lane};
use kv_machine::wire::moves::{GroupRef, MAX_SHARDS, MoveCall, MoveReply, MoveRequest};
use kv_wire::api::GROUP_CHANNEL;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use world::clock::{Instant, now};
use world::net::{HelloSource, Limits};
use world::sync::lock;

/// A record that is older than this is looked up again.
const FRESH: Duration = Duration::from_secs(2);
/// Time limit for one request to the controllers.
const LOOKUP: Duration = Duration::from_secs(3);
/// Time limit for one request to a member of another group.
const CALL: Duration = Duration::from_secs(2);

/// The other groups.
pub struct Peers {
    ctrlers: Client,
    groups: GroupClient,
    /// The records, with the time of the last lookup. `None`: look it up again.
    records: Mutex<BTreeMap<GroupId, (Option<Instant>, Record)>>,
}

impl Peers {
    /// Other groups, whose addresses come from `ctrlers`.
    pub fn new(ctrlers: Client, limits: Limits, hello: HelloSource) -> Peers {
        Peers {
            groups: GroupClient::of_server(ctrlers.finder(), limits, hello),
            ctrlers,
            records: Mutex::default(),
        }
    }

    /// The controllers' record of a group. `fresh`: not from the cache.
    pub async fn record(&self, group: GroupId, fresh: bool) -> Result<Record, String> {
        if !fresh
            && let Some((Some(at), record)) = lock(&self.records).get(&group)
            && at.elapsed() < FRESH
        {
            return Ok(record.clone());
        }
        match self.ctrlers.record(group, LOOKUP).await {
            Ok(Some(record)) => {
                let known = (Some(now()), record.clone());
                lock(&self.records).insert(group, known);
                Ok(record)
            }
            Ok(None) => Err(format!("group {group} is not known to the controllers")),
            // A migration continues while the controllers are down: it uses the old addresses, and
            // the next lookup follows after the usual interval.
            Err(error) => match lock(&self.records).get_mut(&group) {
                Some((at, record)) if !fresh => {
                    *at = Some(now());
                    Ok(record.clone())
                }
                _ => Err(error.to_string()),
            },
        }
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
        let call = Call {
            channel: GROUP_CHANNEL,
            body,
            lane,
            limit: CALL,
        };
        let read = |reply: &[u8]| match MoveReply::from_bytes(reply) {
            MoveReply::NotLeader(leader) => Err(Declined {
                reason: format!("does not lead group {group}"),
                leader,
            }),
            answer => Ok(answer),
        };
        let members = self.groups.members(group, &record.group.servers);
        let answer = self.groups.ask_leader(group, members, &call, read).await;
        // The group may have moved. The record stays in the cache nevertheless, because the
        // controllers may be down.
        if answer.is_err()
            && let Some((at, _)) = lock(&self.records).get_mut(&group)
        {
            *at = None;
        }
        answer
    }
}

/// The first shards of a list, as many as one request may name.
pub fn bounded(mut shards: Vec<u32>) -> Vec<u32> {
    shards.truncate(MAX_SHARDS);
    shards
}
