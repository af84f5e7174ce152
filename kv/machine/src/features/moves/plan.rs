//! The decisions of the mover, as pure functions. The tests' model of migrations uses them, too.

use crate::formats::chunk::Chunk;
use crate::formats::command::{Command, Enter, Skip};
use crate::formats::copy_passes::{LOST_CHANGES, Next, Position};
use crate::formats::query::{PendingWork, PullReply, Query};
use crate::formats::state::Cursor;
use crate::formats::wire::moves::{GroupRef, MAX_SHARDS, MoveCall, MoveReply, MoveRequest};
use ctrler_client::cancel::{Cancel, Fates};
use ctrler_client::config::{Config, ConfigNum, GroupId, Record, ShardId};
use kv_redis::level::BASELINE;
use kv_wire::api::{ShardState, ShardStatus};
use std::collections::BTreeMap;

/// Most shards that are fetched from one group at a time.
pub const PULLS: usize = 4;
/// Most shards that are fetched from all groups at a time.
pub const MAX_PULLS: usize = 64;

/// A migration task. All are idempotent: two leaders may run the same one, and repeat it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MigrationTask {
    /// Propose a bootstrap id.
    Bootstrap,
    /// Get the next configuration from the controllers, and propose to enter it.
    Next {
        /// The present configuration.
        after: ConfigNum,
    },
    /// Report to the controllers that all migrations through a configuration are complete.
    Report {
        /// The configuration.
        through: ConfigNum,
        /// Whether the group has data of some shard.
        holds: bool,
    },
    /// Fetch a shard.
    Pull {
        /// The shard.
        shard: ShardId,
        /// The configuration in which it moves.
        num: ConfigNum,
        /// The group that has it.
        from: GroupId,
    },
    /// Learn which shards a new owner has committed, and release them.
    Confirm {
        /// The new owner.
        to: GroupId,
        /// The configuration in which they move.
        num: ConfigNum,
    },
    /// Delete the rows of a copy that was handed off.
    Sweep {
        /// The shard.
        shard: ShardId,
        /// The configuration with which the copy had come.
        incarnation: ConfigNum,
    },
}

/// The migration tasks that follow from the pending work.
///
/// The next configuration is entered only when all migrations for the present one are complete.
/// Deleting old copies delays nothing, and is done for one copy at a time.
pub fn plan(pending_work: &PendingWork) -> Vec<MigrationTask> {
    if pending_work.uid.is_none() {
        return vec![MigrationTask::Bootstrap];
    }
    let num = pending_work.config;
    let mut tasks: Vec<MigrationTask> = Vec::new();
    // A few shards from each group: one that does not answer must not delay those of others.
    let mut from_each: BTreeMap<GroupId, usize> = BTreeMap::new();
    let mut pulls: Vec<(usize, GroupId, ShardId)> = Vec::new();
    for arrival in &pending_work.arriving {
        let place = from_each.entry(arrival.from).or_default();
        if *place < PULLS {
            pulls.push((*place, arrival.from, arrival.shard));
        }
        *place += 1;
    }
    pulls.sort_unstable();
    for (_, from, shard) in pulls.into_iter().take(MAX_PULLS) {
        tasks.push(MigrationTask::Pull { shard, num, from });
    }
    for departure in &pending_work.leaving {
        tasks.push(MigrationTask::Confirm {
            to: departure.to,
            num,
        });
    }
    for (shard, incarnation) in pending_work.dead.iter().take(1) {
        tasks.push(MigrationTask::Sweep {
            shard: *shard,
            incarnation: *incarnation,
        });
    }
    if pending_work.settled {
        if num > 0 {
            tasks.push(MigrationTask::Report {
                through: num,
                holds: pending_work.holds,
            });
        }
        tasks.push(MigrationTask::Next { after: num });
    }
    tasks.sort();
    tasks.dedup();
    tasks
}

/// What is missing after the group has continued without a majority. The lost members may have
/// settled every configuration through `newest` with other groups. Returns the commands to propose,
/// or `None` once nothing is missing.
///
/// The new owner of a shard that was handed off has all of it and does not ask again. So the shard
/// is frozen here without a request.
pub fn missing(pending_work: &PendingWork, newest: ConfigNum) -> Option<Vec<Command>> {
    let num = pending_work.config;
    if num > newest || num == newest && pending_work.settled {
        return None;
    }
    let served = pending_work.leaving.iter().filter(|d| !d.frozen);
    let freeze = |shard| Command::Freeze { shard, num };
    Some(served.map(|d| freeze(d.shard)).collect())
}

/// The commands that follow from the cancellations of configuration `num`, for a group with these
/// copies. One that `is_catching_up` may have frozen a shard without knowing it.
pub fn cancelling(
    group: GroupId,
    num: ConfigNum,
    copies: &[ShardStatus],
    outcomes: &Fates,
    is_catching_up: bool,
) -> Vec<Command> {
    let command = |copy: &ShardStatus| {
        let (shard, source) = (copy.shard, outcomes.sources.get(&copy.shard).copied());
        let cancel = outcomes
            .cancels
            .get(&shard)
            .filter(|cancel| match copy.state {
                ShardState::Leaving if cancel.keeper != group || copy.frozen => false,
                ShardState::Leaving => cancel.is_kept || !is_catching_up,
                ShardState::Arriving => cancel.is_kept,
                _ => false,
            });
        match (cancel, source) {
            (Some(&Cancel { keeper, .. }), _) => Some(Command::Cancel { shard, num, keeper }),
            (None, Some(from)) if copy.state == ShardState::Arriving && copy.peer != source => {
                Some(Command::Redirect { shard, num, from })
            }
            _ => None,
        }
    };
    copies.iter().filter_map(command).collect()
}

/// The answer to a Pull whose rows had arrived, and were lost with the majority of the group. What
/// is here from the cursor on is all that is left of the shard. Its versions continue above those
/// that were lost.
pub fn lost() -> MoveReply {
    MoveReply::Rows(no_rows())
}

fn no_rows() -> Chunk {
    Chunk {
        rows: Vec::new(),
        changes: LOST_CHANGES,
        next: None,
    }
}

/// The command that ends the arrival of such a shard, which is at `from`.
pub fn salvage(shard: ShardId, num: ConfigNum, from: Position) -> Command {
    match from.attempt {
        0 => Command::Install {
            shard,
            num,
            from: from.cursor,
            chunk: no_rows(),
        },
        _ => Command::Salvage { shard, num },
    }
}

/// The command with which a group in configuration `after` enters `next`, the controllers' answer
/// to [`ctrler_client::api::Request::Next`]. `None`: `next` is not newer.
pub fn entering(after: ConfigNum, next: &Config) -> Option<Command> {
    match next.num.checked_sub(after) {
        None | Some(0) => None,
        Some(1) => Some(Command::Enter(Enter::new(next))),
        Some(_) => Some(Command::Skip(Skip::new(after, next))),
    }
}

/// The first missing row of a shard. `None`: the shard is not arriving in this configuration, or
/// not any more.
pub fn cursor(pending_work: &PendingWork, shard: ShardId, num: ConfigNum) -> Option<Cursor> {
    position(pending_work, shard, num).map(|position| position.cursor)
}

/// The first missing row of a shard, with its attempt and its copy pass. `None`: the shard is not
/// arriving in this configuration, or not any more.
pub fn position(pending_work: &PendingWork, shard: ShardId, num: ConfigNum) -> Option<Position> {
    let arrival = pending_work.arriving.iter().find(|a| a.shard == shard)?;
    (pending_work.config == num).then(|| Position {
        attempt: arrival.attempt,
        pass: arrival.pass,
        cursor: arrival.cursor.clone(),
    })
}

/// The request with which a group of this level asks for rows. A copy that has begun goes on in the
/// same way: in copy passes, or in the chunks of a frozen copy, as at level 2.
pub fn request(shard: ShardId, from: Position, level: u32) -> MoveRequest {
    if level > BASELINE && (from.attempt > 0 || from == Position::default()) {
        return MoveRequest::CopyAt { shard, from, level };
    }
    let from = from.cursor;
    MoveRequest::PullAt { shard, from, level }
}

/// The position of a shard after a command that brings rows. `None`: it is served.
pub fn next_position(command: &Command) -> Option<Position> {
    match command {
        Command::Install { chunk, .. } => chunk.next.clone().map(|cursor| Position {
            cursor,
            ..Position::default()
        }),
        Command::Update { delta, .. } => match &delta.next {
            Next::At(next) => Some(next.clone()),
            Next::End { .. } => None,
        },
        _ => None,
    }
}

/// Whether the rows at a position may be asked for before those in front of it are committed. The
/// first request of a copy pass may freeze the shard, so that waits.
pub fn may_ask_early(position: &Position) -> bool {
    !position.cursor.key.is_empty()
}

/// The frozen shards that move to a group in this configuration. Others cannot have arrived.
/// `None`: no shard is moving to that group, or not any more.
pub fn given(pending_work: &PendingWork, to: GroupId, num: ConfigNum) -> Option<Vec<ShardId>> {
    if pending_work.config != num || !pending_work.leaving.iter().any(|d| d.to == to) {
        return None;
    }
    let frozen = pending_work
        .leaving
        .iter()
        .filter(|d| d.to == to && d.frozen);
    Some(frozen.map(|d| d.shard).collect())
}

/// How a group answers a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// With this reply.
    MoveReply(MoveReply),
    /// From the state machine's answer to this query. For rows, [`pulled`] makes the reply.
    Query(Query),
}

/// Checks a request. `me` is this group, or `None` before it is bootstrapped.
pub fn judge(ask: &MoveCall, me: Option<GroupRef>) -> Step {
    if me != Some(ask.to) {
        return Step::MoveReply(MoveReply::Refused(format!(
            "meant for group {} with bootstrap id {:032x}; this is {}",
            ask.to.group,
            ask.to.uid,
            match me {
                Some(me) => format!("group {} with {:032x}", me.group, me.uid),
                None => "a group that is not bootstrapped yet".to_owned(),
            }
        )));
    }
    let (num, by) = (ask.num, (ask.from.group, ask.from.uid));
    let pull = |shard, from: &Cursor, level| {
        Step::Query(Query::Pull {
            shard,
            num,
            from: from.clone(),
            by,
            level,
        })
    };
    let copy = |shard, from: &Position, level| {
        Step::Query(Query::Copy {
            shard,
            num,
            from: from.clone(),
            by,
            level,
        })
    };
    match &ask.request {
        MoveRequest::Installed { shards } | MoveRequest::Arrived { shards }
            if shards.len() > MAX_SHARDS =>
        {
            Step::MoveReply(MoveReply::Refused(format!(
                "more than {} shards",
                MAX_SHARDS
            )))
        }
        MoveRequest::Pull { shard, from } => pull(*shard, from, BASELINE),
        MoveRequest::PullAt { shard, from, level } => pull(*shard, from, *level),
        MoveRequest::Copy { shard, from } => copy(*shard, from, 3),
        MoveRequest::CopyAt { shard, from, level }
        | MoveRequest::CopyOn {
            shard, from, level, ..
        } => copy(*shard, from, *level),
        MoveRequest::Installed { shards } => Step::Query(Query::Installed {
            shards: shards.clone(),
            num,
        }),
        MoveRequest::Arrived { shards } => Step::Query(Query::Leaving {
            shards: shards.clone(),
            num,
            to: by,
        }),
        MoveRequest::Size { shard } => Step::Query(Query::Size { shard: *shard }),
    }
}

/// The answer to a request for rows.
///
/// # Errors
/// This command must be committed first. Then the state machine is asked again.
pub fn pulled(reply: PullReply, shard: ShardId, num: ConfigNum) -> Result<MoveReply, Command> {
    Ok(match reply {
        PullReply::NotYet => MoveReply::NotYet,
        PullReply::Freeze => return Err(Command::Freeze { shard, num }),
        PullReply::Chunk(chunk) => MoveReply::Rows(chunk),
        PullReply::Turn(turn) => return Err(Command::Turn(turn)),
        PullReply::Delta(delta) => MoveReply::Delta(delta),
        PullReply::NoCopyPasses => MoveReply::Malformed,
        PullReply::Gone => {
            world::mark!("mover: asked for a shard that is gone");
            MoveReply::Gone
        }
        PullReply::Foreign => {
            MoveReply::Refused(format!("shard {shard} does not go to this group in {num}"))
        }
    })
}

/// The commands that the group that asked proposes after an answer. `asked` is its request.
pub fn answered(asked: &MoveRequest, num: ConfigNum, answer: MoveReply) -> Vec<Command> {
    match (asked, answer) {
        (
            MoveRequest::Pull { shard, from } | MoveRequest::PullAt { shard, from, .. },
            MoveReply::Rows(chunk),
        ) => vec![Command::Install {
            shard: *shard,
            num,
            from: from.clone(),
            chunk,
        }],
        (
            &(MoveRequest::Copy { shard, .. } | MoveRequest::CopyAt { shard, .. }),
            MoveReply::Delta(delta),
        ) => {
            let delta = Box::new(delta);
            vec![Command::Update { shard, num, delta }]
        }
        (
            &(MoveRequest::CopyAt { shard, .. } | MoveRequest::CopyOn { shard, .. }),
            MoveReply::Deltas(deltas),
        ) => {
            let update = |delta| Command::Update { shard, num, delta };
            deltas.into_iter().map(Box::new).map(update).collect()
        }
        (MoveRequest::Installed { shards: given }, MoveReply::Installed(mut shards)) => {
            shards.retain(|shard| given.contains(shard));
            releases(shards, num)
        }
        _ => Vec::new(),
    }
}

/// Whether the controllers' record of a group proves that all shards that moved to it in this
/// configuration have arrived. The group itself may have left and been shut down since.
pub fn recorded(record: &Record, num: ConfigNum) -> bool {
    record.settled >= num
}

/// The notification that the new owner sends to the old one after a command. If it is lost, the old
/// owner learns the same from its next question.
pub fn arrival_notice(command: &Command) -> Option<MoveRequest> {
    match command {
        Command::Install { shard, .. } | Command::Update { shard, .. }
            if next_position(command).is_none() =>
        {
            Some(MoveRequest::Arrived {
                shards: vec![*shard],
            })
        }
        _ => None,
    }
}

/// The commands that release shards.
pub fn releases(shards: Vec<ShardId>, num: ConfigNum) -> Vec<Command> {
    shards
        .into_iter()
        .map(|shard| Command::Release { shard, num })
        .collect()
}
