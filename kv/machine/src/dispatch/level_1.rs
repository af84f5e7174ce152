//! Groups of feature level 1, which the first release began. [`crate::formats::level_1`] says how
//! their rows differ.
//!
//! A group of level 1 serves nothing. Its members apply what is left of its log as that release did
//! ([`replay`]), and its leader then has the rows converted, in bounded steps ([`convert`]). The
//! steps are commands in the log. So all members take the same ones, from the same state, and
//! continue after a power failure like after any other command.

use super::machine::KvMachine;
use crate::features::level_1::{convert, replay};
use crate::formats::command::{Ack, Command};
use crate::formats::keys;
use crate::formats::level_1::{INSTALL, Install};
use crate::formats::query::{Answer, PullReply, Query};
use crate::formats::reply::Reply;
use kv_redis::level::{BASELINE, NEWEST};
use kv_wire::api::{Op, Response};
use raft::LogPosition;
use raft::store::{Rows, StoreError};
use world::codec::decode;

impl KvMachine {
    /// Applies a command of the first release, or a step of the conversion. Once that has begun,
    /// nothing else changes the rows.
    pub(super) fn apply_at_level_1(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        command: &[u8],
    ) -> Result<Reply, StoreError> {
        let step = Command::Level { level: BASELINE };
        if *command == step.to_bytes() {
            convert::convert_some(&mut self.shards, &mut self.keys, rows, at)?;
            return Ok(Reply::Ack(Ack::Done));
        }
        match rows.get(keys::CONVERSION)? {
            Some(_) => Ok(Response::Busy.into()),
            None => self.replay(rows, at, command),
        }
    }

    /// Applies a command of the first release.
    fn replay(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        command: &[u8],
    ) -> Result<Reply, StoreError> {
        let unreadable = StoreError::Unreadable { index: at.index };
        if let Some(install) = command.strip_prefix(&[INSTALL]) {
            let install: Install = decode(install).ok_or(unreadable)?;
            let ack = replay::install_pieces(&mut self.shards, &mut self.keys, rows, at, &install)?;
            return self.stored(rows, at, install.shard, ack).map(Reply::Ack);
        }
        let is_old = |op: &Op| !matches!(op, Op::Redis(_) | Op::Expect { .. });
        match Command::from_bytes(command).ok_or(unreadable)? {
            Command::Sweep { shard, incarnation } => {
                let swept = self.tombstones.sweep_counting(
                    &self.shards,
                    rows,
                    shard,
                    incarnation,
                    replay::counted,
                );
                swept.map(Reply::Ack)
            }
            Command::Write { shard, seq, ops } if ops.iter().all(is_old) => {
                self.write(rows, at, shard, seq, &ops)
            }
            command @ (Command::Bootstrap { .. }
            | Command::Open { .. }
            | Command::Close { .. }
            | Command::Enter(_)
            | Command::Freeze { .. }
            | Command::Release { .. }) => self.execute_command(rows, at, command, &[]),
            Command::Level { level } => {
                StoreError::check_level(level, 0..=NEWEST)?;
                Ok(Reply::Ack(Ack::Refused("the level is 1".to_owned())))
            }
            // Of a leader that had not applied the beginning of the log yet.
            _ => Ok(Response::Busy.into()),
        }
    }
}

/// The answer at level 1 to a query that reads rows of keys. `None`: it reads none.
pub(super) fn refusal(query: &Query) -> Option<Answer> {
    match query {
        Query::Get { .. } | Query::Read { .. } => Some(Answer::Timed(None, Response::Busy)),
        Query::Scan { .. }
        | Query::ScanFiltered(..)
        | Query::Blocks(..)
        | Query::Pages(..)
        | Query::Presence(..)
        | Query::Sizes { .. }
        | Query::Each(_)
        | Query::Index(_)
        | Query::AwaitedKeys(_)
        | Query::ReadKeys { .. }
        | Query::Record(_)
        | Query::Feed(_) => Some(Answer::Response(Response::Busy)),
        Query::Largest(..) => Some(Answer::Largest(None)),
        Query::Deadline | Query::Date => Some(Answer::Deadline(None)),
        Query::Pull { .. } | Query::Copy { .. } => Some(Answer::Pull(PullReply::NotYet)),
        Query::PendingWork
        | Query::Page
        | Query::Installed { .. }
        | Query::Leaving { .. }
        | Query::Size { .. }
        | Query::Backups
        | Query::Archive
        | Query::Unlisted
        | Query::RowBytes
        | Query::Weigh
        | Query::Victims(_)
        | Query::Arrivals
        | Query::Usage
        | Query::Chores(_)
        | Query::Backlog(_)
        | Query::Parts(_)
        | Query::At(..)
        | Query::Remains(_)
        | Query::Unlocked(_)
        | Query::Feeds(_)
        | Query::Converted => None,
    }
}
