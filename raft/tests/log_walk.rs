//! A random walk over a log on a simulated disk: appends that replace entries, purges, resets,
//! power failures between and during disk operations, killed processes, failed operations, full
//! disks.
//!
//! After every recovery nothing acknowledged is lost, an unacknowledged operation is there as a
//! whole or not at all, and term and vote have not gone back.

use crate::log_support::{Model, entry, hard_state, meta, open};
use raft::log::{Batch, Log, LogError, Maintenance};
use raft_protocol::{Entry, Fetch, SnapshotMeta};
use std::io::ErrorKind;
use world::disk::{DiskOp, SimDisk, SimDiskOptions};
use world::rng::Rng;
use world::testing::block_on_test;

struct Walk {
    rng: Rng,
    disk: SimDisk,
    log: Log,
    /// Background work that was taken from the log and has not run yet.
    maintenance: Option<Maintenance>,
    /// What the log has acknowledged.
    acked: Model,
    /// What the state covers durably.
    stamp: SnapshotMeta,
    /// Entries through here are committed and never replaced.
    commit: u64,
    /// The commit index in the last acknowledged batch.
    written_commit: u64,
    story: Vec<String>,
    /// Number of entries read back.
    read: usize,
}

impl Walk {
    fn start(seed: u64) -> Walk {
        let mut rng = Rng::new(seed);
        let options = SimDiskOptions {
            torn_overwrites: [0.0, 0.3][(seed % 2) as usize],
            ..SimDiskOptions::default()
        };
        let disk = SimDisk::new("walk", rng.next_u64(), options);
        let stamp = meta(0, 0);
        let mut story = Vec::new();
        let log = loop {
            if rng.one_in(3) {
                disk.crash_at(rng.between(1, 12));
            }
            match open(&disk.disk(), &stamp) {
                Ok((log, found)) => {
                    assert!(
                        found.damage.is_none() && found.entries.is_empty(),
                        "{found:?}"
                    );
                    break log;
                }
                Err(error) => story.push(format!("first open: {error}")),
            }
        };
        disk.clear_faults();
        Walk {
            rng,
            disk,
            log,
            maintenance: None,
            acked: Model::default(),
            stamp,
            commit: 0,
            written_commit: 0,
            story,
            read: 0,
        }
    }

    fn payload(&mut self) -> Vec<u8> {
        match self.rng.below(20) {
            0 => vec![7; 20 << 10], // longer than a segment
            1 => {
                // A client stores the bytes of real records.
                let files = self.disk.files();
                let at = self.rng.below(files.len() as u64) as usize;
                let bytes = self.disk.read(&files[at].0).unwrap_or_default();
                bytes.into_iter().skip(8192).take(2048).collect()
            }
            2 | 3 => vec![8; self.rng.between(400, 3000) as usize],
            _ => vec![self.rng.next_u64() as u8; self.rng.below(60) as usize],
        }
    }

    fn batch(&mut self) -> Batch {
        let mut hard = self.acked.hard_state;
        if self.rng.one_in(4) || hard.term == 0 {
            hard = hard_state(hard.term + 1, None);
        }
        let mut last = self.acked.last;
        let mut runs = Vec::new();
        for _ in 0..self.rng.below(4) {
            let lowest = self.commit + 1;
            let first = match self.rng.one_in(3) {
                true => self.rng.between(lowest, last + 1),
                false => last + 1,
            };
            if first <= last {
                // A leader never replaces its own entries: index and term identify an entry (Raft
                // §5.3).
                hard = hard_state(hard.term + 1, None);
            }
            let n = self.rng.between(1, 4);
            let run = (first..first + n).map(|i| entry(i, hard.term, &self.payload()));
            runs.push(run.collect());
            last = first + n - 1;
        }
        if hard.vote.is_none() && self.rng.one_in(3) {
            hard.vote = Some(self.rng.between(1, 3));
        }
        Batch {
            commit: self.commit,
            hard_state: hard,
            runs,
        }
    }

    /// Does one operation. `next` becomes what the log must hold if it is acknowledged. An error
    /// means that it is not.
    fn operate(&mut self, next: &mut Model) -> Result<(), LogError> {
        match self.rng.below(16) {
            0..8 => {
                let batch = self.batch();
                next.append(&batch);
                let done = self.log.append(&batch);
                if done.is_ok() {
                    self.written_commit = batch.commit;
                }
                done
            }
            8 => self.log.seal(),
            9..12 => {
                if self.log.prepare_due() {
                    self.log.prepare()?;
                }
                self.maintenance()
            }
            12 | 13 => {
                self.commit = self.rng.between(self.commit, self.acked.last);
                let index = self.rng.between(self.stamp.index, self.commit);
                if let Some(term) = self.acked.term_at(index) {
                    self.stamp = meta(index, term);
                }
                Ok(())
            }
            14 => {
                next.base = next.base.max(self.stamp.index);
                self.log.purge(&self.stamp.clone())
            }
            _ => self.reset(next),
        }
    }

    /// Reads committed entries back, in several reads, and compares them with what was written.
    fn read_back(&mut self) {
        let (after, through) = (self.acked.base, self.commit);
        if after >= through {
            return;
        }
        let after = self.rng.between(after, through - 1);
        let terms = self.acked.entries.range(after + 1..=through);
        let terms: Vec<(u64, u64)> = terms.map(|(i, e)| (*i, e.term)).collect();
        let (reader, mut place, mut at) = (self.log.reader(), None, after);
        while at < through {
            let fetch = Fetch {
                to: 1,
                after: at,
                terms: terms.clone(),
                max_bytes: self.rng.between(1, 8000) as usize,
            };
            if self.rng.one_in(4) {
                place = None;
            }
            let (entries, reached) = reader.read(&fetch, place).expect("readable");
            let whole = entries.iter().map(Entry::size).sum::<usize>();
            let fits = entries.len() == 1 || whole <= fetch.max_bytes;
            assert!(!entries.is_empty() && fits, "{}", self.story.join("\n"));
            for entry in &entries {
                at += 1;
                let held = self.acked.entries.get(&at);
                assert_eq!(Some(entry), held, "\n{}", self.story.join("\n"));
            }
            place = reached;
            self.read += entries.len();
        }
    }

    /// Takes background work from the log, or runs what was taken some operations ago.
    fn maintenance(&mut self) -> Result<(), LogError> {
        match self.maintenance.take() {
            Some(maintenance) => {
                let ended = maintenance.run();
                self.log.finished(ended)
            }
            None => {
                self.maintenance = self.log.maintenance();
                Ok(())
            }
        }
    }

    fn reset(&mut self, next: &mut Model) -> Result<(), LogError> {
        let mut hard = self.acked.hard_state;
        let index = self
            .rng
            .between(self.commit.max(self.stamp.index) + 1, self.acked.last + 3);
        let term = match self.acked.term_at(index).filter(|_| self.rng.one_in(2)) {
            Some(term) => term,
            None => {
                hard = hard_state(hard.term + 1, None);
                hard.term
            }
        };
        // The state switches to the snapshot before the log is reset.
        self.stamp = meta(index, term);
        self.commit = index;
        let suffix = next.reset(hard, &self.stamp);
        self.log.reset(hard, &self.stamp.clone(), &suffix)
    }

    /// Restarts, with more power failures during the recovery. The log must hold one of
    /// `candidates`.
    fn recover(&mut self, candidates: &[Model]) {
        self.maintenance = None;
        self.leave(u64::MAX);
        let found = loop {
            self.disk.clear_faults();
            if self.rng.one_in(4) {
                self.disk.crash_at(self.rng.between(1, 18));
            }
            match open(&self.disk.disk(), &self.stamp) {
                Ok((log, found)) => {
                    self.log = log;
                    break found;
                }
                Err(error) => self.story.push(format!("open: {error}")),
            }
            assert!(self.disk.crashed(), "{}", self.story.join("\n"));
            if self.rng.one_in(2) {
                self.disk.process_kill();
            } else {
                self.disk.power_fail();
            }
            self.disk.clear_faults();
        };
        self.disk.clear_faults();
        assert!(
            !found.fresh,
            "the log was forgotten\n{}",
            self.story.join("\n")
        );
        assert_eq!(found.damage, None, "\n{}", self.story.join("\n"));
        self.story.push(format!(
            "recovered {} to {:?}, {:?}, torn {:?}",
            found.base.index,
            found.entries.last().map(|e| (e.index, e.term)),
            found.hard_state,
            found.torn
        ));
        // The commit index is at least that of the last acknowledged batch, and never more than is
        // true.
        let written = self
            .written_commit
            .min(found.entries.last().map_or(found.base.index, |e| e.index));
        let found_commit = found.commit.max(self.stamp.index);
        let known = (written..=self.commit).contains(&found_commit);
        assert!(
            known,
            "{} is committed, {written} was written, {} was found",
            self.commit, found.commit
        );
        let expected = |m: &Model| {
            m.after_open(&self.stamp)
                .without_covered(&self.stamp, &found)
        };
        let candidates: Vec<Model> = candidates.iter().map(expected).collect();
        let reasons: Vec<_> = candidates
            .iter()
            .filter_map(|m| m.differs(&found))
            .collect();
        match candidates.into_iter().find(|m| m.differs(&found).is_none()) {
            Some(model) => self.acked = model,
            None => panic!("{reasons:#?}\n{}", self.story.join("\n")),
        }
    }

    /// Leaves this many bytes of the disk free.
    fn leave(&mut self, bytes: u64) {
        let mut options = self.disk.options();
        options.capacity = self.disk.used().saturating_add(bytes);
        self.disk.set_options(options);
    }

    /// Does one operation, perhaps with a fault, and recovers if it failed or the process ended.
    fn step(&mut self) {
        let fault = self.rng.below(12);
        match fault {
            0 => self.disk.crash_at(self.rng.between(1, 8)),
            1 => {
                let op = [DiskOp::Write, DiskOp::Sync, DiskOp::Name][self.rng.below(3) as usize];
                let kind = match self.rng.one_in(2) {
                    true => ErrorKind::StorageFull,
                    false => ErrorKind::Other,
                };
                self.disk.fail_nth(op, self.rng.between(1, 3), kind);
            }
            2 => {
                let bytes = self.rng.below(150 << 10);
                self.leave(bytes);
            }
            3 => self.leave(u64::MAX),
            _ => {}
        }
        let mut next = self.acked.clone();
        let done = self.operate(&mut next);
        self.story.push(format!(
            "fault {fault}: to {} {:?}, stamp {}: {done:?}",
            next.last, next.hard_state, self.stamp.index
        ));
        match done {
            Ok(()) => self.acked = next,
            Err(_) => {
                // After an error nothing may be acknowledged, even if the disk works again.
                self.disk.clear_faults();
                let empty = Batch {
                    commit: 0,
                    hard_state: self.acked.hard_state,
                    runs: Vec::new(),
                };
                assert!(self.log.append(&empty).is_err(), "used after an error");
                if self.rng.one_in(2) {
                    self.disk.power_fail();
                } else {
                    self.disk.process_kill();
                }
                let before = self.acked.clone();
                self.recover(&[before, next]);
                return;
            }
        }
        if self.disk.crashed() || self.rng.one_in(12) {
            match self.rng.one_in(3) {
                true => self.disk.process_kill(),
                false => self.disk.power_fail(),
            }
            self.disk.clear_faults();
            let acked = self.acked.clone();
            self.recover(&[acked]);
        }
        self.disk.clear_faults();
        if self.rng.one_in(6) {
            self.read_back();
        }
    }
}

#[test]
fn nothing_acknowledged_is_lost() {
    block_on_test(async {
        let mut read = 0;
        for seed in 0..400 {
            let mut walk = Walk::start(seed);
            walk.story.push(format!("seed {seed}"));
            for _ in 0..120 {
                walk.step();
            }
            read += walk.read;
        }
        assert!(read > 10_000, "{read} entries were read back");
    });
}
