//! Lets the time of the shards pass during an outage. From level 6 on.
//!
//! Each leader begins with [readings of the clocks](crate::formats::clocks). They put the time of
//! every copy ahead by the outage before them, so keys expire as if the group had served. Commands
//! that come earlier in a term are refused: they would find keys that have expired, and the outage
//! would shorten the TTLs that they set.

use crate::features::shards::Shards;
use crate::formats::clocks::{ClocksRow, Readings};
use crate::formats::command::{Ack, Command};
use crate::formats::keys;
use crate::formats::reply::Reply;
use crate::formats::row::Row;
use crate::shared::member_shared::MemberShared;
use raft::LogPosition;
use raft::store::{Rows, StoreError};
use std::sync::Arc;

/// What a group knows of its members' clocks.
pub(crate) struct Outages {
    row: ClocksRow,
    shared: Arc<MemberShared>,
}

impl Outages {
    pub(crate) fn new(shared: Arc<MemberShared>) -> Outages {
        let row = ClocksRow::default();
        Outages { row, shared }
    }

    pub(crate) fn load(&mut self, shards: &mut Shards, rows: &Rows) -> Result<(), StoreError> {
        let row = rows.get(keys::CLOCKS)?.map(|row| ClocksRow::from_row(&row));
        self.row = row.transpose()?.unwrap_or_default();
        self.publish(shards);
        Ok(())
    }

    /// The reply to a command that comes before the first readings of its term.
    pub(crate) fn refusal(&self, at: LogPosition, command: &Command) -> Option<Reply> {
        let awaits_readings = at.term > self.row.term && !self.row.offsets.is_empty();
        if !awaits_readings || matches!(command, Command::Clocks(_)) {
            return None;
        }
        Reply::try_again(command, "the leader has not logged the clocks yet")
    }

    /// Takes in readings. The first ones of a term end the outage before it.
    pub(crate) fn take_readings(
        &mut self,
        shards: &mut Shards,
        rows: &mut Rows,
        at: LogPosition,
        readings: &Readings,
    ) -> Result<Ack, StoreError> {
        if let outage_ms @ 1.. = self.row.update(at.term, readings) {
            world::mark!("expiry: the time of an outage is added");
            shards.put_ahead(rows, outage_ms)?;
            self.row.resumed_ms = Some(at.time_ms);
            self.shared.expires();
            // Searches and index caches know deadlines in log time, which have just changed.
            self.shared.searches().lose(None);
        }
        rows.put(keys::CLOCKS, &self.row.to_row())?;
        self.publish(shards);
        Ok(Ack::Done)
    }

    fn publish(&self, shards: &mut Shards) {
        shards.set_resumed(self.row.resumed_ms);
        self.shared.set_clocks_term(self.row.term);
    }
}
