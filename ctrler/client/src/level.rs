//! Builds and feature levels, on channel [`CHANNEL`] of every server.
//!
//! The level of a cluster is that of its controllers, and its groups follow it. Beyond
//! [`LOWEST_SERVED`], only an operator raises it. [`build`] asks one server what it runs;
//! [`Client::level`](crate::Client::level) and [`Client::raise_level`](crate::Client::raise_level)
//! read and raise the level of the cluster.
//!
//! Messages are encoded with postcard: the order of variants and fields is the wire format.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::codec::{decode_versioned, encode_versioned};
use world::net::{Hello, HelloSource, Limits, Link};
use world::sync::lock;

/// The channel of a server's port, a controller's or a group's, that takes [`Request`]s.
pub const CHANNEL: u8 = 4;

/// The lowest level at which clients are served. The leader of a group that is below it raises the
/// group by itself, and so does that of the controllers.
pub const LOWEST_SERVED: u32 = 4;

/// The first lookup of a server's name may take this many times as long as a request to it.
const LOOKUP_DEADLINES: u32 = 3;

/// What a server runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Build {
    /// The version of its program. Every server names one.
    pub version: Option<String>,
    /// The highest feature level that it reads.
    pub reads: u32,
    /// The level of its state, as far as it has applied the log. `None`: it has no state yet.
    pub level: Option<u32>,
}

impl Build {
    /// This program, when it reads levels up to `reads` and its state is at `level`.
    pub fn own(reads: u32, level: Option<u32>) -> Build {
        Build {
            version: Some(env!("CARGO_PKG_VERSION").to_owned()),
            reads,
            level,
        }
    }
}

/// A request on [`CHANNEL`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Request {
    /// Asks any server what it runs.
    Build,
    /// Reads the level of the cluster from a controller, linearizably.
    Level,
    /// Asks the leader of the controllers to raise the level of the cluster to at least this one.
    /// To repeat it is safe.
    Raise(u32),
}

/// The answer to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Response {
    /// To Build.
    Build(Build),
    /// To Level and Raise: the level of the cluster.
    Level(u32),
    /// The request is refused, and nothing changed. The text says what was expected.
    Invalid(String),
    /// This controller is not the leader. Nothing happened. The leader's address, if known.
    NotLeader(Option<String>),
    /// The server cannot serve the request at the moment. Nothing happened.
    Busy,
    /// The controller does not know whether the level was raised.
    Unknown,
}

impl Request {
    /// The body of a call.
    pub fn to_bytes(&self) -> Bytes {
        encode_versioned(self)
    }

    /// Decodes the body of a call. `None`: this version does not know it.
    pub fn from_bytes(bytes: &[u8]) -> Option<Request> {
        decode_versioned(bytes)
    }
}

impl Response {
    /// The body of a reply.
    pub fn to_bytes(&self) -> Bytes {
        encode_versioned(self)
    }

    /// Decodes the body of a reply. `None`: the server does not know this channel.
    pub fn from_bytes(bytes: &[u8]) -> Option<Response> {
        decode_versioned(bytes)
    }
}

/// Asks the server at `address` what it runs. Returns its hello too, which says who it is. An error
/// names the address.
pub async fn build(
    address: &str,
    hello: HelloSource,
    deadline: Duration,
) -> Result<(Hello, Build), String> {
    let met = Arc::new(Mutex::new(None));
    let note = met.clone();
    let check = move |peer: &Hello| {
        *lock(&note) = Some(peer.clone());
        Ok(())
    };
    let link = Link::new(address, Limits::default(), hello, Arc::new(check));
    link.look_up(deadline * LOOKUP_DEADLINES).await;
    let answer = link.call(CHANNEL, Request::Build.to_bytes(), deadline);
    let answer = answer.await.map_err(|error| error.to_string())?;
    let peer = lock(&met).take();
    let peer = peer.ok_or_else(|| format!("{address}: an answer without a hello"))?;
    let build = match Response::from_bytes(&answer) {
        Some(Response::Build(build)) => build,
        Some(_) => return Err(format!("{address}: the server is busy")),
        None => return Err(format!("{address}: the answer cannot be read")),
    };
    Ok((peer, build))
}
