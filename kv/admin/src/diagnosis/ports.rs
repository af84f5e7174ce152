//! Members that were started without the Redis ports that others of the cluster have.

use super::words::subject;
use super::{Check, Finding};
use crate::survey::{Server, Survey};

/// Whether a server has a Redis port. `None`: it does not answer.
fn has_port(server: &Server) -> Option<bool> {
    let said = server.said()?;
    Some(said.redis.is_some() || said.redis_proxy.is_some())
}

pub(super) fn check(survey: &Survey) -> Option<Finding> {
    let members = || (survey.servers()).filter(|(group, _)| group.id > 0 && !group.left);
    let lacking = Vec::from_iter(members().filter(|(_, it)| has_port(it) == Some(false)));
    if lacking.is_empty() || !members().any(|(_, it)| has_port(it) == Some(true)) {
        return None;
    }
    let problem = format!(
        "{} no Redis port, although other members have one.",
        subject(&lacking, ["has", "have"])
    );
    let remedy = "Restart each with its present flags, and with those of the others for Redis:";
    let mend = (remedy, "kv FLAGS --redis-proxy :PORT");
    Some(Finding::new(Check::Redis, &problem, mend).about(lacking))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::survey::made_up::healthy;

    #[test]
    fn a_member_without_a_redis_port_is_named_only_if_others_have_one() {
        let mut survey = healthy(2, 10);
        assert_eq!(check(&survey), None);
        for (group, node) in [(1, 1), (1, 2), (1, 3), (2, 1)] {
            survey.answer_mut(group, node).redis_proxy = Some("db:6379".into());
        }
        survey.kill(2, 2);
        let finding = check(&survey).expect("a finding");
        assert_eq!(finding.servers, ["10.0.2.3:7000"]);
        survey.answer_mut(2, 3).redis = Some("db:8000".into());
        assert_eq!(check(&survey), None);
    }
}
