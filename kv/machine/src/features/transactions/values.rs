//! Reads and changes the keys of a transaction.

use super::Transactions;
use crate::features::apply::Apply;
use crate::features::feeds::Feeds;
use crate::features::feeds::report::Subscribers;
use crate::features::keys::budget::Failure;
use crate::features::keys::changes::Changes;
use crate::features::keys::plain::set_plainly;
use crate::features::keys::returns::Returns;
use crate::features::keys::view::View;
use crate::features::shards::Shards;
use crate::formats::query::Answer;
use crate::formats::sets::PlainSet;
use crate::formats::target::Target;
use crate::formats::value::PIECE_BYTES;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::channels::Note;
use kv_redis::level::{POP_RETURNS, REFINED_TRANSACTIONS, TRANSACTIONS};
use kv_redis::{Keyspace, KeyspaceMut, Kind};
use kv_wire::api::{MAX_FOUND_BYTES, MAX_VALUE, Response};
use kv_wire::execute::long_value;
use kv_wire::feed::TransactionId;
use kv_wire::slot;
use kv_wire::step::StepReply;
use kv_wire::txn::effects::ANY_ABSENCE;
use kv_wire::txn::workspace::too_many_values;
use kv_wire::txn::{
    ABSENT, Audience, Change, Claim, Fact, KeyState, Overwrite, Part, RemainingTtl, ShardRead,
    TxnId,
};
use raft::store::{Rows, StoreError};

pub(super) fn check_claim(shards: &Shards, shard: ShardId, claim: &Claim) -> Result<(), String> {
    if shards.level() < TRANSACTIONS {
        let (group, level) = (shards.group(), shards.level());
        let reason = format!("it needs feature level 3, and group {group} has {level}");
        return Err(kv_wire::too_new::refusal(&reason));
    }
    let is_own = |key: &Bytes| slot::shard(key, shards.total()) == shard;
    match !claim.keys.is_empty() && claim.keys.keys().all(is_own) {
        true => Ok(()),
        false => Err(format!("expected keys of shard {shard}")),
    }
}

/// Who must hear of changes to the keys of a shard: subscribers, and the returns of pops.
#[derive(Clone, Copy)]
pub(crate) struct Audiences<'a> {
    pub(super) subscribers: Subscribers<'a>,
    returns: &'a Returns,
}

impl<'a> Audiences<'a> {
    pub(crate) fn new(feeds: &'a Feeds, returns: &'a Returns, shard: ShardId) -> Audiences<'a> {
        let subscribers = feeds.report(shard).subscribers;
        Audiences {
            subscribers,
            returns,
        }
    }

    pub(super) fn of(self, target: &Target, key: &Bytes) -> Audience {
        let audience = self.subscribers.of(key);
        if target.level < POP_RETURNS {
            return audience;
        }
        match self.returns.is_popped(target, key) {
            true => audience.for_pops().with_pops(),
            false => audience.for_pops(),
        }
    }
}

/// Reads the state of a key. The state includes the value if that has at most `room` bytes. With
/// `None` it never does. With `any_absence`, an absent key gets the version [`ANY_ABSENCE`].
pub(super) fn read_key(
    view: &mut View<'_>,
    audiences: Audiences<'_>,
    key: &Bytes,
    room: Option<u64>,
    any_absence: bool,
) -> Result<KeyState, Failure> {
    let (now, stat) = (view.now(), view.stat(key)?);
    let len = stat.map_or(0, |stat| stat.len as u64);
    Ok(KeyState {
        value: match Some(len) <= room {
            true => view.get(key)?,
            false => None,
        },
        version: match stat {
            Some(stat) => stat.version,
            None if any_absence => ANY_ABSENCE,
            None => ABSENT | view.last_version(key)?,
        },
        expires: stat
            .and_then(|stat| stat.deadline)
            .map(|at| RemainingTtl::of(at, now)),
        len,
        audience: audiences.of(view.target(), key),
        kind: stat.map(|stat| stat.kind).unwrap_or_default(),
    })
}

/// Reads the keys of a claim, with up to `room` bytes of their values. Changes will get `version`.
/// See [`read_key`] for `any_absence`.
fn read_keys(
    view: &mut View<'_>,
    audiences: Audiences<'_>,
    claim: &Claim,
    version: u64,
    mut room: u64,
    any_absence: bool,
) -> Result<ShardRead, Failure> {
    let (now, mut states) = (view.now(), Vec::with_capacity(claim.keys.len()));
    for (key, needed) in claim.keys.iter() {
        let state = read_key(view, audiences, key, needed.then_some(room), any_absence)?;
        room -= state.value.as_ref().map_or(0, |_| state.len);
        states.push(state);
    }
    let unix_ms = now.unix_ms;
    Ok(ShardRead {
        version,
        unix_ms,
        key_states: states,
        classes: audiences.subscribers.classes(),
    })
}

/// The bytes that a change of a key reads. Pages are deleted later.
pub(super) fn replaced_bytes(state: &KeyState) -> u64 {
    if state.len > MAX_VALUE as u64 {
        0
    } else {
        state.len
    }
}

/// Reads keys that may be changed. A change reads the old value, so their lengths are subtracted
/// from `left`, the bytes of values that the log entry may still read. See [`read_key`] for
/// `any_absence`.
pub(super) fn read_keys_to_change(
    apply: &Apply<'_>,
    target: Target,
    claim: &Claim,
    room: u64,
    left: &mut u64,
    any_absence: bool,
) -> Result<ShardRead, Failure> {
    let shard_read = read_keys(
        &mut View::of(apply.rows, target),
        Audiences::new(apply.feeds, &apply.keys.returns, target.shard),
        claim,
        target.change,
        room,
        any_absence,
    )?;
    let bytes: u64 = shard_read.key_states.iter().map(replaced_bytes).sum();
    let all = MAX_FOUND_BYTES - *left as usize + bytes as usize;
    let too_many = || Failure::TooLarge(too_many_values(all, target.level));
    *left = left.checked_sub(bytes).ok_or_else(too_many)?;
    Ok(shard_read)
}

/// Deletes a key. If it is absent, the transaction has created it too, which a `WATCH` must notice.
fn delete(changes: &mut Changes<'_>, key: &Bytes) -> Result<(), Failure> {
    if !changes.delete(key)? && changes.level() >= REFINED_TRANSACTIONS {
        changes.set(key, Bytes::new(), None)?;
        changes.delete(key)?;
    }
    Ok(())
}

/// Changes parts of a string.
fn overwrite(changes: &mut Changes<'_>, key: &Bytes, write: &Overwrite) -> Result<(), Failure> {
    world::mark!("txn: parts of a string are changed");
    let stat = changes
        .stat(key)?
        .filter(|stat| stat.kind == Kind::String && !write.fresh);
    if stat.is_none() {
        changes.set(key, Bytes::new(), None)?;
    }
    if stat.map_or(0, |stat| stat.len) < write.len as usize {
        changes.write(key, write.len as usize, &[])?;
    }
    let mut runs = write.runs.iter();
    runs.try_for_each(|(offset, run)| changes.write(key, *offset as usize, run))
}

/// Stores a part that a coordinator has computed, with what it means for the returns of pops. See
/// [`store_changes`].
pub(super) fn store_part(
    apply: &mut Apply<'_>,
    target: Target,
    id: TransactionId,
    part: &Part,
    is_cut: bool,
    holds: impl Fn(&Bytes) -> bool,
) -> Result<(), StoreError> {
    for note in &part.notes {
        if let Note::Returns(key, event) = note
            && holds(key)
        {
            (apply.keys.returns).note(apply.shards, apply.rows, &target, key, event)?;
        }
    }
    store_changes(apply, target, id, part, is_cut, holds)
}

/// Stores a part of a transaction, for the keys that it `holds`. No limit refuses that. `is_cut`:
/// its last change goes on in another part.
pub(super) fn store_changes(
    Apply {
        keys, feeds, rows, ..
    }: &mut Apply<'_>,
    target: Target,
    id: TransactionId,
    part: &Part,
    is_cut: bool,
    holds: impl Fn(&Bytes) -> bool,
) -> Result<(), StoreError> {
    let mut row = std::mem::take(&mut keys.row);
    world::show!(&Fact::Storing(Some(id)));
    let stored = keys.changing(feeds, rows, target, |rows, counters, report| {
        let mut expires = false;
        report.transaction = Some(id);
        let held = (1..).zip(&part.changes).filter(|(_, (key, _))| holds(key));
        for (count, (key, change)) in held {
            let goes_on = is_cut && count == part.changes.len();
            if !goes_on {
                world::show!(&Fact::Stored(key.clone()));
            }
            if let Change::Set(value, None) = change
                && value.len() <= PIECE_BYTES
                && !report.is_heard()
                && set_plainly(rows, &target, counters, &mut row, PlainSet { key, value })?
                    .is_some()
            {
                continue;
            }
            report.is_cut = goes_on;
            let mut changes = Changes::new(rows, target);
            let deadline = change.expires().map(|left| left.after(target.now));
            let changed = match change {
                Change::Delete => delete(&mut changes, key),
                Change::Set(value, _) => changes.set(key, value.clone(), deadline),
                Change::Patch(patch, _) => changes
                    .patch(key, patch.clone())
                    .and_then(|()| changes.set_deadline(key, deadline)),
                Change::Write(write, _) => overwrite(&mut changes, key, write)
                    .and_then(|()| changes.set_deadline(key, deadline)),
                // Only effects have deltas, and those are expanded before they are stored.
                Change::Delta(..) => Ok(()),
            };
            if let Err(failure) = changed {
                drop(changes);
                return Err(rows.damaged(failure.limit()?));
            }
            expires |= changes.store(counters, report)?;
        }
        for note in part.notes.iter().filter(|note| holds(note.subject())) {
            world::show!(&Fact::Stored(note.subject().clone()));
            report.note(note);
        }
        Ok(((), expires))
    });
    world::show!(&Fact::Storing(None));
    keys.row = row;
    stored
}

impl Transactions {
    /// The answer to [`kv_wire::txn::Call::ReadKeys`].
    pub(crate) fn answer_shard_read(
        &self,
        shards: &Shards,
        audiences: Audiences<'_>,
        rows: &Rows,
        shard: ShardId,
        now_ms: u64,
        holder: Option<TxnId>,
        claim: &Claim,
        room: u64,
    ) -> Result<Answer, StoreError> {
        let answer = |reply| Ok(Answer::Timed(None, Response::StepReply(reply)));
        let here = match shards.served_for_read(shard) {
            Ok(here) => here,
            Err(refusal) => return Ok(Answer::Timed(None, refusal)),
        };
        if let Err(reason) = check_claim(shards, shard, claim) {
            return answer(StepReply::Invalid(reason));
        }
        let target = match holder.map(|id| self.target_of(shards, shard, id)) {
            Some(Some(target)) => target,
            Some(None) => return answer(StepReply::Over),
            None if self.locked(shard).has_any(claim.keys.keys()) => {
                return Ok(Answer::Locked(claim.keys.keys().cloned().collect()));
            }
            None => shards.target(shard, here, here.time(now_ms), 0),
        };
        let mut view = View::of(rows, target);
        match read_keys(
            &mut view,
            audiences,
            claim,
            target.change,
            room.min(MAX_VALUE as u64),
            // The coordinator may compare the versions of absent keys.
            false,
        ) {
            Ok(shard_read) => {
                // Who asks for all that an answer can have would ask again and again.
                let mut needed = claim
                    .keys
                    .values()
                    .zip(&shard_read.key_states)
                    .filter(|one| *one.0);
                if room >= MAX_VALUE as u64
                    && let Some((_, long)) = needed.find(|one| one.1.len > MAX_VALUE as u64)
                {
                    return answer(StepReply::Invalid(long_value(long.len)));
                }
                let deadline = view.deadline().filter(|_| holder.is_none());
                let deadline = deadline.map(|at| here.log_deadline(at));
                Ok(Answer::Timed(
                    deadline,
                    Response::StepReply(StepReply::KeysRead(shard_read)),
                ))
            }
            Err(failure) => answer(StepReply::Invalid(failure.limit()?)),
        }
    }
}
