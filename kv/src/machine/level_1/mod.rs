//! Groups of feature level 1, which the first release (df87bec) began.
//!
//! Its rows differ from those of level 2:
//!
//! | | level 1 | level 2 |
//! |---|---|---|
//! | the row of a key | `copy 6b key`, with the bare value | has a place, a header, and pieces |
//! | the cursor of a move | a row, and an offset in its value | a row |
//! | the row of a shard | has no counter of versions | |
//!
//! A group of level 1 serves nothing. Its members apply what is left of its log as that release did
//! ([`replay`]), and its leader then has the rows converted, in bounded steps ([`convert`]). The
//! steps are commands in the log. So all members take the same ones, from the same state, and
//! continue after a power failure like after any other command.

mod convert;
mod replay;

pub(super) use convert::converted;
pub(super) use replay::execute;

use super::command::{Ack, Command, LEAST_LEVEL};
use super::inspect::inspect;
use super::query::{Answer, Page, PullReply, Query};
use super::reply::Reply;
use super::state::{Cursor, Row, ShardRow};
use super::wakeup::Wakeup;
use super::{KvMachine, keys};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, GroupId};
use kv_client::api::{Response, ShardState};
use raft::store::{Rows, StoreError};
use raft::{LogPosition, Replica};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tracing::info;
use world::clock::{now, sleep};
use world::codec::{decode, encode, try_decode};

/// The feature level of the first release.
pub(crate) const LEVEL_1: u32 = 1;
/// How often a member looks whether it has to convert.
const POLL: Duration = Duration::from_millis(50);
/// Time limit for one step.
const STEP: Duration = Duration::from_secs(10);
/// Interval of the reports of progress.
const REPORT: Duration = Duration::from_secs(5);

/// A position in the rows of a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct OldCursor {
    key: Bytes,
    /// Bytes of the row's value before the position.
    offset: u64,
}

impl OldCursor {
    /// How it is kept in a [`ShardRow`] in memory, until the conversion starts the move again.
    fn packed(&self) -> Cursor {
        match *self == OldCursor::default() {
            true => Cursor::default(),
            false => Cursor { key: encode(self) },
        }
    }
}

#[derive(Serialize, Deserialize)]
enum OldShardRow {
    V1 {
        state: ShardState,
        incarnation: ConfigNum,
        frozen: bool,
        frozen_ms: u64,
        peer: Option<GroupId>,
        peer_uid: Option<u128>,
        cursor: OldCursor,
    },
}

impl KvMachine {
    /// Whether the rows are those of level 1.
    pub(super) fn is_at_level_1(&self) -> bool {
        self.meta.level == LEVEL_1
    }

    /// Encodes the row of a shard in the format of the group's level.
    pub(super) fn encode_shard(&self, row: &ShardRow) -> Vec<u8> {
        if !self.is_at_level_1() {
            return row.to_row();
        }
        let old = OldShardRow::V1 {
            state: row.state,
            incarnation: row.incarnation,
            frozen: row.frozen,
            frozen_ms: row.frozen_ms,
            peer: row.peer,
            peer_uid: row.peer_uid,
            cursor: decode(&row.cursor.key).unwrap_or_default(),
        };
        encode(&old).into()
    }

    /// The reverse of [`KvMachine::encode_shard`].
    pub(super) fn decode_shard(&self, rows: &Rows, bytes: &[u8]) -> Result<ShardRow, StoreError> {
        if !self.is_at_level_1() {
            return ShardRow::from_row(bytes);
        }
        let OldShardRow::V1 {
            state,
            incarnation,
            frozen,
            frozen_ms,
            peer,
            peer_uid,
            cursor,
        } = try_decode(bytes)
            .map_err(|error| rows.damaged(format_args!("a shard's row of level 1: {error}")))?;
        Ok(ShardRow {
            state,
            frozen,
            frozen_ms,
            peer,
            peer_uid,
            cursor: cursor.packed(),
            ..ShardRow::serving(incarnation)
        })
    }

    /// Applies a command of the first release, or a step of the conversion. Once that has begun,
    /// nothing else changes the rows.
    pub(super) fn apply_at_level_1(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        command: &[u8],
    ) -> Result<Reply, StoreError> {
        let step = Command::Level { level: LEAST_LEVEL };
        if *command == step.to_bytes() {
            self.convert_some(rows, at)?;
            return Ok(Reply::Ack(Ack::Done));
        }
        match rows.get(keys::CONVERSION)? {
            Some(_) => Ok(Response::Busy.into()),
            None => self.replay(rows, at, command),
        }
    }
}

/// The answer at level 1 to a query that reads rows of keys. `None`: it reads none.
pub(super) fn refusal(query: &Query) -> Option<Answer> {
    match query {
        Query::Get { .. } | Query::Read { .. } => Some(Answer::Timed(None, Response::Busy)),
        Query::Scan { .. }
        | Query::Sift(..)
        | Query::Pages(..)
        | Query::Presence(..)
        | Query::Sizes { .. }
        | Query::Gets { .. }
        | Query::Look { .. }
        | Query::Record(_)
        | Query::Feed(_) => Some(Answer::Response(Response::Busy)),
        Query::Deadline | Query::Date => Some(Answer::Deadline(None)),
        Query::Pull { .. } | Query::Copy { .. } => Some(Answer::Pull(PullReply::NotYet)),
        Query::PendingWork
        | Query::Page
        | Query::Installed { .. }
        | Query::Leaving { .. }
        | Query::Size { .. }
        | Query::Backups
        | Query::Arrivals
        | Query::Usage
        | Query::Chores(_)
        | Query::Backlog(_)
        | Query::Parts(_)
        | Query::Unlocked(_)
        | Query::Feeds(_)
        | Query::Converted => None,
    }
}

/// Proposes steps while this member leads, and reports the progress. Returns when the group is
/// above level 1.
pub(crate) async fn upgrade(group: GroupId, replica: Replica<KvMachine>, wakeup: Arc<Wakeup>) {
    let mut reported = None;
    while wakeup.level() <= LEVEL_1 {
        let is_due = reported.is_none_or(|at| now() >= at + REPORT);
        if is_due && wakeup.level() == LEVEL_1 {
            report(group, &replica).await;
            reported = Some(now());
        }
        let step = Command::Level { level: LEAST_LEVEL }.to_bytes();
        let leads = wakeup.level() == LEVEL_1 && replica.is_leader();
        if !leads || replica.propose_own(step, STEP).await.is_err() {
            sleep(POLL).await;
        }
    }
    if reported.is_some() {
        info!(group, "converted from feature level 1");
    }
}

async fn report(group: GroupId, replica: &Replica<KvMachine>) {
    let page: Page = inspect(replica, Query::Page).await.unwrap_or_default();
    let kept = page.shards.iter();
    let kept = kept.filter(|shard| shard.state != ShardState::Arriving);
    let keys: u64 = kept.map(|shard| shard.keys).sum();
    let done: u64 = inspect(replica, Query::Converted).await.unwrap_or(0);
    info!(
        group,
        "converting from feature level 1, and serving nothing until then: {done} of {keys} keys"
    );
}
