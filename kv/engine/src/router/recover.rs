//! What the router learns from a failed attempt, and when the next one starts.
//!
//! Whoever retries a request calls [`Router::recover`] in between. That follows *hints*, in which a
//! refusal names the Raft leader or a shard's new group, passes over servers that do not answer,
//! and backs off.

use super::group::Group;
use super::timing::backoff;
use super::{Destination, Router};
use crate::answer::RouteError;
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use std::sync::Arc;
use std::time::Duration;

/// Longest wait for the controllers to name a shard's former owner.
const LOOK_BACK_TIMEOUT: Duration = Duration::from_millis(500);
/// While a shard moves or a group elects its leader, the pause stops growing after this number of
/// failures (at 32 ms): either may end at any moment.
const MOVING: u32 = 4;
/// An election accounts for up to this number of failures in a row, about two seconds.
const ELECTION: u32 = 64;
/// Up to this number of failures in a row, the client asks a follower to forward writes to a leader
/// that it cannot reach.
const FORWARD_FAILURES: u32 = 8;
/// A new hint is followed without a pause up to this number of failures in a row.
const QUICK_FAILURES: u32 = 2;
/// Each time this number of failures in a row is reached, the client looks the group up, leaves a
/// busy server for another one, and looks for the shard's former owner when the group has no
/// leader.
const BUSY_FAILURES: u32 = 8;
/// Number of failures in a row after which the client looks for the shard's former owner, if no
/// connection could be made.
const UNREACHED: u32 = 4;
/// Number of failures in a row after which the client looks for the shard's former owner, if the
/// request was sent and not answered in time.
const UNANSWERED: u32 = 2;

/// When to try again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    /// At once, because the next attempt goes to another server.
    Now,
    /// After a pause.
    Later,
    /// When the shard's former owner is found, or after a pause.
    WhenFound,
}

impl Router {
    /// Learns from a failed attempt, and waits until the next one should start. `at` is where the
    /// attempt went, `failures` the number of failures in a row. Cancellation-safe.
    pub async fn recover(
        self: &Arc<Self>,
        shard: ShardId,
        at: Option<&Destination>,
        error: &RouteError,
        failures: u32,
    ) {
        // Created before anything is requested, so that it misses no change.
        let changed = self.changed.notified();
        let next = match at {
            Some(at) => self.learn(shard, at, error, failures),
            None => {
                self.refresh();
                Next::Later
            }
        };
        if next == Next::Now {
            return;
        }
        let pause = pause(error, failures);
        match error {
            _ if next == Next::WhenFound => {
                let _ = world::clock::timeout(pause.max(LOOK_BACK_TIMEOUT), changed).await;
            }
            // A newer configuration ends the wait early.
            RouteError::WrongGroup { .. } | RouteError::NoConfig | RouteError::NoOwner { .. } => {
                let _ = world::clock::timeout(pause, changed).await;
            }
            _ => world::clock::sleep(pause).await,
        }
    }

    /// Updates the routing cache after an attempt at `at`.
    fn learn(
        self: &Arc<Self>,
        shard: ShardId,
        at: &Destination,
        error: &RouteError,
        failures: u32,
    ) -> Next {
        // Whatever answers at a former member's address, it is not the group.
        if failures.is_multiple_of(BUSY_FAILURES) {
            self.look_up(at.group);
        }
        match error {
            RouteError::NotLeader(Some((_, leader))) => self.follow_leader(at, leader, failures),
            RouteError::NotLeader(None) => {
                self.try_another(at);
                // `fall_back` turns to the shard's former owner, which may still serve it.
                match failures.is_multiple_of(BUSY_FAILURES) && self.fall_back(shard, at.group) {
                    true => Next::WhenFound,
                    false => Next::Later,
                }
            }
            RouteError::Unreachable(_) => self.avoid(shard, at, failures, UNREACHED),
            RouteError::Silent(_) => self.avoid(shard, at, failures, UNANSWERED),
            RouteError::WrongGroup { config, owner } => {
                self.follow_shard(shard, at, *config, *owner, failures)
            }
            RouteError::Unreadable(_) => {
                self.try_another(at);
                Next::Later
            }
            // A server that stays unable to serve, for example one cut off from its group, may
            // still answer.
            RouteError::Busy(_) | RouteError::Full(_) | RouteError::Unknown => {
                if failures.is_multiple_of(BUSY_FAILURES) || at.forwarded {
                    self.try_another(at);
                }
                Next::Later
            }
            RouteError::NoConfig | RouteError::NoOwner { .. } => {
                self.refresh();
                Next::Later
            }
        }
    }

    /// A member has named the leader. The next attempt goes there, or through that member if the
    /// leader cannot be reached.
    fn follow_leader(&self, at: &Destination, leader: &str, failures: u32) -> Next {
        let target = at.link.target();
        let at_once = self.with_group(at.group, |group| {
            if group.servers().iter().all(|known| known != leader) {
                // The members have changed, so the unknown leader is asked where they are now.
                self.ctrlers.finder().note_stranger(leader);
            }
            if !group.is_avoided(leader) {
                group.presume(leader);
                return failures <= QUICK_FAILURES && leader != target;
            }
            // The leader cannot be reached from here. Perhaps that member reaches it, or the
            // members have not noticed yet that it is down.
            let forward = failures <= FORWARD_FAILURES && !at.forwarded;
            if forward {
                world::mark!("client: a follower is asked to carry writes");
                group.forward_through(target);
            }
            group.pass_over(target);
            forward
        });
        match at_once {
            Some(true) => Next::Now,
            _ => Next::Later,
        }
    }

    /// A server could not be reached, or did not answer in time. `limit`: the number of failures
    /// in a row after which the group may be the wrong one.
    fn avoid(
        self: &Arc<Self>,
        shard: ShardId,
        at: &Destination,
        failures: u32,
        limit: u32,
    ) -> Next {
        self.with_group(at.group, |group| group.avoid(at.link.target()));
        self.try_another(at);
        if failures < limit {
            return match failures {
                1 => Next::Now,
                _ => Next::Later,
            };
        }
        // A hint may have named a group that handed the shard off and was shut down. The group's
        // addresses may have changed. Or the shard was assigned to a group that is down, and its
        // former owner still serves it.
        let looking = self.fall_back(shard, at.group);
        self.refresh();
        self.look_up(at.group);
        match looking {
            true => Next::WhenFound,
            false => Next::Later,
        }
    }

    /// The group does not serve the shard. It is in configuration `config`, and may name the owner.
    fn follow_shard(
        self: &Arc<Self>,
        shard: ShardId,
        at: &Destination,
        config: ConfigNum,
        owner: Option<GroupId>,
        failures: u32,
    ) -> Next {
        let newer = config > self.config().map_or(0, |c| c.num);
        let mut next = Next::Later;
        match owner {
            // The hint counts even when it rests on a configuration that this client has not seen:
            // the controllers may be down. While a shard moves, each side may name the other, hence
            // the limit on immediate attempts.
            Some(owner) if owner != at.group => {
                self.hint(shard, owner);
                if failures <= QUICK_FAILURES && !newer {
                    next = Next::Now;
                }
            }
            _ => self.unhint(shard),
        }
        self.refresh();
        next
    }

    /// The next attempt goes to another member, directly.
    fn try_another(&self, at: &Destination) {
        self.with_group(at.group, |group| {
            if at.forwarded {
                group.stop_forwarding();
            }
            group.pass_over(at.link.target());
        });
    }

    fn with_group<T>(&self, group: GroupId, change: impl FnOnce(&mut Group) -> T) -> Option<T> {
        self.state().groups.get_mut(&group).map(change)
    }
}

/// The pause before the next attempt.
fn pause(error: &RouteError, failures: u32) -> Duration {
    match error {
        RouteError::WrongGroup { .. } => backoff(failures.min(MOVING)),
        RouteError::NotLeader(_) | RouteError::Unreachable(_) | RouteError::Silent(_)
            if failures <= ELECTION =>
        {
            backoff(failures.min(MOVING))
        }
        _ => backoff(failures),
    }
}
