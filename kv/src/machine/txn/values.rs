//! Reads and changes the keys of a transaction.

use crate::machine::KvMachine;
use crate::machine::feed::Hearers;
use crate::machine::keyspace::{Changes, Failure, Target, View};
use crate::machine::query::Answer;
use crate::machine::write::Allowance;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_client::api::{MAX_FOUND_BYTES, MAX_VALUE, Op, Outcome, Response};
use kv_client::execute::{LIGHT_WORK, failed, is_heavy};
use kv_client::feed::TransactionId;
use kv_client::step::Stepped;
use kv_client::txn::scratch::{Lack, Scratch, too_many_values};
use kv_client::txn::{
    ABSENT, Change, Claim, Claims, Found, Look, Part, Parts, Remaining, TxnId, check_keys,
};
use kv_redis::collection::ROW_WORK;
use kv_redis::{Keyspace, KeyspaceMut};
use raft::LogPosition;
use raft::store::{Rows, StoreError};

/// The work of running a write again because it has lacked a page.
const RERUN_WORK: u64 = 256 << 10;

/// Looks at keys, with up to `room` bytes of their values. Changes will get `version`.
fn look(
    view: &mut View<'_>,
    hearers: Hearers<'_>,
    claim: &Claim,
    version: u64,
    mut room: u64,
) -> Result<Look, Failure> {
    let (now, mut found) = (view.now(), Vec::with_capacity(claim.keys.len()));
    for (key, needed) in &claim.keys {
        let stat = view.stat(key)?;
        let (len, mut value) = (stat.map_or(0, |stat| stat.len as u64), None);
        if *needed && len <= room {
            (room, value) = (room - len, view.get(key)?);
        }
        found.push(Found {
            version: match stat {
                Some(stat) => stat.version,
                None => ABSENT | view.last_version(key)?,
            },
            expires: stat
                .and_then(|stat| stat.deadline)
                .map(|at| Remaining::of(at, now)),
            len,
            value,
            audience: hearers.of(key),
            kind: stat.map(|stat| stat.kind).unwrap_or_default(),
        });
    }
    let unix_ms = now.unix_ms;
    Ok(Look {
        version,
        unix_ms,
        found,
        classes: hearers.classes(),
    })
}

impl KvMachine {
    /// Looks at keys that may be changed, which reads their old values. `left` is how many bytes of
    /// those the entry may still have.
    pub(super) fn look_to_change(
        &self,
        rows: &Rows,
        target: Target,
        claim: &Claim,
        room: u64,
        left: &mut u64,
    ) -> Result<Look, Failure> {
        let hearers = self.feeds.report(target.shard).hearers;
        let look = look(
            &mut View::of(rows, target),
            hearers,
            claim,
            target.change,
            room,
        )?;
        let rest = left.checked_sub(look.found.iter().map(|found| found.len).sum());
        *left = rest.ok_or_else(|| Failure::TooLarge(too_many_values()))?;
        Ok(look)
    }

    /// A shard that is served here, for a change at a position of the group's log.
    pub(super) fn target_at(&self, shard: ShardId, at: LogPosition) -> Target {
        let here = &self.shards[&shard];
        self.target(
            shard,
            here,
            here.row.time(at.time_ms),
            here.row.change(at.index),
        )
    }

    /// A shard that is served here, as it was when a transaction locked its keys.
    pub(super) fn target_of(&self, shard: ShardId, id: TxnId) -> Option<Target> {
        let (lock, _) = self.txns.get(&shard)?.locks.get(&id)?;
        let target = self.target(shard, &self.shards[&shard], 0, lock.version);
        let now = lock.now();
        Some(Target { now, ..target })
    }

    /// The answer to [`kv_client::txn::Call::Look`].
    pub(in crate::machine) fn look_at(
        &self,
        rows: &Rows,
        (shard, now_ms): (ShardId, u64),
        holder: Option<TxnId>,
        claim: &Claim,
        room: u64,
    ) -> Result<Answer, StoreError> {
        let answer = |stepped| Ok(Answer::Timed(None, Response::Stepped(stepped)));
        let here = match self.served_for_read(shard) {
            Ok(here) => here,
            Err(refusal) => return Ok(Answer::Timed(None, refusal)),
        };
        if let Err(reason) = self.check_claim(shard, claim) {
            return answer(Stepped::Invalid(reason));
        }
        let target = match holder.map(|id| self.target_of(shard, id)) {
            Some(Some(target)) => target,
            Some(None) => return answer(Stepped::Over),
            None if self.is_locked(shard, claim.keys.keys()) => {
                return Ok(Answer::Locked(claim.keys.keys().cloned().collect()));
            }
            None => self.target(shard, here, here.row.time(now_ms), 0),
        };
        let mut view = View::of(rows, target);
        let hearers = self.feeds.report(shard).hearers;
        match look(
            &mut view,
            hearers,
            claim,
            target.change,
            room.min(MAX_VALUE as u64),
        ) {
            Ok(look) => {
                let deadline = view.deadline().filter(|_| holder.is_none());
                let deadline = deadline.map(|at| here.row.log_deadline(at));
                Ok(Answer::Timed(
                    deadline,
                    Response::Stepped(Stepped::Looked(look)),
                ))
            }
            Err(failure) => answer(Stepped::Invalid(failure.limit()?)),
        }
    }

    /// Stores a part of a transaction, for the keys that it `holds`. No limit refuses that.
    pub(super) fn store_part(
        &mut self,
        rows: &mut Rows,
        target: Target,
        (id, part): (TransactionId, &Part),
        holds: impl Fn(&Bytes) -> bool,
    ) -> Result<(), StoreError> {
        self.changing(rows, target, |rows, counters, report| {
            let mut expires = false;
            report.transaction = Some(id);
            for (key, change) in part.changes.iter().filter(|(key, _)| holds(key)) {
                let mut changes = Changes::new(rows, target);
                let deadline = change.expires().map(|left| left.after(target.now));
                let changed = match change {
                    Change::Delete => changes.delete(key).map(drop),
                    Change::Set(value, _) => changes.set(key, value.clone(), deadline),
                    Change::Patch(patch, _) => changes
                        .patch(key, patch.clone())
                        .and_then(|()| changes.set_deadline(key, deadline)),
                };
                if let Err(failure) = changed {
                    drop(changes);
                    return Err(rows.damaged(failure.limit()?));
                }
                expires |= changes.store(counters, report)?;
            }
            let notes = part.notes.iter().filter(|note| holds(note.subject()));
            notes.for_each(|note| report.note(note));
            Ok(((), expires))
        })
    }

    /// Executes a write whose keys are free, and in several shards that are served here.
    pub(in crate::machine) fn run_across(
        &mut self,
        rows: &mut Rows,
        at: LogPosition,
        claims: &Claims,
        ops: &[Op],
        allowance: &mut Allowance,
    ) -> Result<Vec<Outcome>, StoreError> {
        let (outcomes, parts) = match self.compute(rows, at, claims, ops, allowance) {
            Ok(computed) => computed,
            Err(failure) => return Ok(failed(ops.len(), 0, Outcome::TooLarge(failure.limit()?))),
        };
        let mut first = None;
        for (shard, part) in parts {
            let target = self.target_at(shard, at);
            let id = *first.get_or_insert(TransactionId {
                shard,
                version: target.change,
            });
            self.store_part(rows, target, (id, &part), |_| true)?;
            self.observe_execute(at, shard);
        }
        Ok(outcomes)
    }

    fn compute(
        &self,
        rows: &Rows,
        at: LogPosition,
        claims: &Claims,
        ops: &[Op],
        allowance: &mut Allowance,
    ) -> Result<(Vec<Outcome>, Parts), Failure> {
        check_keys(claims.values().flat_map(|claim| claim.keys.keys()))
            .map_err(Failure::TooLarge)?;
        let (mut scratch, mut left) = (Scratch::new(self.meta.level), MAX_FOUND_BYTES as u64);
        for (shard, claim) in claims {
            let look =
                self.look_to_change(rows, self.target_at(*shard, at), claim, left, &mut left)?;
            scratch.add(*shard, claim, look);
        }
        loop {
            let mut run = scratch.clone();
            run.work = LIGHT_WORK.saturating_sub(allowance.work).max(1);
            let outcomes = run.run(ops);
            allowance.work = LIGHT_WORK - run.work;
            let lacking = match run.lack() {
                Some(Lack::Pages(pages))
                    if run.work > ROW_WORK * run.count_lacking_pages() as u64 =>
                {
                    pages
                }
                None => {
                    let (outcomes, parts) = (allowance.judge(outcomes), run.into_parts());
                    return match is_heavy(&outcomes)
                        || parts.values().any(|part| part.check().is_err())
                    {
                        true => Err(Failure::heavy()),
                        false => Ok((outcomes, parts)),
                    };
                }
                Some(_) => return Err(Failure::heavy()),
            };
            // Commands on strings count no work of their own, and run again too.
            allowance.work += RERUN_WORK + 256 * (scratch.found().count() + 4 * run.spent) as u64;
            for (shard, asked) in lacking {
                let (mut view, mut pages) = (View::of(rows, self.target_at(shard, at)), Vec::new());
                for &number in &asked.numbers {
                    pages.extend(view.page(&asked.key, number)?.map(|page| (number, page)));
                }
                scratch.supply(&asked, pages);
            }
        }
    }
}
