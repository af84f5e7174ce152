//! How far the shards are that a group copies in passes.

use super::{Picture, report};
use crate::table::size;
use ctrler_client::config::{GroupId, ShardId};
use kv_admin::diagnosis::time;
use kv_admin::survey::Group;
use serde::Serialize;
use std::time::Duration;

/// A shard that arrives.
#[derive(Serialize)]
pub(super) struct Copying {
    shard: ShardId,
    round: u8,
    /// Bytes of keys and values here.
    copied_bytes: u64,
    /// Bytes of keys and values at the old owner, if it answers.
    bytes: Option<u64>,
    /// The mean rate of the first copy pass.
    bytes_per_second: Option<u64>,
    /// The time until the first copy pass ends.
    left_ms: Option<u64>,
}

impl Picture {
    pub(super) fn copying(&self, group: &Group) -> Vec<Copying> {
        let copy = |group: GroupId, shard| {
            let page = self.survey.group(group)?.speaker()?;
            page.shards.iter().find(|copy| copy.shard == shard)
        };
        let arrivals = report(group).into_iter().flat_map(|of| &of.arrivals);
        let copying = arrivals.filter_map(|arriving| {
            let new = copy(group.id, arriving.shard)?;
            let bytes = copy(new.peer?, new.shard).map(|old| old.bytes);
            Some(Copying {
                shard: new.shard,
                round: arriving.round,
                copied_bytes: new.bytes,
                bytes,
                bytes_per_second: arriving.bytes_per_second(new.bytes),
                left_ms: bytes.and_then(|bytes| arriving.left_ms(new.bytes, bytes)),
            })
        });
        copying.collect()
    }
}

impl std::fmt::Display for Copying {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (shard, round) = (self.shard, self.round);
        if round > 0 {
            return write!(f, "shard {shard}: copied; catching up, round {round}");
        }
        write!(f, "shard {shard}: {}", size(self.copied_bytes))?;
        if let Some(bytes) = self.bytes {
            write!(f, " of {}", size(bytes))?;
        }
        write!(f, " copied")?;
        if let Some(rate) = self.bytes_per_second {
            write!(f, ", {}/s", size(rate))?;
        }
        match self.left_ms {
            Some(ms) => write!(f, ", about {} left", time(Duration::from_millis(ms))),
            None => Ok(()),
        }
    }
}
