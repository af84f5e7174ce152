//! Runs one lane: it receives, applies, and watches its master, side by side.

use super::apply::{Applied, Applier};
use super::lag::{Lag, Phase, Progress};
use super::notice::{Notice, Stop, Tell, persist, wait_after};
use super::receive::{Receiver, Shared};
use super::source::{Finder, Mark, Slots, Source};
use super::spool::Spool;
use super::state::{self, Plan};
use super::steps::Rules;
use kv_client::Client;
use std::convert::Infallible;
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::watch;
use world::clock::{now, sleep};
use world::disk::Disk;
use world::sync::lock;

/// The time between two checks of a master. Every fourth is told.
const LOOK: Duration = Duration::from_millis(250);

/// How to follow.
#[derive(Clone, Debug)]
pub struct Options {
    /// The name of `PSYNC` at the source.
    pub psync: String,
    /// Keys that Holdfast cannot hold are left out, with a warning.
    pub skips_bad: bool,
    /// Everything is copied again.
    pub begins_anew: bool,
    /// Most commands of one transaction.
    pub batch: usize,
    /// Bytes of a collection above which it is built in parts. It must not change during a copy.
    pub part_bytes: usize,
    /// Bytes of one file of the spool.
    pub segment_bytes: u64,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            psync: "PSYNC".into(),
            skips_bad: false,
            begins_anew: false,
            batch: 20_000,
            part_bytes: 64 << 20,
            segment_bytes: 16 << 20,
        }
    }
}

pub(super) struct Copier<'a> {
    pub client: &'a Client,
    pub source: &'a Source,
    pub spool: &'a Disk,
    pub options: &'a Options,
    pub tell: Tell<'a>,
}

impl Copier<'_> {
    pub async fn lane(&self, plan: &Plan, lane: usize, owner: u64) -> Result<Infallible, Stop> {
        let Copier {
            client,
            source,
            options,
            tell,
            ..
        } = *self;
        let spool = &Spool::new(self.spool, lane, options.segment_bytes);
        let resumed = match persist(tell, || state::lane(client, lane)).await?.position {
            Some(position) => spool.resume(&position).await?,
            None => None,
        };
        #[expect(clippy::disallowed_methods, reason = "it has one receiver")]
        let (history, mut changes) = watch::channel(resumed);
        let (shared, applied) = (&Mutex::default(), &Mutex::default());
        let (slots, psync) = ((&plan.slots[..], lane), &options.psync[..]);
        let receiver = Receiver {
            source,
            psync,
            slots,
            spool,
            history: &history,
            shared,
            tell,
        };
        let rules = Rules {
            slots: &plan.slots[lane],
            has_libraries: lane == 0,
            skips_bad: options.skips_bad,
            part_bytes: options.part_bytes,
            renamed: &source.renamed,
            tell,
        };
        let applier = Applier {
            client,
            lane,
            owner,
            rules,
            batch: options.batch,
            applied,
            tell,
        };
        let apply = async {
            loop {
                let present = changes.borrow_and_update().clone();
                tokio::select! {
                    biased;
                    _ = changes.changed() => {}
                    stop = applier.run(present.as_deref()) => return stop,
                }
            }
        };
        tokio::select! {
            biased;
            stop = receiver.run() => stop,
            stop = apply => stop,
            stop = self.guard(plan) => stop,
            stop = self.watch(&plan.slots, lane, shared, applied) => stop,
        }
    }

    /// Ends if the plan is gone. A flush may delete it, and leave the record of a lane.
    async fn guard(&self, plan: &Plan) -> Result<Infallible, Stop> {
        while persist(self.tell, || state::plan(self.client))
            .await?
            .as_ref()
            == Some(plan)
        {
            sleep(4 * LOOK).await;
        }
        Err(Stop::Lost)
    }

    /// Looks who the master of a lane is, and how far ahead.
    async fn watch(
        &self,
        slots: &[Slots],
        lane: usize,
        shared: &Mutex<Shared>,
        applied: &Mutex<Applied>,
    ) -> Result<Infallible, Stop> {
        let (mut finder, mut lag, began) = (Finder::new(self.source), Lag::default(), now());
        let mut progress = Progress::default();
        loop {
            match finder.masters_of(slots).await {
                Ok(mut masters) => lock(shared).master = masters.swap_remove(lane).address,
                Err(stop @ Stop::Anew(_)) => return Err(stop),
                Err(stop) => wait_after(self.tell, &stop).await,
            }
            let master = lock(shared).master.clone();
            for _ in 0..4 {
                sleep(LOOK).await;
                let Ok(info) = finder.replication(&master).await else {
                    break;
                };
                let (offset, applied_offset) = (Mark::of(&info).offset, lock(applied).offset);
                let backlog = info.number("repl_backlog_size");
                progress = lag.sample(began.elapsed(), offset, applied_offset, backlog);
            }
            let loading = lock(applied)
                .loaded
                .map(|(read, all)| Phase::Loading(read, all));
            progress.phase = lock(shared).waits.or(loading).unwrap_or(Phase::Following);
            progress.master = master;
            (self.tell)(Notice::Progress(lane, progress.clone()));
        }
    }
}
