//! Sends one request to the controllers until one of them answers it. Tries them in turn, follows
//! hints to the leader, and records whether an attempt may have been executed without an answer.

mod leader;
mod level;
mod users;

use crate::api::{CHANNEL, Request, Response};
use crate::finder::Finder;
use bytes::Bytes;
use raft_api::Members;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::Boxed;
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

/// Why a request has no final answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    /// An attempt may have been executed.
    pub in_doubt: bool,
    /// The last attempt's failure.
    pub reason: String,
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

    /// Asks one server for its status, once. `None`: the answer cannot be read.
    pub async fn status(
        &self,
        server: &str,
        deadline: Duration,
    ) -> Result<Option<Response>, CallError> {
        let link = self.link(server);
        let reply = link
            .call(CHANNEL, encode(&Request::Status), deadline)
            .await?;
        Ok(crate::status_wire::from_bytes(&reply, link.peer_protocol()))
    }

    /// Sends a request until a server answers it, or the deadline passes. Other servers are asked
    /// after "not the leader", "busy" and "unknown". The answer "malformed" is returned only if the
    /// request has an older form that the caller can use instead.
    pub fn send<'a>(
        &'a self,
        request: &'a Request,
        deadline: Duration,
    ) -> Boxed<'a, Result<Response, Failure>> {
        Box::pin(async move {
            let until = now() + deadline;
            let body: Bytes = encode(request);
            let mut failure = Failure {
                in_doubt: false,
                reason: "no time was left to ask".into(),
            };
            if self.servers().is_empty() {
                failure.reason = "no controllers are given".into();
                return Err(failure);
            }
            for failures in 1.. {
                let left = until.saturating_duration_since(now());
                if left.is_zero() {
                    break;
                }
                let server = self.next();
                let answer = self.ask(&server, body.clone(), left.min(ATTEMPT)).await;
                let mut leader = None;
                match answer.map(|reply| decode::<Response>(&reply)) {
                    Ok(Some(response)) => {
                        let Some(reason) = retry_reason(&server, &response) else {
                            return self.answered(&server, response, failure);
                        };
                        failure.reason = reason;
                        match response {
                            Response::Malformed(_) if request.has_older_form() => {
                                return Ok(response);
                            }
                            Response::Unknown => failure.in_doubt = true,
                            Response::NotLeader(named) => {
                                leader = named.map(|(_, address)| address)
                            }
                            _ => {}
                        }
                    }
                    Ok(None) => {
                        failure.in_doubt = true;
                        failure.reason =
                            format!("{server} gave an answer that this version does not know");
                    }
                    Err(error) => {
                        failure.in_doubt |= matches!(error, CallError::NoAnswer { .. });
                        // A login is refused slowly: the last attempt may be too short to hear it.
                        let is_silent =
                            matches!(error, CallError::NotSent { .. }) && now() >= until;
                        if !(is_silent && failure.reason.contains(DENIED)) {
                            failure.reason = error.to_string();
                        }
                        if matches!(error, CallError::TooLarge { .. }) {
                            break;
                        }
                    }
                }
                let leader = leader.filter(|address| *address != server);
                // A new hint is followed at once. Only every other one, because two servers may
                // name each other.
                let at_once = leader.is_some() && failures % 2 == 1;
                self.not_served_by(&server, leader);
                if !at_once {
                    self.pause(failures, until).await;
                }
            }
            Err(failure)
        })
    }

    /// Pauses after this number of failed attempts, at most until `until`.
    async fn pause(&self, failures: u32, until: Instant) {
        // Until somebody has let it in, more connections would only repeat a refused login.
        let is_connected = || self.known().links.values().any(|it| it.peer().is_some());
        if failures > 1 && (self.finder.cluster().is_some() || is_connected()) {
            self.finder.search();
        }
        let rounds = failures / self.servers().len() as u32;
        let pause = (MIN_PAUSE * (1 << rounds.min(8))).min(MAX_PAUSE);
        let left = until.saturating_duration_since(now());
        world::clock::sleep(pause.min(left)).await;
    }

    /// The final answer, after the earlier attempts in `failure`. Most answers remove the doubt
    /// about those: they concern the same number of the same session. A refusal does not, because
    /// an earlier attempt may have been executed before the session refused this one.
    fn answered(
        &self,
        server: &str,
        response: Response,
        failure: Failure,
    ) -> Result<Response, Failure> {
        self.served_by(server);
        let why = match response {
            Response::Refused(refusal) if failure.in_doubt => refusal.to_string(),
            Response::Full(why) if failure.in_doubt => why,
            Response::Invalid(why) if failure.in_doubt && why.starts_with(DENIED) => why,
            response => return Ok(response),
        };
        Err(Failure {
            in_doubt: true,
            reason: format!("{} and then refused: {why}", failure.reason),
        })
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
        let own = self.hello.clone();
        let check = move |peer: &Hello| check(&own(), peer);
        let link = Link::new(
            server,
            Limits::default(),
            self.hello.clone(),
            Arc::new(check),
        );
        known.links.insert(server.to_string(), link.clone());
        link
    }

    fn known(&self) -> std::sync::MutexGuard<'_, Known> {
        lock(&self.known)
    }
}

/// Why another server must be asked after this answer. `None` when the answer is final.
fn retry_reason(server: &str, response: &Response) -> Option<String> {
    match response {
        Response::NotLeader(_) => Some(format!("{server} does not lead")),
        Response::Busy => Some(format!("{server} is busy or not ready")),
        Response::Unknown => Some(format!("{server} could not say whether it was committed")),
        Response::Malformed(reason) => Some(format!(
            "{server} is of another version: {reason}; upgrade all servers, then run `kvctl upgrade finish`"
        )),
        _ => None,
    }
}

/// Accepts a controller, and only one of the same cluster if both sides know theirs.
fn check(own: &Hello, peer: &Hello) -> Result<(), String> {
    if peer.group != Some(0) {
        return Err(match peer.group {
            Some(group) => format!("this is a server of group {group}, expected a controller"),
            None => "this is a client, expected a controller".into(),
        });
    }
    match (own.cluster, peer.cluster) {
        (Some(own), Some(peer)) if own != peer => Err(format!(
            "the controller belongs to cluster {peer:032x}, we to {own:032x}"
        )),
        _ => Ok(()),
    }
}
