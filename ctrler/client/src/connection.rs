//! Sends one request to the controllers until one of them answers it. Tries them in turn, follows
//! hints to the leader, and records whether an attempt may have been executed without an answer.

mod channels;
mod choice;

use crate::api::{CHANNEL, Request, Response};
use crate::error::ClientError;
use crate::finder::Finder;
use bytes::Bytes;
use raft_api::Members;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::clock::{Instant, now};
use world::codec::{decode, encode};
use world::net::credentials::DENIED;
use world::net::{CallError, Hello, Limits, Link};
use world::sync::lock;

/// Longest wait for one server's answer. Then the next one is asked.
const ATTEMPT: Duration = Duration::from_millis(1000);
/// Pause after a failed attempt. Doubles each time all servers have failed, up to [`MAX_PAUSE`].
const MIN_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_millis(200);
/// Most links to addresses that are known only from hints. Above it, all of those are dropped.
const MAX_HINTED: usize = 16;

/// What is said of a controller that does not know a request, or whose reply cannot be read.
const OTHER_VERSION: &str =
    "is of another version: upgrade all servers, then run `kvctl upgrade finish`";

/// Why a request has no final answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    /// An attempt may have been executed.
    pub in_doubt: bool,
    /// The last attempt's failure.
    pub reason: String,
}

impl From<Failure> for ClientError {
    fn from(Failure { in_doubt, reason }: Failure) -> ClientError {
        match in_doubt {
            true => ClientError::Unknown(reason),
            false => ClientError::Unavailable(reason),
        }
    }
}

/// An encoded request, and how it is repeated.
struct Call {
    channel: u8,
    body: Bytes,
    /// Longest wait for one server's answer.
    attempt: Duration,
    /// It may change something, so an attempt without an answer leaves its outcome in doubt.
    changes: bool,
}

/// What one controller's reply means for a call.
enum Verdict<T> {
    /// The result, whatever became of earlier attempts.
    Final(T),
    /// The result, unless an earlier attempt is in doubt: that may have been executed before this
    /// one was refused for the given reason.
    Refused(T, String),
    /// Nothing happened. The leader's address, if the controller knows it.
    NotLeader(Option<String>),
    /// Nothing happened.
    Busy,
    /// The controller does not know the request. Nothing happened.
    OtherVersion,
    /// The request may have been executed.
    Unknown,
}

/// Connections to the controllers.
pub(crate) struct ControllerConn {
    /// Knows where the controllers are.
    pub finder: Finder,
    hello: Arc<dyn Fn() -> Hello + Send + Sync>,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    links: BTreeMap<String, Link>,
    /// The server that served the last request, or that a hint has named since.
    leader: Option<String>,
    /// Index of the server to ask when no leader is known.
    turn: usize,
}

impl ControllerConn {
    pub fn new(finder: Finder, hello: Arc<dyn Fn() -> Hello + Send + Sync>) -> ControllerConn {
        ControllerConn {
            finder,
            hello,
            known: Mutex::default(),
        }
    }

    /// All addresses at which a controller may be: those of the present controllers, then the
    /// others that the caller has given.
    pub fn servers(&self) -> Vec<String> {
        self.finder.controllers()
    }

    /// Begins to follow where the controllers are. One has just served a request.
    pub fn learn(&self) {
        let served = self.known().leader.clone();
        self.finder.follow(served);
    }

    /// Asks all controllers at once who they are. Returns the answers that come in time.
    pub async fn members(self: &Arc<Self>, deadline: Duration) -> Vec<Members> {
        let mut servers = self.servers();
        let hinted = self.known().leader.clone();
        servers.extend(hinted.filter(|leader| !servers.contains(leader)));
        let body: Bytes = encode(&Request::Members);
        let ask = |server: String| {
            let (conn, body) = (self.clone(), body.clone());
            world::sync::spawn(async move { conn.ask(&server, body, deadline).await })
        };
        let asked: Vec<_> = servers.into_iter().map(ask).collect();
        let mut found = Vec::new();
        for answer in asked {
            if let Ok(Ok(answer)) = answer.await
                && let Some(Response::Members(members)) = decode(&answer)
            {
                found.push(members);
            }
        }
        found
    }

    /// Sends a request to one server, once.
    pub async fn ask(
        &self,
        server: &str,
        body: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let link = self.link(server);
        link.call(CHANNEL, body, deadline).await
    }

    /// Sends a call until a controller gives its result, or the deadline passes. `judge` reads each
    /// reply, and returns `None` if it cannot.
    async fn repeat<T>(
        &self,
        call: Call,
        deadline: Duration,
        judge: impl Fn(&[u8]) -> Option<Verdict<T>>,
    ) -> Result<T, Failure> {
        let until = now() + deadline;
        let (mut in_doubt, mut reason) = (false, "no time was left to ask".to_owned());
        if self.servers().is_empty() {
            let reason = "no controllers are given".into();
            return Err(Failure { in_doubt, reason });
        }
        for failures in 1.. {
            let left = until.saturating_duration_since(now());
            if left.is_zero() {
                break;
            }
            let (server, mut leader) = (self.next(), None);
            let link = self.link(&server);
            let reply = link.call(call.channel, call.body.clone(), left.min(call.attempt));
            reason = match reply.await.map(|reply| judge(&reply)) {
                Ok(Some(Verdict::Refused(_, why))) if in_doubt => {
                    reason = format!("{reason} and then refused: {why}");
                    break;
                }
                Ok(Some(Verdict::Final(result) | Verdict::Refused(result, _))) => {
                    self.served_by(&server);
                    return Ok(result);
                }
                Ok(Some(Verdict::NotLeader(named))) => {
                    leader = named.filter(|address| *address != server);
                    format!("{server} does not lead")
                }
                Ok(Some(Verdict::Busy)) => format!("{server} is busy or not ready"),
                Ok(Some(Verdict::OtherVersion)) => format!("{server} {OTHER_VERSION}"),
                Ok(Some(Verdict::Unknown)) => {
                    in_doubt |= call.changes;
                    format!("{server} could not say whether it was committed")
                }
                Ok(None) => {
                    in_doubt |= call.changes;
                    format!("{server} {OTHER_VERSION}")
                }
                Err(error @ CallError::TooLarge { .. }) => {
                    reason = error.to_string();
                    break;
                }
                // A login is refused slowly: the last attempt may be too short to hear it.
                Err(CallError::NotSent { .. }) if now() >= until && reason.contains(DENIED) => {
                    reason
                }
                Err(error) => {
                    in_doubt |= call.changes && matches!(error, CallError::NoAnswer { .. });
                    error.to_string()
                }
            };
            // A new hint is followed at once. Only every other one, because two servers may name
            // each other.
            let at_once = leader.is_some() && failures % 2 == 1;
            self.not_served_by(&server, leader);
            if !at_once {
                self.pause(failures, until).await;
            }
        }
        Err(Failure { in_doubt, reason })
    }

    /// Pauses after this number of failed attempts, at most until `until`.
    async fn pause(&self, failures: u32, until: Instant) {
        // Until somebody has let it in, more connections would only repeat a refused login.
        let is_connected = || self.known().links.values().any(|it| it.is_connected());
        if failures > 1 && (self.finder.cluster().is_some() || is_connected()) {
            self.finder.search();
        }
        let rounds = failures / self.servers().len() as u32;
        let pause = (MIN_PAUSE * (1 << rounds.min(8))).min(MAX_PAUSE);
        let left = until.saturating_duration_since(now());
        world::clock::sleep(pause.min(left)).await;
    }

    /// The server to ask: the presumed leader, or the next in turn.
    fn next(&self) -> String {
        let servers = self.servers();
        let known = self.known();
        let turn = known.turn % servers.len();
        known
            .leader
            .clone()
            .unwrap_or_else(|| servers[turn].clone())
    }

    fn served_by(&self, server: &str) {
        self.known().leader = Some(server.to_string());
    }

    /// Moves on from a server that did not serve the request. `hint`: the leader that it named.
    fn not_served_by(&self, server: &str, hint: Option<String>) {
        let servers = self.servers();
        if let Some(stranger) = hint.as_ref().filter(|hint| !servers.contains(hint)) {
            self.finder.note_stranger(stranger);
        }
        let mut known = self.known();
        // A concurrent call may have found the leader in the meantime.
        if known
            .leader
            .as_deref()
            .is_none_or(|leader| leader == server)
            || hint.is_some()
        {
            known.leader = hint;
        }
        if let Some(place) = servers.iter().position(|s| s == server) {
            known.turn = place + 1;
        }
    }

    fn link(&self, server: &str) -> Link {
        let servers = self.servers();
        let mut known = self.known();
        if let Some(link) = known.links.get(server) {
            return link.clone();
        }
        if known.links.len() >= servers.len() + MAX_HINTED {
            known.links.retain(|address, _| servers.contains(address));
        }
        let link = crate::group::link(server, 0, Limits::default(), self.hello.clone());
        known.links.insert(server.to_string(), link.clone());
        link
    }

    fn known(&self) -> std::sync::MutexGuard<'_, Known> {
        lock(&self.known)
    }
}
