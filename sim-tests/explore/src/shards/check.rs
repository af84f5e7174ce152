//! The properties that hold in every state, and the condition for the end of a scenario.

use super::group::Copy;
use super::model::{Core, Model};
use super::scenario::{all, id, letter};
use kv_client::api::ShardState;

impl Model {
    /// Checks the shards and the rows of every group (invariants I9, I11 to I14 and I21).
    pub fn check(&self, core: &Core) -> Result<(), String> {
        for group in all() {
            let facts = self.groups.facts(core.groups[group]);
            if facts.stray > 0 {
                return Err(format!(
                    "I14: {} rows in {} that belong to no present shard and to none to be swept",
                    facts.stray,
                    letter(group)
                ));
            }
        }
        for shard in 0..self.groups.sessions().len() {
            self.check_shard(core, shard)
                .map_err(|reason| format!("shard {shard}: {reason}"))?;
        }
        Ok(())
    }

    fn check_shard(&self, core: &Core, shard: usize) -> Result<(), String> {
        // Of all complete copies, the newest must hold every write.
        let mut newest: Option<(usize, &Copy)> = None;
        let mut accepting = Vec::new();
        for group in all().filter(|g| self.up(core, *g)) {
            let facts = self.groups.facts(core.groups[group]);
            let Some(copy) = &facts.copies[shard] else {
                continue;
            };
            let served = match copy.state {
                ShardState::Serving => true,
                ShardState::Leaving => !copy.frozen,
                _ => false,
            };
            if served && !copy.accepts {
                return Err(format!("I21: not served in {}", letter(group)));
            }
            if copy.accepts {
                accepting.push((group, copy));
            }
            let whole = !matches!(copy.state, ShardState::Arriving | ShardState::Absent);
            if whole && newest.is_none_or(|(_, n)| n.incarnation < copy.incarnation) {
                newest = Some((group, copy));
            }
        }
        if let [(one, _), (other, _), ..] = accepting[..] {
            return Err(format!(
                "I11: served by {} and {}",
                letter(one),
                letter(other)
            ));
        }
        let Some((group, copy)) = newest else {
            return Err("I9: no copy of it anywhere".to_owned());
        };
        let accepting = accepting.into_iter().map(|(g, c)| (g, c, "is served"));
        for (group, copy, request) in accepting.chain([(group, copy, "is")]) {
            let executed = core.executed[shard];
            match &copy.found {
                Ok(found) if *found == executed => {}
                Ok(found) => {
                    return Err(format!(
                        "I9: it {request} in {} with {found} writes, {executed} took effect",
                        letter(group)
                    ));
                }
                Err(wrong) => {
                    return Err(format!(
                        "I9: it {request} in {} with {wrong}",
                        letter(group)
                    ));
                }
            }
        }
        Ok(())
    }

    /// Whether the scenario has ended: the newest configuration is everywhere, all migrations are
    /// complete and reported, moved rows are swept, every leave that can complete is complete, and
    /// every write to a shard with an owner is acknowledged.
    pub fn at_end(&self, core: &Core) -> bool {
        let last = self.script.last();
        let groups = all().filter(|g| self.up(core, *g)).all(|group| {
            let pending_work = &self.groups.facts(core.groups[group]).pending_work;
            let record = self.record(core, group);
            pending_work.config == u64::from(last)
                && pending_work.settled
                && pending_work.dead.is_empty()
                && record.settled == u64::from(last)
                && record.holds == pending_work.holds
                && (record.left.is_none() || pending_work.holds || record.has_left())
        });
        let sessions = self.groups.sessions().iter().enumerate();
        let mut sessions = sessions.map(|(shard, session)| {
            let owner = self.script.configs[usize::from(last)].shards[shard];
            let served = owner.is_none_or(|owner| {
                let copies = all().filter(|g| id(*g) == owner);
                copies.into_iter().all(|g| {
                    let copy = &self.groups.facts(core.groups[g]).copies[shard];
                    copy.as_ref().is_some_and(|c| c.accepts && !core.down[g])
                })
            });
            served && (owner.is_none() || core.acked[shard] == session.writes)
        });
        core.newest == last && groups && sessions.all(|done| done)
    }
}
