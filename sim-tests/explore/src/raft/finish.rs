//! Whether a change of the members can finish from a state.
//!
//! Everything in flight is lost. From then on the clocks run, messages arrive and writes reach the
//! disk; at most one node is down. The group must then have a leader, a membership that is neither
//! joint nor has an open goal, and the same log everywhere.

use super::local::Local;
use raft_protocol::*;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Ticks within which the change finishes. An election timeout has two or three.
const TICKS: u32 = 200;

/// Checks that the change finishes with all nodes up, and with any one down that no membership in a
/// log of the others needs.
pub fn can_finish(nodes: &[&Local]) -> Result<(), String> {
    let ids = 1..=nodes.len() as NodeId;
    for down in std::iter::once(0).chain(ids.clone()) {
        let up: BTreeSet<NodeId> = ids.clone().filter(|id| *id != down).collect();
        let group = Group::new(nodes, &up);
        if down != 0 && !group.can_spare(down) {
            continue;
        }
        if let Err(state) = group.run() {
            let who = match down {
                0 => "with all nodes up".to_owned(),
                down => format!("with node {down} down"),
            };
            return Err(format!(
                "{who} the change never finishes (I26); in the end:{state}"
            ));
        }
    }
    Ok(())
}

/// The nodes that are up.
struct Group {
    cores: BTreeMap<NodeId, Core>,
    mail: VecDeque<(NodeId, Envelope)>,
}

impl Group {
    fn new(nodes: &[&Local], up: &BTreeSet<NodeId>) -> Group {
        let mut group = Group {
            cores: BTreeMap::new(),
            mail: VecDeque::new(),
        };
        for id in up {
            let node = nodes[*id as usize - 1];
            let mut core = node.core.clone();
            core.reseed(*id);
            group.cores.insert(*id, core);
            group.step(*id, Input::Persisted(node.pending.len() as u64));
        }
        group.mail.clear();
        group
    }

    /// Whether every membership in these logs has its majorities without this node.
    fn can_spare(&self, down: NodeId) -> bool {
        self.cores.values().all(|core| {
            let log = core.entries(1, Index::MAX, usize::MAX).iter();
            let in_log = log.filter_map(|entry| entry.body.membership());
            in_log.chain([&core.base().membership]).all(|membership| {
                let mut others = membership.members();
                others.remove(&down);
                membership.is_quorum(&others)
            })
        })
    }

    /// Returns the state at the end if the change does not finish.
    fn run(mut self) -> Result<(), String> {
        let all: Vec<NodeId> = self.cores.keys().copied().collect();
        for tick in 0..TICKS {
            for id in &all {
                self.step(*id, Input::Clock(tick.into()));
                self.step(*id, Input::Tick);
                while let Some((from, Envelope { to, message })) = self.mail.pop_front() {
                    self.step(to, Input::Receive { from, message });
                }
            }
            if self.is_finished() {
                return Ok(());
            }
        }
        let line = |(id, core): (&NodeId, &Core)| {
            let (status, membership) = (core.status(), core.membership());
            format!("\n  node {id}: {status:?} {membership:?}")
        };
        Err(self.cores.iter().map(line).collect())
    }

    /// Every write reaches the disk at once.
    fn step(&mut self, id: NodeId, input: Input) {
        let Some(core) = self.cores.get_mut(&id) else {
            return;
        };
        let mut next = Some(input);
        while let Some(input) = next.take() {
            let out = core.step(input);
            next = out.write.map(|write| Input::Persisted(write.number));
            self.mail.extend(out.messages.into_iter().map(|m| (id, m)));
        }
    }

    fn is_finished(&self) -> bool {
        let leads = |core: &&Core| core.status().role == Role::Leader;
        let leaders = self.cores.values().filter(leads);
        let Some(leader) = leaders.max_by_key(|core| core.status().term) else {
            return false;
        };
        let (status, membership) = (leader.status(), leader.membership());
        let open = |learner: &NodeId| self.cores.contains_key(learner);
        let is_whole = |id: &NodeId| {
            let core = self.cores.get(id);
            core.is_none_or(|core| core.status().commit == status.last_index)
        };
        !membership.is_joint()
            && !membership.goals.keys().any(open)
            && leader.term_at(status.commit) == Some(status.term)
            && membership.members().iter().all(is_whole)
    }
}
