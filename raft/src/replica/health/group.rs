//! What the disks of a group allow together, by this member's own figures and the others' reports.

use crate::machine::Machine;
use crate::replica::error::ProposeError;
use crate::replica::handle::Replica;
use crate::replica::shared::Shared;
use crate::replica::space::FullDisk;
use raft_api::{Ailment, Health};
use raft_protocol::NodeId;
use std::collections::BTreeSet;
use world::clock::now;

impl Shared {
    /// What is wrong with another member's disk. Without a recent pulse, its free bytes decide.
    pub(crate) fn ailment_of(&self, node: NodeId) -> Option<Ailment> {
        match self.vitals.of(node) {
            Some(pulse) => pulse.ailment,
            None => (self.space.has_room(node, 0, now()) == Some(false)).then_some(Ailment::Full),
        }
    }

    /// The other members that keep up, and have room for `in_flight` more bytes of commands.
    pub(crate) fn carriers(&self, in_flight: usize) -> BTreeSet<NodeId> {
        let mut others = self.members.known().membership.members();
        others.retain(|node| {
            self.space.has_room(*node, in_flight, now()) == Some(true)
                && matches!(self.ailment_of(*node), None | Some(Ailment::Slow))
                && !self.vitals.lags(*node)
        });
        others
    }

    /// Whether they are a majority together with this member.
    pub(crate) fn majority_has_room(&self, in_flight: usize) -> bool {
        let mut all = self.carriers(in_flight);
        all.insert(self.options.node);
        self.members.known().membership.is_quorum(&all)
    }

    /// A disk that the group cannot do without, and that will be nearly full after `in_flight`
    /// bytes of commands: this member's, or that of a voter without which there is no majority.
    pub(crate) fn full_disk(&self, in_flight: usize) -> Option<FullDisk> {
        if self.space.is_full(in_flight) {
            let (node, free) = (self.options.node, self.space.left());
            return Some(FullDisk { node, free });
        }
        let mut full = self.space.full_peers(in_flight, now).into_iter();
        let voter = full.find(|disk| self.members.known().membership.is_voter(disk.node))?;
        (!self.majority_has_room(in_flight)).then_some(voter)
    }

    /// The answer to a command for which a disk is `full`. If only the leader's is, that hands over
    /// at its next tick, and the client tries again.
    pub(crate) fn refusal(&self, full: FullDisk) -> ProposeError {
        if full.node != self.options.node || self.raft.leads_from().is_none() {
            return ProposeError::Full(full);
        }
        let others = self.carriers(self.flow.in_flight());
        let is_majority = self.members.known().membership.is_quorum(&others);
        if !is_majority || !others.iter().any(|node| self.would_take_over(*node)) {
            return ProposeError::Full(full);
        }
        self.vitals.refused();
        ProposeError::Busy
    }

    /// Whether a member would take over from this one if this were sick. Without a recent pulse, it
    /// is taken to decline if its disk is short.
    pub(crate) fn would_take_over(&self, node: NodeId) -> bool {
        let is_well = match self.vitals.of(node) {
            Some(pulse) => pulse.ailment.is_none(),
            None => self.space.short_of(node, now()).is_none(),
        };
        let votes = self.members.known().membership.voters.contains_key(&node);
        is_well && votes && !self.vitals.lags(node)
    }
}

impl<M: Machine> Replica<M> {
    /// How this member's disk is, and what it knows of the others'. Never waits for the disk.
    pub fn health(&self) -> Health {
        let (shared, status) = (&self.shared, self.shared.raft.status());
        let (own, members) = (
            shared.vitals.own(),
            shared.members.known().membership.members(),
        );
        let sick = |node| Some((node, shared.ailment_of(node)?));
        let behind = status
            .matched
            .iter()
            .filter(|(_, has)| *has < status.commit);
        let copied = behind.map(|(node, has)| (*node, (*has, shared.transfers.chunks(*node))));
        // The files may be compressed, or hold dead rows that a copy leaves out.
        let files = shared.apply.state_bytes() + shared.space.unflushed_rows() as u64;
        let mut health = Health::default();
        health.ailment = own.ailment;
        health.others = members.into_iter().filter_map(sick).collect();
        health.syncs_us = own.sync_us.zip(shared.vitals.usual_us());
        health.room = shared.space.free().saturating_sub(shared.space.floor());
        health.data_bytes = files.min(shared.apply.snapshot_bytes());
        health.copied = copied.collect();
        health
    }

    /// The bytes of its file system when that was last measured, if it has a limit.
    pub fn disk_size(&self) -> Option<u64> {
        self.shared.space.ledger.size()
    }
}
