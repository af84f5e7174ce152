//! The migration tasks in the model: what the movers of the groups would do.

use super::world::{Msg, World};
use ctrler_client::config::{GroupId, next_of};
use kv_machine::command::Command;
use kv_machine::plan::{self, MigrationTask};
use kv_machine::wire::moves::MoveRequest;

/// The request that a mover of 0.5.0 sends next if the old owner has no copy passes.
pub fn without_copy_passes(
    shard: u32,
    at: kv_machine::copy_passes::Position,
    level: u32,
) -> MoveRequest {
    let from = at.cursor;
    MoveRequest::PullAt { shard, from, level }
}

impl World {
    /// The migration tasks that the mover of a group would run now.
    pub fn tasks(&self, id: GroupId) -> Vec<MigrationTask> {
        plan::plan(&self.groups[&id].pending_work())
    }

    /// One attempt at a migration task, with the messages that the mover would send.
    pub fn task(&mut self, id: GroupId, task: &MigrationTask) {
        if self.groups[&id].down {
            return;
        }
        let pending_work = self.groups[&id].pending_work();
        match task {
            MigrationTask::Bootstrap => unreachable!("groups of the model are bootstrapped"),
            MigrationTask::Next { after } => {
                let known = self.records.contains_key(&id);
                // Every second answer lets the group skip configurations that change nothing for
                // it.
                let next = match self.rng.next_u64() % 2 {
                    0 => next_of(&self.configs, *after, id),
                    _ => self.configs.get(*after as usize + 1),
                };
                if let Some(command) = next.and_then(|config| plan::entering(*after, config))
                    && known
                {
                    self.flying.push(Msg::Command(id, command));
                }
            }
            MigrationTask::Report { through, holds } => {
                self.flying.push(Msg::Report(id, *through, *holds));
            }
            MigrationTask::Pull { shard, num, from } => {
                if let Some(position) = plan::position(&pending_work, *shard, *num) {
                    // The old owner may have been at level 2 a moment ago.
                    let level = self.groups[&id].level();
                    let request = match level > 2 && position.attempt == 0 && self.rng.percent(10) {
                        true => without_copy_passes(*shard, position, level),
                        false => plan::request(*shard, position, level),
                    };
                    self.call(id, *from, *num, request);
                }
            }
            MigrationTask::Confirm { to, num } => {
                let Some(shards) = plan::given(&pending_work, *to, *num) else {
                    return;
                };
                if plan::recorded(&self.records[to], *num) {
                    for command in plan::releases(shards, *num) {
                        self.flying.push(Msg::Command(id, command));
                    }
                } else {
                    self.call(id, *to, *num, MoveRequest::Installed { shards });
                }
            }
            MigrationTask::Sweep { shard, incarnation } => {
                let (shard, incarnation) = (*shard, *incarnation);
                self.flying
                    .push(Msg::Command(id, Command::Sweep { shard, incarnation }));
            }
        }
    }

    /// Makes one attempt at every migration task of these groups.
    pub fn run_tasks(&mut self, groups: &[GroupId]) {
        for id in groups {
            for task in self.tasks(*id) {
                self.task(*id, &task);
            }
        }
    }

    /// Delivers all messages and runs all migration tasks, without loss, until all groups have
    /// settled.
    pub fn finish(&mut self) {
        let groups: Vec<GroupId> = self.groups.keys().copied().collect();
        self.finish_with(&groups, World::deliver_all);
    }

    /// Runs the migration tasks of these groups until all groups have settled. `deliver` delivers
    /// the messages before each run of the tasks.
    pub fn finish_with(&mut self, groups: &[GroupId], mut deliver: impl FnMut(&mut World)) {
        for _ in 0..500 {
            deliver(self);
            if self.settled() {
                return;
            }
            self.run_tasks(groups);
        }
        panic!("the groups do not settle: {:#?}", self.events);
    }

    /// Whether every running group is in the latest configuration, has completed and reported its
    /// migrations, and has deleted all copies that it handed off.
    pub fn settled(&self) -> bool {
        self.records.iter().all(|(id, record)| {
            let pending_work = self.groups[id].pending_work();
            let settled = pending_work.config == self.latest() && pending_work.settled;
            let done = settled && pending_work.dead.is_empty() && record.settled == self.latest();
            self.groups[id].down || done
        })
    }
}
