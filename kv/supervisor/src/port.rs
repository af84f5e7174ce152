//! The port on which supervisors ask each other what they have decided.

use crate::address::{Address, listed};
use crate::founding::{Answer, Heard};
use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::clock::timeout;
use world::codec::{decode_versioned, encode_versioned};
use world::net::credentials::DENIED;
use world::net::{BoxFuture, Hello, Limits, Link, Service};
use world::sync::lock;

/// The only channel of a supervisor's port. No server serves it.
const CHANNEL: u8 = 12;
/// Time limit for the answer of a supervisor.
const ASK: Duration = Duration::from_secs(1);

/// A question. The order of fields is the wire format.
#[derive(Serialize, Deserialize)]
struct Request {
    /// The caller's host name, while the caller does not know its address.
    host_name: Option<String>,
    /// The digest of the caller's password, while the caller is empty. Its salt comes first.
    password: Option<(u64, String)>,
}

/// The reply to a [`Request`]. The order of fields is the wire format.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Reply {
    pub(crate) answer: Answer,
    /// The addresses of the controllers, as far as this supervisor knows them.
    pub(crate) controllers: Vec<String>,
    /// How this machine reaches the caller: by the host name of the request if that leads to the
    /// caller, or else by its IP address.
    pub(crate) caller: Option<String>,
    /// This machine has no cluster yet, and another password than the request.
    pub(crate) has_other_password: bool,
}

fn digest(salt: u64, password: Option<&Bytes>) -> String {
    let password = password.map_or(&[][..], |password| password);
    ctrler::access::password::digest(&[&salt.to_le_bytes(), password].concat())
}

/// Answers with the reply that the supervisor has last put here.
pub(crate) struct Port {
    pub(crate) reply: Mutex<Reply>,
    pub(crate) password: Option<Bytes>,
}

impl Service for Port {
    fn welcome(&self, peer: &Hello) -> Result<Hello, String> {
        match peer.is_server() {
            true => Ok(Hello::server()),
            false => Err(format!(
                "{DENIED}this is the port of a supervisor, which answers only other supervisors"
            )),
        }
    }

    fn mail(&self, _: &Hello, _: u8, _: Bytes) {}

    fn call(&self, peer: &Hello, channel: u8, _: Duration, body: Bytes) -> BoxFuture<Bytes> {
        let request = decode_versioned::<Request>(&body).filter(|_| channel == CHANNEL);
        let (mut reply, from) = (lock(&self.reply).clone(), peer.origin.address);
        // A member compares nothing, or callers could guess the password of a cluster with data.
        let theirs = request.as_ref().and_then(|it| it.password.as_ref());
        reply.has_other_password = reply.answer.stage.cluster().is_none()
            && theirs.is_some_and(|(salt, it)| *it != digest(*salt, self.password.as_ref()));
        Box::pin(async move {
            let Some(request) = request else {
                return Bytes::new();
            };
            if let Some((name, from)) = request.host_name.zip(from) {
                let ip = from.ip().to_canonical();
                let found = timeout(ASK / 2, world::net::resolve(&format!("{name}:1"))).await;
                let mut found = found.into_iter().flatten();
                let is_named = found.any(|address| address.ip().to_canonical() == ip);
                reply.caller = Some(if is_named { name } else { ip.to_string() });
            }
            encode_versioned(&reply)
        })
    }
}

/// The replies of one round of questions, or why each machine has given none.
#[derive(Default)]
pub(crate) struct Round(pub(crate) BTreeMap<Address, Result<Reply, String>>);

impl Round {
    pub(crate) fn replies(&self) -> impl Iterator<Item = (&Address, &Reply)> {
        (self.0.iter()).filter_map(|(address, reply)| Some((address, reply.as_ref().ok()?)))
    }

    pub(crate) fn heard(&self) -> Heard {
        let answer = |(address, reply): (&Address, &Reply)| (address.clone(), reply.answer.clone());
        self.replies().map(answer).collect()
    }

    /// Why machines have not answered, as the end of a sentence.
    pub(crate) fn failures(&self) -> String {
        let failures = self.0.values().filter_map(|reply| reply.as_ref().err());
        let failures = String::from_iter(failures.map(|why| format!("; {why}")));
        match failures.contains(DENIED) {
            true => failures + "; all machines need --certs with a copy of the same directory",
            false => failures,
        }
    }

    /// Why the machines must not found a cluster together. Any of them may add its first user.
    pub(crate) fn other_passwords(&self) -> Option<String> {
        let others = self.replies().filter(|(_, reply)| reply.has_other_password);
        let others = listed(others.map(|(address, _)| address));
        (!others.is_empty()).then(|| {
            format!(
                "this machine has another password than {others}: to found a cluster, all machines \
                 need the same"
            )
        })
    }
}

/// The links to other supervisors.
#[derive(Default)]
pub(crate) struct Links(BTreeMap<Address, Link>);

impl Links {
    /// Asks these machines, all at once. They compare `password` with their own, if it is given.
    pub(crate) async fn ask(
        &mut self,
        machines: BTreeSet<Address>,
        host_name: Option<String>,
        password: Option<&Option<Bytes>>,
    ) -> Round {
        self.0.retain(|address, _| machines.contains(address));
        for address in machines {
            self.0.entry(address).or_insert_with_key(|address| {
                let (hello, any) = (Arc::new(Hello::server), Arc::new(|_: &Hello| Ok(())));
                Link::new(address.supervisor(), Limits::default(), hello, any)
            });
        }
        let salt = world::random::random_u64();
        let password = password.map(|password| (salt, digest(salt, password.as_ref())));
        let body = encode_versioned(&Request {
            host_name,
            password,
        });
        let replies = join_all(self.0.values().map(|link| ask(link, body.clone()))).await;
        Round(self.0.keys().cloned().zip(replies).collect())
    }
}

async fn ask(link: &Link, body: Bytes) -> Result<Reply, String> {
    let reply = link.call(CHANNEL, body, ASK).await;
    let reply = reply.map_err(|error| error.to_string())?;
    decode_versioned(&reply).ok_or_else(|| format!("{}: no supervisor is there", link.target()))
}
