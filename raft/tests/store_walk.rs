//! A random walk over a store, compared with a model, with crashes. And a crash during each disk
//! operation of a run with flushes, an install and merges.

use crate::store_common::*;
use bytes::Bytes;
use raft::store::{
    Done, Family, Install, Installed, Snapshot, Stamp, Store, StoreError, StoreOptions,
};
use std::collections::BTreeMap;
use std::time::Duration;
use world::disk::{DiskOp, SimDisk};
use world::rng::Rng;
use world::testing::block_on_test;

fn walk_options() -> StoreOptions {
    StoreOptions {
        part_bytes: 2_000,
        // Each block has an index page, and few of those are in the cache.
        index_bytes: 1_500,
        index_page_bytes: 8,
        merge_min_bytes: 9_000,
        compress: true,
        ..options()
    }
}

/// The rows now and at every earlier index.
struct Model {
    rows: Content,
    past: BTreeMap<u64, (Stamp, Content)>,
    /// The highest durable index that the store has reported.
    durable: u64,
}

impl Model {
    /// Adds the current index to the past.
    fn remember(&mut self, store: &Store) {
        let stamp = store.stamp();
        assert_eq!(stamp.rows, self.rows.len() as u64);
        self.past.insert(stamp.index, (stamp, self.rows.clone()));
    }

    /// Checks what the store reports as durable.
    fn see(&mut self, store: &Store) {
        let durable = store.durable();
        assert!(durable.index >= self.durable, "durable went back");
        assert_eq!(
            self.past.get(&durable.index).map(|(stamp, _)| stamp),
            Some(&durable)
        );
        self.durable = durable.index;
    }

    /// After a crash the store must have the rows of some index, not below the durable one.
    fn reopened(&mut self, store: &Store) {
        let stamp = store.stamp();
        assert!(
            stamp.index >= self.durable,
            "{} was durable, found {stamp:?}",
            self.durable
        );
        let (expected, rows) = self.past.get(&stamp.index).expect("an index that was");
        assert_eq!(&stamp, expected);
        self.rows = rows.clone();
        assert_eq!(content(store.rows()), self.rows);
        self.past.retain(|index, _| *index <= stamp.index);
        self.see(store);
    }
}

struct Walk {
    sim: SimDisk,
    store: Box<Store>,
    model: Model,
    rng: Rng,
    install: Option<(Install, Snapshot, Content)>,
    installed: Option<(Installed, Content)>,
    snapshots: Vec<(Snapshot, Content)>,
    counts: BTreeMap<&'static str, u64>,
}

impl Walk {
    async fn new(seed: u64) -> Walk {
        let sim = sim_disk("walk", seed);
        let store = open_with(&sim, walk_options()).await;
        let mut model = Model {
            rows: Content::new(),
            past: BTreeMap::new(),
            durable: 0,
        };
        model.remember(&store);
        Walk {
            sim,
            store,
            model,
            rng: Rng::new(seed),
            install: None,
            installed: None,
            snapshots: Vec::new(),
            counts: BTreeMap::new(),
        }
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn key(&mut self) -> Bytes {
        key(self.rng.below(90))
    }

    fn apply(&mut self) -> Result<(), StoreError> {
        if self.store.full() {
            return Ok(());
        }
        for _ in 0..1 + self.rng.below(4) {
            let key = self.key();
            if let Some(family) = Family::of(&key).filter(|_| self.rng.one_in(50)) {
                self.store.rows_mut().drop_family(family);
                (self.model.rows).retain(|key, _| Family::of(key) != Some(family));
                self.count("family");
            } else if self.rng.one_in(4) {
                self.change_hot(key)?;
            } else if self.rng.one_in(3) {
                let was = self.model.rows.remove(&key).is_some();
                assert_eq!(self.store.rows_mut().delete(&key)?, was);
            } else {
                let longest = if self.rng.one_in(9) { 4000 } else { 300 };
                let length = self.rng.below(longest);
                let value = Bytes::from(vec![self.rng.next_u64() as u8; length as usize]);
                self.store.rows_mut().put(&key, &value)?;
                self.model.rows.insert(key, value);
            }
        }
        step(&mut self.store);
        self.model.remember(&self.store);
        self.count("apply");
        Ok(())
    }

    fn change_hot(&mut self, key: Bytes) -> Result<(), StoreError> {
        let (rows, was) = (self.store.rows_mut(), self.model.rows.remove(&key));
        if self.rng.one_in(3) {
            assert_eq!(rows.take_hot(&key)?.as_deref(), was.as_deref());
        } else {
            let value = self.rng.next_u64().to_be_bytes();
            rows.put_hot(&key, &value)?;
            self.model.rows.insert(key, Bytes::copy_from_slice(&value));
        }
        Ok(())
    }

    fn look(&mut self) -> Result<(), StoreError> {
        let (from, to) = (self.key(), self.key());
        let (most, bytes) = (
            1 + self.rng.below(20) as usize,
            self.rng.below(3000) as usize,
        );
        let rows = self.model.rows.iter();
        let mut rows: Vec<_> = rows.filter(|(k, _)| **k >= from && **k < to).collect();
        let found = if self.rng.one_in(2) {
            self.store.rows().range(&from, &to, most, bytes)?
        } else {
            rows.reverse();
            self.store.rows().range_backwards(&from, &to, most, bytes)?
        };
        let mut expected = Vec::new();
        let mut sum = 0;
        for (key, value) in rows {
            sum += key.len() + value.len();
            if expected.len() == most || (sum > bytes && !expected.is_empty()) {
                break;
            }
            expected.push((key.clone(), value.clone()));
        }
        assert_eq!(found, expected);
        let key = self.key();
        assert_eq!(
            self.store.rows().get(&key)?,
            self.model.rows.get(&key).cloned()
        );
        let keys = [(); 8].map(|()| Some(self.key()[..].into()));
        for (key, value) in keys.iter().flatten().zip(self.store.rows().peek(&keys)) {
            let expected = self.model.rows.get(&key[..]).map(|value| &value[..]);
            assert!(value.is_none() || value == expected, "{key:?}");
        }
        Ok(())
    }

    async fn wait(&mut self) -> Result<(), StoreError> {
        let wait = Duration::from_millis(self.rng.below(3));
        let Ok(done) = tokio::time::timeout(wait, self.store.done()).await else {
            self.count("dropped");
            return Ok(());
        };
        match done? {
            Done::Flushed => self.count("flushed"),
            Done::Rewritten => self.count("merged"),
            Done::SnapshotTaken(snapshot) => {
                let (stamp, rows) = self.model.past.get(&snapshot.stamp.index).expect("durable");
                assert_eq!(&snapshot.stamp, stamp);
                self.snapshots.push((snapshot, rows.clone()));
                self.count("snapshot");
            }
        }
        self.model.see(&self.store);
        Ok(())
    }

    async fn install(&mut self) -> Result<(), StoreError> {
        if let Some((installed, rows)) = self.installed.take() {
            let stamp = installed.stamp.clone();
            let above = stamp.index > self.store.stamp().index;
            // Added before the switch, because a crash during it may leave either state.
            if above {
                self.model.past.insert(stamp.index, (stamp, rows.clone()));
            }
            let switched = self.store.switch(installed).await?;
            assert_eq!(switched, above);
            if switched {
                self.model.rows = rows;
                assert_eq!(content(self.store.rows()), self.model.rows);
                self.count("switched");
            } else {
                self.count("refused");
            }
            self.model.see(&self.store);
        } else if let Some((mut install, snapshot, rows)) = self.install.take() {
            for _ in 0..1 + self.rng.below(40) {
                if install.next() == snapshot.chunks {
                    self.installed = Some((install.finish()?, rows));
                    return Ok(());
                }
                install.add(install.next(), &chunk(&snapshot, install.next())?)?;
            }
            if !self.rng.one_in(9) {
                self.install = Some((install, snapshot, rows));
            }
        } else {
            let index = self.store.stamp().index + self.rng.below(20);
            let (snapshot, rows, stamp) = donor(self.rng.next_u64(), index.max(1)).await;
            self.install = Some((self.store.install(stamp, 0).await?, snapshot, rows));
        }
        Ok(())
    }

    async fn step(&mut self) -> Result<(), StoreError> {
        match self.rng.below(60) {
            0..30 => self.apply()?,
            30..36 => self.look()?,
            36..44 => {
                let force = self.rng.one_in(2);
                self.store.maybe_flush(force);
            }
            44..54 => self.wait().await?,
            54 => self.store.start_snapshot(),
            55..59 => self.install().await?,
            _ => {
                if self.rng.one_in(2) {
                    self.sim.crash_at(1 + self.rng.below(60));
                } else if self.rng.one_in(3) {
                    self.check_snapshots().await?;
                }
            }
        }
        Ok(())
    }

    async fn check_snapshots(&mut self) -> Result<(), StoreError> {
        // A switch closes them.
        self.snapshots.retain(|(snapshot, _)| !snapshot.is_closed());
        for (snapshot, rows) in std::mem::take(&mut self.snapshots) {
            let sim = sim_disk("copy", self.rng.next_u64());
            let mut copy = open(&sim).await;
            let installed = fill(&mut copy, &snapshot).await?;
            assert!(copy.switch(installed).await?);
            assert_eq!(content(copy.rows()), rows);
        }
        Ok(())
    }

    async fn restart(&mut self) {
        match self.rng.below(3) {
            0 => self.sim.process_kill(),
            _ => self.sim.power_fail(),
        }
        self.sim.clear_faults();
        self.sim.crashed();
        (self.install, self.installed) = (None, None);
        self.snapshots.clear();
        self.store = open_with(&self.sim, walk_options()).await;
        self.model.reopened(&self.store);
        assert!(is_tidy(&self.sim));
        self.count("restart");
    }
}

async fn walk(seed: u64, steps: u64, total: &mut BTreeMap<&'static str, u64>) {
    let mut walk = Walk::new(seed).await;
    for _ in 0..steps {
        let result = walk.step().await;
        if let Err(error) = &result {
            assert!(walk.sim.crashed(), "an error without a crash: {error}");
            walk.count("crash");
        }
        if result.is_err() || walk.rng.one_in(80) {
            walk.restart().await;
        }
        assert_eq!(walk.store.rows().len(), walk.model.rows.len() as u64);
    }
    for (what, count) in walk.counts {
        *total.entry(what).or_default() += count;
    }
}

#[test]
fn a_walk_agrees_with_the_model() {
    let mut total = BTreeMap::new();
    for seed in seeds(12) {
        println!("seed {seed}");
        total = block_on_test(async move {
            let mut total = total;
            walk(seed, 600, &mut total).await;
            total
        });
    }
    println!("{total:?}");
    for what in [
        "apply", "flushed", "merged", "snapshot", "switched", "refused", "crash", "restart",
        "family",
    ] {
        assert!(total.contains_key(what), "no walk came to: {what}");
    }
}

/// A run with flushes, an install and merges. At each moment the model has every state that a
/// restart may find.
async fn run(sim: &SimDisk, model: &mut Model) -> Result<(), StoreError> {
    let mut store = match Store::open(&sim.disk(), walk_options()).await? {
        raft::store::Opened::Ready(store) => store,
        raft::store::Opened::Lost(_, reason) => panic!("{reason}"),
    };
    let mut rng = Rng::new(7);
    for round in 0..4u64 {
        for _ in 0..10 {
            let key = Bytes::from(format!("k{:02}", rng.below(40)));
            let value = Bytes::from(vec![round as u8; rng.below(2000) as usize]);
            store.rows_mut().put(&key, &value)?;
            model.rows.insert(key, value);
            step(&mut store);
            model.remember(&store);
        }
        flush(&mut store).await?;
        model.see(&store);
        if round == 1 {
            let (snapshot, rows, stamp) = donor(3, store.stamp().index + 5).await;
            let installed = fill(&mut store, &snapshot).await?;
            model.past.insert(stamp.index, (stamp, rows.clone()));
            assert!(store.switch(installed).await?);
            model.rows = rows;
            model.see(&store);
        }
        if round == 2 {
            for key in model.rows.keys().cloned().collect::<Vec<_>>() {
                store.rows_mut().delete(&key)?;
            }
            model.rows.clear();
            step(&mut store);
            model.remember(&store);
            flush(&mut store).await?;
            model.see(&store);
            assert!(merge(&mut store).await? > 0);
            model.see(&store);
        }
    }
    store.close().await
}

#[test]
fn a_crash_inside_every_disk_operation_loses_nothing() {
    let mut crashes = 0;
    for nth in 1..10_000u64 {
        let crashed = block_on_test(async move {
            let sim = sim_disk("life", nth);
            let mut model = Model {
                rows: Content::new(),
                past: BTreeMap::new(),
                durable: 0,
            };
            model.past.insert(0, (Stamp::default(), Content::new()));
            sim.crash_at(nth);
            let ended = run(&sim, &mut model).await;
            let crashed = sim.crashed();
            assert!(crashed || ended.is_ok(), "{ended:?}");
            sim.power_fail();
            sim.clear_faults();
            let mut store = open_with(&sim, walk_options()).await;
            if ended.is_err() {
                model.reopened(&store);
            }

            // The store continues, and survives another restart.
            apply(&mut store, &[("after", "all")]);
            flush(&mut store).await.unwrap();
            let (stamp, rows) = (store.stamp(), content(store.rows()));
            sim.power_fail();
            let store = open_with(&sim, walk_options()).await;
            assert_eq!((store.stamp(), content(store.rows())), (stamp, rows));
            crashed
        });
        if !crashed {
            break;
        }
        crashes += 1;
    }
    println!("{crashes} crashes");
    assert!(crashes > 100, "only {crashes} operations");
}

/// The process is killed inside a flush, and the power fails after the next start. What that start
/// has reported as durable must stay.
#[test]
fn a_start_makes_durable_what_it_reports() {
    for seed in seeds(20) {
        block_on_test(async move {
            let sim = sim_disk("a", seed);
            let mut store = receiver(&sim).await;
            apply(&mut store, &[("own", "newer")]);
            // Of the run, the directory, the manifest, and the directory after the rename.
            sim.fail_nth(DiskOp::Sync, 4, std::io::ErrorKind::Other);
            flush(&mut store).await.unwrap_err();
            sim.process_kill();
            let reported = open(&sim).await.durable();
            assert_eq!(reported.index, 6);
            sim.power_fail();
            assert_eq!(open(&sim).await.durable(), reported);
        });
    }
}
