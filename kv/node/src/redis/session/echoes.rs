//! What a command means for clients that cache: a read is tracked before it begins, and the reply
//! to a write waits for its [echo](crate::redis::tracking::Tracking::echo).

use super::{Begun, Session};
use bytes::Bytes;
use kv_client::Op;
use kv_redis::table::{Action, Command, Control};
use kv_redis::{Reply, database};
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

/// The keys of a command, or of a transaction.
#[derive(Default)]
pub(super) struct Concern {
    /// The names whose values it may return.
    read: Vec<Bytes>,
    written: Vec<Bytes>,
    /// It may write keys that it does not name.
    is_open: bool,
}

/// A write of a connection that does not want to hear of its own.
pub(super) struct OwnWrite {
    number: u64,
    names: Vec<Bytes>,
    /// Its reply is the number of its changes.
    counts: bool,
}

impl OwnWrite {
    /// `None`: its reply cannot show that all its keys have changed, so an invalidation may be
    /// another's.
    fn of(number: u64, command: &Command, request: &[Bytes]) -> Option<OwnWrite> {
        let names = Vec::from_iter(
            command
                .keys_of(request)
                .into_iter()
                .map(|(name, _)| name.clone()),
        );
        let is_relative =
            |word: &Bytes| word.eq_ignore_ascii_case(b"ex") || word.eq_ignore_ascii_case(b"px");
        let counts = match command.name {
            "set" if request.len() == 3 || request.len() == 5 && is_relative(&request[3]) => false,
            "setex" | "psetex" | "mset" | "getset" | "incr" | "incrby" | "decr" | "decrby"
            | "incrbyfloat" => false,
            "hset" | "hmset" | "hincrby" | "lpush" | "rpush" => false,
            "del" | "unlink" | "setnx" | "expire" | "pexpire" | "hdel" | "sadd" | "srem"
            | "zrem"
                if names.len() == 1 =>
            {
                true
            }
            _ => return None,
        };
        Some(OwnWrite {
            number,
            names,
            counts,
        })
    }
}

impl Concern {
    fn add(&mut self, database: u8, command: &Command, request: &[Bytes]) {
        let names = || command.keys_of(request).into_iter().map(|(name, _)| name);
        let (is_script, writes) = match command.action {
            _ if command.group == "pubsub" => return,
            Action::Script(_, only_reads) => (true, !only_reads),
            _ => (false, command.has("write")),
        };
        if is_script || !writes {
            self.read.extend(names().cloned());
        }
        if writes {
            self.written
                .extend(names().map(|name| database::key(database, name)));
            self.is_open |= !matches!(command.action, Action::Parse(_));
        }
    }
}

impl Session {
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
        // Only a connection that caches pays for asking all shards.
        concern.is_open &= self.tracked.is_some();
        Some(concern)
    }

    /// Takes in a command that was begun, and has not run yet.
    pub(super) fn track(
        &mut self,
        concern: Concern,
        (command, request): (&Command, &[Bytes]),
        begun: Begun,
    ) -> Begun {
        if let Some(own) = &mut self.tracked {
            let is_tracked = match own.mode {
                Mode::Reads => true,
                Mode::OptIn => own.is_excepted,
                Mode::OptOut => !own.is_excepted,
                Mode::Broadcast => false,
            };
            own.is_excepted &= self.transaction.is_some() || command.name.starts_with("client|");
            if !matches!(begun, Begun::Now(_) | Begun::Quit(_)) {
                self.client.invalidations.begin(self.begun);
                if is_tracked && !concern.read.is_empty() {
                    // The echo of an earlier write would use up the place that this read takes.
                    own.own
                        .iter_mut()
                        .for_each(|write| write.names.retain(|name| !concern.read.contains(name)));
                    own.tracker
                        .track(&concern.read, self.port.instruments.most_tracked());
                }
                if own.is_quiet {
                    own.own.extend(OwnWrite::of(self.begun, command, request));
                }
            }
        }
        match begun {
            Begun::Later(phase, command) if !concern.written.is_empty() || concern.is_open => {
                Begun::Later(
                    phase,
                    self.echoed(concern.written, concern.is_open, command),
                )
            }
            begun => begun,
        }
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
            let done = write.await;
            tracking.echo(keys, is_open).await;
            done
        })
    }

    /// Takes in the reply to the oldest command that was under way.
    pub(super) fn finish_tracked(&mut self, reply: Option<&Reply>) {
        self.finished += 1;
        let own = self.tracked.as_mut().map(|own| &mut own.own);
        let own = own.filter(|own| {
            own.front()
                .is_some_and(|write| write.number <= self.finished)
        });
        let Some(write) = own.and_then(|own| own.pop_front()) else {
            return;
        };
        match reply {
            None | Some(Reply::Error(_)) => {}
            Some(Reply::Integer(0)) if write.counts => {}
            Some(_) => write
                .names
                .iter()
                .for_each(|name| self.client.invalidations.withdraw(name, write.number)),
        }
    }
}
