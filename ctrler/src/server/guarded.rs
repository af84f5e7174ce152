//! Stands before a controller's service: takes a call only from somebody who may send it, and logs
//! who changes the cluster.

use super::{CtrlerService, MAX_DEADLINE, leading, users};
use crate::access::{Guard, Refusal, audit, secret};
use crate::autopilot::{self, Desk};
use crate::{cancel, finding, leases, report};
use bytes::Bytes;
use ctrler_client::api::{CHANNEL, Change, Request, Response};
use ctrler_client::finder::Finder;
use ctrler_client::users::wire;
use ctrler_client::{directory, level};
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;
use world::codec::{decode, decode_versioned, encode};
use world::net::{BoxFuture, Hello, Service};

pub(super) struct Guarded {
    pub(super) guard: Guard,
    pub(super) finder: Finder,
    pub(super) inner: CtrlerService,
    pub(super) desk: Arc<Desk>,
}

impl Service for Guarded {
    fn log_in(&self, peer: &Hello) -> BoxFuture<Result<Option<u128>, String>> {
        self.guard.admit(peer)
    }

    fn is_logged_in(&self, peer: &Hello) -> bool {
        self.guard.is_logged_in(peer)
    }

    fn welcome(&self, peer: &Hello) -> Result<Hello, String> {
        self.inner.welcome(peer)
    }

    fn closed(&self, peer: &Hello) {
        self.inner.closed(peer);
    }

    fn mail(&self, peer: &Hello, channel: u8, body: Bytes) {
        self.inner.mail(peer, channel, body);
    }

    fn call(&self, peer: &Hello, channel: u8, deadline: Duration, body: Bytes) -> BoxFuture<Bytes> {
        let change = match self.check(peer, channel, &body) {
            Ok(change) => change,
            Err(why) => {
                if let Refusal::Denied(why) = &why {
                    self.guard.log_denial(&audit::who(peer), why);
                    audit::count_denial(self.inner.replica.measures());
                }
                return Box::pin(ready(refusal(channel, why)));
            }
        };
        if channel == wire::CHANNEL {
            let (replica, by) = (self.inner.replica.clone(), audit::who(peer));
            let deadline = deadline.min(MAX_DEADLINE);
            return Box::pin(async move {
                users::answer(replica, by, &body, deadline).await.to_bytes()
            });
        }
        let answer = self.serve(peer, channel, deadline, body);
        match change {
            Some(change) => audit::logged(peer, change, answer, move |a| is_done(channel, a)),
            None => answer,
        }
    }
}

impl Guarded {
    fn serve(
        &self,
        peer: &Hello,
        channel: u8,
        deadline: Duration,
        body: Bytes,
    ) -> BoxFuture<Bytes> {
        if channel == directory::CHANNEL {
            return finding::answer(&self.finder, &self.inner.replica, &self.guard, peer, &body);
        }
        if channel == autopilot::CHANNEL
            && let Some(request) = decode_versioned(&body)
        {
            let (desk, by) = (self.desk.clone(), audit::who(peer));
            return Box::pin(async move { desk.answer(request, by).await });
        }
        if channel == cancel::CHANNEL
            && let Some(request) = decode_versioned(&body)
        {
            return Box::pin(leading::cancel(self.inner.replica.clone(), request));
        }
        if channel == leases::CHANNEL
            && let Some(request) = decode_versioned(&body)
        {
            return Box::pin(leading::leases(self.inner.replica.clone(), request));
        }
        if channel == secret::CHANNEL {
            return Box::pin(super::secret::answer(self.inner.replica.clone()));
        }
        self.inner.call(peer, channel, deadline, body)
    }

    /// Checks that the caller may send this. Returns it in words if it changes the cluster.
    fn check(&self, peer: &Hello, channel: u8, body: &[u8]) -> Result<Option<String>, Refusal> {
        let guard = &self.guard;
        match channel {
            // The replica answers only members.
            raft::replica::CHANNEL => {}
            CHANNEL => {
                if let Some(request) = decode(body) {
                    return check(guard, peer, &request).map(|()| audited(&request));
                }
            }
            level::CHANNEL => match level::Request::from_bytes(body) {
                Some(level::Request::Raise(to)) => {
                    let change = format!("upgrade: feature level {to}");
                    return guard.check_admin(peer).map(|()| Some(change));
                }
                _ => guard.check_user(peer)?,
            },
            report::CHANNEL | directory::CHANNEL => guard.check_user(peer)?,
            autopilot::CHANNEL => match decode_versioned(body) {
                Some(
                    autopilot::Request::Overview(_)
                    | autopilot::Request::IsSupervised
                    | autopilot::Request::PreferredZone,
                )
                | None => guard.check_user(peer)?,
                Some(request) => return guard.check_admin(peer).map(|()| request.audited()),
            },
            cancel::CHANNEL => match decode_versioned(body) {
                Some(cancel::Request::Fates(_)) | None => guard.check_user(peer)?,
                Some(cancel::Request::Step(step)) => {
                    guard.check_admin(peer)?;
                    if !step.is_kept {
                        let (shards, num) = (step.shards, step.num);
                        return Ok(Some(format!("cancel: moves of {shards:?} in {num}")));
                    }
                    let checked = guard.check_member(peer, step.keeper);
                    checked.map_err(Refusal::Denied)?;
                }
            },
            leases::CHANNEL => match decode_versioned(body) {
                Some(leases::Request::Get) | None => guard.check_user(peer)?,
                Some(leases::Request::Set(new)) => {
                    let change = format!("leases: {}", if new.is_on { "on" } else { "off" });
                    return guard.check_admin(peer).map(|()| Some(change));
                }
            },
            secret::CHANNEL if !peer.is_server() => {
                return Err(Refusal::Denied("only a server gets the secret".into()));
            }
            _ => guard.check_admin(peer)?,
        }
        Ok(None)
    }
}

/// A refusal in the protocol of a channel.
fn refusal(channel: u8, why: Refusal) -> Bytes {
    match (channel, why) {
        (level::CHANNEL, Refusal::Busy) => level::Response::Busy.to_bytes(),
        (level::CHANNEL, Refusal::Denied(why)) => level::Response::Invalid(why).to_bytes(),
        (wire::CHANNEL, Refusal::Busy) => wire::Response::Busy.to_bytes(),
        (wire::CHANNEL, Refusal::Denied(why)) => wire::Response::Invalid(why).to_bytes(),
        (autopilot::CHANNEL | cancel::CHANNEL | leases::CHANNEL | secret::CHANNEL, why) => {
            why.into_reply().to_bytes()
        }
        (_, Refusal::Busy) => encode(&Response::Busy),
        (_, Refusal::Denied(why)) => encode(&Response::Invalid(why)),
    }
}

/// Checks that the caller may send this request.
fn check(guard: &Guard, peer: &Hello, request: &Request) -> Result<(), Refusal> {
    match request {
        Request::Query(_)
        | Request::Next { .. }
        | Request::Record(_)
        | Request::Records
        | Request::Cluster
        | Request::Status
        | Request::Members
        | Request::Membership(_) => guard.check_user(peer),
        Request::Write(
            _,
            Change::Settled { group, .. }
            | Change::Addresses {
                group, at: Some(_), ..
            },
        ) => {
            guard.check_admin(peer)?;
            guard.check_member(peer, *group).map_err(Refusal::Denied)
        }
        Request::Open
        | Request::Close(_)
        | Request::Write(..)
        | Request::Transfer(_)
        | Request::ChangeMembers(_) => guard.check_admin(peer),
    }
}

/// A request in words, if an operator changes members or groups with it.
fn audited(request: &Request) -> Option<String> {
    Some(match request {
        Request::Write(_, Change::Join(groups)) => {
            let groups = groups.iter().map(|(group, info)| (group, &info.servers));
            format!("join: {:?}", groups.collect::<Vec<_>>())
        }
        Request::Write(_, Change::Leave(groups)) => format!("leave: groups {groups:?}"),
        Request::Write(_, Change::Move(shard, to)) => format!("move: shard {shard} to group {to}"),
        Request::Write(_, Change::Unpin(shard)) => format!("unpin: shard {shard}"),
        Request::Write(_, Change::Addresses { group, info, at }) if at.is_none() => {
            format!("addresses: group {group} at {:?}", info.servers)
        }
        Request::ChangeMembers(change) => audit::members(0, change),
        Request::Transfer(to) => audit::transfer(0, *to),
        _ => return None,
    })
}

/// Whether the answer says that a change is done. `None`: the controller does not know.
fn is_done(channel: u8, answer: &[u8]) -> Option<bool> {
    if channel == level::CHANNEL {
        return match level::Response::from_bytes(answer)? {
            level::Response::Unknown => None,
            answer => Some(matches!(answer, level::Response::Level(_))),
        };
    }
    if matches!(
        channel,
        autopilot::CHANNEL | cancel::CHANNEL | leases::CHANNEL
    ) {
        return audit::is_done(answer);
    }
    match decode(answer)? {
        Response::Unknown => None,
        Response::Done(_) | Response::Member(_) | Response::Leader(_) => Some(true),
        _ => Some(false),
    }
}
