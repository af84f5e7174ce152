//! What each command has to do for client-side caching (`CLIENT TRACKING`). [`ClientState::begin`]
//! and [`ClientState::finish`] call it while any connection of this server tracks.
//!
//! The keys of a read are tracked before it begins, so that no change is missed. The reply to a
//! write waits for its [echo](crate::redis::tracking::Tracking::echo), which is its own
//! invalidations arriving at this server. So a client here does not read a stale cached value after
//! the write.
//!
//! A *name* is a key without its database. A *footprint* records the keys that a command's scripts
//! or a transaction use, since a script need not declare them.

use super::{ClientState, Dispatched, Phase};
use crate::redis::instruments::Request;
use crate::redis::tracking::{Footprint, Proof, Tracker, names};
use bytes::Bytes;
use kv_redis::table::{Action, AllKeys, Client, Command, Control, Local, Remote};
use kv_redis::{Reply, database};
use kv_wire::Op;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use world::account::Charge;
use world::net::BoxFuture;

/// Which keys are tracked.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mode {
    /// The keys that the connection reads.
    Reads,
    /// The keys that it reads in the command after `CLIENT CACHING YES`.
    OptIn,
    /// The keys that it reads, except in the command after `CLIENT CACHING NO`.
    OptOut,
    /// All keys with one of the connection's prefixes.
    Broadcast,
}

/// The state of a connection that tracks.
pub(super) struct TrackingState {
    pub(super) tracker: Tracker,
    pub(super) mode: Mode,
    pub(super) prefixes: BTreeSet<Bytes>,
    /// The charge for the prefixes.
    pub(super) memory: Charge,
    /// The id of the connection that gets the invalidations instead (`REDIRECT`).
    pub(super) redirect: Option<u64>,
    /// The target of `redirect` was found to have closed.
    pub(super) is_broken: bool,
    /// `NOLOOP`: the client wants no invalidations for its own writes.
    pub(super) no_loop: bool,
    /// `CLIENT CACHING` was sent for the next command.
    pub(super) has_caching_override: bool,
    /// The commands under way whose replies matter for tracking, in order.
    pub(super) awaited: VecDeque<AwaitedCommand>,
}

/// The keys that a command or a transaction uses, as far as tracking needs to know.
#[derive(Default)]
pub(super) struct CommandKeys {
    /// The keys whose values it may return, if they are to be tracked. Those of scripts are in
    /// `footprint` instead.
    read: Vec<Bytes>,
    /// Replaces `read` in `BCAST` mode, where the keys need no tracking.
    broadcast_read: Vec<Bytes>,
    written: Vec<Bytes>,
    has_scripts: bool,
    /// The command may write keys that it does not name.
    writes_unnamed: bool,
    /// The command writes all keys of a database.
    flushes: bool,
    /// Records the keys that the command's scripts use, if the connection needs to know them.
    pub(super) footprint: Option<Arc<Footprint>>,
}

/// A command whose reply matters to a connection that tracks.
pub(super) struct AwaitedCommand {
    /// The connection's `begun_count` at this command.
    number: u64,
    /// The footprint of the command's scripts, if their reads are tracked.
    read: Option<Arc<Footprint>>,
    hidden: Option<HiddenChanges>,
}

/// The changes that a connection with `NOLOOP` does not hear of.
enum HiddenChanges {
    /// The names in a write, and how its reply shows that it has changed them all.
    Named(Vec<Bytes>, Proof),
    /// The keys that a script turns out to have changed.
    Script(Arc<Footprint>),
}

impl CommandKeys {
    /// Adds the keys of one request.
    fn add(&mut self, database: u8, command: &Command, request: &[Bytes]) {
        let keys = names(command, request)
            .into_iter()
            .map(|name| database::key(database, name));
        match command.action {
            // `true`: a script that may only read, as with `EVAL_RO`.
            Action::Script(_, true) => self.has_scripts = true,
            Action::Script(_, false) => {
                (self.has_scripts, self.writes_unnamed) = (true, true);
                self.written.extend(keys);
            }
            Action::Remote(Remote::AllKeys(
                AllKeys::Flush | AllKeys::FlushDatabase | AllKeys::Swap,
            )) => self.flushes = true,
            _ if command.has("write") => self.written.extend(keys),
            _ => self.read.extend(keys),
        }
    }
}

impl TrackingState {
    /// Whether what the next command reads is tracked.
    fn tracks_next(&self) -> bool {
        match self.mode {
            Mode::Reads => true,
            Mode::OptIn => self.has_caching_override,
            Mode::OptOut => !self.has_caching_override,
            Mode::Broadcast => false,
        }
    }

    /// Keeps `NOLOOP` from withdrawing the invalidations of these keys, which are about to be read.
    /// The echo of an earlier write may use up their tracking, and the client must hear of that.
    fn keep_invalidations(&mut self, keys: &[Bytes]) {
        for awaited in &mut self.awaited {
            match &mut awaited.hidden {
                Some(HiddenChanges::Named(names, _)) => {
                    names.retain(|name| keys.iter().all(|key| database::name(key) != &name[..]))
                }
                other => *other = None,
            }
        }
    }
}

impl ClientState {
    /// The keys of a request that is about to begin. `None` if no connection of this server tracks,
    /// or the command is unknown.
    pub(super) fn command_keys(
        &self,
        command: Option<&Command>,
        request: &[Bytes],
    ) -> Option<CommandKeys> {
        let command = command.filter(|_| self.port.shared.tracking.is_used())?;
        let mut command_keys = CommandKeys::default();
        match (&self.transaction, command.action) {
            (Some(queued), Action::Control(Control::Exec)) => {
                for request in queued.requests() {
                    command_keys.add(self.database, request.command, &request.words);
                }
            }
            (None, Action::Parse(_) | Action::Script(..) | Action::Remote(_))
                if command.takes(request.len()) =>
            {
                command_keys.add(self.database, command, request)
            }
            _ => {}
        }
        let state = self.tracking_state.as_deref();
        if state.is_some_and(|state| state.mode == Mode::Broadcast) {
            command_keys.broadcast_read = std::mem::take(&mut command_keys.read);
        } else if !state.is_some_and(TrackingState::tracks_next) {
            command_keys.read.clear();
        }
        let follows = |state: &&TrackingState| {
            command_keys.has_scripts && (state.tracks_next() || state.no_loop)
        };
        command_keys.footprint = state
            .filter(follows)
            .map(|_| self.port.shared.tracking.footprint().into());
        // Only a connection that caches pays for asking all shards after each script.
        command_keys.writes_unnamed =
            command_keys.writes_unnamed && state.is_some() || command_keys.flushes;
        Some(command_keys)
    }

    /// Tracks the keys that a dispatched command will read, and makes its reply wait for the echo
    /// of those that it writes. The command must not have run yet.
    pub(super) fn track(
        &mut self,
        command_keys: CommandKeys,
        command: &Command,
        request: &[Bytes],
        mut dispatched: Dispatched,
    ) -> Dispatched {
        let is_done = matches!(dispatched, Dispatched::Now(_) | Dispatched::Quit(_));
        if let Some(state) = &mut self.tracking_state {
            let read = command_keys
                .footprint
                .clone()
                .filter(|_| state.tracks_next());
            // `CLIENT CACHING` holds for the next command, or for a whole transaction.
            state.has_caching_override &=
                self.transaction.is_some() || command.name.starts_with("client|");
            if is_done {
                return dispatched;
            }
            let keys = [
                &command_keys.read,
                &command_keys.broadcast_read,
                &command_keys.written,
            ];
            let named = (keys.into_iter().flatten()).map(|key| key.slice_ref(database::name(key)));
            // With `BCAST` nothing records what a script reads.
            let is_open = command_keys.writes_unnamed
                || command_keys.has_scripts && state.mode == Mode::Broadcast;
            // Invalidations of these names must follow the reply, which the client may cache.
            (self.client.invalidations).begin(self.begun_count, named, is_open);
            if !command_keys.read.is_empty() {
                state.keep_invalidations(&command_keys.read);
            }
            let hidden = match (state.no_loop, command.action) {
                (false, _) => None,
                (true, Action::Script(..)) => command_keys.footprint.map(HiddenChanges::Script),
                (true, _) => Proof::of(command, request).map(|proof| {
                    HiddenChanges::Named(
                        names(command, request).into_iter().cloned().collect(),
                        proof,
                    )
                }),
            };
            if read.is_some() || hidden.is_some() {
                state.awaited.push_back(AwaitedCommand {
                    number: self.begun_count,
                    read,
                    hidden,
                });
            }
            let most = self.port.instruments.most_tracked();
            // `first` waits for the echo of an earlier write, which would invalidate the keys
            // without need, and then tracks them.
            if let Some(first) = state.tracker.track(command_keys.read, most) {
                dispatched = self.delay_until(first, dispatched);
            }
        }
        // As in Redis, also if the shards are empty, or a transaction deletes the keys one by one.
        if command_keys.flushes && !is_done {
            self.port.shared.tracking.flush();
        }
        match dispatched {
            Dispatched::Later(phase, command) => Dispatched::Later(
                phase,
                self.echoed(command_keys.written, command_keys.writes_unnamed, command),
            ),
            dispatched => dispatched,
        }
    }

    /// For a transaction with `CLIENT TRACKING` or `CLIENT CACHING`: a footprint that gets the keys
    /// which it reads from there on, for [`ClientState::track_after`]. `None` for any other.
    pub(super) fn footprint_of(&mut self, requests: &[Request]) -> Option<Arc<Footprint>> {
        let decides = |request: &Request| {
            matches!(
                request.command.action,
                Action::Local(Local::Client(Client::Tracking | Client::Caching))
            )
        };
        let first = requests.iter().position(decides)?;
        let new = || self.port.shared.tracking.footprint().into();
        let footprint = self.footprint.get_or_insert_with(new);
        for Request { command, words } in requests[first..]
            .iter()
            .filter(|request| !request.command.has("write"))
        {
            footprint.add(command, words, &Reply::Null);
        }
        Some(footprint.clone())
    }

    /// Tracks the keys in a footprint from [`ClientState::footprint_of`], once the transaction's
    /// commands about the connection have been executed.
    pub(super) fn track_after(&mut self, footprint: &Footprint) {
        if let Some(state) = &mut self.tracking_state {
            state.has_caching_override = false;
            state
                .tracker
                .track_scripts(footprint, self.port.instruments.most_tracked());
        }
    }

    /// Delays a dispatched command until `first` has ended.
    fn delay_until(
        &self,
        first: impl Future<Output = ()> + Send + 'static,
        dispatched: Dispatched,
    ) -> Dispatched {
        let command: BoxFuture<_> = match dispatched {
            Dispatched::Later(_, command) => command,
            Dispatched::Write(write) => self.write_one(write),
            Dispatched::Read(read, prior_attempt) => {
                let reading = self.read_some(self.reads(read, prior_attempt));
                Box::pin(async { reading.await.0.remove(0) })
            }
            Dispatched::Script(_) => return self.delay_until(first, self.alone(dispatched)),
            Dispatched::Now(_) | Dispatched::Quit(_) => return dispatched,
        };
        let both = async {
            first.await;
            command.await
        };
        Dispatched::Later(Phase::Alone, Box::pin(both))
    }

    /// The keys of these writes, or none if no connection of this server tracks.
    pub(super) fn keys_to_echo<'a>(&self, ops: impl IntoIterator<Item = &'a Op>) -> Vec<Bytes> {
        match self.port.shared.tracking.is_used() {
            true => ops.into_iter().flat_map(Op::key_list).cloned().collect(),
            false => Vec::new(),
        }
    }

    /// Makes a write's future also wait for the echo of its keys, or of all keys if it may write
    /// some that it does not name.
    pub(super) fn echoed<T: Send + 'static>(
        &self,
        keys: Vec<Bytes>,
        writes_unnamed: bool,
        write: BoxFuture<T>,
    ) -> BoxFuture<T> {
        if keys.is_empty() && !writes_unnamed {
            return write;
        }
        let tracking = self.port.shared.tracking.clone();
        Box::pin(async move {
            let since = tracking.now();
            let result = write.await;
            tracking.echo(keys, writes_unnamed, since).await;
            result
        })
    }

    /// Records the reply to the oldest command under way. That releases the invalidations which
    /// waited for it, withdraws those that `NOLOOP` hides, and tracks what its scripts have read.
    pub(super) fn finish_tracked(&mut self, reply: Option<&Reply>) {
        self.finished_count += 1;
        let Some(state) = &mut self.tracking_state else {
            return;
        };
        self.client.invalidations.end(self.finished_count);
        let is_due = state
            .awaited
            .front()
            .is_some_and(|awaited| awaited.number <= self.finished_count);
        let Some(ended) = is_due.then(|| state.awaited.pop_front()).flatten() else {
            return;
        };
        let changed = match (ended.hidden, reply) {
            (Some(HiddenChanges::Named(names, proof)), Some(reply)) if proof.holds(reply) => names,
            (Some(HiddenChanges::Script(footprint)), Some(reply))
                if Proof::Success.holds(reply) =>
            {
                footprint.take_changed()
            }
            _ => Vec::new(),
        };
        for name in &changed {
            self.client.invalidations.withdraw(name, ended.number);
        }
        if let Some(footprint) = ended.read {
            let most = self.port.instruments.most_tracked();
            state.tracker.track_scripts(&footprint, most);
        }
    }
}
