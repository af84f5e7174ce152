//! Parts of a replica, for tests of a single task.

use super::options::Options;
use super::shared::{Receivers, Shared};
use crate::footprint::Footprint;
use crate::identity::Identity;
use crate::machine::{LogPosition, Machine};
use crate::store::{Rows, Stamp, StoreError};
use bytes::Bytes;
use raft_protocol::{Core, HardState, NodeId, SnapshotMeta, Start};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use world::disk::{SimDisk, SimDiskOptions};

/// A state machine whose commands change nothing, and look up the row with their bytes as its key.
/// That key is their footprint, except for "anything". A query has keys with spaces between them,
/// and gets the row of the last. An empty one is "key". One that begins with "all" prefetches them.
pub(super) struct NoopMachine;

impl Machine for NoopMachine {
    fn load(&mut self, _: &Rows) -> Result<(), StoreError> {
        Ok(())
    }
    fn apply(&mut self, rows: &mut Rows, _: LogPosition, key: &[u8]) -> Result<Bytes, StoreError> {
        rows.get(key).map(|_| Bytes::new())
    }
    fn look_ahead(&self, rows: &mut Rows, _: u64, key: &[u8]) {
        rows.prefetch(rows.get(key));
    }
    fn footprint(&self, key: &[u8]) -> Option<Footprint> {
        (key != b"anything").then(|| Footprint::new([key], 0))
    }
    fn is_chore(&self, key: &[u8]) -> bool {
        key.starts_with(b"chore")
    }
    fn read(&self, rows: &Rows, _: u64, query: &[u8]) -> Result<Bytes, StoreError> {
        let keys = if query.is_empty() { b"key" } else { query };
        let mut each = keys.split(|byte| *byte == b' ');
        if keys.starts_with(b"all") {
            rows.prefetch_each(each.clone().map(|key| rows.get(key)));
        }
        let found = each.try_fold(None, |_, key| rows.get(key))?;
        Ok(found.unwrap_or_default())
    }
    fn least_answer(&self, rows: &Rows, query: &[u8]) -> Result<usize, StoreError> {
        Ok(self.read(rows, 0, query)?.len())
    }
}

/// A simulated disk that is very fast.
pub(super) fn disk(name: &str) -> SimDisk {
    let options = SimDiskOptions {
        latency: (Duration::ZERO, Duration::from_micros(100)),
        ..SimDiskOptions::default()
    };
    SimDisk::new(name, 1, options)
}

/// Options of node 1 of group 1.
pub(super) fn options(peers: BTreeMap<NodeId, String>) -> Options {
    Options::new(1, 1, peers)
}

/// The shared values of node 1 of group 1, and the receiving ends of its queues. If node 2 is a
/// peer, this node has met it.
pub(super) fn shared(disk: &SimDisk, options: Options, stamp: &Stamp) -> (Arc<Shared>, Receivers) {
    let core = Core::new(Start {
        id: 1,
        settings: options.settings(),
        seed: 1,
        hard_state: HardState::default(),
        base: SnapshotMeta::default(),
        entries: Vec::new(),
        applied: 0,
        commit: 0,
        bootstrapped: true,
        state_lost: false,
    });
    let other = options.peers.contains_key(&2);
    let identity = Identity {
        disk: 1,
        cluster: None,
        group: 1,
        node: 1,
        boot: 1,
        nonce: 1,
        bootstrapped: true,
        initial: BTreeMap::new(),
        met: other.then_some((2, 2)).into_iter().collect(),
        boots: other.then_some((2, (1, 1))).into_iter().collect(),
        before: Vec::new(),
        later: Default::default(),
        first_release: false,
    };
    Shared::new(options, (&disk.disk()).into(), identity, &core, stamp)
}
