//! The safety properties that every state must satisfy: invariants I1 to I6, I24 and I25 of the
//! simulation, and linearizable reads.

use super::tables::{Change, Number, Tables, View};
use raft_protocol::{Index, Message, NodeId, Role};
use std::collections::BTreeSet;

/// What the search observed on the way to a state, and no single node knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Past {
    /// Every entry ever committed, from index 1, as the node knew it that first committed it.
    pub committed: Vec<Committed>,
    /// The leader of each term; 0 if the term had none, or if no later step can depend on it.
    pub leaders: Vec<u8>,
    /// Reads in progress: node, read id, and the highest commit index known anywhere when the read
    /// began.
    pub reads: Vec<(u8, u8, u8)>,
}

/// An entry that was committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Committed {
    entry: Number,
    /// The term of the node that first committed it.
    term: u8,
    /// The membership of that node.
    membership: Option<Number>,
}

impl Past {
    /// What is known of a group in which this node led first, if it leads.
    pub fn of(leader: &View) -> Past {
        let (term, leads) = (leader.term as u8, leader.role == Role::Leader);
        let committed = |entry: &Number| Committed {
            entry: *entry,
            term,
            membership: None,
        };
        let log = leader.log.iter().take(leader.commit as usize);
        Past {
            committed: log.map(committed).collect(),
            leaders: if leads { vec![0, 1] } else { Vec::new() },
            reads: Vec::new(),
        }
    }

    /// Records that a node received a read.
    pub fn asked(&mut self, id: NodeId, read: u8) {
        self.reads
            .push((id as u8, read, self.committed.len() as u8));
    }

    /// Drops the reads of a node that crashed: their callers get no answer.
    pub fn crashed(&mut self, id: NodeId) {
        self.reads.retain(|r| u64::from(r.0) != id);
    }
}

/// One step of one node, with the state of all nodes after it.
pub struct Step<'a> {
    /// Translates numbers into nodes, messages and entries.
    pub tables: &'a Tables,
    /// The node that takes the step.
    pub id: NodeId,
    /// The node before the step.
    pub before: Number,
    /// The result of the step.
    pub change: &'a Change,
    /// All nodes after the step.
    pub nodes: &'a [Number],
}

impl Step<'_> {
    /// Judges the step and the state that it leads to, and updates `past`.
    pub fn judge(&self, past: &mut Past) -> Result<(), String> {
        let before = self.tables.view(self.before);
        let after = self.tables.view(self.change.node);
        if before.log != after.log || before.disk != after.disk {
            self.logs_match()?;
        }
        if after.role == Role::Leader && (before.role, before.term) != (after.role, after.term) {
            self.elected(after, past)?;
        }
        if before.commit < after.commit {
            self.committed(before, after, past)?;
        }
        // I5 must keep holding, because disks lose nothing in this model.
        if before.disk != after.disk {
            for index in 1..=past.committed.len() {
                self.is_on_a_quorum(index, past)?;
            }
        }
        if before.log != after.log {
            self.members_change(before, after)?;
        }
        self.sent(before, after)?;
        self.applied(after)?;
        for (read, index) in &self.change.reads {
            self.answered(*read, *index, past)?;
        }
        self.forget(past);
        Ok(())
    }

    fn views(&self) -> impl Iterator<Item = (NodeId, &View)> {
        (1..).zip(self.nodes.iter().map(|n| self.tables.view(*n)))
    }

    /// I1: a term has at most one leader. I3: a leader holds every entry ever committed in an
    /// earlier term.
    fn elected(&self, leader: &View, past: &mut Past) -> Result<(), String> {
        let (id, term) = (self.id, leader.term);
        let place = term as usize;
        if past.leaders.len() <= place {
            past.leaders.resize(place + 1, 0);
        }
        let first = &mut past.leaders[place];
        if *first != 0 && u64::from(*first) != id {
            return Err(format!("nodes {first} and {id} both led term {term} (I1)"));
        }
        *first = id as u8;
        // §5.4 speaks of leaders of later terms. A node that becomes leader of an earlier term may
        // lack the entry.
        let lacks = |(index, c): &(usize, &Committed)| {
            term > u64::from(c.term) && !holds(&leader.log, *index, c.entry)
        };
        match (1..).zip(&past.committed).find(lacks) {
            None => Ok(()),
            Some((index, c)) => Err(format!(
                "node {id} leads term {term} without entry {index} of term {}, which was committed (I3)",
                self.tables.entry(c.entry).term
            )),
        }
    }

    /// I2: two logs that have the same term at an index are equal up to that index, in memory and
    /// on disk.
    fn logs_match(&self) -> Result<(), String> {
        let own = self.tables.view(self.change.node);
        for (other, view) in self.views() {
            for (a, place_a) in [(&own.log, "memory"), (&own.disk, "disk")] {
                for (b, place_b) in [(&view.log, "memory"), (&view.disk, "disk")] {
                    let term = |e: &Number| self.tables.entry(*e).term;
                    let same = a.iter().zip(b).rposition(|(x, y)| term(x) == term(y));
                    let Some(last) = same else {
                        continue;
                    };
                    if a[..=last] != b[..=last] {
                        return Err(format!(
                            "{place_a} of node {} and {place_b} of node {other} have the same term at {} and differ before it (I2)",
                            self.id,
                            last + 1
                        ));
                    }
                }
            }
        }
        Ok(())
    }

    /// I4: all nodes commit the same entry at an index, so equal applied indices mean equal states.
    /// I5: a quorum has synced every committed entry.
    fn committed(&self, before: &View, after: &View, past: &mut Past) -> Result<(), String> {
        for index in before.commit + 1..=after.commit {
            let at = index as usize - 1;
            let Some(entry) = after.log.get(at) else {
                return Err(format!(
                    "node {} commits {index}, which is beyond its log",
                    self.id
                ));
            };
            match past.committed.get(at) {
                Some(Committed { entry: known, .. }) if known != entry => {
                    let term = |e: &Number| self.tables.entry(*e).term;
                    return Err(format!(
                        "node {} commits entry {index} of term {}, where that of term {} was committed (I4)",
                        self.id,
                        term(entry),
                        term(known)
                    ));
                }
                Some(_) => {}
                None => {
                    // The step may first have committed the entry, and then changed the members.
                    let mut membership = before.membership;
                    if !self.is_synced(index as usize, *entry, membership) {
                        membership = after.membership;
                    }
                    past.committed.push(Committed {
                        entry: *entry,
                        term: after.term as u8,
                        membership,
                    });
                    self.is_on_a_quorum(index as usize, past)?;
                }
            }
        }
        Ok(())
    }

    /// Whether a quorum of this membership has the entry on disk.
    fn is_synced(&self, index: usize, entry: Number, membership: Option<Number>) -> bool {
        let with = |(id, v): (NodeId, &View)| holds(&v.disk, index, entry).then_some(id);
        let holders: BTreeSet<NodeId> = self.views().filter_map(with).collect();
        self.tables.membership(membership).is_quorum(&holders)
    }

    fn is_on_a_quorum(&self, index: usize, past: &Past) -> Result<(), String> {
        let Committed {
            entry, membership, ..
        } = past.committed[index - 1];
        match self.is_synced(index, entry, membership) {
            true => Ok(()),
            false => Err(format!(
                "entry {index} of term {} is committed but synced by no quorum (I5)",
                self.tables.entry(entry).term
            )),
        }
    }

    /// I24: a leader appends a membership only when the one before it, and an entry of its own
    /// term, are committed; and it follows from that one by joint consensus.
    fn members_change(&self, before: &View, after: &View) -> Result<(), String> {
        if (before.role, after.role) != (Role::Leader, Role::Leader) {
            return Ok(());
        }
        let mut last = before.membership;
        let known = before.log.len();
        for (at, entry) in after.log.iter().enumerate().skip(known) {
            let Some(next) = self.tables.entry(*entry).body.membership() else {
                continue;
            };
            let old = self.tables.membership(last);
            let place = last.and_then(|last| after.log.iter().position(|e| *e == last));
            let certain = place.is_none_or(|place| (place as Index) < after.commit);
            let newest = (after.commit as usize)
                .checked_sub(1)
                .map(|at| after.log[at]);
            let own = newest.is_some_and(|e| self.tables.entry(e).term == after.term);
            let follows = match (old.is_joint(), next.is_joint()) {
                (true, true) => false,
                (false, true) => next.outgoing == old.voters,
                (_, false) => next.voters == old.voters,
            };
            let leads = next.is_joint() || next.voters.contains_key(&self.id);
            if !(certain && own && follows && leads) {
                return Err(format!(
                    "node {} appends a membership at {} that may not follow (I24)",
                    self.id,
                    at + 1
                ));
            }
            last = Some(*entry);
        }
        Ok(())
    }

    /// I25: what is not committed is sent to voters only.
    fn sent(&self, before: &View, after: &View) -> Result<(), String> {
        for mail in self.change.sends.iter().map(|m| self.tables.mail(*m)) {
            let Message::Append { entries, .. } = &mail.message else {
                continue;
            };
            let last = entries.last().map_or(0, |entry| entry.index);
            let votes = |view: &View| self.tables.membership(view.membership).is_voter(mail.to);
            if last > after.commit && !votes(before) && !votes(after) {
                return Err(format!(
                    "node {} sends entry {last}, which is not committed, to {}, which is no voter (I25)",
                    self.id, mail.to
                ));
            }
        }
        Ok(())
    }

    /// I6: a node applies only entries that are committed and on its own disk.
    fn applied(&self, after: &View) -> Result<(), String> {
        let Some(through) = self.change.applied else {
            return Ok(());
        };
        let through_log = after.log.get(..through as usize);
        if through <= after.commit && through_log == after.disk.get(..through as usize) {
            return Ok(());
        }
        Err(format!(
            "node {} applies through {through}, which it has not synced (I6)",
            self.id
        ))
    }

    fn answered(&self, read: u64, index: Option<Index>, past: &mut Past) -> Result<(), String> {
        let asked = |r: &(u8, u8, u8)| (u64::from(r.0), u64::from(r.1)) == (self.id, read);
        let Some(at) = past.reads.iter().position(asked) else {
            return Err(format!("node {} answers read {read} twice", self.id));
        };
        let (_, _, floor) = past.reads.remove(at);
        match index {
            Some(index) if index < u64::from(floor) => Err(format!(
                "node {} answers read {read} at {index}, and {floor} was committed when it was asked (not linearizable)",
                self.id
            )),
            _ => Ok(()),
        }
    }

    /// Clears the leaders of terms below the lowest term on any disk. No node can lead such a term
    /// again, so they make no difference to later steps.
    fn forget(&self, past: &mut Past) {
        let terms = self.views().map(|(_, v)| v.disk_term);
        let over = terms.min().unwrap_or(0) as usize;
        past.leaders.iter_mut().take(over).for_each(|l| *l = 0);
    }
}

fn holds(log: &[Number], index: usize, entry: Number) -> bool {
    log.get(index - 1) == Some(&entry)
}
