//! `leave`, and the wait until a group that left may be shut down.

use super::args::Leave;
use super::groups::{MEMBER_DEADLINE, POLL, complete, leader_status, named};
use super::progress::Progress;
use super::table::shards;
use super::{Failure, Io};
use ctrler_client::config::{GroupId, Record};
use kv_client::Client;
use kv_client::api::{ShardState, ShardStatus};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;
use world::clock::{Retry, now};

pub(super) async fn leave(
    client: &Client,
    deadline: Duration,
    args: &Leave,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let run = Run {
        ctrlers: client.ctrlers(),
        deadline,
        args,
    };
    let groups: BTreeSet<GroupId> = args.groups.iter().copied().collect();
    let members = run.members(&groups, io).await?;
    if !members.is_empty() {
        run.remove(members, io).await?;
    }
    match args.no_wait {
        true => run.report(&groups, io).await,
        false => run.wait(groups.into_iter().collect(), io).await,
    }
}

/// What a group that has left still has to do.
struct Unfinished {
    why: String,
    /// The bytes of its shards, if its leader has told them.
    bytes: Option<u64>,
}

impl From<String> for Unfinished {
    fn from(why: String) -> Unfinished {
        Unfinished { why, bytes: None }
    }
}

/// The progress of a group that had `bytes` some time ago, and has `left` now. `None`: it has none.
fn handed_over(bytes: u64, left: u64, elapsed: Duration) -> Option<Progress> {
    let done = bytes.checked_sub(left).filter(|done| *done > 0)?;
    Some(Progress {
        done,
        bytes,
        bytes_per_second: (done as f64 / elapsed.as_secs_f64()) as u64,
    })
}

/// One run of the command.
struct Run<'a> {
    ctrlers: &'a ctrler_client::Client,
    /// Time limit of one request to the controllers.
    deadline: Duration,
    args: &'a Leave,
}

impl Run<'_> {
    /// Those of the groups that have not left yet. The others left in an earlier run that was
    /// interrupted, or whose answer was lost: they are only waited for.
    async fn members(
        &self,
        groups: &BTreeSet<GroupId>,
        io: &mut Io<'_>,
    ) -> Result<Vec<GroupId>, Failure> {
        let mut members = Vec::new();
        for group in groups {
            match self.ctrlers.record(*group, self.deadline).await? {
                Some(Record {
                    left: Some(left), ..
                }) => self.progress(
                    io,
                    format_args!("group {group} has already left, in configuration {left}"),
                ),
                Some(_) => members.push(*group),
                None => return Err(never_joined(*group)),
            }
        }
        Ok(members)
    }

    /// Removes member groups from the configuration.
    async fn remove(&self, members: Vec<GroupId>, io: &mut Io<'_>) -> Result<(), Failure> {
        let names = named(&members);
        let config = self.ctrlers.query(None, self.deadline).await?;
        if !config.groups.is_empty() && config.groups.keys().all(|g| members.contains(g)) {
            if !self.args.last {
                return Err(Failure::no(format!(
                    "no group would remain after {names}, and no shard would be served: join another group \
                     first, or add --last if this is intended"
                )));
            }
            io.note(
                "warning: no group remains, so no shard is served until another group joins. The data stay \
                 in the groups that leave: do not shut them down for good before they are handed over.",
            );
        }
        let num = self.ctrlers.leave(members, self.deadline).await?;
        self.progress(io, format_args!("{names} left in configuration {num}"));
        Ok(())
    }

    /// Ends a run that does not wait.
    async fn report(&self, groups: &BTreeSet<GroupId>, io: &mut Io<'_>) -> Result<(), Failure> {
        if self.args.json.json {
            for group in groups {
                let record = self.ctrlers.record(*group, self.deadline).await?;
                let left = record.as_ref().and_then(|record| record.left);
                let complete = record.as_ref().is_some_and(complete);
                io.done(json!({ "group": group, "left": left, "complete": complete }));
            }
        }
        io.note("not waiting: shut the groups down only when `kvctl status` no longer lists them");
        Ok(())
    }

    /// Waits until all groups may be shut down, and prints what they wait for whenever that
    /// changes.
    async fn wait(&self, mut waiting: Vec<GroupId>, io: &mut Io<'_>) -> Result<(), Failure> {
        let limit = self.args.wait.map_or(Duration::MAX, Duration::from_secs);
        let retry = Retry::every(POLL).within(limit);
        let (mut said, mut first) = (BTreeMap::new(), BTreeMap::new());
        loop {
            let mut still = Vec::new();
            for group in waiting {
                let Some(Unfinished { why, bytes }) = self.unfinished(group, io).await? else {
                    continue;
                };
                let progress = bytes.and_then(|left| {
                    let (began, all) = *first.entry(group).or_insert((now(), left));
                    handed_over(all, left, began.elapsed())
                });
                if said.get(&group) != Some(&why) {
                    let progress = progress.map(|done| format!("; handed over {done}"));
                    let progress = progress.unwrap_or_default();
                    io.note(format_args!("waiting for group {group}: {why}{progress}"));
                    said.insert(group, why);
                }
                still.push(group);
            }
            if still.is_empty() {
                return Ok(());
            }
            if !retry.again().await {
                return Err(Failure::no(format!(
                    "still waiting for {}: do not shut down what holds data. Run the command again to \
                     keep waiting",
                    named(&still)
                )));
            }
            waiting = still;
        }
    }

    /// What a group has to do before it may be shut down. `None`: nothing, which is printed.
    async fn unfinished(
        &self,
        group: GroupId,
        io: &mut Io<'_>,
    ) -> Result<Option<Unfinished>, Failure> {
        let record = match self.ctrlers.record(group, self.deadline).await {
            Ok(Some(record)) => record,
            Ok(None) => return Err(never_joined(group)),
            Err(error) => return Ok(Some(error.to_string().into())),
        };
        let Some(left) = record.left else {
            return Err(Failure::no(format!(
                "group {group} has joined again: do not shut it down"
            )));
        };
        if !complete(&record) {
            return Ok(Some(unfinished_work(&record, left).await));
        }
        self.progress(
            io,
            format_args!("group {group} has handed over all its data and may be shut down"),
        );
        if self.args.json.json {
            io.done(json!({ "group": group, "left": left, "complete": true }));
        }
        Ok(None)
    }

    /// Prints a step that is done. With --json this is progress, and the result follows when a
    /// group is complete.
    fn progress(&self, io: &mut Io<'_>, line: impl Display) {
        match self.args.json.json {
            true => io.note(line),
            false => io.done(line),
        }
    }
}

/// The controllers keep a record of every group that ever joined.
fn never_joined(group: GroupId) -> Failure {
    Failure::no(format!(
        "group {group} never joined: expected one that `kvctl query` lists"
    ))
}

/// What a group that left in configuration `left` still has to do, according to its leader.
async fn unfinished_work(record: &Record, left: u64) -> Unfinished {
    let Some(status) = leader_status(&record.group.servers, MEMBER_DEADLINE).await else {
        return format!(
            "no member answers ({}); start a majority of them",
            record.group.servers.join(", ")
        )
        .into();
    };
    let mut parts = Vec::new();
    if status.config < left {
        parts.push(format!(
            "it has reached configuration {} of {left}",
            status.config
        ));
    }
    let mut by_step: BTreeMap<String, Vec<u32>> = BTreeMap::new();
    for shard in &status.shards {
        if let Some(step) = next_step(shard) {
            by_step.entry(step).or_default().push(shard.shard);
        }
    }
    for (step, list) in by_step {
        parts.push(format!("{} {step}", shards(list)));
    }
    let why = match parts.is_empty() {
        true => "the controllers have not recorded yet that it is done".into(),
        false => parts.join("; "),
    };
    let bytes = Some(status.shards.iter().map(|shard| shard.bytes).sum());
    Unfinished { why, bytes }
}

/// What a shard in a group that leaves waits for. `None`: the group does not have the shard.
fn next_step(shard: &ShardStatus) -> Option<String> {
    let peer = shard
        .peer
        .map_or("another group".into(), |peer| format!("group {peer}"));
    Some(match shard.state {
        ShardState::Absent => return None,
        ShardState::Serving => "still served here".into(),
        ShardState::Arriving => format!("arriving from {peer}"),
        ShardState::Leaving if shard.frozen => format!("being copied to {peer}"),
        ShardState::Leaving => format!("served here until {peer} has fetched the data"),
        ShardState::Held => "held until another group joins".into(),
    })
}
