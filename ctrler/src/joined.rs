//! The groups that have joined a cluster, as seen by a server that serves no shard itself. Such a
//! server is ready if one of them serves, and none misses a member at the server's address.

use crate::report::{self, Request, Response};
use ctrler_client::Client;
use ctrler_client::config::{GroupId, NO_GROUP, Record};
use ctrler_client::directory::MAX_PROBED;
use ctrler_client::group::{Call, GroupClient, Lane};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::net::{Hello, HelloSource, Limits};
use world::sync::lock;

/// Why nothing is known of the groups.
pub const NO_CONTROLLER: &str = "no controller has answered yet: start a majority of them";

/// The controllers' records of the groups. It keeps the last ones while the controllers are away.
pub struct JoinedGroups {
    ctrlers: Client,
    members: GroupClient,
    records: Mutex<Option<Arc<BTreeMap<GroupId, Record>>>>,
}

impl JoinedGroups {
    /// Knows nothing until [`JoinedGroups::refresh`] has reached these controllers.
    pub fn new(ctrlers: Client) -> JoinedGroups {
        let finder = ctrlers.finder().clone();
        let hello: HelloSource = Arc::new(move || Hello {
            cluster: finder.cluster(),
            ..Hello::server()
        });
        JoinedGroups {
            members: GroupClient::of_server(ctrlers.finder(), Limits::default(), hello),
            ctrlers,
            records: Mutex::default(),
        }
    }

    /// The client of the controllers.
    pub fn ctrlers(&self) -> &Client {
        &self.ctrlers
    }

    /// Asks the controllers for their records.
    pub async fn refresh(&self, deadline: Duration) {
        if let Ok(records) = self.ctrlers.records(deadline).await {
            *lock(&self.records) = Some(Arc::new(records));
        }
    }

    fn records(&self) -> Option<Arc<BTreeMap<GroupId, Record>>> {
        lock(&self.records).clone()
    }

    /// Checks that no group is known to count on a member at the address of an empty server. That
    /// member has lost its directory, and a restart of another one could stop their group.
    pub fn check_not_missed(&self, address: &str) -> Result<(), String> {
        let records = self.records().unwrap_or_default();
        for (group, record) in records.iter() {
            if !record.has_left() && record.group.servers.iter().any(|at| at == address) {
                return Err(format!(
                    "group {group} misses its member at {address}, and this directory is empty"
                ));
            }
        }
        Ok(())
    }

    /// Checks that one of the first [`MAX_PROBED`] groups has a leader that takes writes. The error
    /// names the remedy.
    pub async fn check_served(&self, deadline: Duration) -> Result<(), String> {
        let records = self.records().ok_or(NO_CONTROLLER)?;
        let mut answers = FuturesUnordered::new();
        let present = Vec::from_iter(records.iter().filter(|(_, it)| it.left.is_none()));
        for (group, record) in present.into_iter().take(MAX_PROBED) {
            for server in self.members.members(*group, &record.group.servers) {
                answers.push(self.leads(*group, server, deadline));
            }
        }
        if answers.is_empty() {
            return Err(NO_GROUP.to_owned());
        }
        while let Some(leads) = answers.next().await {
            if leads {
                return Ok(());
            }
        }
        Err("no group has a leader that serves: start a majority of its members".to_owned())
    }

    /// Whether a server leads its group, and has entered a configuration.
    async fn leads(&self, group: GroupId, server: String, limit: Duration) -> bool {
        let call = Call {
            channel: report::CHANNEL,
            body: Request::Sight.to_bytes(),
            lane: Lane::Talk,
            limit,
        };
        let reply = self.members.ask(group, &server, &call).await;
        match reply.ok().and_then(|body| Response::from_bytes(&body)) {
            Some(Response::Sight(sight)) => {
                sight.leads.is_some() && sight.store.as_ref().is_some_and(|it| it.config > 0)
            }
            _ => false,
        }
    }
}
