//! The open [pins](super::pin) of a store, which it closes when it needs their space.

use crate::space::policy::pin_yields;
use std::sync::Weak;

/// A pin as its store sees it.
pub(super) trait Keeper: Send + Sync {
    /// Bytes of the replaced runs that it keeps.
    fn kept_bytes(&self) -> u64;

    /// Frees what it keeps. Blocks.
    fn close(&self);
}

/// The pins of some rows. Dropping the value closes them: no pin outlives its store.
#[derive(Default)]
pub(super) struct Pins(Readers);

impl Pins {
    pub(super) fn add(&mut self, pin: Weak<dyn Keeper>) {
        let Readers(pins) = &mut self.0;
        pins.retain(|pin| pin.strong_count() > 0);
        pins.push(pin);
    }

    pub(super) fn readers(&self) -> Readers {
        self.0.clone()
    }
}

impl Drop for Pins {
    fn drop(&mut self) {
        self.0.close_if(|_| true);
    }
}

/// The pins that existed at some moment, for a job. All methods that close some block.
#[derive(Clone, Default)]
pub(super) struct Readers(Vec<Weak<dyn Keeper>>);

impl Readers {
    /// Whether any keeps space of the disk.
    pub(super) fn keep_space(&self) -> bool {
        let mut pins = self.0.iter().filter_map(Weak::upgrade);
        pins.any(|pin| pin.kept_bytes() > 0)
    }

    /// Closes those for whose kept bytes `is_much` holds.
    pub(super) fn close_if(&self, is_much: impl Fn(u64) -> bool) {
        let pins = self.0.iter().filter_map(Weak::upgrade);
        pins.filter(|pin| is_much(pin.kept_bytes()))
            .for_each(|pin| pin.close());
    }

    /// Closes those that have to [yield](pin_yields).
    pub(super) fn make_way(&self, free: u64, reserve: u64) {
        self.close_if(|kept| {
            let is_much = pin_yields(kept, reserve, free);
            if is_much {
                world::mark!("store: a pin gives up its space");
            }
            is_much
        });
    }
}
