//! One job of merges: several short ones, or a step of a long one.

use super::StoreError;
use super::base::{Base, Part};
use super::merge::Merging;
use super::pins::Readers;
use super::plan::{Policy, Shape, plan};
use super::running::{LongMerge, Outcome};
use super::runs::{Directory, Room};
use crate::space::Claim;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub(super) struct MergeJob {
    pub(super) directory: Directory,
    pub(super) old: Arc<Base>,
    pub(super) readers: Readers,
    /// See [`StoreOptions::reserve_bytes`](super::StoreOptions::reserve_bytes).
    pub(super) reserve: u64,
    /// Those of the parts of `old`.
    pub(super) shapes: Vec<Shape>,
    pub(super) policy: Policy,
    pub(super) long: LongMerge,
    /// Short merges may come before the next step of `long`.
    pub(super) may_be_short: bool,
}

impl MergeJob {
    /// Blocks.
    pub(super) fn run(mut self, cancel: &AtomicBool) -> Result<Outcome, StoreError> {
        self.readers.make_way(self.directory.free()?, self.reserve);
        let free = self.directory.free()?;
        let left = Claim::Merge.leaves(self.reserve, free);
        self.policy.room = free.saturating_sub(left);
        let merged = match free < left {
            true => Ok(None),
            false => self.merge(Room::Leaving(left)),
        };
        let parts = match (merged, self.long) {
            (Err(error), _) if !error.is_full() => return Err(error),
            _ if cancel.load(Ordering::Relaxed) => return Ok(Outcome::PutOff),
            (Ok(Some(parts)), long) => {
                self.long = long;
                parts
            }
            (Ok(None), Some(long)) if free >= left => return Ok(Outcome::Stepped(long)),
            // Not a failure: the old runs stay in use.
            _ => {
                world::mark!("store: no room for a merge");
                return Ok(Outcome::PutOff);
            }
        };
        let base = Base {
            stamp: self.old.stamp.clone(),
            sums: self.old.sums.clone(),
            parts,
        };
        // An error stops the server, even if the disk is full: it is unknown which manifest a start
        // finds.
        base.commit(&self.directory, &self.old)?;
        Ok(Outcome::Merged(base, self.long))
    }

    /// The parts after the merges that this job ends, in synced runs. `None`: it ends none.
    fn merge(&mut self, room: Room) -> Result<Option<Vec<Part>>, StoreError> {
        let (old, policy) = (&self.old.parts, self.policy);
        let busy = self.long.as_ref().map(|long| long.range(old));
        let merges = match self.may_be_short {
            true => plan(&self.shapes, policy, busy.as_ref()),
            false => Vec::new(),
        };
        let begin = |merge| Merging::begin(&self.directory, room, policy.part_bytes, old, merge);
        let mut parts = old.clone();
        match &merges[..] {
            [] => {}
            [long] if long.read_bytes(&self.shapes) > policy.step_bytes => {
                self.long = Some(Box::new(begin(long)?));
            }
            short => {
                for merge in short {
                    let mut merging = begin(merge)?;
                    merging.step(old, u64::MAX)?;
                    merging.finish(&mut parts)?;
                }
                return Ok(Some(parts));
            }
        }
        let Some(mut long) = self.long.take() else {
            return Ok(None);
        };
        if !long.step(old, policy.step_bytes)? {
            self.long = Some(long);
            return Ok(None);
        }
        long.finish(&mut parts).map(|()| Some(parts))
    }
}
