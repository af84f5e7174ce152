//! Finds a shard that the newest configuration does not lead to, as during a shard move. The shard
//! may be with the group that a refusal named, or still with its former owner. `recover.rs` calls
//! this after failed attempts.
//!
//! A *hint* here names the group to ask for a shard instead of its owner. It is no hint of a Raft
//! leader or of a batch leader.

use super::Router;
use super::configuration::REFRESH_DEADLINE;
use ctrler_client::config::{Config, ConfigNum, GroupId, ShardId};
use std::sync::Arc;
use std::time::Duration;

/// Shortest time between two requests about the same group or the same shard.
pub(super) const LOOK_UP_SPACING: Duration = Duration::from_millis(250);
/// How many old configurations are searched for a shard's former owner, and how many are cached.
const LOOK_BACK: usize = 64;

impl Router {
    /// The next attempts for a shard go to this group.
    pub(super) fn hint(self: &Arc<Self>, shard: ShardId, group: GroupId) {
        let known = {
            let mut state = self.state();
            state.hints.insert(shard, group);
            state.groups.contains_key(&group)
        };
        // The group may have left before this client started, and still hold the shard.
        if !known {
            self.look_up(group);
        }
    }

    /// The next attempts for a shard go to its owner.
    pub(super) fn unhint(&self, shard: ShardId) {
        self.state().hints.remove(&shard);
    }

    /// `group` did not serve the shard. The next attempt goes to the owner before it, which serves
    /// the shard until `group` fetches it, or to the current owner when there was none before. True
    /// when the former owner is being searched for: `changed` is notified at the end of the search.
    pub(super) fn fall_back(self: &Arc<Self>, shard: ShardId, group: GroupId) -> bool {
        let former = self.state().former.get(&(shard, group)).copied();
        if let Some(Some(former)) = former {
            self.hint(shard, former);
        } else {
            self.unhint(shard);
        }
        former.is_none() && self.look_back(shard, group)
    }

    /// Searches for the owner before `group` in the background. False when a search is running
    /// already.
    fn look_back(self: &Arc<Self>, shard: ShardId, group: GroupId) -> bool {
        let Some(newest) = self.config() else {
            return false;
        };
        if !self.state().looking_back.insert(shard) {
            return false;
        }
        let router = self.clone();
        world::sync::spawn(async move {
            let found = router.former_owner(&newest, shard, group).await;
            if let Some(former) = found {
                // A newer configuration makes the answer useless.
                let current = router.config().is_some_and(|c| c.num == newest.num);
                if current {
                    router.state().former.insert((shard, group), former);
                    if let Some(former) = former {
                        router.hint(shard, former);
                    }
                }
                router.changed.notify_waiters();
            }
            world::clock::sleep(LOOK_UP_SPACING).await;
            router.state().looking_back.remove(&shard);
        });
        true
    }

    /// Reads old configurations, newest first, until one names an owner before `group`. `None`: the
    /// controllers did not answer. `Some(None)`: there was no other owner. Any controller can
    /// answer, because old configurations never change.
    async fn former_owner(
        &self,
        newest: &Config,
        shard: ShardId,
        group: GroupId,
    ) -> Option<Option<GroupId>> {
        let owner = |config: &Config| config.shards.get(shard as usize).copied().flatten();
        // A group that a refusal named may not own the shard in the newest configuration.
        let mut seen = owner(newest) == Some(group);
        for num in (1..newest.num).rev().take(LOOK_BACK) {
            let config = self.past(num).await?;
            match owner(&config) {
                Some(other) if other != group && seen => return Some(Some(other)),
                Some(other) => seen |= other == group,
                // Nobody owned the shard. Its holder is the owner in an earlier configuration.
                None => {}
            }
        }
        Some(None)
    }

    /// An old configuration, from the cache if possible: in an outage every shard searches the same
    /// ones.
    async fn past(&self, num: ConfigNum) -> Option<Arc<Config>> {
        if let Some(known) = self.state().past.get(&num) {
            return Some(known.clone());
        }
        let config = self.ctrlers.query(Some(num), REFRESH_DEADLINE).await;
        let config = Arc::new(config.ok()?);
        let mut state = self.state();
        state.past.insert(num, config.clone());
        if state.past.len() > LOOK_BACK {
            state.past.pop_first();
        }
        Some(config)
    }
}
