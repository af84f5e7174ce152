//! Refuses a new member whose build is too old. It would be admitted, stop at the first entry or
//! snapshot of its group's level, and never get a vote.

use super::Group;
use crate::ctl::Failure;
use ctrler_client::level::{self, Build};
use raft_api::{Goal, MemberChange, Members};
use std::sync::Arc;
use std::time::Duration;
use world::net::Hello;

/// Time limit for each answer. Without one nothing is refused here.
const DEADLINE: Duration = Duration::from_secs(1);

impl Group<'_> {
    /// Fails if a change admits a server that does not read the level of the cluster or the group.
    pub(super) async fn check_build(
        &self,
        change: &MemberChange,
        members: Option<&Members>,
    ) -> Result<(), Failure> {
        let address_of = |node| {
            let member = members?.members.iter().find(|m| m.node == node);
            member?.address.as_deref()
        };
        let address = match change {
            MemberChange::Add {
                address: Some(address),
                ..
            } => Some(address.as_str()),
            MemberChange::Add {
                goal: Some(Goal::Replace(old)),
                ..
            } => address_of(*old),
            _ => None,
        };
        let (Some(address), Some(new)) = (address, build(address).await) else {
            return Ok(());
        };
        let cluster = self.client.ctrlers().level(DEADLINE).await.ok().flatten();
        let member = build(members.and_then(|m| address_of(m.node))).await;
        match cluster.max(member.and_then(|member| member.level)) {
            Some(level) if new.reads < level => Err(Failure::no(format!(
                "the server at {address} runs an older build, which reads feature levels up to {}: \
                 expected a build that reads level {level}",
                new.reads
            ))),
            _ => Ok(()),
        }
    }
}

async fn build(address: Option<&str>) -> Option<Build> {
    let answer = level::build(address?, Arc::new(Hello::operator), DEADLINE).await;
    answer.ok().map(|(_, build)| build)
}
