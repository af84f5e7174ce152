//! Who may serve a shard, judged at log positions. A member that applies entries late is no
//! violation, and neither is a read that is answered late in the state of its read index.
//!
//! - I11: no shard is accepted by two groups, and no group reads or writes a shard that it does not
//!   accept, or refuses one that it does. A shard that is to leave is served until its new owner
//!   asks for it.
//! - I12: no group gives up its copy of a shard before a newer one is served, and that has the
//!   same size. Only a copy that is still arriving may go, once its old owner has kept the shard.
//! - I13: a copy that was handed off is not served again. Copies that are served one after another
//!   have ever higher incarnations, whichever groups hold them.
//! - I15: a group enters configuration n + 1 after n.

use super::trace;
use kv_client::api::ShardState;
use std::collections::{BTreeMap, BTreeSet};
use world::Site;
use world::observe::{Event, Ownership};

/// Changes remembered per shard and group.
const KEPT: usize = 64;

/// The state of a shard in a group from log index `index` on.
#[derive(Clone, Copy)]
struct Change {
    index: u64,
    state: u64,
    accepts: bool,
    incarnation: u64,
    /// Bytes of its keys and values at that index.
    bytes: u64,
}

#[derive(Default)]
struct Owners {
    /// (shard, group) -> changes in log order.
    changes: BTreeMap<(u64, u64), Vec<Change>>,
    /// Shard -> the highest incarnation ever served, and the group that served it.
    newest: BTreeMap<u64, (u64, u64)>,
    /// The cancelled moves: shard and configuration.
    kept: BTreeSet<(u64, u64)>,
    /// Server -> the last entry that it has applied.
    applied: BTreeMap<Site, u64>,
    /// Group -> the log index at which it entered each configuration, from 1.
    entered: BTreeMap<u64, Vec<u64>>,
}

/// Installs the checks on the trace of this run.
///
/// Only the first application of an entry counts, by whichever member: the new owner accepts a
/// shard after one member of the old owner has applied its freeze, while others may still lag.
pub fn install() {
    let mut owners = Owners::default();
    trace::check(move |site, event| {
        let applied = || owners.applied.get(&site).copied().unwrap_or(0);
        let group = site.group;
        match *event {
            Event::Ownership(ownership) => owners.changed(group, ownership),
            Event::Serve {
                shard,
                incarnation,
                index,
                ..
            }
            | Event::Execute {
                shard,
                incarnation,
                index,
            } => owners.served(group, shard, incarnation, index, "a write"),
            Event::Apply { index, .. } => drop(owners.applied.insert(site, index)),
            Event::Read {
                shard, incarnation, ..
            } => owners.served(group, shard, incarnation, applied(), "a read"),
            Event::WrongGroup { shard } => owners.refused(group, shard, applied()),
            Event::Enter { config, index } => owners.entered(group, config, index),
            Event::Skip {
                config,
                index,
                from,
            } => owners.skipped(group, from, config, index),
            _ => {}
        }
    });
}

impl Owners {
    fn changed(&mut self, group: u64, now: Ownership) {
        let shard = now.shard;
        let change = Change {
            index: now.index,
            state: now.state,
            accepts: now.accepts,
            incarnation: now.incarnation,
            bytes: now.bytes,
        };
        let changes = self.changes.entry((shard, group)).or_default();
        if changes
            .last()
            .is_some_and(|last| change.index <= last.index)
        {
            return;
        }
        let entered = self.entered.get(&group).and_then(|all| all.last());
        let served = changes.last().is_some_and(|last| last.accepts);
        if served && !change.accepts && entered == Some(&change.index) {
            assert!(
                now.state != ShardState::Leaving as u64,
                "I11: group {group} stops serving shard {shard} before its new owner asks for it"
            );
        }
        let was = |state: ShardState| changes.last().is_some_and(|it| it.state == state as u64);
        if was(ShardState::Leaving) && now.state == ShardState::Serving as u64 {
            assert!(
                served,
                "I13: group {group} serves shard {shard} again after its freeze"
            );
            self.kept.insert((shard, now.config));
        }
        let is_cancelled = was(ShardState::Arriving) && self.kept.contains(&(shard, now.config));
        if now.state == ShardState::Absent as u64 && !is_cancelled {
            let newest = self.newest.get(&shard).map(|(incarnation, _)| *incarnation);
            assert!(
                newest > changes.last().map(|last| last.incarnation),
                "I12: group {group} gives up shard {shard}, and no other group has all of it"
            );
        }
        changes.push(change);
        if changes.len() > KEPT {
            changes.remove(0);
        }
        if !change.accepts {
            return;
        }
        let all = self.changes.range((shard, 0)..=(shard, u64::MAX));
        let accepts = |c: &Vec<Change>| c.last().is_some_and(|c| c.accepts);
        for ((_, other), changes) in all {
            assert!(
                *other == group || !accepts(changes),
                "I11: shard {shard} is accepted by group {other} and group {group}"
            );
        }
        let served = (change.incarnation, group);
        let newest = self.newest.entry(shard).or_insert(served);
        assert!(
            served == *newest || served.0 > newest.0,
            "I13: group {group} serves incarnation {} of shard {shard}, but group {} has \
             served incarnation {}",
            served.0,
            newest.1,
            newest.0
        );
        let (incarnation, sender) = std::mem::replace(newest, served);
        let mut of_sender = self.changes[&(shard, sender)].iter();
        if let Some(sent) = of_sender.rfind(|c| c.incarnation == incarnation) {
            assert!(
                sent.bytes == change.bytes,
                "I12: shard {shard} left group {sender} with {} bytes, and has {} in group {group}",
                sent.bytes,
                change.bytes
            );
        }
    }

    /// Checks a request that was refused in the state at `index`.
    fn refused(&self, group: u64, shard: u64, index: u64) {
        let mut changes = self.changes.get(&(shard, group)).into_iter().flatten();
        assert!(
            changes
                .rfind(|c| c.index <= index)
                .is_none_or(|c| !c.accepts),
            "I11: group {group} refuses shard {shard} at index {index}, where it is the owner"
        );
    }

    /// Checks a read or write that used the state at `index`.
    fn served(&self, group: u64, shard: u64, incarnation: u64, index: u64, what: &str) {
        let changes = self.changes.get(&(shard, group));
        let changes = changes.map(Vec::as_slice).unwrap_or_default();
        let then = changes.partition_point(|c| c.index <= index);
        let Some(change) = then.checked_sub(1).map(|n| changes[n]) else {
            // Older changes than the last `KEPT` are forgotten.
            assert!(
                changes.len() >= KEPT,
                "I11: {what} of shard {shard} in group {group} at index {index}: the group never held it"
            );
            return;
        };
        assert!(
            change.accepts,
            "I11: {what} of shard {shard} in group {group} at index {index}, which has not accepted it \
             since {}",
            change.index
        );
        assert!(
            incarnation == change.incarnation,
            "I13: {what} of shard {shard} in group {group} at index {index} in another copy than the \
             group holds"
        );
    }

    /// A skipped configuration changes nothing for the group. It counts as entered where it was
    /// skipped.
    fn skipped(&mut self, group: u64, from: u64, to: u64, index: u64) {
        let entered = self.entered.entry(group).or_default();
        if entered.len() as u64 == from && to > from {
            entered.resize(to as usize, index);
            return;
        }
        let known = entered.get(from as usize..to as usize);
        assert!(
            known.is_some_and(|known| known.iter().all(|at| *at == index)),
            "I15: group {} skips to configuration {to} at index {index} from {from}, after {}",
            group,
            entered.len()
        );
    }

    fn entered(&mut self, group: u64, config: u64, index: u64) {
        let entered = self.entered.entry(group).or_default();
        let last = entered.len() as u64;
        if config == last + 1 {
            entered.push(index);
            return;
        }
        let known = config.checked_sub(1).and_then(|n| entered.get(n as usize));
        assert!(
            known == Some(&index),
            "I15: group {group} enters configuration {config} at index {index}, after {last}"
        );
    }
}
