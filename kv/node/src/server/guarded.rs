//! Stands before a kv server's service: takes a call only from somebody who may send it, and logs
//! who changes the members.
//!
//! A follower judges a write before it forwards it, so the leader has it from a server.

use super::service::KvService;
use crate::access;
use bytes::Bytes;
use ctrler::access::{Guard, Refusal, Rights, audit, sessions};
use ctrler::{autopilot, report};
use ctrler_client::users::Right;
use ctrler_client::{directory, level};
use kv_machine::wire::backups as backup;
use kv_machine::wire::moves::{MoveCall, MoveReply};
use kv_wire::api::{CHANNEL, FORWARD_CHANNEL, GROUP_CHANNEL, Request, Response};
use std::future::ready;
use std::time::Duration;
use world::codec::{decode, decode_versioned, encode};
use world::net::{BoxFuture, Hello, Service};

pub(super) struct Guarded {
    guard: Guard,
    inner: KvService,
    /// The first bytes of the requests that read and write keys.
    about_keys: [u8; 3],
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
        let pass = |body| self.inner.call(peer, channel, deadline, body);
        let served = match channel {
            // The replica answers only members.
            raft::replica::CHANNEL => Ok(pass(body)),
            CHANNEL | FORWARD_CHANNEL => self.client(peer, body, pass),
            GROUP_CHANNEL => self.check_mover(peer, &body).map(|()| pass(body)),
            level::CHANNEL | directory::CHANNEL => self.guard.check_user(peer).map(|()| pass(body)),
            report::CHANNEL => self.report(peer, body, pass),
            autopilot::CHANNEL => self.guard.check_admin(peer).map(|()| {
                let request = decode_versioned::<autopilot::Request>(&body);
                match request.and_then(|request| request.audited()) {
                    Some(change) => audit::logged(peer, change, pass(body), audit::is_done),
                    None => pass(body),
                }
            }),
            backup::CHANNEL
                if backup::Request::from_bytes(&body) == Some(backup::Request::Status) =>
            {
                self.guard.check_user(peer).map(|()| pass(body))
            }
            _ => self.guard.check_admin(peer).map(|()| pass(body)),
        };
        served.unwrap_or_else(|why| {
            if let Refusal::Denied(why) = &why {
                self.guard.log_denial(&audit::who(peer), why);
                audit::count_denial(self.inner.replica.measures());
            }
            Box::pin(ready(refusal(channel, why)))
        })
    }
}

impl Guarded {
    pub(super) fn new(inner: KvService) -> Guarded {
        let (shard, key) = (0, Bytes::new());
        let (reads, limit, ops) = (Vec::new(), 0, Vec::new());
        let seq = raft_api::Seq {
            session: 0,
            seq: 1,
            acked: 0,
        };
        let about_keys = [
            Request::Get { shard, key },
            Request::Read {
                shard,
                reads,
                limit,
            },
            Request::Write { shard, seq, ops },
        ];
        Guarded {
            guard: inner.guard.clone(),
            inner,
            about_keys: about_keys.map(|request| encode(&request)[0]),
        }
    }

    /// Checks that a request about a move comes from the group that it names.
    fn check_mover(&self, peer: &Hello, body: &[u8]) -> Result<(), Refusal> {
        self.guard.check_admin(peer)?;
        let Some(call) = MoveCall::from_bytes(body) else {
            return Ok(());
        };
        let checked = self.guard.check_member(peer, call.from.group);
        checked.map_err(Refusal::Denied)
    }

    /// Lets `pass` serve a request for a report, and keeps only the keys that the caller may read.
    fn report(
        &self,
        peer: &Hello,
        body: Bytes,
        pass: impl Fn(Bytes) -> BoxFuture<Bytes>,
    ) -> Result<BoxFuture<Bytes>, Refusal> {
        use report::{Request, Response};
        let Some(Request::Hottest | Request::Largest(..) | Request::Families | Request::Indexes) =
            Request::from_bytes(&body)
        else {
            return self.guard.check_user(peer).map(|()| pass(body));
        };
        let (rights, answer) = (self.guard.rights_of(peer)?, pass(body));
        Ok(Box::pin(async move {
            let mut response = Response::from_bytes(&answer.await).unwrap_or(Response::Unknown);
            match &mut response {
                Response::Hottest(keys) => keys.retain(|(key, _)| crate::may_see(&rights, key)),
                Response::Families(all) => all.retain(|of| crate::may_see(&rights, &of.example)),
                Response::Largest(Some(of)) => of.keys.retain(|of| crate::may_see(&rights, &of.0)),
                Response::Indexes(of) => of.names.retain(|of| crate::may_see_index(&rights, &of.2)),
                _ => {}
            }
            response.to_bytes()
        }))
    }

    /// Judges a client's request, and lets `pass` serve it.
    fn client(
        &self,
        peer: &Hello,
        body: Bytes,
        pass: impl Fn(Bytes) -> BoxFuture<Bytes>,
    ) -> Result<BoxFuture<Bytes>, Refusal> {
        let rights = self.guard.rights_of(peer);
        let may_all = (rights.as_ref())
            .is_ok_and(|rights| rights.may(Right::Write, b"") && rights.rules().is_none());
        // Most requests are of this kind, and are not decoded twice.
        if may_all && body.first().is_some_and(|b| self.about_keys.contains(b)) {
            return Ok(pass(body));
        }
        // The service says that it cannot read it either.
        let Some(request) = decode::<Request>(&body) else {
            return Ok(pass(body));
        };
        let change = match &request {
            Request::Status | Request::Identify | Request::RedisPorts | Request::Members => {
                return self.guard.check_user(peer).map(|()| pass(body));
            }
            Request::Transfer { to } => audit::transfer(self.inner.group, *to),
            Request::ChangeMembers(change) => audit::members(self.inner.group, change),
            Request::Feed(request) => {
                let (guard, peer, request) = (self.guard.clone(), peer.clone(), request.clone());
                let check = move || {
                    access::check_feed(&guard.rights_of(&peer)?, &request.call)
                        .map_err(Refusal::Denied)
                };
                let answer = check().map(|()| pass(body))?;
                // Again, because a right may be revoked while a pull waits.
                return Ok(Box::pin(async move {
                    let answer = answer.await;
                    check().map_or_else(|why| refusal(CHANNEL, why), |()| answer)
                }));
            }
            _ if may_all => return Ok(pass(body)),
            _ => return limited(rights?, request, pass).map_err(Refusal::Denied),
        };
        self.guard.check_admin(peer)?;
        let is_done = |answer: &[u8]| match decode(answer)? {
            Response::Unknown => None,
            answer => Some(matches!(answer, Response::Member(_) | Response::Leader(_))),
        };
        Ok(audit::logged(peer, change, pass(body), is_done))
    }
}

/// Serves a request about keys or sessions, of a user who may not write all keys.
fn limited(
    rights: Rights,
    mut request: Request,
    pass: impl Fn(Bytes) -> BoxFuture<Bytes>,
) -> Result<BoxFuture<Bytes>, String> {
    crate::redis::acl::check_native(&rights, "read", false)?;
    let reveal = |id| rights.user().map_or(id, |(_, u)| sessions::reveal(u, id));
    match &mut request {
        Request::Get { key, .. } => rights.check(Right::Read, key)?,
        Request::Read { reads, .. } => {
            let mut reads = reads.iter();
            reads.try_for_each(|read| access::check_read(&rights, read))?;
        }
        Request::Write { seq, ops, .. } => {
            ops.iter().try_for_each(|op| access::check(&rights, op))?;
            seq.session = reveal(seq.session);
        }
        Request::Step { seq, step, .. } => {
            access::check_step(&rights, step)?;
            seq.session = reveal(seq.session);
        }
        Request::Txn { call, .. } => access::check_call(&rights, call)?,
        Request::Close { session, .. } => *session = reveal(*session),
        Request::Open { .. } | Request::Scan { .. } | Request::ScanFiltered { .. } => {}
        _ => rights.check(Right::Admin, b"")?,
    }
    let answer = pass(encode(&request));
    if !matches!(
        request,
        Request::Open { .. } | Request::Scan { .. } | Request::ScanFiltered { .. }
    ) {
        return Ok(answer);
    }
    Ok(Box::pin(async move {
        let answer = answer.await;
        match (decode(&answer), rights.user()) {
            (Some(Response::Session(id)), Some((_, user))) => {
                encode(&Response::Session(sessions::hide(user, id)))
            }
            (Some(Response::Keys { mut keys, next }), _) => {
                keys.retain(|key| rights.may(Right::Read, kv_redis::database::name(key)));
                encode(&Response::Keys { keys, next })
            }
            _ => answer,
        }
    }))
}

/// A refusal in the protocol of a channel.
fn refusal(channel: u8, why: Refusal) -> Bytes {
    match (channel, why) {
        (GROUP_CHANNEL, Refusal::Busy) => MoveReply::Busy.to_bytes(),
        (GROUP_CHANNEL, Refusal::Denied(why)) => MoveReply::Refused(why).to_bytes(),
        (level::CHANNEL, Refusal::Busy) => level::Response::Busy.to_bytes(),
        (level::CHANNEL, Refusal::Denied(why)) => level::Response::Invalid(why).to_bytes(),
        (backup::CHANNEL, Refusal::Busy) => backup::Response::NotNow.to_bytes(),
        (backup::CHANNEL, Refusal::Denied(why)) => backup::Response::Failed(why).to_bytes(),
        (autopilot::CHANNEL, why) => why.into_reply().to_bytes(),
        (_, Refusal::Busy) => encode(&Response::Busy),
        (_, Refusal::Denied(why)) => encode(&Response::Invalid(why)),
    }
}
