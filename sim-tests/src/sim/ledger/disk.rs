//! Writes, their syncs, and what a restart finds on disk.

use super::{Excuse, Group, Node, REPLACED, STRICT, SUMS, TOUCHED, Write};
use crate::log_model::LogModel;
use std::collections::BTreeSet;
use world::observe::{Event, Start};

impl Group {
    /// A server starts: decides how far the log that it will find may differ from what was synced.
    pub(super) fn start(&mut self, group: u64, me: u64, start: Start) {
        let node = self.nodes.entry(me).or_default();
        // The power may have failed before the state was gone.
        node.stateless &= start.lost;
        let replaced = REPLACED.with(|r| r.borrow_mut().remove(&(group, me)));
        let says_so = start.damaged || (start.lost && !node.stateless);
        // A directory that was emptied or restored from an older copy has an old boot number.
        let unknown = start.boot <= node.boot;
        // All servers that wait for their admission have the number 0, and have promised nothing.
        let first = node.boot == 0 || me == 0;
        let strict = STRICT.with(|s| *s.borrow());
        let touched = TOUCHED.with(|t| t.borrow().contains(&(group, me)));
        assert!(
            !strict || first || touched || !(says_so || unknown),
            "I6: {group}/{me} starts damaged ({}), without its state ({}) or with an old boot number \
             ({} after {}), but nothing touched its disk",
            u64::from(start.damaged),
            u64::from(start.lost),
            start.boot,
            node.boot
        );
        if replaced == Some(false) && start.damaged {
            let (last, counted) = (start.last, node.counted.min(node.synced.last()));
            assert!(
                last >= counted || start.abstains,
                "I19: {group}/{me} may vote with a log that ends at {last}; it acknowledged {counted}"
            );
        }
        let excuse = match replaced {
            Some(true) => Excuse::Full,
            // An earlier start found the damage, but the power failed before it reported anything.
            Some(false) if start.abstains => Excuse::Full,
            _ if first || says_so || unknown => Excuse::Full,
            Some(false) => Excuse::Unsaid,
            None => Excuse::None,
        };
        if excuse != Excuse::None || node.stateless {
            node.durable = 0;
        }
        let base = (start.base, start.base_term);
        let found = LogModel::new(start.term, start.vote, base);
        node.boot = start.boot;
        (node.commit, node.applied) = (0, 0);
        (node.term, node.leads) = (found.term, false);
        node.found = Some((found, excuse));
    }

    pub(super) fn write(&mut self, group: u64, me: u64, event: &Event) {
        if let Event::Append {
            term, last, sum, ..
        } = *event
        {
            self.says(group, me, (last, term), sum);
        }
        let node = self.nodes.entry(me).or_default();
        if let (
            Some((found, _)),
            &Event::Append {
                term, first, last, ..
            },
        ) = (&mut node.found, event)
        {
            found.append(term, first, last);
            return;
        }
        match (event, node.pending.last_mut()) {
            (
                &Event::Write {
                    number, term, vote, ..
                },
                _,
            ) => {
                let write = Write {
                    number,
                    term,
                    vote,
                    ..Write::default()
                };
                same_vote(
                    group,
                    me,
                    node.memory.term,
                    node.memory.vote,
                    write.term,
                    write.vote,
                );
                write.put(&mut node.memory);
                node.pending.push(write);
            }
            (&Event::Reset { index, term }, Some(write)) => {
                let base = (index, term);
                assert!(
                    base.0 >= node.memory.base.0,
                    "I6: {group}/{me}: the snapshot index went from {} to {}",
                    node.memory.base.0,
                    base.0
                );
                write.reset = Some(base);
                node.memory.reset(base);
            }
            (
                &Event::Append {
                    term, first, last, ..
                },
                Some(write),
            ) => {
                // §5.3: only a conflict removes entries. Those behind may be acknowledged.
                assert!(
                    node.memory.term_at(first) != Some(term),
                    "I2: {group}/{me} cuts its log at {first}, where there is no conflict"
                );
                write.runs.push((term, first, last));
                if node.memory.append(term, first, last) {
                    world::mark!("log: a conflicting suffix is replaced");
                }
                self.matching(group, me);
            }
            _ => panic!("a {} outside a write", event.kind()),
        }
    }

    /// I5: a member removes its state for a snapshot at `index`. A quorum of others, with their
    /// states, has every entry through there.
    pub(super) fn removed(&mut self, group: u64, me: u64, index: u64) {
        let term = self.committed.term_at(index);
        let holds = |n: &Node| !n.stateless && term.is_none_or(|term| n.held(index, term));
        let others = self.nodes.iter().filter(|(id, n)| **id != me && holds(n));
        let holders: BTreeSet<u64> = others.map(|(id, _)| *id).collect();
        assert!(
            holders.iter().any(|id| self.nodes[id].is_quorum(&holders)),
            "I5: {group}/{me} removes its state for a snapshot at {index}, which only {holders:?} have"
        );
        self.nodes.entry(me).or_default().stateless = true;
    }

    /// I2: an entry of the same index and term has the same content in every log.
    pub(super) fn says(&mut self, group: u64, me: u64, entry: (u64, u64), sum: u64) {
        let known = *self.sums.entry(entry).or_insert(sum);
        let (index, term) = entry;
        assert!(
            known == sum,
            "I2: {group}/{me}: entry {index} of term {term} has other content here"
        );
        if self.sums.len() > SUMS {
            self.sums.pop_first();
        }
    }

    /// I7: only entries that the state holds durably may leave the log.
    pub(super) fn compacted(&self, group: u64, me: u64, index: u64) {
        let durable = self.nodes.get(&me).map_or(0, |n| n.durable);
        assert!(
            index <= durable,
            "I7: {group}/{me} cuts its log up to {index}, but its state is durable only through {durable}"
        );
    }

    /// I2, log matching (§5.3): in memory and on disk, against every other member.
    pub(super) fn matching(&self, group: u64, me: u64) {
        let mine = &self.nodes[&me];
        for (other, node) in self.nodes.iter().filter(|(n, _)| **n != me) {
            let disk = mine.synced.contradiction(&node.synced);
            let memory = mine.memory.contradiction(&node.memory);
            if let Some(index) = disk.or(memory) {
                panic!(
                    "I2: {group}/{me} and {group}/{other} agree on a later entry and differ at {index}"
                );
            }
        }
    }

    /// I7: writes that share a sync leave the log as they would one by one. `found`: term, vote,
    /// last index and its term.
    pub(super) fn logged(&self, group: u64, me: u64, through: u64, found: [u64; 4]) {
        let node = &self.nodes[&me];
        let mut log = node.synced.clone();
        for write in node.pending.iter().filter(|w| w.number <= through) {
            write.put(&mut log);
        }
        let expected = [log.term, log.vote, log.last(), log.last_term()];
        assert!(
            found == expected,
            "I7: {group}/{me}: after write {through} its disk has (term, vote, last index, its term) \
             {found:?} instead of {expected:?}"
        );
    }

    pub(super) fn sync(&mut self, group: u64, me: u64, through: u64) {
        let node = self.nodes.entry(me).or_default();
        for write in node.pending.extract_if(.., |w| w.number <= through) {
            same_vote(
                group,
                me,
                node.synced.term,
                node.synced.vote,
                write.term,
                write.vote,
            );
            // The state was switched before its log began anew.
            node.stateless &= write.reset.is_none();
            let held = node.synced.clone();
            if write.put(&mut node.synced) {
                node.replaced.push((held, write.term));
            }
        }
        if node.leads {
            node.counted = node.counted.max(node.synced.last());
        }
        self.matching(group, me);
    }

    /// I7: recovery finds everything that was synced, and of the writes under way a prefix. (One
    /// batch is written at a time, and survives as a whole or not at all.) Term and vote bind
    /// across restarts (§5.2).
    pub(super) fn recovered(&mut self, group: u64, me: u64) {
        let node = self.nodes.entry(me).or_default();
        let (found, excuse) = node.found.take().expect("a start before it");
        let pending = std::mem::take(&mut node.pending);
        if excuse != Excuse::Full {
            let before = (node.synced.term, node.synced.vote);
            same_vote(group, me, before.0, before.1, found.term, found.vote);
            let mut expected = node.synced.clone();
            let mut same = expected.same_behind_bases(&found);
            if same && !pending.is_empty() {
                world::mark!("crash: a write that was under way is lost");
            }
            for write in &pending {
                write.put(&mut expected);
                same |= expected.same_behind_bases(&found);
            }
            let id = match excuse {
                Excuse::Unsaid => "I19: without a report that its disk is damaged,",
                _ => "I7:",
            };
            assert!(
                same && found.base.0 >= node.synced.base.0,
                "{id} {group}/{me} recovered a log of {}..={} and had synced {}..={} with {} writes \
                 under way",
                found.base.0,
                found.last(),
                node.synced.base.0,
                node.synced.last(),
                pending.len()
            );
            if found.last() > node.synced.last() {
                world::mark!("crash: a write that was under way is there");
            }
            let vote = (found.term, found.vote);
            if vote != before && found.vote != 0 && !self.votes.contains_key(&(me, found.term)) {
                world::mark!("crash: a vote is on disk and never left");
            }
        }
        node.memory = found.clone();
        let before = std::mem::replace(&mut node.synced, found);
        if excuse != Excuse::None {
            let counted = std::mem::take(&mut node.counted);
            node.lost.push((before, counted));
        }
        self.matching(group, me);
    }
}

fn same_vote(group: u64, me: u64, term: u64, vote: u64, new_term: u64, new_vote: u64) {
    assert!(
        new_term >= term,
        "I6: {group}/{me}: the term went from {term} to {new_term}"
    );
    assert!(
        new_term > term || vote == 0 || vote == new_vote,
        "I6: {group}/{me} voted for {vote} and for {new_vote} in term {term}"
    );
}
