//! Executes `CLIENT TRACKING` and its relatives, which set up client-side caching, and hands the
//! connection the invalidations to send. What tracking means for other commands is in
//! [`echoes`](super::echoes). An invalidation has *names*, which are keys without their database.

use super::change::Change;
use super::echoes::{Mode, TrackingState};
use super::{ClientState, Completion, Dispatched, Output, Phase};
use crate::redis::acl::INVALIDATE;
use crate::redis::errors::not_an_integer;
use crate::redis::tracking::{Names, Origin};
use bytes::Bytes;
use ctrler_client::users::Right;
use kv_redis::{Protocol, Reply, number};
use std::collections::{BTreeSet, VecDeque};
use std::task::Context;
use world::account::Use;
use world::net::FLOOR;
use world::sync::lock;

/// The most bytes of prefixes that a connection may have, with a small overhead for each.
const MAX_PREFIXES: usize = 64 << 10;
/// Bytes of memory that a prefix takes besides its text.
const PREFIX_BYTES: usize = 256;

/// The options of `CLIENT TRACKING ON`.
#[derive(Default)]
struct TrackingOptions {
    redirect: Option<u64>,
    prefixes: Vec<Bytes>,
    broadcast: bool,
    opt_in: bool,
    opt_out: bool,
    /// `NOLOOP`.
    no_loop: bool,
}

fn refuse<T>(why: impl std::fmt::Display) -> Result<T, Reply> {
    Err(Reply::error(why))
}

impl TrackingOptions {
    fn parse(args: &[Bytes]) -> Result<TrackingOptions, Reply> {
        let (mut options, mut rest) = (TrackingOptions::default(), args.iter());
        while let Some(option) = rest.next() {
            let mut value = || rest.next().ok_or_else(|| Reply::error("syntax error"));
            match &option.to_ascii_lowercase()[..] {
                b"redirect" if options.redirect.is_some() => {
                    return refuse("A client can only redirect to a single other client");
                }
                b"redirect" => {
                    options.redirect =
                        Some(number::integer(value()?).ok_or_else(not_an_integer)? as u64)
                }
                b"prefix" => options.prefixes.push(Bytes::copy_from_slice(value()?)),
                b"bcast" => options.broadcast = true,
                b"optin" => options.opt_in = true,
                b"optout" => options.opt_out = true,
                b"noloop" => options.no_loop = true,
                _ => return refuse("syntax error"),
            }
        }
        Ok(options)
    }

    /// The mode that the options ask for. `before` is the present mode, if tracking is on already.
    fn mode(&self, before: Option<Mode>) -> Result<Mode, Reply> {
        let switch = |what| {
            refuse(format_args!(
                "You can't switch {what} before disabling tracking for this client, and then re-enabling it with a different mode."
            ))
        };
        match (self.broadcast, self.opt_in, self.opt_out, before) {
            (false, ..) if !self.prefixes.is_empty() => {
                refuse("PREFIX option requires BCAST mode to be enabled")
            }
            (.., Some(before)) if (before == Mode::Broadcast) != self.broadcast => {
                switch("BCAST mode on/off")
            }
            (true, false, false, _) => Ok(Mode::Broadcast),
            (true, ..) => refuse("OPTIN and OPTOUT are not compatible with BCAST"),
            (_, true, true, _) => refuse("You can't specify both OPTIN mode and OPTOUT mode"),
            (_, true, _, Some(Mode::OptOut)) | (_, _, true, Some(Mode::OptIn)) => {
                switch("OPTIN/OPTOUT mode")
            }
            (_, true, ..) => Ok(Mode::OptIn),
            (_, _, true, _) => Ok(Mode::OptOut),
            _ => Ok(Mode::Reads),
        }
    }

    /// Adds the prefixes of the options to those that the connection has, if they fit and none
    /// overlap.
    fn prefixes(&self, mut prefixes: BTreeSet<Bytes>) -> Result<BTreeSet<Bytes>, Reply> {
        let bytes: usize = prefixes
            .iter()
            .chain(&self.prefixes)
            .map(|prefix| prefix.len() + 16)
            .sum();
        if bytes > MAX_PREFIXES {
            return refuse(format_args!(
                "the prefixes of a connection may have {MAX_PREFIXES} bytes, not {bytes}"
            ));
        }
        for (at, new) in self.prefixes.iter().enumerate() {
            let earlier = prefixes.iter().map(|other| ("an existing", other));
            let mut others = earlier.chain(
                self.prefixes[at + 1..]
                    .iter()
                    .map(|other| ("another provided", other)),
            );
            if let Some((which, other)) =
                others.find(|(_, other)| new.starts_with(other) || other.starts_with(new))
            {
                let (new, other) = (new.escape_ascii(), other.escape_ascii());
                return refuse(format_args!(
                    "Prefix '{new}' overlaps with {which} prefix '{other}'. Prefixes for a single client must not overlap."
                ));
            }
        }
        prefixes.extend(self.prefixes.iter().cloned());
        // `BCAST` without a prefix covers all keys.
        prefixes.extend((self.broadcast && self.prefixes.is_empty()).then(Bytes::new));
        Ok(prefixes)
    }
}

/// The names of an invalidation as a reply. Null stands for all keys.
fn names_reply(names: Names) -> Reply {
    names.map_or(Reply::Null, |names| {
        Reply::Array(names.into_iter().map(Reply::Bulk).collect())
    })
}

impl ClientState {
    /// Dispatches `CLIENT TRACKING`. `ON` is answered only when the shards report their changes, so
    /// that no needless invalidation follows.
    pub(super) fn begin_tracking(&mut self, args: &[Bytes]) -> Dispatched {
        if let Err(error) = self.set_tracking(args) {
            return self.now(error);
        } else if self.tracking_state.is_none() {
            return self.now(Reply::ok());
        }
        let tracking = self.port.shared.tracking.clone();
        let ready = async move {
            tracking.ready().await;
            Completion {
                change: Some(Box::new(Change::Tracking)),
                counted: true,
                ..Completion::reply(Reply::ok())
            }
        };
        Dispatched::Later(Phase::Alone, Box::pin(ready))
    }

    /// Validates the arguments of `CLIENT TRACKING`, and applies them. New prefixes take effect
    /// with [`ClientState::confirm_tracking`].
    pub(super) fn set_tracking(&mut self, args: &[Bytes]) -> Result<(), Reply> {
        let options = TrackingOptions::parse(&args[1..])?;
        if options
            .redirect
            .is_some_and(|id| self.port.clients.get(id).is_none())
        {
            return refuse("The client ID you want redirect to does not exist");
        }
        match &args[0].to_ascii_lowercase()[..] {
            b"on" => {}
            b"off" => {
                self.stop_tracking();
                return Ok(());
            }
            _ => return refuse("syntax error"),
        }
        let before = self.tracking_state.as_ref();
        let mode = options.mode(before.map(|state| state.mode))?;
        let prefixes = options.prefixes(
            before
                .map(|state| state.prefixes.clone())
                .unwrap_or_default(),
        )?;
        let held: usize = prefixes
            .iter()
            .map(|prefix| prefix.len() + PREFIX_BYTES)
            .sum();
        // The first `FLOOR` bytes need no charge.
        let (bytes, had) = (
            held.saturating_sub(FLOOR),
            before.map_or(0, |state| state.memory.bytes()),
        );
        // Prefixes are never freed by sending, so they get at most half of what is left for
        // messages.
        if bytes > had.max(self.account().left_for_messages(had).unwrap_or(0) / 2) {
            return refuse("the server has no memory for further prefixes");
        }
        let mut memory = self.account().charge(Use::Messages);
        memory.set(bytes);
        let add = || {
            self.port
                .shared
                .tracking
                .add(self.client.invalidations.clone())
        };
        let (tracker, awaited, is_excepted) = match self.tracking_state.take() {
            Some(state) => (state.tracker, state.awaited, state.has_caching_override),
            None => (add(), VecDeque::new(), false),
        };
        let TrackingOptions {
            redirect,
            no_loop: is_quiet,
            ..
        } = options;
        self.tracking_state = Some(Box::new(TrackingState {
            tracker,
            mode,
            prefixes,
            memory,
            redirect,
            is_broken: false,
            no_loop: is_quiet,
            has_caching_override: is_excepted,
            awaited,
        }));
        lock(&self.client.info).tracks = Some((redirect, mode == Mode::Broadcast));
        Ok(())
    }

    /// Makes the connection's prefixes take effect, and returns the reply to `CLIENT TRACKING`.
    pub(super) fn confirm_tracking(&self) -> Reply {
        if let Some(state) = &self.tracking_state {
            state
                .prefixes
                .iter()
                .for_each(|prefix| state.tracker.follow(prefix));
        }
        Reply::ok()
    }

    pub(super) fn stop_tracking(&mut self) {
        (self.tracking_state, lock(&self.client.info).tracks) = (None, None);
    }

    /// Answers `CLIENT CACHING`.
    pub(super) fn set_caching(&mut self, choice: &[u8]) -> Reply {
        let state = self.tracking_state.as_mut();
        let Some(state) = state else {
            return Reply::error(
                "CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
            );
        };
        match (&choice.to_ascii_lowercase()[..], state.mode) {
            (b"yes", Mode::OptIn) | (b"no", Mode::OptOut) => state.has_caching_override = true,
            (b"yes", _) => {
                return Reply::error(
                    "CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
                );
            }
            (b"no", _) => {
                return Reply::error(
                    "CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
                );
            }
            _ => return Reply::error("syntax error"),
        }
        Reply::ok()
    }

    /// Answers `CLIENT TRACKINGINFO`.
    pub(super) fn describe_tracking(&self) -> Reply {
        let flags = self.tracking_state.as_ref().map_or(vec!["off"], |state| {
            let candidates = [
                (true, "on"),
                (state.mode == Mode::Broadcast, "bcast"),
                (state.mode == Mode::OptIn, "optin"),
                (
                    state.mode == Mode::OptIn && state.has_caching_override,
                    "caching-yes",
                ),
                (state.mode == Mode::OptOut, "optout"),
                (
                    state.mode == Mode::OptOut && state.has_caching_override,
                    "caching-no",
                ),
                (state.no_loop, "noloop"),
                (state.is_broken, "broken_redirect"),
            ];
            candidates
                .into_iter()
                .filter_map(|(has, flag)| has.then_some(flag))
                .collect()
        });
        let prefixes = self
            .tracking_state
            .iter()
            .flat_map(|state| state.prefixes.iter().cloned());
        let pairs = [
            (
                "flags",
                Reply::Set(flags.into_iter().map(Reply::bulk).collect()),
            ),
            (
                "redirect",
                Reply::Integer(lock(&self.client.info).redirect()),
            ),
            ("prefixes", names_reply(Some(prefixes.collect()))),
        ];
        Reply::Map(pairs.map(|(name, value)| (Reply::bulk(name), value)).into())
    }

    /// Whether the connection has ever had an invalidation, so that some may be waiting. Also has
    /// the task woken by the next one.
    pub(in crate::redis) fn gets_invalidations(&self, cx: &Context<'_>) -> bool {
        self.client.invalidations.is_used(cx)
    }

    pub(in crate::redis) fn has_invalidations(&self) -> bool {
        self.client.invalidations.has_any()
    }

    /// The next invalidation that may be sent now. Redirected ones are passed on to their target.
    pub(in crate::redis) fn next_invalidation(&mut self) -> Option<Output> {
        // Invalidations do not wait for a blocked command: nothing of it is cached, and it may
        // never end.
        let finished = if self.is_blocked() {
            u64::MAX
        } else {
            self.finished_count
        };
        // `take` yields what may be sent once the commands up to that number have their replies.
        // Invalidations that other connections have redirected here wait for none (`u64::MAX`).
        let inbox = self.client.invalidations.clone();
        while let Some(names) = inbox.take(Origin::Own, finished) {
            if let Some(push) = self.own_invalidation(names) {
                return Some(Output::Pushes(vec![push]));
            }
        }
        while let Some(names) = inbox.take(Origin::Other, u64::MAX) {
            if let Some(push) = self.push_of(names) {
                return Some(Output::Pushes(vec![push]));
            }
        }
        None
    }

    /// The push for an invalidation that this connection has asked for. `None` if it is redirected,
    /// if the user may read none of its keys, or if the client cannot take pushes.
    fn own_invalidation(&mut self, mut names: Names) -> Option<Vec<Reply>> {
        let rights = self.present_rights();
        let state = self.tracking_state.as_mut()?;
        if let Some(names) = names.as_mut().filter(|_| state.mode == Mode::Broadcast) {
            names.retain(|name| {
                rights
                    .as_ref()
                    .is_ok_and(|rights| rights.may_by_any_rule(Right::Read, name))
            });
        }
        if names.as_ref().is_some_and(Vec::is_empty) {
            return None;
        }
        let Some(id) = state.redirect else {
            return self.push_of(names);
        };
        if let Some(other) = self.port.clients.get(id) {
            other.invalidations.put(Origin::Other, names);
            return None;
        }
        state.is_broken = true;
        (self.protocol == Protocol::V3).then(|| {
            vec![
                Reply::bulk("tracking-redir-broken"),
                Reply::Integer(id as i64),
            ]
        })
    }

    /// The push that invalidates these names. `None` for a RESP2 client that is no subscriber,
    /// which could not tell it from a reply.
    fn push_of(&self, names: Names) -> Option<Vec<Reply>> {
        match self.protocol {
            Protocol::V3 => Some(vec![Reply::bulk("invalidate"), names_reply(names)]),
            Protocol::V2 => self.is_subscriber().then(|| {
                vec![
                    Reply::bulk("message"),
                    Reply::bulk(INVALIDATE),
                    names_reply(names),
                ]
            }),
        }
    }
}
