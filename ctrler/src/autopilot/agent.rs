//! What the leader of a group does for the autopilot. Each request may come late, and again.

use super::{Request, SUPERVISION_LEVEL};
use crate::access::audit;
use bytes::Bytes;
use ctrler_client::leader::Reply;
use ctrler_planner::{Copy, Server};
use raft::protocol::Goal;
use raft::{Machine, Replica};
use raft_api::MemberChange;
use serde::{Deserialize, Serialize};
use world::Boxed;
use world::codec::decode_versioned;

/// A change of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Admits a learner, if the members are still those of this era and index.
    Admit(Copy, (u64, u64)),
    /// Removes a learner, unless it has got its vote.
    RemoveLearner(u64),
    /// Hands over to a member, if the term is still this one.
    Transfer(u64, u64),
    /// Like [`Change::Admit`], for a learner that completes the group to this number of voters.
    Grow(Server, u32, (u64, u64)),
}

fn goal(copy: &Copy) -> Goal {
    copy.replaces.map_or(Goal::Vote, Goal::Replace)
}

impl Change {
    pub(super) fn audited(&self, group: u64) -> String {
        match self {
            Change::Admit(copy, _) => {
                let (address, goal) = (Some(copy.server.address.clone()), Some(goal(copy)));
                audit::members(group, &MemberChange::Add { address, goal })
            }
            Change::Grow(server, voters, _) => {
                let (address, goal) = (Some(server.address.clone()), Some(Goal::Complete(*voters)));
                audit::members(group, &MemberChange::Add { address, goal })
            }
            Change::RemoveLearner(node) => audit::members(group, &MemberChange::Remove(*node)),
            Change::Transfer(to, _) => audit::transfer(group, Some(*to)),
        }
    }

    pub(super) async fn make<M: Machine>(self, replica: &Replica<M>, group: u64) -> Reply<()> {
        let done = match self {
            _ if replica.setup().0.group != group => Err("a member of another group".into()),
            Change::Admit(copy, seen) => {
                let (goal, server) = (goal(&copy), copy.server);
                let admitted = replica.admit(server.disk, server.address, goal, seen).await;
                admitted.map_err(|error| error.to_string())
            }
            // A member of an earlier release could not read that goal in the log.
            Change::Grow(..) if replica.level() < SUPERVISION_LEVEL => Err(format!(
                "the group has not reached feature level {SUPERVISION_LEVEL} yet"
            )),
            Change::Grow(server, voters, seen) => {
                let goal = Goal::Complete(voters);
                let admitted = replica.admit(server.disk, server.address, goal, seen).await;
                admitted.map_err(|error| error.to_string())
            }
            Change::RemoveLearner(node) => {
                let removed = replica.change_members(MemberChange::RemoveLearner(node));
                removed.await.map_err(|error| error.to_string())
            }
            Change::Transfer(_, term) if replica.leader().1 != term => Err("too late".into()),
            Change::Transfer(to, _) => {
                let led = replica.transfer(Some(to)).await;
                led.map_err(|error| error.to_string())
            }
        };
        done.map_or_else(Reply::Invalid, |_| Reply::Done(()))
    }
}

/// Answers a call of an admin on the autopilot's channel of a replica group's member.
pub fn answer_as_member<M: Machine>(replica: Replica<M>, body: Bytes) -> Boxed<'static, Bytes> {
    Box::pin(async move {
        let reply = match decode_versioned(&body) {
            Some(Request::Change(group, change)) => change.make(&replica, group).await,
            _ => Reply::Invalid("a request that a member does not serve".into()),
        };
        reply.to_bytes()
    })
}
