//! How a member gets a successor: by hand, or through the autopilot under `holdfast start`.

use super::words::quoted;
use crate::survey::{Group, Server, Survey};
use raft_api::phrases::{START_EMPTY, split_at_member_command};

/// Starts a further machine of a supervised cluster.
pub(super) const MACHINE: &str = "holdfast start --join HOST,HOST,HOST";
/// What happens to an emptied member of a supervised cluster.
const ADMITS: &str = "autopilot admits it after 30 s, at most once an hour";

/// The remedy and the command that put a new server in the place of a member. The remedy continues
/// the sentence that `lead` begins, and `place` says where the new server is to run.
pub(super) fn replace(
    survey: &Survey,
    group: &Group,
    server: &Server,
    lead: &str,
    place: &str,
) -> (String, String) {
    if !survey.is_supervised() {
        let node = server.node().map_or("NODE".into(), |node| node.to_string());
        return (
            format!("{lead} start a server with --join {place}, and let it take the place:"),
            format!("kvctl member replace {} {node} --with HOST:PORT", group.id),
        );
    }
    let machine = server.sight().map(|sight| quoted(&sight.server.machine));
    let first = match survey.is_piloted() {
        true => "",
        false => " run `holdfast autopilot on`,",
    };
    let remedy = format!(
        "{lead} run the same `holdfast start` line {place} (unless a spare is there),{first} and \
         drain the old machine:"
    );
    let machine = machine.as_deref().unwrap_or("MACHINE");
    (remedy, format!("holdfast drain {machine}"))
}

/// The remedy and the command for a member that is emptied, or `must_be_emptied` first. `None`: an
/// operator has to admit it.
pub(super) fn admission(survey: &Survey, must_be_emptied: bool) -> Option<(String, String)> {
    let first = match must_be_emptied {
        true => "Stop it, empty its directory, and start it.",
        false => "It needs no help.",
    };
    let remedy = format!("{first} The {ADMITS}. To see how far it is:");
    admits(survey).then(|| (remedy, "holdfast autopilot status".to_owned()))
}

fn admits(survey: &Survey) -> bool {
    survey.is_supervised() && survey.is_piloted()
}

/// A member's own words for why it does not vote. If it asks for a `member replace` that the
/// autopilot will do, that advice is left out.
pub fn not_voting(survey: &Survey, why: &str) -> String {
    let shorter = || {
        let (before, rest) = split_at_member_command(why).filter(|_| admits(survey))?;
        let (_, reason) = rest.strip_prefix("replace ")?.split_once("`; ")?;
        Some(match before.contains(START_EMPTY) {
            true => format!("{reason}; {START_EMPTY}, and the {ADMITS}"),
            false => format!("{reason}; the {ADMITS}"),
        })
    };
    shorter().unwrap_or_else(|| why.to_owned())
}

#[cfg(test)]
mod tests {
    use super::super::{Expectations, Finding, diagnose};
    use super::*;
    use crate::survey::made_up::{NOW_MS, healthy};
    use ctrler::autopilot::{Mode, Overview};
    use ctrler_client::group::NO_GROUP;

    const EMPTIED: &str = "run `kvctl member replace 1 3`; its directory was emptied";

    fn supervised(mode: Mode) -> Survey {
        let (mut survey, mut overview) = (healthy(1, 10), Overview::default());
        (overview.settings.mode, overview.is_supervised) = (mode, true);
        survey.autopilot = Some(overview);
        survey
    }

    fn only(mode: Mode, change: impl FnOnce(&mut Survey)) -> Finding {
        let mut survey = supervised(mode);
        change(&mut survey);
        match &diagnose(&survey, Expectations::default())[..] {
            [one] => one.clone(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_dead_supervised_machine_is_drained() {
        let down = only(Mode::On, |survey| survey.kill(0, 3));
        assert_eq!(down.command, "holdfast drain MACHINE");
        assert!(!down.remedy.contains("autopilot on"), "{down:?}");
        let down = only(Mode::Off, |survey| survey.kill(0, 3));
        assert!(down.remedy.contains("autopilot on"), "{down:?}");
    }

    #[test]
    fn an_emptied_supervised_member_needs_no_help_while_the_autopilot_is_on() {
        let empty = |it: &mut Survey| it.answer_mut(1, 3).status.not_voting = Some(EMPTIED.into());
        let spare = |it: &mut Survey| it.server_mut(1, 3).answer = Err(NO_GROUP.into());
        assert_eq!(only(Mode::On, empty).command, "holdfast autopilot status");
        assert_eq!(only(Mode::On, spare).command, "holdfast autopilot status");
        assert_eq!(only(Mode::Off, empty).command, "kvctl member replace 1 3");
        assert!(!not_voting(&supervised(Mode::On), EMPTIED).contains("member replace"));
        assert_eq!(not_voting(&supervised(Mode::Off), EMPTIED), EMPTIED);
    }

    #[test]
    fn supervised_machines_get_their_certificates_by_certs() {
        let changes: [fn(&mut Survey); 3] = [
            |it| it.report_mut(1, 3).tls = None,
            |it| it.report_mut(1, 3).tls.as_mut().unwrap().certificate_ends = NOW_MS,
            |it| it.report_mut(1, 3).tls.as_mut().unwrap().authority_ends = NOW_MS,
        ];
        for change in changes {
            let finding = only(Mode::On, change);
            assert!(finding.remedy.contains("--certs"), "{finding:?}");
        }
    }
}
