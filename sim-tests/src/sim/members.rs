//! What an operator does to the members of a group.

use super::kv_cluster::KvCluster;
use super::nodes::eventually;
use ctrler_client::api;
use ctrler_client::config::GroupId;
use kv_client::api::{Request, Response};
use raft::replica::unsafe_recovery::{self, Survivor};
use raft_api::{Goal, MemberChange, MemberKind, Members};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::time::sleep;
use world::codec::{decode, encode};

/// The group and the place by which a machine is named.
type Machine = (GroupId, u64);

/// Limit for one question.
const SHORT: Duration = Duration::from_secs(2);
/// Limit for a change that nothing prevents.
const LONG: Duration = Duration::from_secs(60);

impl KvCluster {
    /// The members of a group (0: the controllers), as the leader knows them, or else one that
    /// answers.
    pub async fn membership(&self, group: GroupId) -> Option<Members> {
        self.membership_among(group, &self.machines_of(group)).await
    }

    /// The same by the servers on these machines.
    pub async fn membership_among(&self, group: GroupId, machines: &[Machine]) -> Option<Members> {
        let mut answers = Vec::new();
        for machine in machines {
            if self.nodes.is_up(self.key(machine.0, machine.1)) {
                answers.extend(self.membership_on(group, *machine).await);
            }
        }
        Members::best(answers)
    }

    /// The members of a group, as one server knows them.
    pub async fn membership_at(&self, group: GroupId, place: u64) -> Option<Members> {
        self.membership_on(group, (group, place)).await
    }

    async fn membership_on(&self, group: GroupId, machine: Machine) -> Option<Members> {
        if group == 0 {
            return match self.ask_on(machine, &api::Request::Members).await? {
                api::Response::Members(members) => Some(members),
                _ => None,
            };
        }
        match self.ask_on(machine, &Request::Members).await? {
            Response::Members(members) => Some(members),
            _ => None,
        }
    }

    fn machines_of(&self, group: GroupId) -> Vec<Machine> {
        Vec::from_iter(self.members(group).into_iter().map(|place| (group, place)))
    }

    /// Controllers and members take their requests on the same channel.
    async fn ask_on<T: DeserializeOwned>(
        &self,
        machine: Machine,
        request: &impl Serialize,
    ) -> Option<T> {
        let (group, place) = machine;
        let body = encode(request).to_vec();
        let reply = self.call(group, place, api::CHANNEL, body, SHORT).await?;
        Some(decode(&reply).expect("a server answers with valid bytes"))
    }

    /// Asks every server once to change the members. The number of the member that this concerns,
    /// or why none did it.
    pub async fn try_change(&self, group: GroupId, change: &MemberChange) -> Result<u64, String> {
        (self.try_change_among(group, &self.machines_of(group), change)).await
    }

    /// The same with the servers on these machines.
    pub async fn try_change_among(
        &self,
        group: GroupId,
        machines: &[Machine],
        change: &MemberChange,
    ) -> Result<u64, String> {
        let mut why = "no server is up".to_owned();
        for &machine @ (_, place) in machines {
            if !self.nodes.is_up(self.key(machine.0, place)) {
                continue;
            }
            let refusal = if group == 0 {
                let asked = api::Request::ChangeMembers(change.clone());
                match self.ask_on(machine, &asked).await {
                    Some(api::Response::Member(node)) => return Ok(node),
                    Some(api::Response::Invalid(reason)) => return Err(reason),
                    other => format!("{other:?}"),
                }
            } else {
                let asked = Request::ChangeMembers(change.clone());
                match self.ask_on(machine, &asked).await {
                    Some(Response::Member(node)) => return Ok(node),
                    Some(Response::Invalid(reason)) => return Err(reason),
                    other => format!("{other:?}"),
                }
            };
            why = format!("{place} answers {refusal}");
        }
        Err(why)
    }

    /// Changes the members, and waits until nothing of that is left to do.
    pub async fn change_members(&self, group: GroupId, change: MemberChange) -> u64 {
        let since = world::clock::now();
        let node = loop {
            match self.try_change(group, &change).await {
                Ok(node) => break node,
                Err(why) => assert!(since.elapsed() < LONG, "{change:?}: {why}"),
            }
            sleep(Duration::from_millis(100)).await;
        };
        self.members_at_rest(group).await;
        node
    }

    /// Replaces a member by the server at a place, which has an empty directory.
    pub async fn replace(&self, group: GroupId, node: u64, place: u64) -> u64 {
        let change = MemberChange::Add {
            address: Some(self.address(group, place)),
            goal: Some(Goal::Replace(node)),
        };
        self.change_members(group, change).await
    }

    /// Adds the server at a place, which has an empty directory, or is a member that has another
    /// address.
    pub async fn add(&self, group: GroupId, place: u64) -> u64 {
        let change = MemberChange::Add {
            address: Some(self.address(group, place)),
            goal: Some(Goal::Vote),
        };
        self.change_members(group, change).await
    }

    /// Restarts a server at another address, and tells its group.
    pub async fn move_server(&self, group: GroupId, place: u64) {
        let key = self.key(group, place);
        self.nodes.crash(key);
        self.readdress(group, place);
        self.nodes.start(key);
        self.add(group, place).await;
    }

    /// Continues a group from one of its members, which is down, without all others.
    pub async fn recover(&self, group: GroupId, place: u64) -> Survivor {
        self.recover_after(group, place, 0).await
    }

    /// As [`KvCluster::recover`]. The group had continued in `era`, from a member that is lost.
    pub async fn recover_after(&self, group: GroupId, place: u64, era: u64) -> Survivor {
        let key = self.key(group, place);
        assert!(!self.nodes.is_up(key), "a server uses the directory");
        super::ledger::replaced(group, place);
        let disk = self.nodes.disk(key).disk();
        let recovered = unsafe_recovery::recover(&disk, era).await;
        recovered.expect("it was a member")
    }

    /// Waits until a leader knows of no change that is under way (I26).
    pub async fn members_at_rest(&self, group: GroupId) {
        eventually("the change of members ends (I26)", LONG, || async move {
            let Some(members) = self.membership(group).await else {
                return false;
            };
            let moves = |kind| !matches!(kind, MemberKind::Voter | MemberKind::Learner(None));
            let leads = members.leader == Some(members.node);
            leads && members.committed && !members.members.iter().any(|m| moves(m.kind))
        })
        .await;
    }

    /// The numbers of the voters.
    pub async fn voters(&self, group: GroupId) -> Vec<u64> {
        let members = self.membership(group).await.expect("a server answers");
        let voters = members
            .members
            .iter()
            .filter(|m| m.kind == MemberKind::Voter);
        voters.map(|m| m.node).collect()
    }
}
