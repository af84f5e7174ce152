//! Makes a cut: lets all groups hold, resumes them, and checks that it counts.

use super::cut::{check_nobody_joined, newest_copies, participants};
use super::groups::{ATTEMPT, Groups};
use super::manifest::{FORMAT, Manifest, Part, Settings, Totals};
use super::{BackupError, Progress, Report, users};
use ctrler_client::config::GroupId;
use futures_util::future::join_all;
use kv_machine::backup::{BackupStepReply, Held, Step};
use std::collections::BTreeMap;
use std::time::Duration;
use world::clock::{now, sleep};

/// Makes a cut, and returns the manifest of a backup that is yet to be written. One hold lasts for
/// at most `limit`.
pub(super) async fn make_cut(
    groups: &Groups<'_>,
    limit: Duration,
    report: Report<'_>,
) -> Result<Manifest, BackupError> {
    let since = now();
    loop {
        let id = world::random::random_u128();
        let hold = backup_hold(id, limit);
        let reason = match attempt_cut(groups, id, &hold, limit, report).await {
            Err(BackupError::Unavailable(reason)) => reason,
            result => return result.map(|cut| cut.manifest),
        };
        world::mark!("backup: a cut does not count");
        if since.elapsed() >= groups.deadline {
            return Err(BackupError::Unavailable(format!(
                "no cut was made in time: {reason}. If the cluster is only slow, raise --max-hold"
            )));
        }
        // Writes get more time than holds, and two backups do not meet again.
        let part = (world::random::random_u64() % 100) as u32;
        sleep(limit + limit * part / 100).await;
    }
}

/// The step that lets a group hold for the backup `id`.
pub(super) fn backup_hold(id: u128, limit: Duration) -> Step {
    Step::Hold {
        id,
        unix_ms: 1,
        limit_ms: limit.as_millis() as u64,
    }
}

/// A cut that counts.
pub(super) struct Cut {
    /// That of its backup.
    pub(super) manifest: Manifest,
    /// Its parts with the shards that have no keys.
    pub(super) all_parts: Vec<Part>,
}

/// Makes one attempt. `hold` is the step that lets a group hold for the cut `id`.
pub(super) async fn attempt_cut(
    groups: &Groups<'_>,
    id: u128,
    hold: &Step,
    limit: Duration,
    report: Report<'_>,
) -> Result<Cut, BackupError> {
    let before = groups.refresh(groups.deadline).await?;
    let all = participants(&before);
    // No group is made to wait while another has no leader, or a connection is not open yet.
    for found in join_all(all.iter().map(|group| groups.find_leader(*group))).await {
        found.map_err(BackupError::Unavailable)?;
    }
    let cut = async {
        let since = now();
        let holds = hold_all(groups, &all, hold, limit).await?;
        report(Progress::AllHold(id));
        resume_all(groups, &holds, id).await?;
        let held = since.elapsed();
        let after = groups.refresh(groups.deadline).await?;
        check_nobody_joined(&holds, &before, &after).map_err(BackupError::Unavailable)?;
        let cut = describe(groups, id, &holds, held).await?;
        report(Progress::Cut(held));
        Ok(cut)
    };
    let cut = cut.await;
    if cut.is_err() {
        abandon(groups, &all, id).await;
    }
    cut
}

async fn hold_all(
    groups: &Groups<'_>,
    all: &[GroupId],
    step: &Step,
    limit: Duration,
) -> Result<BTreeMap<GroupId, Held>, BackupError> {
    // The writes before it may take the limit, and so may the hold itself.
    let hold = |group: GroupId| async move {
        match groups
            .try_step(group, step, 2 * limit + ATTEMPT / 4)
            .await?
        {
            BackupStepReply::Held(held) => Ok((group, held)),
            _ => Err(BackupError::Unavailable(format!(
                "group {group} does not hold"
            ))),
        }
    };
    let holds = join_all(all.iter().copied().map(hold)).await;
    holds.into_iter().collect()
}

async fn resume_all(
    groups: &Groups<'_>,
    holds: &BTreeMap<GroupId, Held>,
    id: u128,
) -> Result<(), BackupError> {
    let resume = |(group, index): (GroupId, u64)| async move {
        match groups.step(group, &Step::Resume { id, index }).await? {
            BackupStepReply::Done => Ok(()),
            _ => Err(BackupError::Unavailable(format!(
                "group {group} went on before all groups held"
            ))),
        }
    };
    let indices: Vec<(GroupId, u64)> = holds.iter().map(|(g, held)| (*g, held.index)).collect();
    let resumed = join_all(indices.into_iter().map(resume)).await;
    resumed.into_iter().collect()
}

/// Tells groups once that a backup will not be finished. Those that do not hear it end its hold and
/// free its state by themselves.
pub(super) async fn abandon(groups: &Groups<'_>, all: &[GroupId], id: u128) {
    let finished_ms = None;
    let end = Step::End { id, finished_ms };
    join_all(
        all.iter()
            .map(|group| groups.try_step(*group, &end, ATTEMPT)),
    )
    .await;
}

/// The manifest of a cut, with what the controllers keep.
async fn describe(
    groups: &Groups<'_>,
    id: u128,
    holds: &BTreeMap<GroupId, Held>,
    held: Duration,
) -> Result<Cut, BackupError> {
    let copies = newest_copies(holds).map_err(BackupError::Unavailable)?;
    let parts = |least_keys: u64| {
        let mut parts: BTreeMap<GroupId, Part> = BTreeMap::new();
        for (group, copy) in copies.values().filter(|(_, copy)| copy.keys >= least_keys) {
            let part = parts.entry(*group).or_insert_with(|| Part {
                group: *group,
                index: holds[group].index,
                shards: Vec::new(),
                totals: Totals::default(),
            });
            part.shards.push(copy.shard);
            part.totals.keys += copy.keys;
            part.totals.bytes += copy.bytes;
        }
        parts.into_values().collect()
    };
    let config = groups.ctrlers.query(None, groups.deadline).await?;
    let owner = |shard: &u32| Some((*shard, (*config.shards.get(*shard as usize)?)?));
    let settings = Settings {
        shards: groups.shards,
        pins: config.pins.iter().filter_map(owner).collect(),
        notify_keyspace_events: super::settings::notifications(groups).await?,
        eviction: super::settings::eviction(groups).await?,
        autopilot: super::settings::autopilot(groups).await?,
    };
    let time_ms = holds.values().map(|held| held.unix_ms).max();
    let versions = copies.values().map(|(_, copy)| copy.version);
    let manifest = Manifest {
        format: FORMAT,
        id,
        cluster: groups.cluster,
        time_ms: time_ms.unwrap_or_else(|| world::clock::unix_ms().max(0) as u64),
        hold_us: held.as_micros() as u64,
        version: versions.max().unwrap_or(0),
        settings,
        users: users::saved(&groups.ctrlers.users(groups.deadline).await?),
        parts: parts(1),
    };
    Ok(Cut {
        manifest,
        all_parts: parts(0),
    })
}
