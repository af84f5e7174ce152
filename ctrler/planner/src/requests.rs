//! What a leader asks of the groups, so that their members become what the record says.

use crate::record::{Copy, Record};
use crate::survey::{GroupId, NodeId, Role, Survey};

/// A change of the members of a group. It may come late, and more than once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Admits a learner. The group must refuse it unless it still has this membership.
    Add(Copy, (u64, u64)),
    /// Removes a learner. The group must refuse it if that has got its vote.
    RemoveLearner(NodeId),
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
                && copy.is_none_or(|copy| copy.server.disk != one.server.disk)
        });
        let copy =
            copy.filter(|copy| group.is_at_rest() && group.with_disk(copy.server.disk).is_none());
        let add = || Some(Request::Add(copy?.clone(), group.membership));
        Some((
            *id,
            stray
                .map(|one| Request::RemoveLearner(one.node))
                .or_else(add)?,
        ))
    })
    .collect()
}
