//! The bundle of handles through which the parts of a replica reach each other. Each part owns the
//! state behind its handle. Only questions that span two parts are answered here.

use super::apply::events::Apply;
use super::apply::handle::ApplyHandle;
use super::consensus::events::{Event, Internal};
use super::consensus::handle::RaftHandle;
use super::flow::handle::Flow;
use super::health::Vitals;
use super::lifecycle::Lifecycle;
use super::log_task::handle::LogHandle;
use super::members::identity_file::IdentityFile;
use super::members::roster::Roster;
use super::members::standing::Standing;
use super::net::clocks::Clocks;
use super::net::wire::ShortDisk;
use super::options::Options;
use super::snapshot::handle::Transfers;
use super::space::Space;
use super::version::Version;
use crate::identity::Identity;
use crate::measure::Measures;
use crate::space::{Ledger, Policy};
use crate::store::Stamp;
use raft_protocol::{Core, Index};
use std::sync::Arc;
use tokio::sync::mpsc;
use world::Site;
use world::clock::Instant;
use world::disk::Disk;

/// Held by the tasks of a replica, and by its users' handles.
pub(crate) struct Shared {
    pub(crate) options: Arc<Options>,
    pub(crate) site: Site,
    pub(crate) disk: Disk,
    pub(crate) raft: RaftHandle,
    pub(crate) log: LogHandle,
    pub(crate) apply: ApplyHandle,
    pub(crate) members: Roster,
    pub(crate) identity: Arc<IdentityFile>,
    pub(crate) standing: Standing,
    pub(crate) transfers: Transfers,
    pub(crate) flow: Flow,
    pub(crate) space: Space,
    pub(crate) vitals: Vitals,
    pub(crate) clocks: Clocks,
    pub(crate) measures: Measures,
    pub(crate) version: Version,
    pub(crate) lifecycle: Arc<Lifecycle>,
}

/// The receiving ends of the queues, for the tasks.
pub(crate) struct Receivers {
    pub(crate) inbox: mpsc::Receiver<Event>,
    pub(crate) internal: mpsc::UnboundedReceiver<Internal>,
    pub(crate) apply: mpsc::UnboundedReceiver<Apply>,
}

impl Shared {
    pub(crate) fn new(
        options: Options,
        ledger: Ledger,
        identity: Identity,
        core: &Core,
        stamp: &Stamp,
    ) -> (Arc<Shared>, Receivers) {
        let (options, disk) = (Arc::new(options), ledger.disk().clone());
        let (short, floor) = (options.log.reserve_bytes, options.store.reserve_bytes);
        let lifecycle = Arc::new(Lifecycle::default());
        let identity = Arc::new(IdentityFile::new(identity, disk.clone(), lifecycle.clone()));
        let (raft, inbox, internal) = RaftHandle::new(core.status());
        let (apply, apply_rx) = ApplyHandle::new(stamp);
        let shared = Shared {
            site: Site {
                group: options.group,
                node: options.node,
            },
            disk,
            raft,
            log: LogHandle::default(),
            apply,
            members: Roster::new(options.clone(), identity.clone(), core),
            identity,
            standing: Standing::default(),
            transfers: Transfers::default(),
            flow: Flow::new(&options),
            space: Space::new(ledger, Policy { short, floor }),
            vitals: Vitals::default(),
            clocks: Clocks::default(),
            measures: Measures::new(options.measure, options.slow_request),
            version: Version::new(),
            lifecycle,
            options,
        };
        let ends = Receivers {
            inbox,
            internal,
            apply: apply_rx,
        };
        (Arc::new(shared), ends)
    }

    /// Whether this node leads and has applied the first entry of its term, and so all entries that
    /// were committed before it.
    pub(crate) fn is_leader(&self) -> bool {
        self.raft.leads_at(self.apply.applied())
    }

    /// See [`Roster::committed_membership`]. `None` unless this node leads.
    pub(crate) fn committed_membership(&self) -> Option<(u64, Index)> {
        self.members.committed_membership(self.raft.leads_from()?)
    }

    /// What to report to the other members about this disk at `now`; nothing unless it was found
    /// short a moment ago.
    pub(crate) fn short_disk(&self, now: Instant) -> Option<ShortDisk> {
        let full = self.space.is_full(self.flow.in_flight());
        let free = self.space.left();
        let reports = (full || self.space.is_short()) && self.space.is_recent(now);
        reports.then_some(ShortDisk { free, full })
    }
}
