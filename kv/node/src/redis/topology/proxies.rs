//! The servers as a Sentinel sees them.

use super::{ANSWER, Member, Topology};
use crate::server::peers::{self, SentinelState};
use ctrler_client::config::GroupId;
use futures_util::future::join_all;
use raft::protocol::NodeId;
use world::clock::now;
use world::codec::{decode_versioned, encode_versioned};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::redis) enum Reach {
    Answers,
    /// Nothing listens at its address.
    Refuses,
    Silent,
}

/// A member of a group.
#[derive(Clone, Debug)]
pub(in crate::redis) struct Candidate {
    pub(in crate::redis) place: (GroupId, NodeId),
    /// Where clients reach its proxy port.
    pub(in crate::redis) proxy: Option<String>,
    pub(in crate::redis) reach: Reach,
    /// Empty if it does not answer.
    pub(in crate::redis) sentinel_state: SentinelState,
}

impl Topology {
    /// All, by their places. There are none until a controller has answered. One that is `doubted`
    /// and has not answered is tried again, to learn how it fails.
    pub(in crate::redis) async fn candidates(
        &self,
        doubted: Option<(GroupId, NodeId)>,
    ) -> Vec<Candidate> {
        let view = self.view().await;
        join_all(
            view.members
                .iter()
                .map(|member| self.candidate(member, doubted)),
        )
        .await
    }

    async fn candidate(&self, member: &Member, doubted: Option<(GroupId, NodeId)>) -> Candidate {
        let (place, link) = (
            (member.group, member.node),
            self.link(member.group, &member.server),
        );
        let mut candidate = Candidate {
            place,
            proxy: member.proxy.clone(),
            reach: if member.answers {
                Reach::Answers
            } else {
                Reach::Silent
            },
            sentinel_state: SentinelState::default(),
        };
        if member.answers || doubted == Some(place) {
            let (began, question) = (now(), encode_versioned(&peers::Request::SentinelState));
            match link.call(peers::CHANNEL, question, ANSWER).await {
                Ok(answer) => {
                    (candidate.reach, candidate.sentinel_state) = (
                        Reach::Answers,
                        decode_versioned(&answer).unwrap_or_default(),
                    )
                }
                Err(_) if began.elapsed() < ANSWER / 2 => candidate.reach = Reach::Refuses,
                Err(_) => candidate.reach = Reach::Silent,
            }
        }
        candidate
    }
}
