//! What a supervisor does once it has decided for a cluster: it keeps its servers running, and
//! completes the cluster step by step.

use super::{Supervisor, told_controllers};
use crate::address::{Address, Program};
use crate::children::controllers;
use crate::founding::{self, ClusterId, FOUNDERS, Obstacle, Stage};
use crate::port::Round;
use crate::record::Record;
use crate::setup::{self, ASK};
use crate::upkeep::Upkeep;
use ctrler::autopilot::{self, Order};
use ctrler_client::Client;
use std::sync::Arc;
use tracing::{info, warn};
use world::clock::now;
use world::log_backoff::LogBackoff;
use world::net::Hello;
use world::sync::lock;

/// What a supervisor has done for its cluster in this start.
pub(super) struct Cluster {
    ctrlers: Client,
    /// The cluster whose controllers alone answer `ctrlers`, once it is known.
    id: Option<ClusterId>,
    has_user: bool,
    is_open: bool,
    has_autopilot: bool,
    upkeep: Upkeep,
    strangers: LogBackoff,
}

fn client(seeds: Vec<String>, cluster: Option<ClusterId>) -> Client {
    let hello = move || Hello {
        cluster,
        ..Hello::server()
    };
    Client::new(seeds, Arc::new(hello))
}

impl Supervisor {
    /// Keeps the servers running, and takes the next steps towards a complete cluster. Returns what
    /// those wait for.
    pub(super) async fn serve(
        &mut self,
        mut record: Record,
        address: &Address,
        round: &Round,
    ) -> Result<Option<String>, String> {
        self.follow_controllers(&mut record, round).await;
        let (seeds, id) = (controllers(&record, address), record.stage.cluster());
        lock(&self.port.reply).controllers = seeds.clone();
        let mut cluster = self.cluster.take().unwrap_or_else(|| Cluster {
            ctrlers: client(seeds.clone(), id),
            id,
            has_user: self.options.password.is_none(),
            is_open: false,
            has_autopilot: self.options.list.is_empty(),
            upkeep: Upkeep::default(),
            strangers: LogBackoff::default(),
        });
        if (&seeds, id) != (&self.status.controllers, cluster.id) {
            (cluster.ctrlers, cluster.id) = (client(seeds.clone(), id), id);
            self.publish(|status| status.controllers = seeds)?;
        }
        self.warn_of_strangers(&mut cluster.strangers, round);

        let children = &mut self.children;
        children.keep(Program::Controller, &record, address).await?;
        // The member opens the Redis port, so it starts after the first user exists. But one that
        // resumes its place among peers must not depend on the controllers.
        let has_peers = matches!(record.stage, Stage::Member { has_peers, .. } if has_peers);
        let member = children.identity(Program::Member).await;
        let resumes = has_peers && record.address == *address && member.is_some();
        if resumes || cluster.has_user {
            children.keep(Program::Member, &record, address).await?;
        }
        let done = self.set_up(&mut cluster, record, address, round).await;
        if has_peers {
            let (children, ctrlers) = (&mut self.children, &cluster.ctrlers);
            cluster.upkeep.round(children, ctrlers, address).await?;
        }
        self.publish(|status| status.is_open = cluster.is_open)?;
        self.cluster = Some(cluster);
        Ok(done.err())
    }

    /// Records where the controllers are. Until they answer, the other machines' word is added: the
    /// recorded ones may all have been replaced while this machine was down.
    async fn follow_controllers(&mut self, record: &mut Record, round: &Round) {
        let open = self.cluster.as_ref().filter(|cluster| cluster.is_open);
        let mut latest = open.map_or_else(Vec::new, |cluster| cluster.ctrlers.controllers());
        if latest.is_empty() {
            latest = told_controllers(&record.stage, round);
            latest.extend_from_slice(&record.controllers);
        }
        latest.sort();
        latest.dedup();
        if latest != record.controllers {
            record.controllers = latest;
            // A full disk must not stop the servers. The next round tries again.
            let _ = self.save(record.clone()).await;
        }
    }

    /// Takes the steps that this start has not taken yet. The error is what the next one waits for.
    async fn set_up(
        &mut self,
        cluster: &mut Cluster,
        mut record: Record,
        address: &Address,
        round: &Round,
    ) -> Result<(), String> {
        let (ctrlers, is_member) = (&cluster.ctrlers, cluster.id.is_some());
        // Until its own controller knows the cluster, a founder may reach that of an earlier one.
        let controller = self.children.identity(Program::Controller).await;
        if !is_member && controller.is_none_or(|it| it.cluster.is_none()) {
            return Err("the controllers must elect their first leader".to_owned());
        }
        if let Some(password) = self.options.password.as_ref().filter(|_| !cluster.has_user) {
            setup::add_first_user(ctrlers, password).await?;
            cluster.has_user = true;
            return Err("the member starts".to_owned());
        }
        if !is_member {
            return Err("the member starts".to_owned());
        }
        if record.address != *address {
            for program in Program::ALL {
                if let Some(own) = self.children.identity(program).await
                    && own.bootstrapped
                {
                    setup::move_member(ctrlers, &own, address.of(program)).await?;
                }
            }
            info!("the machine has moved from {} to {address}", record.address);
            record.controllers = controllers(&record, address);
            record.address = address.clone();
            self.save(record).await?;
        }
        if !cluster.is_open && ctrlers.records(ASK).await.map_err(setup::text)?.is_empty() {
            if !founding::may_open(&self.own, &round.heard()) {
                let failures = round.failures();
                return Err(format!("all founders must confirm the cluster{failures}"));
            }
            setup::join_first_group(ctrlers, address.of(Program::Member)).await?;
        }
        cluster.is_open = true;
        if !cluster.has_autopilot {
            let ordered = autopilot::order(ctrlers, Order::Supervise(FOUNDERS as u32), ASK).await;
            ordered.map_err(setup::text)?;
            cluster.has_autopilot = true;
        }
        Ok(())
    }

    fn warn_of_strangers(&self, warnings: &mut LogBackoff, round: &Round) {
        let (own, heard) = (self.own.stage.cluster(), round.heard());
        let strangers = founding::others(&self.own, &heard).filter(|(_, answer)| {
            (own.zip(answer.stage.cluster())).is_some_and(|(own, theirs)| own != theirs)
        });
        let strangers = Vec::from_iter(strangers.map(|(address, _)| address.clone()));
        if strangers.is_empty() {
            warnings.over();
        } else if warnings.is_due(now()) {
            warn!("{}", Obstacle::OtherCluster(strangers));
        }
    }
}
