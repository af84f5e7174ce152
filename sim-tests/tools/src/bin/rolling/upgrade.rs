//! The phases of an upgrade.

use crate::Result;
use crate::cluster::Build::{First, New, Old};
use crate::cluster::{Access, Build, Cluster, SHARDS, Server};
use crate::load::Load;
use crate::old_commands;
use std::time::{Duration, Instant};
use world::rng::Rng;

/// Operations that the clients must complete after every step.
const PER_STEP: u64 = 100;
/// The same for those that use the old `kvctl`, which starts a process for each.
const OLD_PER_STEP: u64 = 4;
/// The level of a cluster that 0.4.0 has created.
const EARLIER_LEVEL: u32 = 4;
/// Rounds of kills while the new build converts the data and raises their level.
const KILLS: u32 = 4;
const FINISH: [&str; 2] = ["upgrade", "finish"];

struct Run {
    cluster: Cluster,
    load: Load,
    rng: Rng,
    /// Whose `kvctl` moves shards.
    tool: Build,
}

/// Starts the old build, upgrades it, and judges.
pub fn run(mut cluster: Cluster) -> Result {
    let one_way = !cluster.old_build_is_the_previous_release()?;
    create(&mut cluster)?;
    let mut run = Run {
        load: Load::start(cluster.client()?, cluster.old_kvctl(), one_way)?,
        cluster,
        rng: Rng::new(world::random::random_u64()),
        tool: Old,
    };
    run.phase("the old build", Run::move_shards)?;
    if run.cluster.access == Access::Open {
        run.phase("refused starts", Run::forget_insecure)?;
    }
    if one_way {
        run.phase("flushes", Run::flush_some)?;
        run.phase("the conversion", Run::convert)?;
    } else {
        // The last old server is first a member of a group, then a controller.
        let mut order = Server::all();
        run.phase("forward", |run| run.roll(New, &order))?;
        run.phase("back", |run| run.roll(Old, &order))?;
        order.reverse();
        run.phase("forward again", |run| run.roll(New, &order))?;
    }
    if run.cluster.is_created_earlier() {
        run.cluster.has_level(New, EARLIER_LEVEL)?;
    }
    run.phase("the finish", Run::finish)?;
    run.phase("a kill of all", |run| run.crash(&Server::all()))?;
    if !one_way {
        run.phase("the old commands", |run| {
            old_commands::run(&mut run.cluster)
        })?;
    }
    let operations = run.load.check()?;
    run.cluster.members_agree()?;
    println!("{operations} operations are linearizable, and all members agree");
    Ok(())
}

/// Leaves the old build running, with two groups that have their shards.
fn create(cluster: &mut Cluster) -> Result {
    if cluster.access == Access::Secure {
        cluster.issue_certificates()?;
    }
    for server in Server::all() {
        cluster.start(First, server)?;
    }
    for group in 1..=2 {
        let members = format!("{group}={}", cluster.addresses(group).join(","));
        cluster.order(First, &["join", "--if-absent", &members])?;
    }
    if cluster.access == Access::Secure {
        cluster.add_user()?;
    }
    cluster.settle(First)?;
    if cluster.is_created_earlier() {
        // A group that has joined before all its members were heard is below the cluster's level.
        cluster.order(First, &FINISH)?;
        for server in Server::all() {
            cluster.stop(server)?;
            cluster.start(Old, server)?;
            cluster.ready(Old, server)?;
        }
        cluster.has_level(Old, EARLIER_LEVEL)?;
    }
    Ok(())
}

impl Run {
    fn phase(&mut self, name: &str, steps: impl FnOnce(&mut Run) -> Result) -> Result {
        let (began, before) = (Instant::now(), self.load.answered());
        let done = steps(self).and_then(|()| self.complete_step());
        done.map_err(|why| format!("{name}: {why}"))?;
        let operations = self.load.answered() - before;
        println!("{name}: {operations} operations in {:.0?}", began.elapsed());
        Ok(())
    }

    /// Waits until no shard moves, and then for the clients. Too few operations fail the run.
    fn complete_step(&mut self) -> Result {
        self.cluster.settle(self.tool)?;
        let enough = self.load.answered() + PER_STEP;
        let old_enough = self.load.answered_by_old_kvctl().map(|n| n + OLD_PER_STEP);
        let what = format!("the clients complete {PER_STEP} operations");
        self.cluster
            .until(&what, |_| Ok(self.load.answered() >= enough))?;
        let what = format!("the old kvctl completes {OLD_PER_STEP} operations");
        self.cluster.until(&what, |_| {
            Ok(self.load.answered_by_old_kvctl() >= old_enough)
        })
    }

    /// Orders a shard of each group to the other one, and does not wait for them.
    fn move_shards(&mut self) -> Result {
        let mut config = serde_json::Value::Null;
        self.cluster.until("a configuration", |cluster| {
            config = cluster.status(self.tool)?["config"].take();
            Ok(config["shards"].is_array())
        })?;
        for (from, to) in [(1, "2"), (2, "1")] {
            let is_there = |shard: &usize| config["shards"][shard] == from;
            let shards: Vec<usize> = (0..SHARDS as usize).filter(is_there).collect();
            if shards.is_empty() {
                return Err(format!("group {from} has no shard: {config}"));
            }
            let shard = self.rng.pick(&shards).to_string();
            self.cluster.order(self.tool, &["move", &shard, to])?;
        }
        Ok(())
    }

    /// Replaces one server after the other, each while shards move.
    fn roll(&mut self, build: Build, order: &[Server]) -> Result {
        for (done, server) in (1..).zip(order) {
            self.move_shards()?;
            self.cluster.stop(*server)?;
            self.cluster.start(build, *server)?;
            self.cluster.ready(build, *server)?;
            self.complete_step()?;
            if build == New && done < order.len() {
                self.finish_is_refused(order[done])?;
            }
        }
        Ok(())
    }

    /// Tries a controller and a member of each group as the first new server, without `--insecure`.
    /// After each refusal the old build takes over again.
    fn forget_insecure(&mut self) -> Result {
        for server in Server::all().into_iter().filter(|server| server.id == 1) {
            self.move_shards()?;
            self.cluster.stop(server)?;
            self.cluster.start_is_refused(server)?;
            self.cluster.start(Old, server)?;
            self.cluster.ready(Old, server)?;
            self.complete_step()?;
        }
        Ok(())
    }

    fn finish_is_refused(&self, old: Server) -> Result {
        let said = self.cluster.kvctl(New, &FINISH)?;
        if said.status.code() == Some(1) {
            return Ok(());
        }
        let (status, text) = (said.status, String::from_utf8_lossy(&said.stderr));
        Err(format!(
            "`kvctl upgrade finish` while {old} is old: expected exit code 1, found {status}\n{text}"
        ))
    }

    fn crash(&mut self, servers: &[Server]) -> Result {
        self.cluster.kill(servers)?;
        servers.iter().try_for_each(|s| self.cluster.start(New, *s))
    }

    /// A clean stop flushes the state. Two members of each group get there at different points, and
    /// the third has only its log.
    fn flush_some(&mut self) -> Result {
        for server in Server::all().into_iter().filter(|server| server.id < 3) {
            self.cluster.stop(server)?;
            self.cluster.start(Old, server)?;
            self.complete_step()?;
        }
        Ok(())
    }

    /// Kills the old servers while shards move. As soon as new ones lead, and so convert, kills
    /// them too: by turns the leaders alone, and all members.
    fn convert(&mut self) -> Result {
        self.move_shards()?;
        self.cluster.kill(&Server::all())?;
        self.load.end_old_kvctl();
        self.crash(&Server::all())?;
        self.tool = New;
        for round in 0..KILLS {
            let (before, mut leaders) = (self.load.answered(), Vec::new());
            self.cluster.until("both groups have leaders", |cluster| {
                let status = cluster.status(New)?;
                let leader = |group: u16| {
                    let id = status["groups"][usize::from(group) - 1]["leader"].as_u64()? as u16;
                    Some(Server { group, id })
                };
                leaders = (1..=2).filter_map(leader).collect();
                Ok(leaders.len() == 2)
            })?;
            std::thread::sleep(Duration::from_millis(self.rng.below(50)));
            let operations = self.load.answered() - before;
            println!("  kill {} comes after {operations} operations", round + 1);
            let mut victims = Server::all();
            victims.retain(|s| leaders.contains(s) || (round % 2 == 1 && s.group > 0));
            self.crash(&victims)?;
        }
        Ok(())
    }

    /// Raises the level while shards move, and moves others afterwards.
    fn finish(&mut self) -> Result {
        self.tool = New;
        self.move_shards()?;
        self.cluster.order(New, &FINISH)?;
        self.complete_step()?;
        self.move_shards()
    }
}
