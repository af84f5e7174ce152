//! What a leader asks of the groups, so that their members become what the record says.

use crate::record::{Copy, Record};
use crate::survey::{GroupId, NodeId, Role, Server, Survey};

/// A change of the members of a group. It may come late, and more than once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Admits a learner. The group must refuse it unless it still has this membership.
    Add(Copy, (u64, u64)),
    /// Removes a learner. The group must refuse it if that has got its vote.
    RemoveLearner(NodeId),
    /// Like [`Request::Add`], for a learner that completes the group to this number of voters.
    Grow(Server, u32, (u64, u64)),
}

/// What is left to ask, at most one request for each group.
pub fn requests(survey: &Survey, record: &Record) -> Vec<(GroupId, Request)> {
    let led = survey
        .groups
        .iter()
        .filter(|(_, group)| group.leader.is_some() && group.is_genuine);
    led.filter_map(|(id, group)| {
        let copy = record.copies.get(id);
        // It was abandoned, perhaps before its admission.
        let stray = group.members.iter().find(|one| {
            one.role == Role::Joining
                && record.assigned.contains(&one.server.disk)
                && (record.newcomers_of(*id)).all(|new| new.disk != one.server.disk)
        });
        let copy =
            copy.filter(|copy| group.is_at_rest() && group.with_disk(copy.server.disk).is_none());
        let add = || Some(Request::Add(copy?.clone(), group.membership));
        let grow = || {
            let growth = record.growth(*id).filter(|_| group.can_admit())?;
            // A server that is a member already is no spare.
            let next = growth.servers.iter().find(|it| survey.has_spare(it.disk))?;
            Some(Request::Grow(next.clone(), growth.voters, group.membership))
        };
        let remove = stray.map(|one| Request::RemoveLearner(one.node));
        Some((*id, remove.or_else(add).or_else(grow)?))
    })
    .collect()
}
