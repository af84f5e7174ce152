//! The apply task: owns the state machine and its store.
//!
//! It applies committed entries to the rows, answers queries ([`reads`]), flushes the rows to disk
//! ([`flushing`]), and replaces the state by a received snapshot. The rows of an entry are loaded
//! from the disk before it is applied ([`prefetch`]), and queries go on meanwhile ([`early`]).

mod early;
pub(super) mod events;
mod flushing;
pub(super) mod handle;
mod loads;
mod prefetch;
mod reads;
pub(super) mod typed;

use crate::footprint::Footprints;
use crate::machine::{LogPosition, Machine};
use crate::replica::consensus::events::Internal;
use crate::replica::error::{Fatal, ReadError};
use crate::replica::flow::backpressure::Backpressure;
use crate::replica::members::bootstrap::initial_membership;
use crate::replica::net::wire::unwrap;
use crate::replica::shared::Shared;
use crate::replica::trace;
use crate::space::Claim;
use crate::store::{Done, Installed, Store};
use bytes::Bytes;
use events::{Apply, Committed, Query, Waiter};
use loads::Loader;
use prefetch::{Prefetch, command_of};
use raft_protocol::{Body, Entry, Index, Membership, SnapshotMeta};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use world::clock::{Alarm, Duration, Instant, now};
use world::observe::LISTENING;
use world::{Event, observe};

/// After this long without an entry, the rows in memory are flushed, and parts with many dead
/// rows are merged. So deleted data also leaves the disk of an idle server.
///
/// [Chores](Machine::is_chore) never end while one key has a deadline, so they put that off only if
/// no other entry has come since the last time. No entry does once the state has shrunk, or on a
/// short disk. A client that retries a refused write adds one each time, and would keep the
/// deletions that it waits for from being flushed.
const IDLE: Duration = Duration::from_secs(10);
/// Limit for the received snapshots that wait to become the state. There is one transfer at a time,
/// but some snapshots of earlier ones may still wait.
const MAX_RECEIVED: usize = 8;
/// The task works on rows for this long before other tasks get its thread. Rows of a state larger
/// than memory are read from disk, and a whole batch of such reads could take longer than an
/// election timeout.
const TURN: Duration = Duration::from_millis(2);
/// After other tasks have had the thread for longer, a turn is as long as theirs, up to this.
/// Otherwise thousands of connections with new commands would keep the admitted ones from ending.
const LONGEST_TURN: Duration = Duration::from_millis(50);

pub(crate) struct Applier<M> {
    shared: Arc<Shared>,
    store: Store,
    machine: M,
    events: mpsc::UnboundedReceiver<Apply>,
    /// The entries that are received and not applied.
    committed: VecDeque<Committed>,
    /// Events that have come while an entry waited for its rows. They follow all of `committed`.
    deferred: VecDeque<Apply>,
    /// The footprints of the first entries of `committed`, as far as early reads have needed them.
    footprints: Footprints,
    /// The last entry that was found to have no footprint.
    without_footprint: Index,
    /// Reads that wait until an index is applied.
    reads: BTreeMap<Index, Vec<Query>>,
    /// The number of these reads.
    waiting: usize,
    /// Loads the blocks that queries miss.
    loader: Loader,
    prefetch: Prefetch,
    /// Complete snapshots above the present state. The core decides about each. One that it has
    /// accepted stays here until the log task asks for the switch, even if other transfers begin or
    /// end meanwhile.
    received: Vec<Installed>,
    /// Bytes of the log on disk with the entries applied since the last flush began.
    unflushed: usize,
    /// Bytes of the log on disk with the entries that the running flush makes durable.
    in_flush: usize,
    /// When this replica counts as idle, unless an entry arrives before.
    idle_at: Instant,
    /// An entry that is no chore has come since it was last idle.
    has_had_load: bool,
    /// The most bytes that the rows have had since it was last idle.
    most_bytes: u64,
    backpressure: Backpressure,
    /// When the running flush began.
    flushing: Option<Instant>,
    /// Since when new commands are held back.
    held_since: Option<Instant>,
    /// Log time of the last applied command, milliseconds.
    time_ms: u64,
}

/// Until when this task may keep its thread.
struct Turn(Instant);

impl Turn {
    fn begin() -> Turn {
        Turn(now() + TURN)
    }

    /// Lets other tasks run if the turn was long enough.
    async fn share(&mut self) {
        let yielded = now();
        if yielded >= self.0 {
            tokio::task::yield_now().await;
            self.0 = now() + yielded.elapsed().clamp(TURN, LONGEST_TURN);
        }
    }
}

/// The next event. The entries and events that have come while rows were loaded go first.
fn next<'a>(
    committed: &VecDeque<Committed>,
    deferred: &'a mut VecDeque<Apply>,
    events: &'a mut mpsc::UnboundedReceiver<Apply>,
) -> impl Future<Output = Option<Apply>> + use<'a> {
    let has_entries = !committed.is_empty();
    async move {
        if has_entries {
            return Some(Apply::Entries(Vec::new()));
        }
        match deferred.pop_front() {
            None => events.recv().await,
            first => first,
        }
    }
}

impl<M: Machine> Applier<M> {
    pub(crate) fn new(
        shared: Arc<Shared>,
        store: Store,
        machine: M,
        events: mpsc::UnboundedReceiver<Apply>,
    ) -> Applier<M> {
        let time_ms = store.stamp().time_ms;
        let _ = shared.measures.store.set(store.measures().clone());
        Applier {
            loader: Loader::new(&shared.disk),
            prefetch: Prefetch::new(&shared.disk),
            shared,
            store,
            machine,
            events,
            committed: VecDeque::new(),
            deferred: VecDeque::new(),
            footprints: Footprints::default(),
            without_footprint: 0,
            reads: BTreeMap::new(),
            waiting: 0,
            received: Vec::new(),
            unflushed: 0,
            in_flush: 0,
            idle_at: now() + IDLE,
            has_had_load: false,
            most_bytes: 0,
            backpressure: Backpressure::default(),
            flushing: None,
            held_since: None,
            time_ms,
        }
    }

    /// Runs until [`Apply::Stop`], then flushes the state.
    pub(crate) async fn run(mut self) -> Result<(), Fatal> {
        self.trace();
        self.publish();
        // The previous run may have ended after a flush and before the log was compacted. The next
        // flush may need that space.
        self.durable();
        let mut alarm = Alarm::default();
        loop {
            let pause_ends = self.backpressure.holds_until();
            tokio::select! {
                biased;
                done = self.store.done() => self.done(done?),
                event = next(&self.committed, &mut self.deferred, &mut self.events) => match event {
                    None | Some(Apply::Stop) => break,
                    Some(event) => self.event(event).await?,
                },
                () = alarm.by(pause_ends.map_or(self.idle_at, |at| at.min(self.idle_at))) => {
                    if now() >= self.idle_at {
                        self.idle_at = now() + IDLE;
                        self.rest();
                    }
                }
            }
            if pause_ends.is_some() && self.backpressure.release(now()) {
                self.publish();
                self.shared.raft.notify(Internal::Applied { bytes: 0 });
            }
        }
        self.refuse_reads(&ReadError::Stopped);
        self.shared.apply.publish_unused(self.machine.is_unused());
        Ok(self.store.close().await?)
    }

    async fn event(&mut self, event: Apply) -> Result<(), Fatal> {
        let Some(event) = self.query_event(event).await? else {
            return Ok(());
        };
        match event {
            Apply::Entries(batch) => self.entries(batch).await?,
            Apply::Membership(membership) => {
                if self.store.stamp().membership.voters.is_empty() {
                    self.store.set_configuration(membership);
                }
            }
            Apply::TakeSnapshot if self.store.applied_index() == 0 => {
                let nothing = Err("nothing is applied here yet".to_string());
                self.shared.raft.notify(Internal::SnapshotTaken(nothing));
            }
            Apply::TakeSnapshot => self.store.start_snapshot(),
            Apply::Install {
                stamp,
                bytes,
                reply,
            } => drop(reply.send(self.store.install(stamp, bytes).await)),
            Apply::Filled(installed) => {
                let meta = installed.stamp.meta();
                self.received.push(installed);
                self.shared.raft.notify(Internal::Ready(meta));
                self.drop_passed().await;
            }
            Apply::Switch { meta, reply } => self.switch(&meta, reply).await?,
            Apply::MakeRoom(reply) => {
                let before = self.store.durable().index;
                self.store.make_room().await?;
                let _ = reply.send(());
                // A flush may have ended meanwhile, and one may have waited for the merge.
                match self.store.durable().index > before {
                    true => self.done(Done::Flushed),
                    false => self.next_job(),
                }
            }
            Apply::Reads { .. }
            | Apply::RefuseReads
            | Apply::Inspect(_)
            | Apply::Again(_)
            | Apply::Loaded(_)
            | Apply::Stop => {}
        }
        Ok(())
    }

    /// Applies the entries that are left of earlier events, and a batch of further ones.
    async fn entries(&mut self, batch: Vec<Committed>) -> Result<(), Fatal> {
        self.committed.extend(batch);
        self.earn_credit();
        let before = self.budget();
        let mut turn = Turn::begin();
        let (mut bytes, mut has_clients) = (0, false);
        let mut replies = Vec::with_capacity(self.committed.len());
        let expansion = self.shared.log.expansion();
        let mut puts_off_rest = !self.has_had_load;
        // Entries that come meanwhile are left for the next call, so that flushes start in time.
        for _ in 0..self.committed.len() {
            let first = &self.committed[0].entry;
            let (index, command) = (first.index, command_of(first));
            let is_chore = command.is_some_and(|(_, command)| self.machine.is_chore(command));
            bytes += first.size();
            if index <= self.store.applied_index() {
                self.committed.pop_front();
                continue; // A snapshot that was installed meanwhile covers it.
            }
            // Checked before each entry, because an append of one byte may load a row of megabytes.
            if self.must_wait() {
                self.reply(&mut replies);
                self.wait_for_flush().await?;
            }
            self.has_had_load |= !is_chore;
            puts_off_rest |= !is_chore;
            self.prefetch_from(index, is_chore, &mut turn).await;
            if self.prefetch.is_loading(index) {
                self.reply(&mut replies);
                self.waiting_reads()?;
                self.serve_while_loading(index).await?;
            }
            let Committed { entry, waiter } = self.committed.pop_front().expect("it is the first");
            trace::applies(self.shared.site, &entry, &self.shared.options);
            let reply = self.execute(&entry, waiter.as_ref(), &mut turn).await?;
            self.store.applied(entry.index, entry.term, self.time_ms);
            self.unflushed += (entry.size() as f64 * expansion) as usize;
            self.trace();
            if world::perhaps!("apply: the machine is built anew from its rows") {
                self.machine.load(self.store.rows())?;
            }
            world::show!(self.store.rows());
            if let Some(waiter) = waiter {
                has_clients = true;
                replies.push((waiter, reply));
            }
        }
        // Only a leader can hold commands back.
        if has_clients {
            self.backpressure.applied(before, self.budget(), now());
        }
        self.reply(&mut replies);
        self.shared.raft.notify(Internal::Applied { bytes });
        if !self.received.is_empty() {
            self.drop_passed().await;
        }
        let has_garbage = self.has_shrunk() || self.store.keeps_lost_files();
        if puts_off_rest && !has_garbage && !self.shared.space.is_short() {
            self.idle_at = now() + IDLE;
        }
        self.flush(self.flush_due());
        self.waiting_reads()
    }

    /// Applies an entry to the rows, and returns the reply to its client.
    async fn execute(
        &mut self,
        entry: &Entry,
        waiter: Option<&Waiter>,
        turn: &mut Turn,
    ) -> Result<Bytes, Fatal> {
        match &entry.body {
            Body::Noop => Ok(Bytes::new()),
            Body::Membership(membership) | Body::Members(membership) => {
                self.store.set_configuration(Membership::clone(membership));
                Ok(Bytes::new())
            }
            Body::Command(payload) => {
                let Some((time_ms, command)) = unwrap(&payload.0) else {
                    return Err(Fatal::Other(format!(
                        "entry {} is in a format this version does not know: it was written by a \
                         newer version",
                        entry.index
                    )));
                };
                self.time_ms = self.time_ms.max(time_ms);
                let at = LogPosition {
                    index: entry.index,
                    term: entry.term,
                    time_ms: self.time_ms,
                };
                turn.share().await;
                let rows = self.store.rows_mut();
                if rows.is_empty() && self.shared.identity.read().first_release {
                    self.machine.first_release();
                }
                match waiter.and_then(|waiter| waiter.typed.as_ref()?.upgrade()) {
                    Some(slot) => {
                        slot.apply(&mut self.machine, rows, at, command)?;
                        Ok(Bytes::new())
                    }
                    None => Ok(self.machine.apply(rows, at, command)?),
                }
            }
        }
    }

    /// Sends the replies of applied entries. First publishes what is applied, so that a client that
    /// has its reply also sees the new `applied`.
    fn reply(&mut self, replies: &mut Vec<(Waiter, Bytes)>) {
        self.publish();
        let end = now();
        for (waiter, reply) in replies.drain(..) {
            self.shared.measures.wrote(&waiter.watch, end);
            let _ = waiter.reply.send(Ok(reply));
        }
    }

    /// Takes in that a job of the store is done.
    fn done(&mut self, done: Done) {
        match done {
            Done::Flushed => {
                self.in_flush = 0;
                // If the store itself has begun a flush, `in_flush` did not have its entries.
                if !self.store.is_behind() {
                    self.unflushed = 0;
                }
                self.backpressure.flush_ended(now());
                if let Some(since) = self.flushing.take() {
                    self.shared.measures.flushes.observe(since.elapsed());
                    self.shared.measures.spikes.note("flush", since.elapsed());
                }
                self.trace();
                self.durable();
                self.next_job();
            }
            Done::Rewritten => self.next_job(),
            Done::SnapshotTaken(mut snapshot) => {
                // The state was flushed before this member knew the initial members. Later ones may
                // be in force by now, but not at that index.
                if snapshot.stamp.membership.voters.is_empty() {
                    snapshot.stamp.membership = initial_membership(&self.shared.identity.read());
                }
                let taken = Ok(Arc::new(snapshot));
                self.shared.raft.notify(Internal::SnapshotTaken(taken));
            }
        }
    }

    /// Starts the flush or the merge that is due after a job. The entries applied meanwhile may
    /// fill the log, and then no further entry arrives that would lead to their flush.
    fn next_job(&mut self) {
        self.publish();
        self.flush(self.flush_due());
    }

    /// Makes a received snapshot the state.
    async fn switch(
        &mut self,
        meta: &SnapshotMeta,
        reply: oneshot::Sender<()>,
    ) -> Result<(), Fatal> {
        let found = self.received.iter().position(|i| i.stamp.meta() == *meta);
        let Some(found) = found else {
            return Err(Fatal::Other(
                "the snapshot to switch to does not exist".into(),
            ));
        };
        let installed = self.received.remove(found);
        if !self.store.switch(installed).await? {
            // The log must not be reset to an index below the state.
            return Err(Fatal::Other(format!(
                "the snapshot to switch to, at {}, is not above the state",
                meta.index
            )));
        }
        self.machine.load(self.store.rows())?;
        self.time_ms = self.store.stamp().time_ms;
        (self.unflushed, self.in_flush, self.flushing) = (0, 0, None);
        self.shared.measures.snapshots_installed.add(1);
        observe(self.shared.site, Event::Install { index: meta.index });
        self.trace();
        self.publish();
        let _ = reply.send(());
        self.drop_passed().await;
        self.waiting_reads()
    }

    /// Drops the received snapshots that the state has passed.
    async fn drop_passed(&mut self) {
        let applied = self.store.applied_index();
        let is_passed = |i: &mut Installed| i.stamp.index <= applied;
        let passed: Vec<Installed> = self.received.extract_if(.., is_passed).collect();
        if !passed.is_empty() {
            world::mark!("snapshot: overtaken by the log after it was received");
            self.shared.disk.job(move || drop(passed)).await;
        }
    }

    /// Reports to the Raft task which part of the log the durable state covers.
    fn durable(&self) {
        let index = self.store.durable().meta().index;
        observe(self.shared.site, Event::Durable { index });
        self.shared
            .raft
            .notify(Internal::Durable(self.store.durable().meta()));
    }

    /// Reports to the simulation's checkers what is applied.
    fn trace(&self) {
        if !LISTENING {
            return;
        }
        let stamp = self.store.stamp();
        let event = Event::Apply {
            index: stamp.index,
            term: stamp.term,
            digest: stamp.digest,
            durable: self.store.durable().index,
            time: stamp.time_ms,
            membership: trace::digest(&stamp.membership),
        };
        observe(self.shared.site, event);
    }

    /// Publishes what is applied to the handle and the other tasks.
    fn publish(&mut self) {
        self.publish_budget();
        let (shared, store) = (&self.shared, &self.store);
        shared.apply.publish_level(self.machine.feature_level());
        shared.apply.publish_applied(&store.stamp());
        (shared.apply).publish_snapshot_bytes(store.rows().snapshot_bytes());
        shared.space.unflushed(store.memory());
        (shared.space.ledger).reserve(Claim::Merge, store.merge_reserve());
        shared
            .apply
            .publish_durable(store.durable().index, store.bytes());

        shared.version.bump();
    }
}

#[cfg(test)]
mod tests;
