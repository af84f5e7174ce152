//! Which of the waiting jobs go together, and when. Pure.
//!
//! A key belongs to one batch at a time. The jobs that want it meanwhile wait, and then go as one
//! batch, whichever of their keys is the common one. So a crowd makes batches longer, and no queue.
//! Jobs without a common key never share one: a lock that holds up one would hold up the others.

use bytes::Bytes;
use ctrler_client::config::GroupId;
use kv_thresholds::Threshold;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};

/// Most keys of a batch of several jobs.
const MAX_KEYS: usize = 2048;

/// Jobs go together only if these are equal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Class {
    /// The groups of its keys. One that is down must not stop a job that does not need it.
    pub(super) groups: SmallVec<[Option<GroupId>; 2]>,
    /// It waits much longer for its outcome than a command does.
    pub(super) is_patient: bool,
}

pub(super) struct Waiting<T> {
    /// Without repetitions.
    pub(super) keys: Vec<Bytes>,
    pub(super) bytes: usize,
    /// `None`: it goes alone. A batch with it was refused, perhaps for another one's sake.
    pub(super) class: Option<Class>,
    pub(super) job: T,
}

/// Jobs with their tickets, in the order of those.
pub(super) type Batch<T> = Vec<(u64, Waiting<T>)>;

pub(super) struct Forming<T> {
    waiting: BTreeMap<u64, Waiting<T>>,
    /// How many of them want each key.
    wanted: BTreeMap<Bytes, usize>,
    /// The keys of the batches that are under way.
    busy: BTreeSet<Bytes>,
}

impl<T> Default for Forming<T> {
    fn default() -> Self {
        Forming {
            waiting: BTreeMap::new(),
            wanted: BTreeMap::new(),
            busy: BTreeSet::new(),
        }
    }
}

/// A batch that is being formed.
struct Open<'a> {
    class: &'a Option<Class>,
    tickets: Vec<u64>,
    keys: usize,
    bytes: usize,
}

impl<T> Forming<T> {
    /// Whether a job has or wants one of these keys.
    pub(super) fn has_any<'a>(&self, mut keys: impl Iterator<Item = &'a Bytes>) -> bool {
        keys.any(|key| self.busy.contains(key) || self.wanted.contains_key(key))
    }

    /// Whether a job of another class waits for one of these keys.
    pub(super) fn holds_up_others(&self, keys: &[Bytes], class: &Option<Class>) -> bool {
        let keys = BTreeSet::from_iter(keys);
        let mut others = self.waiting.values().filter(|job| job.class != *class);
        others.any(|job| job.keys.iter().any(|key| keys.contains(key)))
    }

    /// Takes in a job. Returns it as a batch if nobody else has or wants its keys.
    pub(super) fn arrive(&mut self, ticket: u64, job: Waiting<T>) -> Option<Batch<T>> {
        if self.has_any(job.keys.iter()) {
            self.wait(ticket, job);
            return None;
        }
        self.busy.extend(job.keys.iter().cloned());
        Some(vec![(ticket, job)])
    }

    /// Lets a job wait, in the place of its ticket. [`Forming::form`] is due.
    pub(super) fn wait(&mut self, ticket: u64, job: Waiting<T>) {
        for key in &job.keys {
            *self.wanted.entry(key.clone()).or_default() += 1;
        }
        self.waiting.insert(ticket, job);
    }

    /// Takes a job out, if it still waits. [`Forming::form`] is due.
    pub(super) fn leave(&mut self, ticket: u64) -> Option<Waiting<T>> {
        let job = self.waiting.remove(&ticket)?;
        for key in &job.keys {
            match self.wanted.get_mut(key) {
                Some(count @ 2..) => *count -= 1,
                _ => drop(self.wanted.remove(key)),
            }
        }
        Some(job)
    }

    /// Frees the keys of a batch. Returns whether [`Forming::form`] is due.
    pub(super) fn free(&mut self, keys: &[Bytes]) -> bool {
        keys.iter().for_each(|key| _ = self.busy.remove(key));
        keys.iter().any(|key| self.wanted.contains_key(key))
    }

    /// The batches that may begin. None begins with a key that an older job waits for.
    pub(super) fn form(&mut self) -> Vec<Batch<T>> {
        // The batch that has each key. `None`: a job waits for it.
        let mut owners: BTreeMap<&Bytes, Option<usize>> = BTreeMap::new();
        let mut open: Vec<Open<'_>> = Vec::new();
        for (ticket, job) in &self.waiting {
            let known = || job.keys.iter().filter_map(|key| owners.get(key).copied());
            let mut batches = known().flatten();
            let is_free = !job.keys.iter().any(|key| self.busy.contains(key));
            let place = match batches.next().filter(|_| is_free) {
                Some(first) => {
                    (batches.all(|other| other == first) && open[first].takes(job)).then_some(first)
                }
                None => (is_free && known().next().is_none()).then_some(open.len()),
            };
            drop(batches);
            if place == Some(open.len()) {
                open.push(Open {
                    class: &job.class,
                    tickets: Vec::new(),
                    keys: 0,
                    bytes: 0,
                });
            }
            for key in &job.keys {
                let owner = owners.entry(key).or_default();
                if let Some(place) = place.filter(|_| owner.is_none()) {
                    (*owner, open[place].keys) = (Some(place), open[place].keys + 1);
                }
            }
            if let Some(place) = place {
                open[place].tickets.push(*ticket);
                open[place].bytes += job.bytes;
            }
        }
        let all: Vec<Vec<u64>> = open.into_iter().map(|batch| batch.tickets).collect();
        let mut begin = |ticket| {
            let job = self.leave(ticket)?;
            self.busy.extend(job.keys.iter().cloned());
            Some((ticket, job))
        };
        let batch = |tickets: Vec<u64>| tickets.into_iter().filter_map(&mut begin).collect();
        all.into_iter().map(batch).collect()
    }
}

impl Open<'_> {
    fn takes<T>(&self, job: &Waiting<T>) -> bool {
        job.class.is_some()
            && *self.class == job.class
            && self.tickets.len() < Threshold::BatchScripts.get()
            && self.keys + job.keys.len() <= MAX_KEYS
            && self.bytes + job.bytes <= Threshold::RunBytes.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(keys: &'static str, group: GroupId) -> Waiting<()> {
        let (groups, is_patient) = (SmallVec::from_slice(&[Some(group)]), false);
        Waiting {
            keys: keys.split(' ').map(Bytes::from).collect(),
            bytes: 0,
            class: Some(Class { groups, is_patient }),
            job: (),
        }
    }

    fn after(forming: &mut Forming<()>, freed: &'static str) -> Vec<Vec<u64>> {
        assert!(forming.free(&job(freed, 1).keys));
        let tickets = |batch: Batch<()>| batch.into_iter().map(|(ticket, _)| ticket).collect();
        forming.form().into_iter().map(tickets).collect()
    }

    #[test]
    fn jobs_go_together_whichever_key_they_share_and_strangers_wait_for_nobody() {
        let mut forming = Forming::default();
        let jobs = ["a hot", "b hot", "hot c", "x", "d c", "y"];
        let begun = (0..)
            .zip(jobs)
            .map(|(ticket, keys)| forming.arrive(ticket, job(keys, 1)).is_some());
        assert_eq!(
            Vec::from_iter(begun),
            [true, false, false, true, false, true]
        );
        assert_eq!(after(&mut forming, "a hot"), [[1, 2, 4]]);
        assert!(forming.wanted.is_empty() && !forming.free(&["x".into()]));
    }

    #[test]
    fn the_oldest_job_of_another_class_is_next() {
        let mut forming = Forming::default();
        for (ticket, group) in (0..).zip([1, 1, 2, 1]) {
            forming.arrive(ticket, job("k", group));
        }
        assert_eq!(after(&mut forming, "k"), [[1, 3]]);
        forming.arrive(4, job("k", 1));
        assert_eq!(after(&mut forming, "k"), [[2]]);
        assert_eq!(after(&mut forming, "k"), [[4]]);
    }

    #[test]
    fn only_a_job_for_other_groups_is_held_up_by_a_batch_with_its_key() {
        let (mut forming, running) = (Forming::default(), job("a b", 1));
        let jobs = [
            job("a b", 1),
            job("x", 1),
            job("a", 1),
            job("x", 2),
            job("b", 2),
        ];
        for (ticket, job) in (0..).zip(jobs) {
            forming.arrive(ticket, job);
            let holds_up = forming.holds_up_others(&running.keys, &running.class);
            assert_eq!(holds_up, ticket == 4);
        }
    }

    #[test]
    fn a_job_with_many_keys_is_not_starved_by_those_with_one() {
        let mut forming = Forming::default();
        for (ticket, keys) in (0..).zip(["a", "b", "a b", "a"]) {
            forming.arrive(ticket, job(keys, 1));
        }
        assert!(after(&mut forming, "a").is_empty());
        assert_eq!(after(&mut forming, "b"), [[2, 3]]);
    }
}
