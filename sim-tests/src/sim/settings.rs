//! The settings of a cluster that make it faster across zones.

use super::kv_cluster::KvCluster;
use ctrler::autopilot::{Mode, Order, Tuning};
use std::time::Duration;

/// Limit for the controllers and the members to answer.
const LONG: Duration = Duration::from_secs(60);

impl KvCluster {
    /// Turns leader leases on or off, and waits until all members of the groups that have joined
    /// act on that.
    ///
    /// # Panics
    /// When a member is down, or does not hear the controllers.
    pub async fn set_leases(&self, on: bool) {
        let unconfirmed = self.try_set_leases(on, LONG).await;
        assert!(unconfirmed.is_empty(), "not confirmed: {unconfirmed:?}");
    }

    /// The same within a limit. Returns the names of the members that have not confirmed it.
    pub async fn try_set_leases(&self, on: bool, limit: Duration) -> Vec<String> {
        let cluster = self.clone();
        let set = async move { kv_admin::leases::set(&cluster.controller(), on, limit).await };
        self.nodes.at_desk(set).await.expect("the setting is taken")
    }

    /// Lets the leaders prefer a zone, or none. For a zone it turns on an autopilot that is off. It
    /// does not wait for the leaders: the autopilot first watches each member for a minute.
    pub async fn prefer_zone(&self, zone: Option<&str>) {
        if zone.is_some() && self.overview().await.settings.mode == Mode::Off {
            let tuning = Tuning {
                mode: Mode::On,
                ..Tuning::default()
            };
            self.order(Order::Tune(tuning)).await;
        }
        self.order(Order::PreferZone(zone.map(str::to_owned))).await;
    }
}
