//! Runs the servers of `kvctl up` as child processes, and starts none of them again.

use super::server::{Process, client, start};
use ctrler_client::config::Group;
use kv_admin::survey::{Survey, Surveyor};
use kv_client::Client;
use kv_ctl::groups::{find, join_surely};
use kv_ctl::plan::{Plan, Up};
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::PathBuf;
use std::time::Duration;
use world::net::Hello;

/// Time for a group to start.
const PATIENCE: Duration = Duration::from_secs(30);

/// Three controllers and two groups of three. Dropping it kills them and removes their data.
pub struct Fleet {
    /// By address.
    pub processes: BTreeMap<String, Process>,
    pub plan: Plan,
    directory: PathBuf,
}

impl Drop for Fleet {
    fn drop(&mut self) {
        self.processes.clear();
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

impl Fleet {
    /// Starts the servers, and lets the groups join.
    pub async fn start(shards: Option<u32>, spares: u16) -> Result<Fleet, String> {
        let plan_at = |port| {
            let up = Up {
                shards,
                spares: Some(spares),
                port: Some(port),
                ..Up::default()
            };
            Plan::make(&up, None).ok()
        };
        let is_free = |plan: &Plan| {
            let servers = plan.servers().into_iter();
            let mut all =
                servers.flat_map(|one| one.redis.into_iter().flatten().chain([one.address]));
            all.all(|address| TcpListener::bind(address).is_ok())
        };
        let mut plans = (21_000..22_000).step_by(100).filter_map(plan_at);
        let plan = plans.find(is_free).ok_or("no free ports")?;
        let name = format!("holdfast-trial-{}-{}", std::process::id(), plan.port);
        let mut fleet = Fleet {
            processes: BTreeMap::new(),
            directory: std::env::temp_dir().join(name),
            plan,
        };
        for server in fleet.plan.servers() {
            let data = fleet.directory.join(&server.name);
            let mut args = server.args[1..].to_vec();
            args.retain(|arg| arg != "--exit-with-stdin");
            args.push(format!("--data={}", data.display()));
            let process = start(server.program(), &args, None)?;
            fleet.processes.insert(server.address, process);
        }
        let mut groups = BTreeMap::new();
        for spec in fleet.plan.groups() {
            let uid = find(&spec, None, PATIENCE)
                .await
                .map_err(|e| e.message)?
                .uid;
            let servers = spec.servers;
            groups.insert(spec.group, Group { servers, uid });
        }
        let client = fleet.client();
        let joined = join_surely(client.ctrlers(), groups, PATIENCE, |_| {});
        joined.await.map_err(|failure| failure.message)?;
        Ok(fleet)
    }

    pub fn client(&self) -> Client {
        client(&self.plan.ctrlers())
    }

    /// What all servers say.
    pub async fn survey(&self) -> Survey {
        let mut surveyor = Surveyor::new(self.plan.ctrlers(), Hello::operator, PATIENCE);
        surveyor.take().await
    }

    /// Processor time of all servers so far.
    pub fn processor_time(&self) -> Result<Duration, String> {
        self.processes.values().map(Process::processor_time).sum()
    }
}
