//! Commits the effects of scripts that were executed optimistically in a workspace, if no key of
//! their read set has changed since. It takes no locks.

use super::Transactions;
use super::values::{Audiences, read_key, replaced_bytes, store_part};
use crate::features::apply::Apply;
use crate::features::keys::budget::Failure;
use crate::features::keys::view::View;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::Keyspace;
use kv_wire::api::MAX_FOUND_BYTES;
use kv_wire::feed::TransactionId;
use kv_wire::read_only::refuses_part;
use kv_wire::slot;
use kv_wire::step::{Obstacle, ShareResult};
use kv_wire::txn::delta::Piece;
use kv_wire::txn::effects::{ANY_ABSENCE, Effects, allows_any_absence};
use kv_wire::txn::{ABSENT, Change, Fact, KeyState, Part};
use raft::store::StoreError;
use smallvec::SmallVec;
use std::borrow::Cow;
use std::sync::Arc;
use world::observe::is_looking;

impl Transactions {
    /// Stores all the effects, or none. At a limit it is `Crowded`: a coordinator knows what to do.
    pub(crate) fn take_effects(
        &self,
        apply: &mut Apply<'_>,
        effects: &Effects,
    ) -> Result<ShareResult, StoreError> {
        let stopped = |obstacle| Ok((Vec::new(), Some(obstacle)));
        let states = match self.find_again(apply, effects)? {
            Ok(states) => states,
            Err(obstacle) => return stopped(obstacle),
        };
        if !effects
            .parts
            .keys()
            .all(|shard| apply.shards.serves(*shard))
        {
            return stopped(Obstacle::Split);
        }
        // Else a key would expire between two of its changes, although the scripts saw it live.
        let is_late = |(shard, part): (&ShardId, &Arc<Part>)| {
            let now = apply.target(*shard).now;
            let mut deadlines = part.changes.iter().filter_map(|(_, to)| to.expires());
            deadlines.any(|left| left.after(now).remaining(now) == 0)
        };
        if effects.parts.iter().any(is_late) {
            world::mark!("script: a deadline has passed since the leader ran it");
            return stopped(Obstacle::Changed);
        }
        let stored = effects.parts.values().filter(|part| part.stores());
        let lacks = |bytes| {
            apply
                .space
                .lacks_space_to(apply.rows, apply.shards.level(), bytes, effects.adds)
        };
        let bytes = stored.map(|part| part.bytes() as u64).reduce(|a, b| a + b);
        let is_refused = |(shard, part): (&ShardId, &Arc<Part>)| {
            apply.shards.is_read_only(*shard) && refuses_part(part, None)
        };
        if bytes.and_then(lacks).is_some() || effects.parts.iter().any(is_refused) {
            return stopped(Obstacle::Crowded);
        }
        // All deltas refer to the state before the first change.
        let mut parts = SmallVec::<_, 1>::new();
        for (&shard, part) in &effects.parts {
            let exact = with_exact_deadlines(part, effects, &states);
            match expanded(apply, shard, exact) {
                Ok(Some(part)) => parts.push((shard, part)),
                Ok(None) => return stopped(Obstacle::Changed),
                Err(failure) => return failure.limit().and_then(|_| stopped(Obstacle::Crowded)),
            }
        }
        for seen in effects.read_set.iter().filter(|_| is_looking()) {
            let version = Some(seen.version).filter(|version| version & ABSENT == 0);
            world::show!(&Fact::Compared((seen.key.clone(), version)));
        }
        let mut first = None;
        for (shard, part) in parts {
            let target = apply.target(shard);
            let version = target.change;
            let id = *first.get_or_insert(TransactionId { shard, version });
            let total = apply.shards.total();
            let holds =
                |key: &Bytes| effects.index_of(key).is_some() && slot::shard(key, total) == shard;
            store_part(apply, target, id, &part, false, holds)?;
            apply.shards.observe_execute(apply.at, shard);
        }
        Ok((vec![Ok(Vec::new())], None))
    }

    /// The keys as they are now, if they are free, here, and as they were seen.
    fn find_again(
        &self,
        apply: &Apply<'_>,
        effects: &Effects,
    ) -> Result<Result<SmallVec<KeyState, 2>, Obstacle>, StoreError> {
        let (mut all, mut bytes) = (SmallVec::<KeyState, 2>::new(), 0);
        for seen in &effects.read_set {
            let shard = slot::shard(&seen.key, apply.shards.total());
            if let Some(obstacle) = self.obstacle(apply.shards, shard, [&seen.key].into_iter()) {
                return Ok(Err(obstacle));
            }
            let audiences = Audiences::new(apply.feeds, &apply.keys.returns, shard);
            let (subscribers, target) = (audiences.subscribers, apply.target(shard));
            let mut view = View::of(apply.rows, target);
            let any_absence =
                seen.version == ANY_ABSENCE && allows_any_absence(apply.shards.level());
            let key_read = read_key(&mut view, audiences, &seen.key, None, any_absence)
                .and_then(|state| Ok((state, view.has_expired_fields(&seen.key)?)));
            let state = match key_read {
                Ok((_, true)) => return Ok(Err(Obstacle::Changed)),
                Ok((state, false)) => state,
                Err(failure) => return failure.limit().map(|_| Err(Obstacle::Crowded)),
            };
            if state.version != seen.version
                || (state.audience.at_any_level(), subscribers.classes())
                    != (seen.audience, seen.classes)
            {
                world::mark!("script: a key has changed since the leader ran it");
                return Ok(Err(Obstacle::Changed));
            }
            bytes += replaced_bytes(&state) as usize;
            all.push(state);
        }
        // Changing a key reads its old value.
        Ok((bytes <= MAX_FOUND_BYTES)
            .then_some(all)
            .ok_or(Obstacle::Crowded))
    }
}

/// A part with whole changes in place of its deltas. `None`: one does not fit what its key holds.
fn expanded<'a>(
    apply: &Apply<'_>,
    shard: ShardId,
    mut part: Cow<'a, Part>,
) -> Result<Option<Cow<'a, Part>>, Failure> {
    for number in 0..part.changes.len() {
        let (key, Change::Delta(delta, expires)) = &part.changes[number] else {
            continue;
        };
        world::mark!("script: a delta is expanded");
        let mut view = View::of(apply.rows, apply.target(shard));
        let stored = |piece| match piece {
            Piece::Value => view.get(key),
            Piece::Page(page) => view.page(key, page),
        };
        let Some(whole) = delta.expand(*expires, stored)? else {
            return Ok(None);
        };
        part.to_mut().changes[number].1 = whole;
    }
    Ok(Some(part))
}

/// A part in which the deadlines that keys keep count from now, as the new ones do.
fn with_exact_deadlines<'a>(
    part: &'a Part,
    effects: &Effects,
    states: &[KeyState],
) -> Cow<'a, Part> {
    let mut exact = Cow::Borrowed(part);
    for (number, (key, change)) in part.changes.iter().enumerate() {
        if let Some(place) = effects.index_of(key)
            && change.expires() == effects.read_set[place].kept_ttl
            && let Some(left) = states[place].expires
            && let Some(expires) = exact.to_mut().changes[number].1.expires_mut()
        {
            *expires = left;
        }
    }
    exact
}
