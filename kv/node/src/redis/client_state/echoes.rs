//! What a command means for clients that cache: a read is tracked before it begins, and the reply
//! to a write waits for its [echo](crate::redis::tracking::Tracking::echo).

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
    /// Those that are read.
    Reads,
    /// The same, after `CLIENT CACHING YES`.
    OptIn,
    /// The same, unless after `CLIENT CACHING NO`.
    OptOut,
    /// Those with its prefixes.
    Broadcast,
}

/// The state of a connection that tracks.
pub(super) struct Tracked {
    pub(super) tracker: Tracker,
    pub(super) mode: Mode,
    pub(super) prefixes: BTreeSet<Bytes>,
    /// The charge for the prefixes.
    pub(super) memory: Charge,
    pub(super) redirect: Option<u64>,
    pub(super) is_broken: bool,
    /// `NOLOOP`.
    pub(super) is_quiet: bool,
    /// `CLIENT CACHING` was sent for the next command.
    pub(super) is_excepted: bool,
    /// Among the commands under way.
    pub(super) awaited: VecDeque<Awaited>,
}

/// The keys of a command, or of a transaction.
#[derive(Default)]
pub(super) struct Concern {
    /// Those whose values it may return, if they are tracked. Without those of its scripts.
    read: Vec<Bytes>,
    /// The same for a connection with `BCAST`, which hears of them anyway.
    heard: Vec<Bytes>,
    written: Vec<Bytes>,
    has_scripts: bool,
    /// It may write keys that it does not name.
    is_open: bool,
    /// It writes all keys of a database.
    flushes: bool,
    /// Of its scripts, if the connection needs to know.
    pub(super) footprint: Option<Arc<Footprint>>,
}

/// A command whose reply matters to a connection that tracks.
pub(super) struct Awaited {
    number: u64,
    /// That of its scripts, if their reads are tracked.
    read: Option<Arc<Footprint>>,
    hidden: Option<Hidden>,
}

/// The changes that a connection with `NOLOOP` does not hear of.
enum Hidden {
    Named(Vec<Bytes>, Proof),
    Script(Arc<Footprint>),
}

impl Concern {
    fn add(&mut self, database: u8, command: &Command, request: &[Bytes]) {
        let keys = names(command, request)
            .into_iter()
            .map(|name| database::key(database, name));
        match command.action {
            Action::Script(_, true) => self.has_scripts = true,
            Action::Script(_, false) => {
                (self.has_scripts, self.is_open) = (true, true);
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

impl Tracked {
    /// Whether what the next command reads is tracked.
    fn tracks_next(&self) -> bool {
        match self.mode {
            Mode::Reads => true,
            Mode::OptIn => self.is_excepted,
            Mode::OptOut => !self.is_excepted,
            Mode::Broadcast => false,
        }
    }

    /// Keeps the invalidations of these keys from being withdrawn: the echo of an earlier write
    /// would use up the place that their read takes.
    fn spare(&mut self, keys: &[Bytes]) {
        for one in &mut self.awaited {
            match &mut one.hidden {
                Some(Hidden::Named(names, _)) => {
                    names.retain(|name| keys.iter().all(|key| database::name(key) != &name[..]))
                }
                other => *other = None,
            }
        }
    }
}

impl ClientState {
    /// That of a request which is about to begin. `None`: no connection of this server tracks.
    pub(super) fn concern(&self, command: Option<&Command>, request: &[Bytes]) -> Option<Concern> {
        let command = command.filter(|_| self.port.shared.tracking.is_used())?;
        let mut concern = Concern::default();
        match (&self.transaction, command.action) {
            (Some(queued), Action::Control(Control::Exec)) => {
                for one in queued.requests() {
                    concern.add(self.database, one.command, &one.words);
                }
            }
            (None, Action::Parse(_) | Action::Script(..) | Action::Remote(_))
                if command.takes(request.len()) =>
            {
                concern.add(self.database, command, request)
            }
            _ => {}
        }
        let own = self.tracked.as_deref();
        if own.is_some_and(|own| own.mode == Mode::Broadcast) {
            concern.heard = std::mem::take(&mut concern.read);
        } else if !own.is_some_and(Tracked::tracks_next) {
            concern.read.clear();
        }
        let follows = |own: &&Tracked| concern.has_scripts && (own.tracks_next() || own.is_quiet);
        concern.footprint = own
            .filter(follows)
            .map(|_| self.port.shared.tracking.footprint().into());
        // Only a connection that caches pays for asking all shards after each script.
        concern.is_open = concern.is_open && own.is_some() || concern.flushes;
        Some(concern)
    }

    /// Takes in a command that was begun, and has not run yet.
    pub(super) fn track(
        &mut self,
        concern: Concern,
        command: &Command,
        request: &[Bytes],
        mut begun: Dispatched,
    ) -> Dispatched {
        let is_done = matches!(begun, Dispatched::Now(_) | Dispatched::Quit(_));
        if let Some(own) = &mut self.tracked {
            let read = concern.footprint.clone().filter(|_| own.tracks_next());
            own.is_excepted &= self.transaction.is_some() || command.name.starts_with("client|");
            if is_done {
                return begun;
            }
            let keys = [&concern.read, &concern.heard, &concern.written];
            let named = (keys.into_iter().flatten()).map(|key| key.slice_ref(database::name(key)));
            // With `BCAST` nothing records what a script reads.
            let is_open = concern.is_open || concern.has_scripts && own.mode == Mode::Broadcast;
            (self.client.invalidations).begin(self.begun, named, is_open);
            if !concern.read.is_empty() {
                own.spare(&concern.read);
            }
            let hidden = match (own.is_quiet, command.action) {
                (false, _) => None,
                (true, Action::Script(..)) => concern.footprint.map(Hidden::Script),
                (true, _) => Proof::of(command, request).map(|proof| {
                    Hidden::Named(
                        names(command, request).into_iter().cloned().collect(),
                        proof,
                    )
                }),
            };
            if read.is_some() || hidden.is_some() {
                own.awaited.push_back(Awaited {
                    number: self.begun,
                    read,
                    hidden,
                });
            }
            let most = self.port.instruments.most_tracked();
            if let Some(first) = own.tracker.track(concern.read, most) {
                begun = self.behind(first, begun);
            }
        }
        // As in Redis, also if the shards are empty, or a transaction deletes the keys one by one.
        if concern.flushes && !is_done {
            self.port.shared.tracking.flush();
        }
        match begun {
            Dispatched::Later(phase, command) => Dispatched::Later(
                phase,
                self.echoed(concern.written, concern.is_open, command),
            ),
            begun => begun,
        }
    }

    /// For a transaction that changes what is tracked: it gets all that the transaction reads, so
    /// that [`ClientState::track_after`] can follow.
    pub(super) fn footprint_of(&mut self, requests: &[Request]) -> Option<Arc<Footprint>> {
        let decides = |one: &Request| {
            matches!(
                one.command.action,
                Action::Local(Local::Client(Client::Tracking | Client::Caching))
            )
        };
        let first = requests.iter().position(decides)?;
        let new = || self.port.shared.tracking.footprint().into();
        let footprint = self.footprint.get_or_insert_with(new);
        for Request { command, words } in requests[first..]
            .iter()
            .filter(|one| !one.command.has("write"))
        {
            footprint.add(command, words, &Reply::Null);
        }
        Some(footprint.clone())
    }

    /// Follows the commands about the connection in such a transaction.
    pub(super) fn track_after(&mut self, footprint: &Footprint) {
        if let Some(own) = &mut self.tracked {
            own.is_excepted = false;
            own.tracker
                .track_scripts(footprint, self.port.instruments.most_tracked());
        }
    }

    /// Puts a command off until `first` has ended.
    fn behind(
        &self,
        first: impl Future<Output = ()> + Send + 'static,
        begun: Dispatched,
    ) -> Dispatched {
        let command: BoxFuture<_> = match begun {
            Dispatched::Later(_, command) => command,
            Dispatched::Write(write) => self.write_one(write),
            Dispatched::Read(read, tried) => {
                let some = self.read_some(self.reads(read, tried));
                Box::pin(async { some.await.0.remove(0) })
            }
            Dispatched::Script(_) => return self.behind(first, self.alone(begun)),
            Dispatched::Now(_) | Dispatched::Quit(_) => return begun,
        };
        let both = async {
            first.await;
            command.await
        };
        Dispatched::Later(Phase::Alone, Box::pin(both))
    }

    /// The keys of writes, if a connection of this server tracks.
    pub(super) fn keys_to_echo<'a>(&self, ops: impl IntoIterator<Item = &'a Op>) -> Vec<Bytes> {
        match self.port.shared.tracking.is_used() {
            true => ops.into_iter().flat_map(Op::key_list).cloned().collect(),
            false => Vec::new(),
        }
    }

    pub(super) fn echoed<T: Send + 'static>(
        &self,
        keys: Vec<Bytes>,
        is_open: bool,
        write: BoxFuture<T>,
    ) -> BoxFuture<T> {
        if keys.is_empty() && !is_open {
            return write;
        }
        let tracking = self.port.shared.tracking.clone();
        Box::pin(async move {
            let since = tracking.now();
            let done = write.await;
            tracking.echo(keys, is_open, since).await;
            done
        })
    }

    /// Takes in the reply to the oldest command that was under way.
    pub(super) fn finish_tracked(&mut self, reply: Option<&Reply>) {
        self.finished += 1;
        let Some(own) = &mut self.tracked else {
            return;
        };
        self.client.invalidations.end(self.finished);
        let is_due = own
            .awaited
            .front()
            .is_some_and(|one| one.number <= self.finished);
        let Some(ended) = is_due.then(|| own.awaited.pop_front()).flatten() else {
            return;
        };
        let changed = match (ended.hidden, reply) {
            (Some(Hidden::Named(names, proof)), Some(reply)) if proof.holds(reply) => names,
            (Some(Hidden::Script(footprint)), Some(reply)) if Proof::Success.holds(reply) => {
                footprint.take_changed()
            }
            _ => Vec::new(),
        };
        for name in &changed {
            self.client.invalidations.withdraw(name, ended.number);
        }
        if let Some(footprint) = ended.read {
            let most = self.port.instruments.most_tracked();
            own.tracker.track_scripts(&footprint, most);
        }
    }
}
