//! The stamps by which groups order the steps of archivers.
//!
//! The upper half of a stamp's step counts. Its lowest bit tells the cluster that retention fails.
//! Release 0.5.0 counts in the lower half, so its steps never have that meaning.

use crate::backup::BackupError;
use crate::backup::groups::Groups;
use ctrler_client::config::GroupId;
use futures_util::future::try_join_all;
use kv_machine::archive::Stamp;
use kv_machine::backup::Step;
use std::collections::BTreeMap;
use world::random::random_u64;

const COUNT: u64 = 1 << 32;

/// The first stamp of an archiver that takes over from this one. With the time in it, the first
/// guess is usually high enough.
pub(super) fn above(other: Stamp) -> Stamp {
    let unix_ms = world::clock::unix_ms().max(0) as u64;
    let time = ((other.archiver >> 64) as u64)
        .saturating_add(1)
        .max(unix_ms);
    Stamp {
        archiver: u128::from(time) << 64 | u128::from(random_u64()),
        step: 0,
    }
}

/// The stamp of the same archiver's next step.
pub(super) fn next(stamp: Stamp, retention_fails: bool) -> Stamp {
    let step = (stamp.step / COUNT + 1) * COUNT + u64::from(retention_fails);
    Stamp { step, ..stamp }
}

/// Whether an archiver that has made this step cannot remove old cuts.
pub fn retention_fails(step: u64) -> bool {
    step >= COUNT && step % 2 == 1
}

/// Whether it is that of an archiver, and not that of `archive stop` or of a group without any.
pub(super) fn is_of_an_archiver(stamp: &Stamp) -> bool {
    stamp.step > 0
}

/// The stamp of each group. A group names it when it refuses the lowest of all.
pub(super) async fn of_groups(
    groups: &Groups<'_>,
) -> Result<BTreeMap<GroupId, Stamp>, BackupError> {
    let lowest = &Step::Archived {
        stamp: Stamp::default(),
        newest_ms: None,
        keep: Vec::new(),
    };
    let ask = |group| async move {
        match groups.step(group, lowest).await {
            Err(BackupError::Superseded(stamp)) => Ok((group, stamp)),
            other => other.map(|_| (group, Stamp::default())),
        }
    };
    groups.refresh(groups.deadline).await?;
    let all = try_join_all(Vec::from_iter(groups.all().into_iter().map(ask))).await?;
    Ok(all.into_iter().collect())
}
