//! Groups that the failure of one zone stops, although the cluster has zones enough.

use super::replacing::replace;
use super::{Check, Finding};
use crate::survey::{Group, Server, Survey};
use std::collections::BTreeSet;

/// With fewer, one zone has half of the votes of every group.
const ENOUGH: usize = 3;

fn zone(server: &Server) -> Option<&str> {
    Some(&server.sight()?.server.zone[..]).filter(|zone| !zone.is_empty())
}

pub(super) fn check(survey: &Survey) -> Vec<Finding> {
    let zones = BTreeSet::from_iter(survey.servers().filter_map(|(_, server)| zone(server)));
    let groups = survey.groups.iter();
    let spreadable = groups.filter(|group| !group.left && zones.len() >= ENOUGH);
    spreadable
        .filter_map(|group| crowded(survey, group))
        .collect()
}

fn crowded(survey: &Survey, group: &Group) -> Option<Finding> {
    let voters = group.voters().count();
    let within = |name| Vec::from_iter(group.voters().filter(|one| zone(one) == Some(name)));
    let mut crowds = (group.voters().filter_map(zone)).map(|name| (name, within(name)));
    let (name, crowd) = crowds.find(|(_, crowd)| voters >= ENOUGH && 2 * crowd.len() >= voters)?;
    let problem = format!(
        "the failure of the zone {name:?} stops {}: {} of {voters} voting members are there.",
        group.name(),
        crowd.len()
    );
    let place = "in a zone that has none of them";
    let mend = replace(survey, group, crowd.last()?, "To spread them,", place);
    let finding = Finding::new(Check::Zone, &problem, mend);
    Some(finding.about(crowd.into_iter().map(|server| (group, server))))
}
