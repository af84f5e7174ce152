//! Which groups this server could use now, and which ones other servers could.

use super::{ANSWER, Finder, Heard};
use crate::config::GroupId;
use crate::directory::{MAX_PROBED, Request};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use std::collections::BTreeSet;

/// A server of a working group, and what it says of some groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Witness {
    /// Its own group.
    pub group: GroupId,
    /// Those that it could use.
    pub reached: BTreeSet<GroupId>,
}

impl Finder {
    /// Of the first [`MAX_PROBED`] groups, those in which a member answers and knows a leader.
    pub async fn reached(&self, groups: &[GroupId]) -> BTreeSet<GroupId> {
        let probe = async |group: &GroupId| self.reaches(*group).await.then_some(*group);
        let found = join_all(groups.iter().take(MAX_PROBED).map(probe)).await;
        found.into_iter().flatten().collect()
    }

    /// Whether a majority of a group's voters answers.
    pub async fn hears_majority(&self, group: GroupId) -> bool {
        let (members, nothing) = (self.members(group), Request::Probe(Vec::new()));
        let asked = members.iter().map(|at| self.ask(at, &nothing, ANSWER));
        let heard = join_all(asked).await.into_iter().flatten();
        2 * heard.filter(|heard| heard.group == group).count() > members.len()
    }

    fn members(&self, group: GroupId) -> Vec<String> {
        let own = self.state().own.clone().filter(|(own, _)| *own == group);
        match self.location(group) {
            Some(location) => location.addresses(),
            None => own.map(|(_, peers)| peers).unwrap_or_default(),
        }
    }

    async fn reaches(&self, group: GroupId) -> bool {
        let (members, nothing) = (self.members(group), Request::Probe(Vec::new()));
        let asked = members.iter().map(|at| self.ask(at, &nothing, ANSWER));
        let mut answers = FuturesUnordered::from_iter(asked);
        while let Some(heard) = answers.next().await {
            if heard.is_some_and(|heard| heard.group == group && heard.response.has_leader) {
                return true;
            }
        }
        false
    }

    /// Asks other servers about these groups. One without a leader may be cut off together with
    /// this one, and is left out.
    pub async fn witnesses(&self, groups: &[GroupId], own_address: &str) -> Vec<Witness> {
        let (mut servers, request) = (self.sample(), Request::Probe(groups.to_vec()));
        servers.retain(|server| server != own_address);
        let asked = servers.iter().map(|at| self.ask(at, &request, 2 * ANSWER));
        let heard = join_all(asked).await.into_iter().flatten();
        let witness = |Heard { group, response }| Witness {
            group,
            reached: response.reached,
        };
        heard
            .filter(|heard| heard.response.has_leader)
            .map(witness)
            .collect()
    }
}
