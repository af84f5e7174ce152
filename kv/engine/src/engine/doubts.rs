//! The writes of a connection whose outcome is unknown.
//!
//! Such a write keeps its number, and a copy of it may arrive until its session has used that up.
//! The connection's later writes could overtake such a copy, so they wait for that.

use kv_wire::step::Lane;
use std::collections::BTreeSet;
use std::sync::Mutex;
use world::sync::lock;

/// The sessions of such writes. Nothing is written while there are any, so they are few.
#[derive(Default)]
pub struct Doubts(Mutex<BTreeSet<Lane>>);

impl Doubts {
    pub(super) fn add(&self, lane: Lane) {
        lock(&self.0).insert(lane);
    }

    /// A session for which a write must wait.
    pub(super) fn first(&self) -> Option<Lane> {
        lock(&self.0).first().copied()
    }

    pub(super) fn remove(&self, lane: Lane) {
        lock(&self.0).remove(&lane);
    }
}
