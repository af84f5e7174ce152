//! After healing, every machine belongs to the cluster, and every group has three voters (I74).

use super::fleet::Fleet;
use crate::campaign::supervised::LISTED;
use ctrler::autopilot;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use world::clock::now;
use world::sync::lock;

/// The time for that. A spare is watched for a minute, and again after a rest was ended.
const LIMIT: Duration = Duration::from_secs(300);
/// Time limit of one question.
const ASK: Duration = Duration::from_secs(3);

/// Waits until the cluster is whole.
pub(super) async fn until_whole(fleet: Arc<Fleet>) {
    let since = now();
    while let Err(why) = check(&fleet).await {
        if since.elapsed() >= LIMIT {
            let autopilot = autopilot_says(&fleet).await;
            fleet.fail(format!(
                "I74: {LIMIT:?} after healing, {why}\nThe autopilot: {autopilot}"
            ));
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// The error says what is still missing.
async fn check(fleet: &Fleet) -> Result<(), String> {
    let (served, retired, wants_group) = {
        let known = lock(&fleet.known);
        (known.served, known.retired, known.wants_group)
    };
    let served = served.ok_or("no write has ever been acknowledged")?;
    for machine in fleet.living() {
        let (name, status) = (&machine.name, machine.state().status);
        if machine.cluster() != Some(served) {
            return Err(format!("{name} is not in cluster {served:032x}"));
        } else if !status.is_open || status.waiting.is_some() {
            return Err(format!("the supervisor of {name} still waits"));
        } else if retired == Some(machine.number) {
            return Err(format!("the drain of {name} is not done"));
        }
    }
    has_three_voters(fleet, 0)?;
    has_three_voters(fleet, 1)?;
    let ctrlers = fleet.controllers().ok_or("nobody names the controllers")?;
    let config = ctrlers.query(None, ASK).await;
    let config = config.map_err(|error| format!("the controllers do not answer: {error}"))?;
    if wants_group && config.groups.len() < 2 {
        return Err("the group of `group add` has not joined".into());
    }
    (config.groups.keys()).try_for_each(|group| has_three_voters(fleet, *group))
}

/// Three servers on living machines must agree that they are the only members of a group.
fn has_three_voters(fleet: &Fleet, group: u64) -> Result<(), String> {
    let mut views = fleet.views();
    views.retain(|(site, it)| {
        let is_at_rest = it.outgoing.is_empty() && it.learners.is_empty();
        site.group == group && is_at_rest && it.voters.contains(&site.node)
    });
    let is_whole = views.iter().any(|(_, members)| {
        let agreeing = views.iter().filter(|(_, other)| other == members);
        members.voters.len() == LISTED && agreeing.count() == LISTED
    });
    match is_whole {
        true => Ok(()),
        false => Err(format!(
            "group {group} does not consist of three voters on living machines"
        )),
    }
}

async fn autopilot_says(fleet: &Fleet) -> String {
    let Some(ctrlers) = fleet.controllers() else {
        return "no machine is open".into();
    };
    match autopilot::overview(&ctrlers, 5, ASK).await {
        Ok(it) => {
            let spares = it.spares.iter();
            let spares = Vec::from_iter(spares.map(|it| (&it.server.address, &it.obstacle)));
            let log = Vec::from_iter(it.log.iter().map(|entry| &entry.text));
            let (outlook, copies) = (&it.outlook, &it.copies);
            format!("{outlook:?}; copies {copies:?}; spares {spares:?}; last entries {log:?}")
        }
        Err(error) => error.to_string(),
    }
}
