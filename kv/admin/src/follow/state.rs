//! What the cluster knows of its copier: a plan and a record for each lane, as keys of the hidden
//! database, and the [`Pause`] of each shard. A flush of a shard deletes its keys.
//!
//! ```text
//!          begin                finish, cancel
//!   none ─────────▶ following ────────────────▶ ended
//!                    ▲     │ begin, with a higher stamp: all is copied anew
//!                    └─────┘
//! ```

use super::notice::Stop;
use super::source::{Mark, Slots};
use bytes::Bytes;
use kv_client::{Client, slot};
use kv_redis::{Keyspace, KeyspaceMut, database};
use kv_wire::feed::{Call, FeedReply, FeedRequest, Pause};
use kv_wire::txn::Claims;
use kv_wire::txn::workspace::Workspace;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use world::codec::{decode_versioned, encode_versioned};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Plan {
    /// That of its pause.
    pub stamp: u64,
    /// Those of each lane.
    pub slots: Vec<Slots>,
    pub end: Option<End>,
}

/// How a cluster has stopped following.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum End {
    /// It has all writes of the source.
    Finished,
    /// It has those up to some moment.
    Cancelled,
}

/// The record of a lane. It exists until the plan ends.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Lane {
    /// Drawn by the last copier that has begun. No other one writes.
    pub owner: u64,
    pub position: Option<Position>,
    /// For a comparison, no command beyond this offset is applied.
    pub hold: Option<u64>,
    /// A comparison has found no difference since the copy.
    pub is_verified: bool,
}

/// How far the keys of a lane are.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Position {
    /// Drawn for the copy that they began with.
    pub copy: u64,
    /// The newest id of the master's history. It stands for the earlier offsets too.
    pub id: String,
    pub stage: Stage,
    /// The one that the commands have selected. A master does not repeat that.
    pub database: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Stage {
    /// Behind so many steps of the copy.
    Copy(u64),
    /// Behind the copy, and the commands up to this offset.
    Commands(u64),
}

impl Lane {
    pub fn stage(&self) -> Option<Stage> {
        self.position.as_ref().map(|position| position.stage)
    }

    /// Whether its keys have all commands up to a mark.
    pub fn has_reached(&self, mark: &Mark) -> bool {
        let is_there = |at: &Position| at.id == mark.id && at.stage >= Stage::Commands(mark.offset);
        self.position.as_ref().is_some_and(is_there)
    }

    /// Whether the hold allows a step to a stage.
    pub fn allows(&self, stage: Stage) -> bool {
        self.hold.is_none_or(|hold| stage <= Stage::Commands(hold))
    }
}

pub(super) fn plan_key() -> Bytes {
    database::key(database::CODE, &"follow".into())
}

/// The key of [the addresses of the source](super::origin).
pub(super) fn origin_key() -> Bytes {
    database::key(database::CODE, &"follow:origin".into())
}

pub(super) fn lane_key(lane: usize) -> Bytes {
    database::key(database::CODE, &format!("follow:{lane}").into())
}

/// That of the keys which a lane has [left out](super::left).
pub(super) fn left_key(lane: usize) -> Bytes {
    database::key(database::CODE, &format!("follow:{lane}:left").into())
}

/// Deletes all that a lane has stored.
pub(super) fn delete_lane(keys: &mut Workspace, lane: usize) -> Result<(), Stop> {
    delete(keys, &lane_key(lane)).and(delete(keys, &left_key(lane)))
}

/// Whether a key is that of the plan or of a lane.
pub(crate) fn is_record(key: &[u8]) -> bool {
    let (number, name) = database::split(key);
    number == database::CODE && (name == b"follow" || name.starts_with(b"follow:"))
}

/// The keys of the plan, of the source's addresses, and of so many lanes.
pub(super) fn all_keys(lanes: usize) -> Vec<Bytes> {
    let own = (0..lanes).flat_map(|lane| [lane_key(lane), left_key(lane)]);
    own.chain([plan_key(), origin_key()]).collect()
}

pub(super) fn decoded<T: DeserializeOwned>(bytes: Option<Bytes>) -> Result<Option<T>, Stop> {
    let newer = || Stop::Refused("a later release of kvctl has begun to follow: use that".into());
    bytes
        .map(|bytes| decode_versioned(&bytes).ok_or_else(newer))
        .transpose()
}

pub(super) fn get<T: DeserializeOwned>(
    keys: &mut Workspace,
    key: &Bytes,
) -> Result<Option<T>, Stop> {
    decoded(keys.get(key).map_err(Stop::Refused)?)
}

pub(super) fn put(keys: &mut Workspace, key: &Bytes, value: &impl Serialize) -> Result<(), Stop> {
    keys.set(key, encode_versioned(value), None)
        .map_err(Stop::Refused)
}

pub(super) fn delete(keys: &mut Workspace, key: &Bytes) -> Result<(), Stop> {
    keys.delete(key).map(drop).map_err(Stop::Refused)
}

pub(super) async fn plan(client: &Client) -> Result<Option<Plan>, Stop> {
    decoded(client.get(&plan_key()).await?)
}

pub(super) async fn lane(client: &Client, lane: usize) -> Result<Lane, Stop> {
    decoded(client.get(&lane_key(lane)).await?)?.ok_or(Stop::Lost)
}

pub(super) async fn shards(client: &Client) -> Result<u32, Stop> {
    Ok(client.config().await?.shards.len() as u32)
}

/// Runs a job under the locks of some claims and further keys, and commits its changes unless it
/// fails. `runs_lua`: it may take long.
pub(super) async fn transact<T: Send + 'static>(
    client: &Client,
    mut claims: Claims,
    further: Vec<Bytes>,
    runs_lua: bool,
    job: impl Fn(&mut Workspace<'static>) -> Result<T, Stop> + Send + Sync + 'static,
) -> Result<T, Stop> {
    let shards = shards(client).await?;
    for key in further {
        claims
            .entry(slot::shard(&key, shards))
            .or_default()
            .keys
            .insert(key, true);
    }
    let job = move |keys: &mut Workspace<'static>| job(keys).inspect_err(|_| keys.discard());
    let options = kv_engine::Options {
        blocks: runs_lua,
        is_copier: true,
        ..Default::default()
    };
    client
        .cluster()
        .transact(claims, Arc::new(job), options)
        .await?
}

/// Changes the record of a lane, and returns it.
pub(super) async fn change(
    client: &Client,
    lane: usize,
    change: impl Fn(&mut Lane) -> Result<(), Stop> + Send + Sync + 'static,
) -> Result<Lane, Stop> {
    let key = lane_key(lane);
    transact(
        client,
        Claims::new(),
        vec![key.clone()],
        false,
        move |keys| {
            let mut record = get(keys, &key)?.ok_or(Stop::Lost)?;
            change(&mut record)?;
            put(keys, &key, &record).map(|()| record)
        },
    )
    .await
}

/// Those of all shards.
pub(super) async fn pauses(client: &Client) -> Result<Vec<Pause>, Stop> {
    let all = client
        .cluster()
        .ask_feeds(FeedRequest::new(Call::Pause, 0..shards(client).await?))
        .await?;
    let pause = |told| match told {
        FeedReply::Pause(pause) => pause,
        _ => Pause::default(),
    };
    Ok(all.into_iter().map(pause).collect())
}

/// Begins the pause with a stamp in all shards, or ends it.
pub(super) async fn pause(client: &Client, stamp: u64, is_over: bool) -> Result<(), Stop> {
    let call = Call::SetPause(Pause { stamp, is_over });
    client
        .cluster()
        .ask_feeds(FeedRequest::new(call, 0..shards(client).await?))
        .await?;
    Ok(())
}

/// Whether the time of day stands still in any shard, since the cluster follows a Redis.
///
/// # Errors
/// A group does not tell.
pub fn is_paused(client: &Client) -> world::Boxed<'_, Result<bool, Stop>> {
    Box::pin(async move { Ok(pauses(client).await?.into_iter().any(Pause::lasts)) })
}
