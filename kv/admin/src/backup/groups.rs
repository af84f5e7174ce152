//! Calls to the members of all groups, at the addresses that the controllers have recorded.

use super::BackupError;
use super::cut::{Records, participants};
use super::wire::{CHANNEL, MemberStatus, Request, Response};
use ctrler_client::Client;
use ctrler_client::config::GroupId;
use ctrler_client::group::{Call, GroupClient, Lane};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use kv_machine::backup::{BackupStepReply, History, Step};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;
use world::Boxed;
use world::clock::{Retry, now};
use world::sync::lock;

/// Time limit for a question that a member answers from its memory.
pub(super) const LOOK: Duration = Duration::from_secs(2);
/// Time limit for the first attempt at anything else. It doubles with each attempt.
pub(super) const ATTEMPT: Duration = Duration::from_secs(2);
/// Pause between two attempts.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// The groups of a cluster.
pub(super) struct Groups<'a> {
    pub(super) ctrlers: &'a Client,
    /// The id of the cluster.
    pub(super) cluster: u128,
    /// The number of its shards.
    pub(super) shards: u32,
    /// Time limit of one step with its retries.
    pub(super) deadline: Duration,
    /// A client of all shards, once one is needed.
    pub(super) client: OnceLock<kv_client::Client>,
    members: GroupClient,
    records: Mutex<Records>,
}

impl<'a> Groups<'a> {
    /// Asks the controllers for the groups.
    pub(super) async fn find(ctrlers: &'a Client, deadline: Duration) -> Result<Self, BackupError> {
        let (cluster, shards, _) = ctrlers.cluster(deadline).await?;
        let groups = Groups {
            ctrlers,
            cluster,
            shards,
            deadline,
            client: OnceLock::new(),
            members: GroupClient::of_operator(ctrlers.finder(), cluster),
            records: Mutex::default(),
        };
        groups.refresh(deadline).await?;
        Ok(groups)
    }

    /// Reads the records of all groups anew.
    pub(super) async fn refresh(&self, deadline: Duration) -> Result<Records, BackupError> {
        let records = self.ctrlers.records(deadline).await?;
        lock(&self.records).clone_from(&records);
        Ok(records)
    }

    /// The groups that may have data, by the records that were read last.
    pub(super) fn all(&self) -> Vec<GroupId> {
        participants(&lock(&self.records))
    }

    /// The addresses of a group's members. That of its leader, if it is known, is the last.
    pub(super) fn members(&self, group: GroupId) -> Vec<String> {
        let records = lock(&self.records);
        let recorded = records.get(&group).map_or(&[][..], |it| &it.group.servers);
        let mut servers = self.members.members(group, recorded);
        servers.reverse();
        servers
    }

    /// Sends one request to one member.
    pub(super) async fn ask_member(
        &self,
        group: GroupId,
        server: &str,
        request: &Request,
        limit: Duration,
    ) -> Result<Response, String> {
        let call = Call {
            channel: CHANNEL,
            body: request.to_bytes(),
            lane: Lane::Talk,
            limit,
        };
        let answer = self.members.ask(group, server, &call).await?;
        Response::from_bytes(&answer).ok_or_else(|| format!("{server} is of another version"))
    }

    /// Asks all members of a group who leads it. Returns the first that says it does, or else the
    /// last that answers.
    async fn look(&self, group: GroupId) -> Result<(String, MemberStatus), String> {
        let uid = lock(&self.records).get(&group).map(|r| r.group.uid);
        let ask = |server: String| async move {
            let answer = self.ask_member(group, &server, &Request::Status, LOOK);
            (answer.await, server)
        };
        let mut answers: FuturesUnordered<_> = self.members(group).into_iter().map(ask).collect();
        let mut found = Err("it has no members".to_owned());
        while let Some((answer, server)) = answers.next().await {
            found = match answer {
                Ok(Response::Status(standing)) if standing.uid == uid && standing.leads => {
                    self.members.set_leader(group, Some(&server));
                    return Ok((server, standing));
                }
                Ok(Response::Status(standing)) if standing.uid == uid => Ok((server, standing)),
                Ok(Response::Failed(reason)) | Err(reason) => found.or(Err(reason)),
                Ok(_) => found.or(Err(format!("{server} is not ready"))),
            };
        }
        found
    }

    /// Finds the leader of a group anew. Returns its address, and what it knows.
    pub(super) async fn find_leader(&self, group: GroupId) -> Result<(String, History), String> {
        match self.look(group).await {
            Ok((server, standing)) if standing.leads => Ok((server, standing.history)),
            Ok(_) => Err(format!("group {group} has no leader")),
            Err(reason) => Err(format!("group {group} does not answer: {reason}")),
        }
    }

    /// Asks the leader of a group once to commit a step. After [`BackupError::Unavailable`] the
    /// step may have been committed.
    pub(super) async fn try_step(
        &self,
        group: GroupId,
        step: &Step,
        limit: Duration,
    ) -> Result<BackupStepReply, BackupError> {
        let leader = match self.members.leader(group) {
            Some(leader) => leader,
            None => {
                (self
                    .find_leader(group)
                    .await
                    .map_err(BackupError::Unavailable)?)
                .0
            }
        };
        let request = Request::Step(step.clone());
        let reason = match self.ask_member(group, &leader, &request, limit).await {
            Ok(
                Response::StepReply(BackupStepReply::Invalid(reason)) | Response::Failed(reason),
            ) => {
                return Err(BackupError::Refused(format!("group {group}: {reason}")));
            }
            Ok(Response::StepReply(BackupStepReply::Superseded(by))) => {
                return Err(BackupError::Superseded(by));
            }
            Ok(Response::StepReply(BackupStepReply::Busy)) => "it is busy".to_owned(),
            Ok(Response::StepReply(stepped)) => return Ok(stepped),
            Ok(Response::Level(level)) => format!("it is still at feature level {level}"),
            Ok(_) => "its leader has changed, or did not commit in time".to_owned(),
            Err(reason) => reason,
        };
        self.members.set_leader(group, None);
        Err(BackupError::Unavailable(format!("group {group}: {reason}")))
    }

    /// Repeats an attempt while the cluster is unavailable, up to the deadline. The attempt is
    /// given its time limit.
    pub(super) async fn patiently<T, F: Future<Output = Result<T, BackupError>>>(
        &self,
        attempt: impl Fn(Duration) -> F,
    ) -> Result<T, BackupError> {
        let (retry, mut limit) = (Retry::every(PAUSE).within(self.deadline), ATTEMPT);
        loop {
            let begun = now();
            let why = match attempt(limit).await {
                Err(BackupError::Unavailable(why)) => why,
                result => return result,
            };
            if begun.elapsed() >= limit {
                limit *= 2;
            }
            if !retry.again().await {
                return Err(BackupError::Unavailable(why));
            }
            // Members may have been replaced. Without the controllers, the known ones stand.
            let _ = self.refresh(LOOK).await;
        }
    }

    /// Commits a step in a group, whoever leads it.
    pub(super) async fn step(
        &self,
        group: GroupId,
        step: &Step,
    ) -> Result<BackupStepReply, BackupError> {
        self.patiently(|limit| self.try_step(group, step, limit))
            .await
    }

    /// Commits a step in every group that may have data.
    pub(super) async fn step_everywhere(&self, step: &Step) -> Result<(), BackupError> {
        let steps = self.all().into_iter().map(|group| self.step(group, step));
        let results = join_all(steps).await;
        results.into_iter().try_for_each(|result| result.map(drop))
    }
}

/// What the groups of a cluster know of backups and restores. Groups that do not answer within two
/// seconds are left out; it fails if none does.
pub fn history(ctrlers: &Client, deadline: Duration) -> Boxed<'_, Result<History, BackupError>> {
    Box::pin(ask_for_history(ctrlers, deadline))
}

async fn ask_for_history(ctrlers: &Client, deadline: Duration) -> Result<History, BackupError> {
    let groups = Groups::find(ctrlers, deadline).await?;
    let looks = join_all(groups.all().into_iter().map(|group| groups.look(group))).await;
    if let Some(Err(reason)) = looks.first().filter(|_| looks.iter().all(Result::is_err)) {
        return Err(BackupError::Unavailable(format!(
            "no group answers: {reason}"
        )));
    }
    let mut all = History::default();
    for (_, MemberStatus { history, .. }) in looks.into_iter().flatten() {
        all.last_backup_ms = all.last_backup_ms.max(history.last_backup_ms);
        all.restoring = all.restoring.or(history.unfinished());
    }
    Ok(all)
}
