//! Remembers for a moment which groups refuse the newer requests, so that few are sent in vain.

use super::Router;
use ctrler_client::config::GroupId;
use std::time::Duration;
use world::clock::now;

/// After this time a group is asked again: it may have been upgraded.
const REMEMBERED: Duration = Duration::from_secs(2);

/// What a group of an earlier release lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Novelty {
    /// The log entries of feature level 4.
    Level4,
    /// A leader that takes [questions](kv_wire::question) and [marks](kv_wire::feed::Mark).
    Questions,
    /// One that takes [tickets](kv_wire::line).
    Tickets,
    /// One that takes [jobs](kv_wire::round), at feature level 5.
    Rounds,
}

impl Router {
    /// Whether a group may have something.
    pub fn may_have(&self, group: GroupId, novelty: Novelty) -> bool {
        let state = self.state();
        let refused = state.refused.get(&(group, novelty));
        refused.is_none_or(|at| at.elapsed() >= REMEMBERED)
    }

    /// Takes in that it has not.
    pub fn lacks(&self, group: GroupId, novelty: Novelty) {
        world::mark!("client: a group is too old for a request");
        self.state().refused.insert((group, novelty), now());
    }
}
