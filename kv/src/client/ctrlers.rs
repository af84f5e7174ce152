//! The client of the controllers as release df87bec offered it: [`ctrler_client::Client`] behind
//! the types of that release.

use super::config::{Config, ConfigNum, Group, GroupId, Record, ShardId};
use ctrler_client::ClientError as Current;
use raft_api::ReplicaStatus;
use std::collections::BTreeMap;
use std::time::Duration;

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// Refused; the reason says what was expected. Nothing changed.
    #[error("{0}")]
    Invalid(String),
    /// No leader of the controllers answered in time, or one of their disks is nearly full. Nothing
    /// was changed by this call.
    #[error("no controller answered in time ({0})")]
    Unavailable(String),
    /// A change was sent and its outcome could not be learnt in time.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
}

impl From<Current> for ClientError {
    fn from(error: Current) -> ClientError {
        match error {
            Current::Invalid(reason) => ClientError::Invalid(reason),
            Current::Full(reason) | Current::Unavailable(reason) => {
                ClientError::Unavailable(reason)
            }
            Current::Unknown(reason) => ClientError::Unknown(reason),
        }
    }
}

/// A client. Cheap to clone; clones share connections, and changes go one after the other.
#[derive(Clone)]
pub struct Client {
    /// Or why there is none.
    current: Result<ctrler_client::Client, String>,
}

impl Client {
    pub(super) fn over(current: Result<ctrler_client::Client, String>) -> Client {
        Client { current }
    }

    fn current(&self) -> Result<&ctrler_client::Client, ClientError> {
        let current = self.current.as_ref();
        current.map_err(|reason| ClientError::Unavailable(reason.clone()))
    }

    /// The latest configuration, linearizably, or an old one.
    pub async fn query(
        &self,
        num: Option<ConfigNum>,
        deadline: Duration,
    ) -> Result<Config, ClientError> {
        Ok(self.current()?.query(num, deadline).await?.into())
    }

    /// Cluster id, number of shards, latest number.
    pub async fn cluster(&self, deadline: Duration) -> Result<(u128, u32, ConfigNum), ClientError> {
        Ok(self.current()?.cluster(deadline).await?)
    }

    /// Adds groups.
    pub async fn join(
        &self,
        groups: BTreeMap<GroupId, Group>,
        deadline: Duration,
    ) -> Result<ConfigNum, ClientError> {
        let groups = groups.into_iter().map(|(id, group)| (id, group.into()));
        Ok(self.current()?.join(groups.collect(), deadline).await?)
    }

    /// Removes groups. Does not wait for them to hand over: see [`record`](Client::record).
    pub async fn leave(
        &self,
        groups: Vec<GroupId>,
        deadline: Duration,
    ) -> Result<ConfigNum, ClientError> {
        Ok(self.current()?.leave(groups, deadline).await?)
    }

    /// Pins a shard to a group; the number of the configuration in which it is.
    pub async fn move_shard(
        &self,
        shard: ShardId,
        group: GroupId,
        deadline: Duration,
    ) -> Result<ConfigNum, ClientError> {
        Ok(self.current()?.move_shard(shard, group, deadline).await?)
    }

    /// Reports that a group owes nothing up to `through`.
    pub async fn settled(
        &self,
        group: GroupId,
        info: Group,
        through: ConfigNum,
        holds: bool,
        deadline: Duration,
    ) -> Result<(), ClientError> {
        let client = self.current()?;
        let report = client.settled(group, info.into(), through, holds, deadline);
        Ok(report.await?)
    }

    /// What is known of a group.
    pub async fn record(
        &self,
        group: GroupId,
        deadline: Duration,
    ) -> Result<Option<Record>, ClientError> {
        let record = self.current()?.record(group, deadline).await?;
        Ok(record.map(Record::from))
    }

    /// All records.
    pub async fn records(
        &self,
        deadline: Duration,
    ) -> Result<BTreeMap<GroupId, Record>, ClientError> {
        let records = self.current()?.records(deadline).await?.into_iter();
        Ok(records.map(|(id, record)| (id, record.into())).collect())
    }

    /// The status page of every controller with a valid address, or why it did not answer.
    pub async fn status(&self, deadline: Duration) -> Vec<(String, Result<ReplicaStatus, String>)> {
        match self.current() {
            Ok(client) => client.status(deadline).await,
            Err(_) => Vec::new(),
        }
    }

    /// Tells the controllers that the session is not needed any more. Optional.
    pub async fn close(&self, deadline: Duration) {
        if let Ok(client) = self.current() {
            client.close(deadline).await;
        }
    }
}
