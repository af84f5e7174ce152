//! The Raft task: owns the consensus core, and never blocks.
//!
//! In one turn, it takes all waiting events, passes them to the core, and carries out what the core
//! asks for. Messages to the same peer leave in one batch.
//!
//! The clock of the core advances only after all waiting events are processed, and missed ticks
//! count as one. So a slow machine does not take its leader for dead while the heartbeats are still
//! in the inbox.

mod catch_up;
pub(super) mod events;
pub(super) mod handle;
mod leases;
mod measuring;
mod members;
mod proposals;
mod reads;
mod sick;
mod snapshots;
mod step_aside;

use crate::log::LogReader;
use crate::measure::Limit;
use crate::replica::apply::events::{APPLY_WINDOW_BYTES, Apply, Committed, Query, Waiter};
use crate::replica::error::{ProposeError, ReadError};
use crate::replica::flow::admission::COMMAND_BYTES;
use crate::replica::flow::throttle::Throttle;
use crate::replica::log_task::LogOp;
use crate::replica::net::peers::Peers;
use crate::replica::net::wire::unwrap;
use crate::replica::shared::Shared;
use crate::replica::trace;
use events::{Event, INBOX, Internal};
use raft_protocol::{Body, Core, Entry, Index, Input, Message, Output, Payload, Role, Term, Write};
use reads::refuse;
use snapshots::Snapshots;
use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use step_aside::StepAside;
use tokio::sync::mpsc;
use world::clock::{Alarm, Instant};
use world::observe;
use world::sync::seldom;

/// Bytes of appends that may still arrive when the log in memory is full. Only for the checkers.
const IN_FLIGHT_BYTES: usize = 16 << 20;
/// Limit for the batches of reads that wait in the core. Only for the checkers.
const READS: usize = 2 * 16_384;

pub(super) struct Consensus {
    shared: Arc<Shared>,
    core: Core,
    peers: Peers,
    log: mpsc::UnboundedSender<LogOp>,
    reader: LogReader,
    inbox: mpsc::Receiver<Event>,
    internal: mpsc::UnboundedReceiver<Internal>,
    /// Clients of the commands in the log that are not applied: the term and index of each command.
    waiters: BTreeMap<Index, (Term, Waiter)>,
    /// Batches of reads that the core has not answered, by their id there, and since when.
    reads: BTreeMap<u64, (Vec<Query>, Instant)>,
    next_read: u64,
    /// Commands that are not proposed yet.
    proposals: VecDeque<(Payload, Waiter)>,
    /// Reads that arrived in this turn.
    queries: Vec<Query>,
    /// Entries through this index may be applied.
    apply_through: Index,
    /// Entries through this index were sent to the apply task.
    handed: Index,
    /// Bytes of the entries that were sent to the apply task and are not applied.
    handed_bytes: usize,
    /// Log time of the last command sent to the apply task.
    handed_time: u64,
    snapshots: Snapshots,
    throttle: Throttle,
    step_aside: StepAside,
    lease_clock: leases::LeaseClock,
    care: sick::Care,
    /// Changes of the members that are not committed.
    changes: Vec<members::Waiting>,
    /// The members are known to differ from the initial ones.
    members_changed: bool,
    /// The last time that no command waited, or that the disk was checked.
    disk_checked: Instant,
    role: Role,
    /// When leading: the index of the first entry of this term, a no-op.
    leads_from: Option<Index>,
    counted: measuring::Counted,
    sizes: trace::SizeTrace,
    steps: trace::StepTrace,
}

impl Consensus {
    pub(super) fn new(
        shared: Arc<Shared>,
        core: Core,
        peers: Peers,
        log: mpsc::UnboundedSender<LogOp>,
        reader: LogReader,
        inbox: mpsc::Receiver<Event>,
        internal: mpsc::UnboundedReceiver<Internal>,
        applied: Index,
    ) -> Consensus {
        let steps = trace::StepTrace::new(shared.site, &core);
        Consensus {
            shared,
            core,
            peers,
            log,
            reader,
            inbox,
            internal,
            waiters: BTreeMap::new(),
            reads: BTreeMap::new(),
            next_read: 1,
            proposals: VecDeque::new(),
            queries: Vec::new(),
            apply_through: applied,
            handed: applied,
            handed_bytes: 0,
            handed_time: 0,
            snapshots: Snapshots::default(),
            throttle: Throttle::new(world::clock::now()),
            step_aside: StepAside::default(),
            lease_clock: leases::LeaseClock::start(),
            care: sick::Care::default(),
            changes: Vec::new(),
            members_changed: false,
            disk_checked: world::clock::now(),
            role: Role::Follower,
            leads_from: None,
            counted: measuring::Counted::default(),
            sizes: trace::SizeTrace::default(),
            steps,
        }
    }

    /// Runs until the replica stops.
    pub(super) async fn run(mut self) {
        let tick = self.shared.options.tick;
        let mut next_tick = world::clock::now() + tick;
        let (mut events, mut held) = (Vec::new(), None::<Instant>);
        self.follow_members();
        self.steps.members(&self.core);
        let (lifecycle, mut alarm) = (self.shared.lifecycle.clone(), Alarm::default());
        let mut stopped = pin!(seldom(lifecycle.stopped()));
        loop {
            tokio::select! {
                biased;
                () = &mut stopped => break,
                Some(event) = self.internal.recv() => self.internal(event),
                _ = self.inbox.recv_many(&mut events, INBOX) => {}
                () = alarm.by(held.map_or(next_tick, |due| due.min(next_tick))) => {}
            }
            self.step_down_after_suspension();
            while let Ok(event) = self.internal.try_recv() {
                self.internal(event);
            }
            while events.len() < INBOX
                && let Ok(event) = self.inbox.try_recv()
            {
                events.push(event);
            }
            for event in events.drain(..) {
                self.event(event);
            }
            self.propose();
            self.read();
            let now = world::clock::now();
            if now >= next_tick {
                next_tick = now + tick;
                self.step(Input::Tick);
                self.follow_members();
                self.care_tick(now);
                self.step_aside_tick(now);
                self.start_transfers();
                self.follow_progress();
                self.throttle();
                self.check_disk(now);
                self.trace_sizes();
            }
            self.time_commands(now);
            self.hand_out();
            self.finish_step_aside();
            self.finish_changes();
            let leads = self.role == Role::Leader && self.core.transfer_target().is_none();
            held = self.peers.flush(leads.then(|| self.core.membership()), now);
            self.publish();
        }
        self.peers.flush(None, world::clock::now());
        // What arrived in the last moment was certainly not proposed.
        self.inbox.close();
        while let Ok(event) = self.inbox.try_recv() {
            if let Event::Propose { command, waiter } = event {
                self.proposals.push_back((command, waiter));
            }
        }
        self.fail_waiters("shutting down");
        for (_, (queries, _)) in std::mem::take(&mut self.reads) {
            refuse(queries, ReadError::Stopped);
        }
        self.publish();
    }

    /// Whether to drop appends unread, because too many committed entries wait in memory. So a
    /// follower whose state machine cannot keep up slows its leader down, instead of using more and
    /// more memory.
    ///
    /// Uncommitted entries do not count. The leader limits them, and dropping appends could keep
    /// them uncommitted forever: a new leader has to append an entry of its own term after them
    /// (§5.4.2).
    fn log_is_full(&self) -> bool {
        let options = &self.shared.options;
        let max = options.max_unapplied_bytes.max(2 * options.cache_log_bytes);
        self.core.status().log_bytes > max && self.core.committed_bytes() > max
    }

    fn event(&mut self, event: Event) {
        match event {
            Event::Messages {
                from,
                messages,
                share: _share,
                way_back,
            } => {
                self.shared.raft.heard(from);
                if let Some(incoming) = self.peers.incoming(from) {
                    incoming.heard(way_back);
                }
                for mut message in messages {
                    if message.carries_entries() && self.log_is_full() {
                        world::mark!("append: dropped unread, the log in memory is full");
                        self.shared.measures.hit(Limit::UnappliedLog);
                        continue;
                    }
                    if !self.trim_to_room(&mut message) {
                        continue;
                    }
                    if matches!(message, Message::TimeoutNow { .. }) {
                        self.decline();
                    }
                    self.peers.heard(from, &message);
                    self.step(Input::Receive { from, message });
                }
            }
            Event::Propose { command, waiter } => self.proposals.push_back((command, waiter)),
            Event::Opened { from, boot } => {
                if (self.peers.incoming(from)).is_some_and(|incoming| incoming.opened(boot)) {
                    self.step(Input::Reopened(from));
                }
            }
            Event::Closed {
                from,
                boot,
                way_back,
            } => {
                if (self.peers.incoming(from)).is_some_and(|of| of.closed(boot, &way_back)) {
                    self.step(Input::Closed(from));
                }
            }
            Event::Read(query) => self.queries.push(query),
            Event::StepAside { done } => self.step_aside(done),
            Event::Transfer { to, done } => self.transfer(to, done),
            Event::Change { change, done } => self.change(change, done),
        }
    }

    fn internal(&mut self, event: Internal) {
        match event {
            Internal::Persisted(number) => {
                observe(self.shared.site, world::Event::Synced { write: number });
                self.step(Input::Persisted(number));
            }
            Internal::Applied { bytes } => self.handed_bytes -= bytes,
            Internal::Durable(meta) => self.compact(&meta),
            Internal::SnapshotTaken(result) => self.snapshot_taken(result),
            Internal::Fetched { to, entries, place } => self.fetched(to, entries, place),
            Internal::SnapshotSent {
                to,
                term,
                installed,
            } => {
                let measures = &self.shared.measures;
                match installed {
                    Some(_) => measures.snapshots_sent.add(1),
                    None => measures.snapshots_failed.add(1),
                }
                self.snapshots.active.retain(|a| *a != (to, term));
                // A transfer of an earlier term says nothing about the present one.
                let present = term == self.core.status().term;
                if present {
                    self.snapshots.ended(to, installed);
                }
                self.release_snapshot();
                if present {
                    self.step(Input::SnapshotSent { to, installed });
                }
            }
            Internal::Offered {
                from,
                term,
                meta,
                reply,
            } => {
                let output = self.core.step(Input::SnapshotOffered { from, term, meta });
                let _ = reply.send(output.snapshot_accepted == Some(true));
                self.carry_out(output);
            }
            Internal::Ready(meta) => {
                let last = self.core.status().last_index;
                self.step(Input::SnapshotReady(meta));
                match self.core.status().last_index {
                    now if now < last => world::mark!("install: the log behind it is dropped"),
                    now if now > self.core.base().index => {
                        world::mark!("install: a suffix of the log is kept");
                    }
                    _ => {}
                }
            }
            Internal::Bootstrapped(membership) => self.step(Input::Bootstrapped(membership)),
        }
    }

    fn step(&mut self, input: Input) {
        self.update_lease(&input);
        self.steps.input(&self.core, &self.shared.options, &input);
        let output = self.core.step(input);
        self.carry_out(output);
    }

    /// Does what the core asks for, in the order of the fields of [`Output`].
    fn carry_out(&mut self, output: Output) {
        let site = self.shared.site;
        self.steps.output(&self.core, &output);
        if let Some(write) = output.write {
            self.write(write);
        }
        for envelope in output.messages {
            self.peers.push(envelope);
        }
        if let Some(index) = output.apply_through {
            self.apply_through = self.apply_through.max(index);
        }
        for outcome in output.reads {
            self.finish_read(outcome);
        }
        if let Some(reason) = output.malformed {
            tracing::warn!(
                group = site.group,
                node = site.node,
                "malformed consensus mail ignored: {reason}"
            );
        }
        for node in output.snapshots {
            self.snapshots.wanted_by(node);
        }
        for fetch in output.fetches {
            self.fetch(fetch);
        }
        if let Some(change) = output.role {
            trace::role(site, &self.core, &change);
            tracing::info!(
                group = site.group, node = site.node, role = ?change.role, term = change.term,
                leader = change.leader, "role"
            );
            self.count_role(&change);
            self.role_changed(change.role);
        }
        self.start_transfers();
    }

    fn write(&mut self, write: Write) {
        if let Some(meta) = &write.reset {
            // The snapshot covers the entries up to here, so they are not applied one by one.
            self.handed = self.handed.max(meta.index);
        }
        let _ = self.log.send(LogOp::Write(write));
    }

    fn role_changed(&mut self, role: Role) {
        if role == Role::Leader && self.role != Role::Leader {
            let status = self.core.status();
            if status.commit + 1 < status.last_index {
                world::mark!("leader: it begins with entries of earlier terms not committed");
            }
            self.leads_from = Some(status.last_index);
            self.step_aside.elected();
            self.shared.raft.start_log_time(self.last_log_time());
        }
        if role != Role::Leader {
            if self.role == Role::Leader && !self.waiters.is_empty() {
                world::mark!("leader: deposed with proposals under way");
            }
            self.leads_from = None;
            self.deposed();
            self.care.stand_down();
            // Only a leader may offer snapshots, because a follower takes the sender for its
            // leader.
            self.snapshots.stand_down();
            self.release_snapshot();
        }
        self.role = role;
    }

    /// Log time of the last command in the log, or of the state if that is later.
    fn last_log_time(&self) -> u64 {
        let status = self.core.status();
        let applied = self.shared.apply.time_ms();
        let not_handed = self.core.entries(self.handed + 1, Index::MAX, usize::MAX);
        let in_log = last_time(not_handed).unwrap_or(self.handed_time);
        debug_assert!(
            self.handed >= status.evicted_index,
            "only entries that were sent to the apply task are evicted"
        );
        in_log.max(applied)
    }

    /// Ends the wait of all clients. The outcome of commands in the log is unknown; the others were
    /// never proposed.
    fn fail_waiters(&mut self, why: &'static str) {
        for (_, (_, waiter)) in std::mem::take(&mut self.waiters) {
            let _ = waiter.reply.send(Err(ProposeError::Unknown(why)));
        }
        for (_, waiter) in std::mem::take(&mut self.proposals) {
            let _ = waiter
                .reply
                .send(Err(ProposeError::NotLeader { leader: None }));
        }
    }

    /// Sends committed entries to the apply task, up to [`APPLY_WINDOW_BYTES`] at a time.
    fn hand_out(&mut self) {
        while self.handed < self.apply_through && self.handed_bytes < APPLY_WINDOW_BYTES {
            let budget = APPLY_WINDOW_BYTES - self.handed_bytes;
            let entries = self
                .core
                .entries(self.handed + 1, self.apply_through, budget);
            let Some(last) = entries.last() else { break };
            let (through, term) = (last.index, last.term);
            let mut batch = Vec::with_capacity(entries.len());
            for entry in entries {
                self.handed_bytes += entry.size();
                let waiter = match self.waiters.remove(&entry.index) {
                    Some((term, waiter)) if term == entry.term => Some(waiter),
                    Some((_, waiter)) => {
                        let lost = Err(ProposeError::Unknown("another entry was committed there"));
                        let _ = waiter.reply.send(lost);
                        None
                    }
                    None => None,
                };
                batch.push(Committed {
                    entry: entry.clone(),
                    waiter,
                });
            }
            self.handed_time = last_time(entries).unwrap_or(self.handed_time);
            self.handed = through;
            trace::commit(self.shared.site, &self.core, through, term);
            self.shared.apply.send(Apply::Entries(batch));
        }
        let cache = self.shared.options.cache_log_bytes;
        let status = self.core.status();
        if status.log_bytes > cache + cache / 4 && status.evicted_index < self.handed {
            self.step(Input::Evict(self.handed));
        }
    }

    /// Reports the sizes of what must not grow without bound to the simulation's checkers.
    fn trace_sizes(&mut self) {
        let options = &self.shared.options;
        // After a start, the log behind the state is in memory until it is applied.
        let start = options.max_unflushed_bytes + options.keep_log_bytes;
        let log =
            options.max_unapplied_bytes + options.cache_log_bytes + options.cache_log_bytes / 4;
        let log = log.max(start) + options.max_uncommitted_bytes + IN_FLIGHT_BYTES;
        let (core, inside, reads) = (&self.core, self.internal.len(), self.reads.len());
        // The server's own commands have an eighth more. Each kind is admitted one at least.
        let most_commands = options.max_uncommitted_bytes / 8 * 9 / COMMAND_BYTES + 2;
        let commands = self.proposals.len() + self.waiters.len();
        self.sizes.tick(self.shared.site, || {
            [
                ("waiting commands", commands, most_commands),
                ("log in memory", core.status().log_bytes, log),
                ("news from the replica's own tasks", inside, INBOX),
                ("read batches under way", reads, READS),
            ]
        });
    }

    /// Publishes the status to the handle.
    fn publish(&mut self) {
        if self
            .shared
            .raft
            .publish(self.core.status(), self.leads_from)
        {
            self.shared.version.bump();
        }
    }
}

/// Log time of the last command in `entries`, if there is one.
fn last_time(entries: &[Entry]) -> Option<u64> {
    entries.iter().rev().find_map(|entry| match &entry.body {
        Body::Command(payload) => unwrap(&payload.0).map(|(time, _)| time),
        Body::Noop | Body::Membership(_) | Body::Members(_) => None,
    })
}
