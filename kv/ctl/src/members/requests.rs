//! Requests about members, to one member of a group or to its leader.

use crate::groups::{MEMBER_DEADLINE, POLL};
use crate::{Failure, exit};
use ctrler::report::{self, Transfer};
use ctrler_client::config::GroupId;
use ctrler_client::group::{Call, Declined, GroupClient, Lane};
use kv_client::Client;
use kv_client::api::{CHANNEL, Request, Response};
use std::time::Duration;
use world::clock::Retry;
use world::codec::{decode, encode};

/// A group that has joined the cluster.
pub(crate) struct Joined {
    groups: GroupClient,
    group: GroupId,
    /// The addresses of its members by the controllers' record.
    pub(super) recorded: Vec<String>,
    deadline: Duration,
}

impl Joined {
    /// Asks the controllers where a group is. `deadline` limits each request.
    pub(crate) async fn find(
        client: &Client,
        group: GroupId,
        deadline: Duration,
    ) -> Result<Joined, Failure> {
        let ctrlers = client.ctrlers();
        let Some(record) = ctrlers.record(group, deadline).await? else {
            return Err(Failure::no(format!("group {group} never joined")));
        };
        let (cluster, ..) = ctrlers.cluster(deadline).await?;
        Ok(Joined {
            groups: GroupClient::of_operator(ctrlers.finder(), cluster),
            group,
            recorded: record.group.servers,
            deadline,
        })
    }

    /// The answer of the member at an address, if it gives one.
    pub(super) async fn ask(&self, server: &str, request: &Request) -> Option<Response> {
        let call = call(request, self.deadline);
        decode(&self.groups.ask(self.group, server, &call).await.ok()?)
    }

    /// The transfers of its state that the member at an address has under way, if it tells.
    pub(super) async fn transfers(&self, server: &str) -> Option<Vec<Transfer>> {
        let call = Call {
            channel: report::CHANNEL,
            body: report::Request::Transfers.to_bytes(),
            lane: Lane::Talk,
            limit: self.deadline.min(MEMBER_DEADLINE),
        };
        let reply = self.groups.ask(self.group, server, &call).await.ok()?;
        match report::Response::from_bytes(&reply)? {
            report::Response::Transfers(all) => Some(all),
            _ => None,
        }
    }

    /// Repeats a request until the leader answers it. What the leader refuses is a failure.
    pub(crate) async fn ask_leader(&self, request: &Request) -> Result<Response, Failure> {
        let (group, retry) = (self.group, Retry::every(POLL).within(self.deadline));
        loop {
            let members = self.groups.members(group, &self.recorded);
            let call = call(request, retry.left());
            let reason = match self.groups.ask_leader(group, members, &call, read).await {
                Ok(Response::Invalid(why)) => return Err(Failure::no(why)),
                Ok(answer) => return Ok(answer),
                Err(reason) => reason,
            };
            // Without any time, another round would only hide the reason.
            if !retry.again().await || retry.left().is_zero() {
                return Err(Failure {
                    message: format!("no leader of group {group} answered: {reason}"),
                    code: exit::UNAVAILABLE,
                });
            }
        }
    }
}

fn call(request: &Request, left: Duration) -> Call {
    Call {
        channel: CHANNEL,
        body: encode(request),
        lane: Lane::Talk,
        limit: left.min(MEMBER_DEADLINE),
    }
}

fn read(reply: &[u8]) -> Result<Response, Declined> {
    let (reason, leader) = match decode(reply) {
        Some(Response::NotLeader(named)) => ("does not lead", named.map(|(_, address)| address)),
        Some(Response::Busy) => ("is busy with an earlier change", None),
        Some(Response::Unknown) => ("does not lead any more", None),
        Some(Response::Malformed(_)) | None => ("is of another version", None),
        Some(answer) => return Ok(answer),
    };
    let reason = reason.to_owned();
    Err(Declined { reason, leader })
}
