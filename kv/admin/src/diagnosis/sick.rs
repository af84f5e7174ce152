//! Members whose disk hangs, or is far slower than the others'. `machines` reports full ones.

use super::replacing::replace;
use super::words::time;
use super::{Check, Finding};
use crate::survey::{Group, Server, Survey};
use ctrler::report::Ailment;
use std::time::Duration;

pub(super) fn check(survey: &Survey) -> Vec<Finding> {
    let found = |(group, server)| Some(sick(survey, group, server)?.about([(group, server)]));
    survey.servers().filter_map(found).collect()
}

fn sick(survey: &Survey, group: &Group, server: &Server) -> Option<Finding> {
    let cause = match (
        group.ailment_of(server)?,
        server.health().and_then(|own| own.syncs_us),
    ) {
        (Ailment::Full, _) => return None,
        (Ailment::Slow, Some((own, usual))) => {
            let [own, usual] = [own, usual].map(|us| time(Duration::from_micros(us)));
            format!("is slow: a sync takes {own}, and {usual} on the others")
        }
        (other, _) => other.predicate().to_owned(),
    };
    let well = (group.voters()).filter(|one| one.votes() && group.ailment_of(one).is_none());
    let goes_on = 2 * well.count() > group.voters().count();
    let effect = match goes_on {
        true => "The others go on without it, and it does not lead",
        false => "The others are no majority, so writes wait for it",
    };
    let problem = format!("the disk of {} {cause}. {effect}.", group.name_of(server));
    let lead = "Check that disk, and keep other programs off it. Or";
    let mend = replace(survey, group, server, lead, "on another one");
    let finding = Finding::new(Check::Sync, &problem, mend);
    Some(finding.critical_if(!goes_on))
}

#[cfg(test)]
mod tests {
    use super::super::{Expectations, Severity, diagnose};
    use super::*;
    use crate::survey::made_up::healthy;
    use ctrler::report::{Health, Sight};

    /// The problem of the only finding, when a member of group 1 says this.
    fn problem(node: u64, says: impl FnOnce(&mut Health)) -> String {
        let (mut survey, mut sight) = (healthy(1, 10), Sight::default());
        says(sight.health.insert(Health::default()));
        survey.report_mut(1, node).sight = Some(sight.into());
        match &diagnose(&survey, Expectations::default())[..] {
            [one] if one.severity == Severity::Warning => one.problem.clone(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_sick_member_is_named_with_its_cause_by_its_own_word_or_its_leaders() {
        let slow = problem(2, |own| {
            (own.ailment, own.syncs_us) = (Some(Ailment::Slow), Some((50_000, 2000)));
        });
        let expected = "node 2 of group 1 (10.0.1.2:7000) is slow: a sync takes 50 ms, and 2.0 ms";
        assert!(slow.contains(expected), "{slow}");
        let hangs = problem(1, |led| led.others = [(3, Ailment::Hangs)].into());
        assert!(
            hangs.contains("node 3 of group 1 (10.0.1.3:7000) hangs"),
            "{hangs}"
        );
    }
}
