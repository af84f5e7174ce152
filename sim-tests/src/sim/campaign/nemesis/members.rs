//! What operators do to the members of groups.

use super::{Nemesis, Running, ms};
use crate::campaign::fault::{Down, Fault, Mode, Order};
use crate::campaign::plan::SPARES;
use crate::sim::campaign::succession;
use crate::sim::nodes::Key;
use ctrler::{autopilot, leases};
use ctrler_client::config::GroupId;
use raft_api::MemberChange;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Pause between two attempts of an operator.
const PAUSE: Duration = Duration::from_millis(300);
/// Limit for an order to the autopilot.
const ORDER: Duration = Duration::from_secs(20);
/// Limit for one question.
const SHORT: Duration = Duration::from_secs(1);

fn as_given(order: &Order) -> autopilot::Order {
    match order {
        Order::Tune(mode, after_ms) => autopilot::Order::Tune(autopilot::Tuning {
            mode: match mode {
                Mode::Off => autopilot::Mode::Off,
                Mode::Dry => autopilot::Mode::Dry,
                Mode::On => autopilot::Mode::On,
            },
            replace_after: Some(ms(*after_ms)),
            ..autopilot::Tuning::default()
        }),
        Order::Drain(machine, for_ms) => autopilot::Order::Drain(machine.clone(), for_ms.map(ms)),
        Order::AddGroup => autopilot::Order::AddGroups(1),
        Order::PreferZone(zone) => autopilot::Order::PreferZone(zone.clone()),
    }
}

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
            Fault::Succeed { node, by, fate } => {
                let options = &self.plan.options;
                succession::replace(&self.machines, options, *node, *by).await;
                let group = options.successors[*by as usize - 1];
                succession::retire(&self.machines, group, *node, *fate).await;
                self.works(running, true);
            }
            Fault::HandOver { group } => self.hand_over(running, *group).await,
            Fault::RemoveLearner { group, node } => {
                let change = MemberChange::RemoveLearner(*node);
                let removed = self.machines.cluster.try_change(*group, &change).await;
                self.works(running, removed.is_ok());
            }
            Fault::Order(order) => {
                let controller = self.machines.cluster.controller();
                let given = autopilot::order(&controller, as_given(order), ORDER).await;
                self.works(running, given.is_ok());
            }
            Fault::Leases { on } => {
                let controller = self.machines.cluster.controller();
                let set = leases::set(&controller, *on, ORDER).await;
                self.works(running, set.is_ok());
            }
            Fault::NextSpareFails { down_ms } => {
                if let Ok(key) = timeout(running.long, self.next_spare()).await {
                    self.down(running, &[key], Down::Power, ms(*down_ms)).await;
                }
            }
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

    /// Waits until the autopilot gives a spare that is up to a group.
    async fn next_spare(&self) -> Key {
        let cluster = &self.machines.cluster;
        let controller = cluster.controller();
        loop {
            sleep(PAUSE).await;
            let Ok(overview) = autopilot::overview(&controller, 0, SHORT).await else {
                continue;
            };
            for place in cluster.members(SPARES) {
                let (key, address) = (cluster.key(SPARES, place), cluster.address(SPARES, place));
                if overview.copies.iter().any(|(_, at)| *at == address) && cluster.nodes.is_up(key)
                {
                    return key;
                }
            }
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
