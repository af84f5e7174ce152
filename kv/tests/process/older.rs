//! Servers that pose as those of the release before. No flag makes the programs do that, so they
//! run on threads of the test.

use kv_ctl::plan::Plan;
use raft::replica::Options;
use std::path::Path;
use std::thread::JoinHandle;
use tokio::sync::oneshot;
use world::disk::Disk;

/// The feature level of the release before.
pub const PREVIOUS: u32 = kv_redis::level::NEWEST - 1;

/// A server that reads only lower levels than this build. Stopped when dropped.
pub struct Older(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

impl Older {
    /// Starts the server of this name, in its directory under `data`.
    pub fn start(plan: &Plan, name: &str, data: &Path) -> Older {
        Older::reading(PREVIOUS, plan, name, data)
    }

    /// Starts it as a program that reads feature levels up to `level`.
    pub fn reading(level: u32, plan: &Plan, name: &str, data: &Path) -> Older {
        let (ctrlers, shards) = (plan.ctrlers(), plan.shards);
        let replica = Options {
            level,
            ..options(plan, name)
        };
        let listen = replica.peers[&replica.node].clone();
        let disk = Disk::real(data.join(name)).expect("a directory");
        let (stop, stopped) = oneshot::channel();
        let shutdown = async move {
            let _ = stopped.await;
        };
        let run = async move {
            if replica.group == 0 {
                let options = ctrler::server::ServerOptions {
                    replica,
                    listen,
                    shards,
                    ctrlers: Vec::new(),
                };
                return ctrler::server::run(options, disk, shutdown).await;
            }
            let options = kv_node::server::ServerOptions {
                replica,
                listen,
                ctrlers,
                redis: Default::default(),
            };
            kv_node::server::run(options, disk, shutdown).await
        };
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            let ended = runtime.expect("a runtime").block_on(Box::pin(run));
            ended.expect("the server runs until it is stopped");
        });
        Older(Some((stop, thread)))
    }
}

impl Drop for Older {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            let ended = thread.join();
            assert!(ended.is_ok() || std::thread::panicking());
        }
    }
}

/// The options of the replica of a server.
pub fn options(plan: &Plan, name: &str) -> Options {
    let servers = plan.servers();
    let own = servers.iter().find(|server| server.name == name);
    let own = own.expect("a server of the plan");
    let members = servers.iter().filter(|server| server.group == own.group);
    let peers = members.map(|member| (member.node, member.address.clone()));
    Options::new(own.group, own.node, peers.collect())
}
