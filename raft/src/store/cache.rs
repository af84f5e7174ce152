//! The overlays of the last flushes, which answer lookups without reading a run.
//!
//! They repeat the newest changes of the base. So none is missing between the oldest and the
//! newest, and they end when an install replaces the base.

use super::layer::Layer;
use std::collections::VecDeque;
use std::sync::Arc;

/// A key that is in none of them costs a lookup in each.
const MAX_LAYERS: usize = 4;

#[derive(Default)]
pub(super) struct Cache {
    /// Newest first.
    layers: VecDeque<Arc<Layer>>,
}

impl Cache {
    /// Adds the layer that a flush has written. Returns those that no longer fit into `limit`
    /// bytes.
    pub(super) fn add(&mut self, layer: Arc<Layer>, limit: usize) -> VecDeque<Arc<Layer>> {
        self.layers.push_front(layer);
        let mut bytes = 0;
        let fits = |layer: &&Arc<Layer>| {
            bytes += layer.bytes();
            bytes < limit
        };
        let kept = self.layers.iter().take(MAX_LAYERS).take_while(fits).count();
        self.layers.split_off(kept)
    }

    /// Newest first.
    pub(super) fn layers(&self) -> impl Iterator<Item = &Arc<Layer>> {
        self.layers.iter()
    }
}
