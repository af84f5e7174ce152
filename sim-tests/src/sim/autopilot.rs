//! Spares, and what an operator does with the autopilot.

use super::kv_cluster::{KvCluster, redis_ports};
use super::nodes::{Key, Program};
use crate::campaign::plan::SPARES;
use ctrler::autopilot::{self, Mode, Order, Overview, Tuning};
use kv_admin::survey::{Survey, Surveyor};
use raft::identity::SPARE;
use raft::replica::Options;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use world::net::Hello;
use world::sync::lock;

/// Limit for a request to the controllers.
const LONG: Duration = Duration::from_secs(60);

/// Where the spare with this number is reached.
pub fn spare_address(number: u8) -> String {
    format!("10.0.{SPARES}.{number}:7000")
}

impl KvCluster {
    /// Starts a spare on a machine of its own.
    pub fn start_spare(&self, number: u8, zone: &str, is_controller: bool) -> Key {
        self.start_spare_at(number, zone, None, is_controller)
    }

    /// Starts a spare that says this of its zone and its machine. Its place is its number in the
    /// group [`SPARES`].
    pub fn start_spare_at(
        &self,
        number: u8,
        zone: &str,
        machine: Option<String>,
        is_controller: bool,
    ) -> Key {
        let mut replica = Options::new(SPARE, 0, [(0, spare_address(number))].into());
        (self.options.adjust)(&mut replica);
        (replica.zone, replica.machine) = (zone.to_owned(), machine);
        let (ctrlers, shards) = (self.ctrlers(), self.options.shards);
        let timeout = self.options.redis_timeout;
        let program: Program = Arc::new(move |disk, shutdown| {
            let (replica, ctrlers, listen) =
                (replica.clone(), ctrlers.clone(), "0.0.0.0:7000".into());
            if is_controller {
                let options = ctrler::server::ServerOptions {
                    replica,
                    listen,
                    shards,
                    ctrlers,
                };
                return ctrler::server::run(options, disk, shutdown);
            }
            let options = kv_node::server::ServerOptions {
                replica,
                listen,
                ctrlers,
                redis: redis_ports(timeout),
            };
            kv_node::server::run(options, disk, shutdown)
        });
        let (name, ip) = (
            format!("spare-{number}"),
            Ipv4Addr::new(10, 0, SPARES as u8, number),
        );
        let key = self
            .nodes
            .add(&name, ip, self.options.disk.clone(), program);
        lock(&self.keys).insert((SPARES, number.into()), key);
        self.nodes.start(key);
        key
    }

    /// Gives the autopilot an order.
    pub async fn order(&self, order: Order) {
        let cluster = self.clone();
        let given = async move { autopilot::order(&cluster.controller(), order, LONG).await };
        self.nodes.at_desk(given).await.expect("the order is taken");
    }

    /// Sets the mode, and for how many seconds a member may be gone.
    pub async fn autopilot(&self, mode: Mode, seconds: u64) {
        let tuning = Tuning {
            mode,
            replace_after: Some(Duration::from_secs(seconds)),
            ..Tuning::default()
        };
        self.order(Order::Tune(tuning)).await;
    }

    /// What the autopilot says, with its whole log.
    pub async fn overview(&self) -> Overview {
        let cluster = self.clone();
        let read = async move { autopilot::overview(&cluster.controller(), 1000, LONG).await };
        self.nodes
            .at_desk(read)
            .await
            .expect("the controllers answer")
    }

    /// The actions of the decisions that have taken effect, the oldest first.
    pub async fn decisions(&self) -> Vec<String> {
        let log = self.overview().await.log.into_iter();
        let real = log.filter(|entry| !entry.is_dry && entry.group.is_some());
        real.map(|entry| entry.action).collect()
    }

    /// What all servers say.
    pub async fn survey(&self) -> Survey {
        let ctrlers = self.ctrlers();
        let take = async { Surveyor::new(ctrlers, Hello::operator, LONG).take().await };
        self.nodes.at_desk(take).await
    }
}
