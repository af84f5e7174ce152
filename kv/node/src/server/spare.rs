//! A spare that waits for a group, and serves its Redis ports meanwhile.
//!
//! The ports need a member to stand on. They get one of the group [`SPARE`], on a disk in memory.
//! It is never admitted and has no shards, so they forward every command. No other server hears of
//! that member: it sends no hello of its own, and the native port answers only as a spare.

use super::{Member, ServerOptions, limits_of, listening};
use crate::redis::{RedisPorts, Stop};
use ctrler::autopilot::spare::Spare;
use ctrler::finding;
use ctrler::server::Watch;
use ctrler_client::Client;
use ctrler_client::finder::Finder;
use ctrler_client::users::wire::HOLD;
use kv_engine::ClusterLevel;
use kv_machine::KvMachine;
use kv_redis::level::NEWEST;
use raft::identity::SPARE;
use raft::replica::{Fatal, Options};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use world::Boxed;
use world::clock::sleep;
use world::disk::Disk;
use world::net::{Hello, Server, Usage};

/// The tick of the replica, which has nothing to time.
const TICK: Duration = Duration::from_secs(1);
/// Bytes of the one segment of its log, which stays empty.
const SEGMENT: u64 = 64 << 10;
/// Pause between two checks whether a controller has named the cluster.
const PAUSE: Duration = Duration::from_millis(50);

/// If the server is a spare, waits until it has a group, and puts that into the options. Breaks if
/// `shutdown` has resolved.
pub(super) async fn wait_for_group(
    options: &mut ServerOptions,
    disk: &Disk,
    shutdown: &mut Boxed<'static, ()>,
    watch: &Watch<KvMachine>,
) -> Result<ControlFlow<()>, Fatal> {
    let spare = Spare {
        listen: &options.listen,
        ctrlers: &options.ctrlers,
        is_controller: false,
        disk,
    };
    if !spare.must_wait(&mut options.replica).await {
        return Ok(ControlFlow::Continue(()));
    }
    // All ports are bound before the controllers hear of the spare, and count on it.
    let server = Server::bind(&options.listen, limits_of(&options.replica)).await;
    let server = server.map_err(|error| Fatal::Other(error.to_string()))?;
    let (stop, ports_run) = Stop::new();
    let address = &options.replica.peers[&0];
    let redis = RedisPorts::bind(&options.redis, &server, address, ports_run).await;
    let redis = redis.map_err(Fatal::Other)?;
    let unassigned = spare.open(&options.replica, &server).await?;

    let (idle, listening) = (idle(&options.replica), listening(&server, &redis, watch));
    let (member, mut running) = Member::open(idle, Disk::in_memory(), &server, listening).await?;
    let recorded = unassigned.controllers().to_vec();
    member.replica.set_controllers(recorded).await;
    let usage = server.usage();
    let _shown = watch.show(member.replica.clone(), usage.clone(), member.guard.clone());
    let mut forwarding = Box::pin(member.forward(redis, usage, options.ctrlers.clone()));
    // Dropping this closes the connections of the Redis ports too.
    let mut serving = server.serve(unassigned.service());

    let next = tokio::select! {
        biased;
        assigned = spare.offer(&unassigned, &mut options.replica) => {
            assigned.map(ControlFlow::Continue)?
        }
        () = shutdown => ControlFlow::Break(()),
        end = &mut running => return end.map(ControlFlow::Break),
        () = &mut serving => return Err(Fatal::Other("the port was closed".into())),
        reason = &mut forwarding => return Err(Fatal::Other(reason)),
    };
    tokio::select! {
        biased;
        () = stop.drain() => Ok(next),
        () = &mut serving => Err(Fatal::Other("the port was closed".into())),
        reason = &mut forwarding => Err(Fatal::Other(reason)),
    }
}

/// The options of the replica in memory.
fn idle(spare: &Options) -> Options {
    let mut options = spare.clone();
    options.tick = TICK;
    (options.log.segment_bytes, options.log.fill_bytes) = (SEGMENT, SEGMENT / 4);
    options
}

impl Member {
    /// Serves the Redis ports of a spare. Returns only if that fails, with the reason.
    async fn forward(self, redis: RedisPorts, usage: Usage, flags: Vec<String>) -> String {
        let controllers = self.with_known(flags.clone());
        let finder = Finder::of_server(controllers.clone(), SPARE);
        let service = self.service(&redis, finder.clone(), usage);
        let level = service.level.clone();
        let finding = finding::as_member(finder.clone(), self.replica.clone(), flags);
        let redis = Box::pin(redis.serve(service, controllers, self.limits.clone()));
        tokio::select! {
            biased;
            never = finding => match never {},
            reason = self.follow_cluster(&finder, &level) => reason,
            () = redis => "a Redis port was closed".to_owned(),
        }
    }

    /// Keeps the feature level and the users up to date. Returns only if that fails.
    ///
    /// The finder stays with the first cluster that a controller names, and all clients in this
    /// server name that in their hellos. Nobody is let in before, so the users and the keys are
    /// those of one cluster.
    async fn follow_cluster(&self, finder: &Finder, level: &ClusterLevel) -> String {
        let cluster = loop {
            match finder.cluster() {
                Some(cluster) => break cluster,
                None => sleep(PAUSE).await,
            }
        };
        if let Err(reason) = self.replica.set_cluster(cluster).await {
            return reason;
        }
        let ctrlers = Client::with_finder(finder, Arc::new(Hello::server));
        let guarding = async {
            // A spare has no group from which its first command could take the level.
            level.until_known().await;
            let poll = |known| ctrlers.follow_users(known, 2 * HOLD);
            self.guard.clone().follow(poll).await
        };
        tokio::select! {
            biased;
            never = level.follow(NEWEST) => match never {},
            reason = guarding => reason,
        }
    }
}
