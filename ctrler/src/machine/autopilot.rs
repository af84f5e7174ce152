//! The rows of the autopilot. The machine does not look into its state, so a later build may decide
//! in another way without a new feature level.

use super::{Cluster, Controller, key_of};
use crate::change;
use crate::history::{damaged, decode_row, encode_row};
use bytes::Bytes;
use ctrler_client::config::{ConfigNum, Group, GroupId, ShardId};
use raft::store::{Rows, StoreError};
use serde::{Deserialize, Serialize};
use world::codec::encode;

/// Begins the query for the state. No request has these bytes.
pub(super) const QUERY: &[u8] = b"\xffautopilot";
const STATE: &[u8] = b"p";
const ENTRY: u8 = b'd';
/// Entries of the log that are kept.
const KEPT: u64 = 1000;

/// A new state of the autopilot, with what follows from it. All of it takes effect, or nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
    /// The number of updates that its author has seen.
    pub after: u64,
    /// From now on, joins, leaves and unpins move no shard that can stay.
    pub places: bool,
    /// The state.
    pub state: Bytes,
    /// Entries for the log.
    pub entries: Vec<Bytes>,
    /// A new configuration.
    pub placement: Option<Placement>,
}

/// A configuration that the autopilot makes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Placement {
    /// A group joins. It gets only shards without an owner.
    Join(GroupId, Group),
    /// Shards go to a group, if this configuration is still the latest.
    Place(Vec<ShardId>, GroupId, ConfigNum),
}

/// The row of the state.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Stored {
    pub(crate) updates: u64,
    pub(super) places: bool,
    /// Empty before the first update.
    pub(crate) state: Bytes,
    entries: u64,
}

/// The query for the state and so many of the last entries. The reply is a `(Stored, Vec<Bytes>)`.
pub(crate) fn autopilot_query(entries: u32) -> Bytes {
    [QUERY, &encode(&entries)].concat().into()
}

pub(super) fn load(rows: &Rows) -> Result<Stored, StoreError> {
    match rows.get(STATE)? {
        Some(row) => decode_row(&row).ok_or_else(|| damaged("autopilot", 0, "does not decode")),
        None => Ok(Stored::default()),
    }
}

impl Controller {
    pub(super) fn update_autopilot(
        &mut self,
        rows: &mut Rows,
        update: Update,
    ) -> Result<Result<bool, String>, StoreError> {
        let is_next = update.after == self.autopilot.updates;
        let Some(Cluster { latest, .. }) = self.cluster.as_ref().filter(|_| is_next) else {
            return Ok(Ok(false));
        };
        let effect = match update.placement {
            None => Ok(change::Effect::default()),
            Some(Placement::Join(id, group)) => {
                let joined = change::join(latest, &self.records, &[(id, group)].into());
                joined.map(|effect| change::keeping_places(latest, effect))
            }
            Some(Placement::Place(shards, to, seen)) => change::place(latest, &shards, to, seen),
        };
        match effect {
            Ok(effect) => self.store(rows, effect)?,
            Err(reason) => return Ok(Err(reason)),
        }
        let own = &mut self.autopilot;
        for entry in update.entries {
            rows.put(&key_of(ENTRY, own.entries), &entry)?;
            if let Some(old) = own.entries.checked_sub(KEPT) {
                rows.delete(&key_of(ENTRY, old))?;
            }
            own.entries += 1;
        }
        (own.updates, own.places, own.state) = (own.updates + 1, update.places, update.state);
        rows.put(STATE, &encode_row(own))?;
        Ok(Ok(true))
    }

    pub(super) fn read_autopilot(&self, rows: &Rows, count: u32) -> Result<Bytes, StoreError> {
        let end = self.autopilot.entries;
        let mut entries = Vec::new();
        for number in end.saturating_sub(KEPT.min(count.into()))..end {
            entries.extend(rows.get(&key_of(ENTRY, number))?);
        }
        Ok(encode(&(&self.autopilot, entries)))
    }
}
