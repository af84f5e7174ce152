//! What operators do to the members of groups.

use super::{Nemesis, Running};
use crate::campaign::fault::{Down, Fault};
use crate::sim::nodes::Key;
use ctrler_client::config::GroupId;
use std::time::Duration;
use tokio::time::sleep;

/// Pause between two attempts of an operator.
const PAUSE: Duration = Duration::from_millis(300);
/// Limit for one question.
const SHORT: Duration = Duration::from_secs(1);

impl Nemesis {
    pub(super) async fn membership(&self, running: &Running<'_>) {
        match running.fault {
            Fault::Replace(_) | Fault::Readdress(_) => self.restart_changed(running).await,
            Fault::Remove(_) => {
                for key in &running.hit {
                    self.machines.want_removed(*key);
                    self.admit(running, *key).await;
                }
            }
            Fault::HandOver { group } => self.hand_over(running, *group).await,
            other => unreachable!("no change of members: {other:?}"),
        }
    }

    /// A member loses its disk or gets another address, and an operator admits the server again.
    /// The group takes the further steps, also when this event has ended.
    async fn restart_changed(&self, running: &Running<'_>) {
        for key in &running.hit {
            self.machines.hold(*key, Down::Power).await;
            match running.fault {
                Fault::Readdress(_) => self.machines.readdress(*key),
                _ => self.machines.lose(*key),
            }
            sleep(running.long).await;
            self.machines.release(*key);
            self.admit(running, *key).await;
        }
    }

    /// An operator asks until the server is a voter again.
    async fn admit(&self, running: &Running<'_>, key: Key) {
        while self.machines.admit(key).await.is_err() {
            sleep(PAUSE).await;
        }
        self.works(running, true);
    }

    /// An operator asks every server of a group to hand over. Only the leader does.
    async fn hand_over(&self, running: &Running<'_>, group: GroupId) {
        let cluster = &self.machines.cluster;
        for node in cluster.members(group) {
            let moved = if group == 0 {
                let request = ctrler_client::api::Request::Transfer(None);
                let answer = cluster.ask_controller(node, &request, SHORT).await;
                matches!(answer, Some(ctrler_client::api::Response::Leader(_)))
            } else {
                let request = kv_client::api::Request::Transfer { to: None };
                let answer = cluster.ask(group, node, &request, SHORT).await;
                matches!(answer, Some(kv_client::api::Response::Leader(_)))
            };
            self.works(running, moved);
        }
    }
}
