//! The frozen overlays: changes that are not on disk yet, and that nothing modifies any more.
//!
//! A flush freezes the overlay, and so does a pin, which then shares it with the store. The next
//! flush writes all that are there.

use super::layer::{Change, Layer};
use super::slots::Hides;
use std::sync::Arc;

/// With so many that wait, a flush is due: a key that is in none costs a lookup in each.
const MANY: usize = 4;

#[derive(Clone, Default)]
pub(super) struct Frozen {
    /// Newest first.
    layers: Vec<Arc<Layer>>,
    /// So many of the newest wait for a flush. The others are being written.
    waiting: usize,
}

impl Frozen {
    pub(super) fn add(&mut self, layer: Layer) {
        self.layers.insert(0, Arc::new(layer));
        self.waiting += 1;
    }

    /// Newest first.
    pub(super) fn layers(&self) -> &[Arc<Layer>] {
        &self.layers
    }

    /// Those that no flush has taken.
    pub(super) fn waiting(&self) -> &[Arc<Layer>] {
        &self.layers[..self.waiting]
    }

    /// Those that a flush writes.
    pub(super) fn flushing(&self) -> &[Arc<Layer>] {
        &self.layers[self.waiting..]
    }

    pub(super) fn are_many(&self) -> bool {
        self.waiting >= MANY
    }

    /// Hands all to a flush.
    pub(super) fn begin_flush(&mut self) -> Vec<Arc<Layer>> {
        self.waiting = 0;
        self.layers.clone()
    }

    /// Removes those that the flush has written, and returns them, oldest first.
    pub(super) fn end_flush(&mut self) -> impl Iterator<Item = Arc<Layer>> + use<> {
        self.layers.split_off(self.waiting).into_iter().rev()
    }
}

/// [`Layer::bytes`] of all.
pub(super) fn bytes(layers: &[Arc<Layer>]) -> usize {
    layers.iter().map(|layer| layer.bytes()).sum()
}

/// [`Layer::iter`] of several layers as one, the newest first: a row has the value of the newest,
/// and hides what it hides in the oldest.
pub(super) fn changes(layers: &[Arc<Layer>]) -> impl Iterator<Item = (Change<'_>, Hides)> {
    let own = |number: usize| {
        let newer = &layers[..number];
        let is_dropped = move |key: &[u8]| newer.iter().any(|new| new.dropped.hidden(key) > 0);
        (layers[number].iter())
            .filter(move |((key, _), _)| !is_dropped(key))
            .peekable()
    };
    let mut all = Vec::from_iter((0..layers.len()).map(own));
    let merged = std::iter::from_fn(move || {
        let keys = all.iter_mut().filter_map(|rest| Some(rest.peek()?.0.0));
        let first = keys.min()?;
        let found = all.iter_mut();
        let found = found.filter_map(|rest| rest.next_if(|((key, _), _)| *key == first));
        found.reduce(|(change, _), (_, hides)| (change, hides))
    });
    merged.filter(|((_, value), hides)| value.is_some() || hides.is_some())
}
