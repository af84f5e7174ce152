//! The moves under way, from what the groups say of their shards.

use super::Group;
use ctrler::report::Arriving;
use ctrler_client::config::{Config, GroupId, ShardId};
use kv_client::api::{ShardState, ShardStatus};
use std::collections::BTreeMap;

/// A shard on its way to another group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The shard.
    pub shard: ShardId,
    /// Its old owner.
    pub from: GroupId,
    /// Its new owner.
    pub to: GroupId,
    /// How far it is.
    pub phase: Phase,
    /// Bytes of keys and values that have arrived.
    pub copied: u64,
    /// Bytes that the old owner has, if it says so.
    pub bytes: Option<u64>,
    /// What the new owner says of its copy passes, if they have begun.
    pub rounds: Option<Arriving>,
}

impl Move {
    /// Milliseconds until all rows have been copied once.
    pub fn left_ms(&self) -> Option<u64> {
        self.rounds?.left_ms(self.copied, self.bytes?)
    }
}

/// How far a move is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The shard is not served until the new owner has all of it.
    Frozen,
    /// The old owner serves it, and the new one copies it.
    Copying,
    /// The new owner serves it, and the old one has not let go of its copy.
    Releasing,
    /// The old owner still has it as before.
    Waiting,
}

/// All moves, by shard.
pub(super) fn moves(config: Option<&Config>, groups: &[Group]) -> Vec<Move> {
    let mut copies: BTreeMap<(ShardId, GroupId), &ShardStatus> = BTreeMap::new();
    for group in groups {
        let shards = group.speaker().into_iter().flat_map(|said| &said.shards);
        copies.extend(shards.map(|copy| ((copy.shard, group.id), copy)));
    }
    // Groups may be in different configurations, so a shard can be in several moves. The one that
    // a group is in comes before the one that waits for it.
    let mut ways: BTreeMap<ShardId, (GroupId, GroupId)> = BTreeMap::new();
    for ((shard, group), copy) in &copies {
        let owner = config.and_then(|config| *config.shards.get(*shard as usize)?);
        match (copy.state, copy.peer, owner) {
            (ShardState::Arriving, Some(from), _) => _ = ways.insert(*shard, (from, *group)),
            (ShardState::Leaving, Some(to), _) => _ = ways.insert(*shard, (*group, to)),
            (ShardState::Serving | ShardState::Held, _, Some(owner))
                if owner != *group && config.is_some_and(|c| copy.incarnation <= c.num) =>
            {
                ways.entry(*shard).or_insert((*group, owner));
            }
            _ => {}
        }
    }
    let describe = |(shard, (from, to))| {
        let (old, new) = (copies.get(&(shard, from)), copies.get(&(shard, to)));
        let has_left = old.is_none_or(|old| old.frozen);
        let group = groups.iter().find(|group| group.id == to);
        let report = group.and_then(|group| group.speaker()?.report.as_ref());
        let mut arrivals = report.into_iter().flat_map(|report| &report.arrivals);
        let rounds = arrivals.find(|arriving| arriving.shard == shard).copied();
        Move {
            shard,
            from,
            to,
            phase: match new.map(|new| new.state) {
                Some(ShardState::Serving) if has_left => Phase::Releasing,
                _ if has_left => Phase::Frozen,
                _ if rounds.is_some() => Phase::Copying,
                _ => Phase::Waiting,
            },
            copied: new.map_or(0, |new| new.bytes),
            bytes: old.map(|old| old.bytes),
            rounds,
        }
    };
    ways.into_iter().map(describe).collect()
}

/// Numbers that stay the same exactly as long as no move advances. Clients' writes to a shard that
/// is served do not change them.
pub(super) fn progress(moves: &[Move]) -> Vec<(ShardId, GroupId, Phase, u64)> {
    let of_move = |m: &Move| {
        let copied = (m.phase == Phase::Frozen).then_some(m.copied);
        let copied = m.rounds.map(|rounds| rounds.received).or(copied);
        (m.shard, m.to, m.phase, copied.unwrap_or(0))
    };
    moves.iter().map(of_move).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::survey::made_up;

    #[test]
    fn a_move_is_followed_through_its_phases() {
        use ShardState::{Arriving, Leaving, Serving};
        let mut survey = made_up::healthy(2, 2);
        let moves_of =
            |survey: &crate::survey::Survey| moves(survey.config.as_ref(), &survey.groups);
        assert_eq!(moves_of(&survey), []);

        survey.config.as_mut().unwrap().shards[0] = Some(2);
        let mut seen = vec![moves_of(&survey)];
        for (frozen, state, bytes) in [
            (false, Arriving, 0),
            (true, Arriving, 10),
            (true, Arriving, 20),
            (true, Serving, 30),
            (true, Serving, 40),
        ] {
            made_up::set_copy(
                &mut survey,
                1,
                made_up::copy(0, Leaving, Some(2), frozen, 30),
            );
            made_up::set_copy(
                &mut survey,
                2,
                made_up::copy(0, state, Some(1), false, bytes),
            );
            seen.push(moves_of(&survey));
        }
        assert!(
            seen.iter()
                .all(|m| m.len() == 1 && (m[0].from, m[0].to) == (1, 2))
        );
        let phases: Vec<Phase> = seen.iter().map(|moves| moves[0].phase).collect();
        use Phase::{Frozen, Releasing, Waiting};
        assert_eq!(
            phases,
            [Waiting, Waiting, Frozen, Frozen, Releasing, Releasing]
        );
        let advances = seen
            .windows(2)
            .map(|two| progress(&two[0]) != progress(&two[1]));
        assert_eq!(
            advances.collect::<Vec<_>>(),
            [false, true, true, true, false]
        );
    }

    #[test]
    fn copy_passes_that_only_replace_rows_are_progress() {
        let mut survey = made_up::healthy(2, 2);
        let mut moves_at = |pass, received| {
            made_up::copy_in_passes(&mut survey, 0, pass, received);
            survey.moves.clone()
        };
        let (first, second, later) = (moves_at(0, 100), moves_at(1, 200), moves_at(1, 300));
        assert_eq!(first[0].phase, Phase::Copying);
        // A third of the shard has taken five seconds.
        assert_eq!(
            (first[0].left_ms(), second[0].left_ms()),
            (Some(10_000), None)
        );
        assert_ne!(progress(&second), progress(&later));
    }
}
