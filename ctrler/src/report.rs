//! What a server says of its own health, on channel [`CHANNEL`] of controllers and members alike.
//! `kvctl doctor`, `kvctl status` and the page ask for it, and a [`Reporter`] answers.
//!
//! Messages are encoded with postcard: the order of variants and fields is the wire format.

mod activity;
mod history;
mod last_minute;
mod overload;
mod reporter;
mod round_trips;
mod sight;
mod storage;

pub use activity::{Activity, Latencies};
pub use ctrler_client::report::{Arriving, OldLock, Rate, Sizes};
pub use history::{PERIOD, WINDOW};
pub use overload::Overload;
pub use raft_api::{Ailment, Health, Transfer};
pub use reporter::Reporter;
pub use sight::{Sight, Store};
pub use storage::Storage;

use bytes::Bytes;
use ctrler_client::leases::Leases;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use world::codec::{decode_versioned, encode_versioned};
use world::net::Link;

/// The channel of a server's port that takes [`Request`]s.
pub const CHANNEL: u8 = 6;

/// A request on [`CHANNEL`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Request {
    /// Asks for the time of day. It is answered at once, so it also measures a round trip.
    Clock,
    /// Asks for a [`Report`].
    Report {
        /// Whether the server is to measure the round trips to the other members of its group.
        round_trips: bool,
        /// The samples that ended at most this long ago are wanted.
        history_ms: u32,
    },
    /// Asks for the [`Quota`] of its group.
    Quota,
    /// Asks for a [`Sight`].
    Sight,
    /// Asks a member for the keys that it has served most often lately.
    Hottest,
    /// Asks a member for the largest among some keys of a shard, from a cursor of a scan on.
    Largest(u32, u64),
    /// Asks a member for the families of keys in its transactions across groups.
    Families,
    /// Asks for its [`Health`].
    Health,
    /// Asks a member what it knows of the [`Archive`].
    Archive,
    /// Asks a member what it has of the [`Indexes`].
    Indexes,
    /// Asks for its [`Overload`].
    Overload,
    /// Asks whether it was removed from its group.
    Removal,
    /// Asks a member which setting for leases it acts on.
    Leases,
    /// Asks whether its disk is so short that it refuses to lead.
    IsShort,
    /// Asks for its [`Storage`].
    Storage,
    /// Asks a leader for each [`Transfer`] of its state that is under way.
    Transfers,
}

/// The answer to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Response {
    /// The server does not know the request.
    Unknown,
    /// To Clock: milliseconds since 1970.
    Clock(i64),
    /// To Report.
    Report(Box<Report>),
    /// To Quota. `None`: its group has none.
    Quota(Option<Quota>),
    /// To Sight.
    Sight(Box<Sight>),
    /// To Hottest: those that the caller may read.
    Hottest(Vec<(Bytes, Rate)>),
    /// To Largest, likewise. `None`: it does not serve the shard.
    Largest(Option<Sizes>),
    /// To Families: those of which the caller may read a key.
    Families(Vec<Family>),
    /// To Health.
    Health(Box<Health>),
    /// To Archive. `None`: the cluster has never had one.
    Archive(Option<Archive>),
    /// To Indexes: with the names of those whose keys the caller may read.
    Indexes(Indexes),
    /// To Overload.
    Overload(Overload),
    /// To Removal: true once it has heard that its removal is committed. A spare says false.
    Removal(bool),
    /// To Leases. The default: it has not heard the setting, or has lost the controllers.
    Leases(Leases),
    /// To IsShort.
    IsShort(bool),
    /// To Storage.
    Storage(Storage),
    /// To Transfers.
    Transfers(Vec<Transfer>),
}

/// Asks a server whether it has heard that its removal from its group is committed. `None`: it does
/// not answer, refuses the caller, or is of a release that does not know the question.
pub async fn ask_removal(link: &Link, deadline: Duration) -> Option<bool> {
    let reply = link.call(CHANNEL, Request::Removal.to_bytes(), deadline);
    match Response::from_bytes(&reply.await.ok()?)? {
        Response::Removal(is_removed) => Some(is_removed),
        _ => None,
    }
}

/// Asks a member which setting for leases it acts on. `None`: it does not say.
pub async fn ask_leases(link: &Link, deadline: Duration) -> Option<Leases> {
    let reply = link.call(CHANNEL, Request::Leases.to_bytes(), deadline);
    match Response::from_bytes(&reply.await.ok()?)? {
        Response::Leases(leases) => Some(leases),
        _ => None,
    }
}

/// Asks a member whether its disk is so short that it refuses to lead. `None`: it does not say.
pub(crate) async fn ask_is_short(link: &Link, deadline: Duration) -> Option<bool> {
    let reply = link.call(CHANNEL, Request::IsShort.to_bytes(), deadline);
    match Response::from_bytes(&reply.await.ok()?)? {
        Response::IsShort(is_short) => Some(is_short),
        _ => None,
    }
}

/// What a group has of the indexes for searches. Several names may have one id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Indexes {
    /// Each name with its id and the prefixes of its keys. One group has all names.
    pub names: Vec<(Bytes, u64, Vec<Bytes>)>,
    /// For each id: the sums of its shards.
    pub sums: Vec<(u64, IndexSums)>,
}

/// What some shards have of an index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexSums {
    /// The keys that are in it.
    pub documents: u64,
    /// Those that it leaves out, because a field does not fit its type.
    pub failures: u64,
    /// Those of its rows.
    pub bytes: u64,
    /// The shards whose backfill is done.
    pub complete: u64,
    /// The percentages that the backfills have reached, added up.
    pub percents: u64,
}

/// Keys without a hash tag whose names begin alike, and that transactions across groups keep
/// changing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Family {
    /// What their names begin with.
    pub prefix: Bytes,
    /// One of them, as it is stored.
    pub example: Bytes,
    /// The transactions since the last long pause.
    pub transactions: u64,
    /// The time from the first of those to the last, milliseconds.
    pub lasted_ms: u64,
}

/// The bytes of rows that a group may have, and has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// Those that it has, with those of shards that are to arrive.
    pub used: u64,
    /// Those beyond which it refuses writes.
    pub limit: u64,
    /// The member whose disk sets the limit.
    pub node: u64,
}

impl Quota {
    /// The share that is taken.
    pub fn percent(&self) -> u64 {
        (u128::from(self.used) * 100 / u128::from(self.limit.max(1))) as u64
    }

    /// Whether an operator should hear of it.
    pub fn is_near(&self) -> bool {
        self.percent() >= 80
    }
}

/// What only a server itself knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// When it was made, in milliseconds since 1970.
    pub unix_ms: i64,
    /// Time since its replica started.
    pub uptime_ms: u64,
    /// Equal for servers under one kernel, whatever their containers and addresses are.
    pub machine: Option<u64>,
    /// Its resident memory in bytes.
    pub memory: Option<u64>,
    /// The addresses beyond loopback on which it listens.
    pub exposed: Vec<String>,
    /// `None`: it speaks plain text only.
    pub tls: Option<Tls>,
    /// `None`: it is a controller, or cannot tell at the moment.
    pub backups: Option<Backups>,
    /// The syncs of its log within the last [`WINDOW`].
    pub syncs: Latencies,
    /// For each other member, the shortest of a few round trips in microseconds, or why there was
    /// no answer.
    pub round_trips: Vec<(u64, Result<u64, String>)>,
    /// What it did in each [`PERIOD`], oldest first, and how many milliseconds ago that ended.
    pub samples: Vec<(u32, Activity)>,
    /// The shards that its group is copying in rounds.
    pub arrivals: Vec<Arriving>,
    /// The oldest lock of a transaction in its group.
    pub lock: Option<OldLock>,
    /// That of its group. It has a request of its own: released builds read no longer report.
    #[serde(skip)]
    pub quota: Option<Quota>,
    /// Where it runs, and the load of its shards. Likewise.
    #[serde(skip)]
    pub sight: Option<Box<Sight>>,
    /// What it knows of the continuous backup. Likewise.
    #[serde(skip)]
    pub archive: Option<Archive>,
    /// The work that it refuses, and the memory that it has charged. Likewise.
    #[serde(skip)]
    pub overload: Option<Overload>,
    /// How its memory and its disk serve its data. Likewise.
    #[serde(skip)]
    pub storage: Option<Storage>,
}

/// A server's use of TLS. Times are milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tls {
    /// Whether it refuses plain text.
    pub required: bool,
    /// When its certificate ends, or before it an intermediate one.
    pub certificate_ends: i64,
    /// When the certificate of its authority ends.
    pub authority_ends: i64,
}

/// What a member knows of the backups of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backups {
    /// The moment of the last finished one, in milliseconds since 1970.
    pub last: Option<u64>,
    /// Whether a restore was begun, and has not finished.
    pub restoring: bool,
}

/// What a member knows of the continuous backup of its cluster. Of two, the greater is the newer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Archive {
    /// Rises with each step of an archiver.
    pub stamp: (u128, u64),
    /// Nobody has said that archiving is over.
    pub is_on: bool,
    /// The newest moment that can be restored, in milliseconds since 1970.
    pub newest: Option<u64>,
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

impl Report {
    /// Asks a server for a report, with the parts that have requests of their own.
    pub async fn ask(link: &Link, request: &Request, deadline: Duration) -> Option<Report> {
        let call = async |request: &Request| link.call(CHANNEL, request.to_bytes(), deadline).await;
        let sight = Sight::ask(link, deadline);
        let (report, quota, sight, archive, overload, storage) = tokio::join!(
            call(request),
            call(&Request::Quota),
            sight,
            call(&Request::Archive),
            call(&Request::Overload),
            call(&Request::Storage)
        );
        let storage = match storage.ok().and_then(|reply| Response::from_bytes(&reply)) {
            Some(Response::Storage(storage)) => Some(storage),
            _ => None,
        };
        let overload = match overload.ok().and_then(|reply| Response::from_bytes(&reply)) {
            Some(Response::Overload(overload)) => Some(overload),
            _ => None,
        };
        let archive = match archive.ok().and_then(|reply| Response::from_bytes(&reply)) {
            Some(Response::Archive(archive)) => archive,
            _ => None,
        };
        let quota = match quota.ok().and_then(|reply| Response::from_bytes(&reply)) {
            Some(Response::Quota(quota)) => quota,
            _ => None,
        };
        let report = Report::from_reply(&report.ok()?)?;
        Some(Report {
            quota,
            sight: sight.map(Box::new),
            archive,
            overload,
            storage,
            ..report
        })
    }

    /// The report in the body of a reply, if it is one.
    pub fn from_reply(bytes: &[u8]) -> Option<Report> {
        match Response::from_bytes(bytes)? {
            Response::Report(report) => Some(*report),
            _ => None,
        }
    }
}
