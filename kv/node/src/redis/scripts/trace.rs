//! The commands that a program's scripts have called, for `MONITOR`. A program may be executed
//! several times, and only the last execution counts.

use crate::redis::instruments::Instruments;
use bytes::Bytes;
use std::sync::Mutex;
use world::sync::lock;

/// Bytes of commands from which on no more are kept.
const MAX_BYTES: usize = 1 << 20;

#[derive(Default)]
struct Calls {
    /// Each with its database.
    all: Vec<(u8, Vec<Bytes>)>,
    bytes: usize,
}

#[derive(Default)]
pub(super) struct Trace(Mutex<Calls>);

impl Trace {
    pub(super) fn restart(&self) {
        *lock(&self.0) = Calls::default();
    }

    pub(super) fn add(&self, database: u8, request: &[Bytes]) {
        let mut calls = lock(&self.0);
        if calls.bytes < MAX_BYTES {
            calls.bytes += request.iter().map(|word| word.len() + 32).sum::<usize>();
            calls.all.push((database, request.to_vec()));
        }
    }

    pub(super) fn show(&self, instruments: &Instruments) {
        for (database, request) in &lock(&self.0).all {
            instruments.monitors.show(*database, "lua", request);
        }
    }
}
