//! Follows the members of all groups by the servers' events, and judges their voters (I71, I72).

use super::fleet::{Fleet, Machine};
use crate::campaign::record::Server;
use crate::sim::trace;
use kv_supervisor::Program;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use world::observe::Members;
use world::sync::lock;
use world::{Event, Site};

struct Voters {
    fleet: Arc<Fleet>,
    /// The machine on which each server has run.
    homes: BTreeMap<Site, Arc<Machine>>,
    /// The changes of the members in each server's log, by their indices.
    logs: BTreeMap<Site, BTreeMap<u64, Members>>,
    /// The lanes of the timeline.
    servers: Arc<Mutex<Vec<Server>>>,
}

/// Installs the checks. Each server is added to `servers` at its first start.
pub(super) fn install(fleet: Arc<Fleet>, servers: Arc<Mutex<Vec<Server>>>) {
    let mut voters = Voters {
        fleet,
        homes: BTreeMap::new(),
        logs: BTreeMap::new(),
        servers,
    };
    trace::check(move |site, event| voters.observe(site, event));
}

fn program(site: Site) -> Program {
    match site.group {
        0 => Program::Controller,
        _ => Program::Member,
    }
}

impl Voters {
    fn observe(&mut self, site: Site, event: &Event) {
        match event {
            // A server that waits for its admission has no number.
            _ if site.node == 0 => {}
            Event::Start(_) => self.started(site),
            Event::Reset { .. } => _ = self.logs.remove(&site),
            Event::Write { first, entries, .. } if *entries > 0 => {
                let log = self.logs.entry(site).or_default();
                log.retain(|index, _| index < first);
            }
            Event::Membership { index, members, .. } => {
                let log = self.logs.entry(site).or_default();
                log.insert(*index, members.clone());
                self.judge(site.group, members);
            }
            // A leader that commits its own removal no longer leads when it reports that.
            Event::Counted { commit } | Event::Commit { commit, .. } => {
                let log = self.logs.get(&site);
                if let Some((index, members)) = log.and_then(|it| it.range(..=*commit).next_back())
                {
                    let mut known = lock(&self.fleet.known);
                    let newest = known.committed.entry(site.group).or_default();
                    if *index > newest.0 {
                        *newest = (*index, members.clone());
                    }
                }
            }
            Event::Members { members } if !members.voters.is_empty() => {
                if let Some(home) = self.homes.get(&site) {
                    let view = Some((site, members.clone()));
                    lock(&home.state).views[program(site) as usize] = view;
                }
            }
            _ => {}
        }
    }

    fn started(&mut self, site: Site) {
        self.logs.remove(&site);
        let here = self.fleet.nodes.current();
        let machine = self.fleet.machines.iter().find(|it| Some(it.key) == here);
        let machine = machine.expect("servers run on machines").clone();
        let Site { group, node } = site;
        let name = format!("{} {}-{group}-{node}", machine.name, program(site).name());
        if self.homes.insert(site, machine).is_none() {
            let mut servers = lock(&self.servers);
            servers.push(Server { group, node, name });
            servers.sort();
        }
    }

    fn judge(&self, group: u64, members: &Members) {
        let mut seen = BTreeMap::new();
        for &node in &members.voters {
            if let Some(home) = self.homes.get(&Site { group, node })
                && let Some(other) = seen.insert(home.number, node)
            {
                self.fleet.fail(format!(
                    "I71: nodes {other} and {node} of group {group} are both voters on {}: \
                     {members:?}",
                    home.name
                ));
            }
        }
        // A later group has no shards before it is complete.
        if group <= 1 && members.voters.len() == 2 {
            let text = format!("I72: group {group} has exactly two voters: {members:?}");
            self.fleet.fail(text);
        }
    }
}
