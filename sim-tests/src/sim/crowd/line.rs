//! The connection of one client of a crowd. It sends requests, and records what comes of them.

mod commands;
mod outcome;

use super::chance::pick;
use super::round::{Round, Sent};
use super::scene::{PASSWORD, Scene, Server, User};
use super::words::{Words, words};
use crate::campaign::crowd::Habit;
use crate::history::End;
use crate::keyspace::{Seen, Step};
use crate::sim::conditions::{Groups, Wait, was_calm};
use crate::sim::faults::between;
use crate::sim::redis::{Connection, Failure, command, judge, redis_address};
use crate::sim::trace::now_us;
use crate::sim::{Key, RedisPort};
use bytes::Bytes;
use kv_redis::Reply;
use std::time::Duration;
use tokio::time::timeout;
use world::random::random_u64;

/// Limit for making a connection, and for logging in.
const CONNECT: Duration = Duration::from_secs(1);
/// Limit for a reply, unless the command blocks. It is above the servers' timeout.
const REPLY: Duration = Duration::from_secs(6);
/// In a calm cluster, a worker that has had no reply for this long is blocked (µs).
const BLOCKED: u64 = 700_000;
/// A scan has this much more time (µs). It takes many steps, and each waits for older locks.
const SCANNING: u64 = 6_000_000;
/// Time between two checks of a wait.
pub(super) const LOOK: Duration = Duration::from_millis(250);

/// Steps, and how they are sent.
#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) way: Way,
    pub(super) steps: Vec<Step>,
    /// The time to live, if a step gives one.
    pub(super) ttl_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    /// One command.
    Plain,
    /// One that waits for so many milliseconds, or with 0 for ever.
    Blocking(u64),
    /// `MGET` or `MSET`.
    Together,
    /// A transaction, whose last steps are a script.
    Multi { scripted: usize },
    /// One that `fails` does so after its steps.
    Script { fails: bool },
    /// `WATCH`. Each of its steps is an operation of its own.
    Watch,
    /// `KEYS`, likewise.
    Listing,
}

/// What some commands depend on. By default that is every key and every group.
#[derive(Clone, Default)]
pub(super) struct Needs {
    /// What their keys begin with.
    pub(super) prefix: Option<String>,
    /// A key of each shard that they use. None: they may use any.
    pub(super) keys: Vec<String>,
}

pub(super) struct Line {
    pub(super) port: RedisPort,
    pub(super) user: User,
    pub(super) connection: Connection,
    pub(super) machine: Key,
    pub(super) server: Server,
    number: u64,
    is_open: bool,
    /// It has sent [`SCRIPT`], so the digest should do.
    knows_script: bool,
    moved_to: Option<Server>,
    /// The request of a round that is answered next, and the names of its keys.
    awaited: Option<(Request, String)>,
    /// The first reply that was a failure, among those that [`Line::last_of`] has last passed over.
    pub(super) failure: Option<Reply>,
    /// What the commands that are under way depend on.
    pub(super) needs: Needs,
    /// The groups of its commands with an unknown outcome, and when the last of these ended (µs).
    /// The server lets no later write of the connection overtake them.
    in_doubt: Option<(Groups, u64)>,
}

impl Needs {
    /// What the clients of a round depend on. They wait for each other, so it is the same for all.
    fn of(round: &Round) -> Needs {
        let names = &round.names;
        // Scripts are stored in a shard of their own, messages pass through one, and a scan reads
        // all.
        let goes_beyond = [Habit::Scripts, Habit::Messages, Habit::Listing].map(|it| round.has(it));
        let keys = names.keys().filter(|_| !goes_beyond.contains(&true));
        Needs {
            prefix: (!round.has(Habit::Listing)).then(|| names.prefix.clone()),
            keys: keys.map(|key| names.name(key)).collect(),
        }
    }
}

/// The further time that a command has because it is a scan (µs).
pub(super) fn scanning(command: &str) -> u64 {
    let scans = ["KEYS", "SCAN", "RANDOMKEY"];
    SCANNING * u64::from(scans.iter().any(|name| name.eq_ignore_ascii_case(command)))
}

pub(super) fn encoded(words: &[impl AsRef<str>]) -> Bytes {
    command(&Vec::from_iter(words.iter().map(|w| w.as_ref().as_bytes())))
}

impl Line {
    /// Connects, logs in, and selects a database. `None`: that has failed.
    pub(super) async fn open(
        scene: &Scene,
        port: RedisPort,
        user: User,
        database: u8,
        server: Server,
    ) -> Option<Line> {
        let address = redis_address(port, server.0, server.1);
        let mut connection = timeout(CONNECT, Connection::open(&address))
            .await
            .ok()?
            .ok()?;
        let login = scene
            .has(Habit::Users)
            .then(|| format!("AUTH {user:?} {PASSWORD}"));
        let select = (database > 0).then(|| format!("SELECT {database}"));
        let first = Vec::from_iter(
            login
                .iter()
                .chain(&select)
                .map(|line| encoded(&words(line))),
        );
        let answers = connection.exchange(&first, CONNECT).await;
        answers
            .iter()
            .all(|answer| *answer == Ok(Reply::ok()))
            .then(|| Line {
                port,
                user,
                connection,
                machine: scene.machine(server),
                server,
                number: random_u64(),
                is_open: true,
                knows_script: false,
                moved_to: None,
                awaited: None,
                failure: None,
                needs: Needs::default(),
                in_doubt: None,
            })
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    /// The server to which it was last redirected.
    pub(super) fn moved_to(&self) -> Option<Server> {
        self.moved_to
    }

    /// The wait for a reply that was asked for at a time (µs).
    pub(super) fn wait(&self, scene: &Scene, since: u64) -> Wait {
        let Needs { prefix, keys } = &self.needs;
        let keys = if scene.doubts.has_backups {
            &[][..]
        } else {
            keys
        };
        let own = scene.groups_of(keys, since).through(self.machine);
        Wait {
            since,
            groups: self.in_doubt.map_or(own, |(earlier, _)| own.and(earlier)),
            ..scene.wait(Some(self.machine), prefix.as_deref())
        }
    }

    /// Sends a command that is in no history.
    pub(super) async fn ask(
        &mut self,
        scene: &Scene,
        words: &[impl AsRef<str>],
    ) -> Result<Reply, End> {
        self.needs = Needs::default();
        let (called, mut wait) = (now_us(), self.wait(scene, now_us()));
        wait.since += scanning(words[0].as_ref());
        self.awaited = None;
        self.is_open &= self.connection.send(&[encoded(words)]).await.is_ok();
        let reply = self.last_of(wait, 1).await;
        let outcome = self.outcome(scene, called, reply);
        scene.rounds.asked(outcome.as_ref().err().copied());
        outcome
    }

    /// Sends a pipeline, and records it in the history of a round. Returns whether all of it was
    /// answered.
    pub(super) async fn exchange(
        &mut self,
        scene: &Scene,
        round: &Round,
        requests: Vec<Request>,
    ) -> bool {
        let commands: Vec<Vec<Words>> = (requests.iter())
            .map(|request| self.commands(&round.names, request))
            .collect();
        let ops: Vec<Vec<usize>> = requests.iter().map(|one| self.call(round, one)).collect();
        round.state().active += 1;
        self.needs = Needs::of(round);
        let (called, bytes) = (
            now_us(),
            commands.iter().flatten().map(|words| encoded(words)),
        );
        self.is_open &= self
            .connection
            .send(&bytes.collect::<Vec<_>>())
            .await
            .is_ok();
        let blocks = requests
            .iter()
            .any(|one| matches!(one.way, Way::Blocking(_)));
        let leaves = !round.is_spent() && round.may(Habit::HangUps, if blocks { 9 } else { 80 });
        let leaves = leaves.then(|| between(0, pick(&[5, 30, 300])));
        let (mut is_whole, mut has_left) = (true, false);
        for ((request, commands), ops) in requests.iter().zip(commands).zip(ops) {
            let replies = self.last_reply(scene, round, request, commands.len(), ops[0]);
            let reply = match leaves {
                Some(after) => timeout(after, replies).await.unwrap_or_else(|_| {
                    has_left = true;
                    None
                }),
                None => replies.await,
            };
            round.state().waiters.retain(|(op, ..)| *op != ops[0]);
            self.is_open &= reply.is_some();
            has_left |= reply.is_none() && blocks && round.state().has_no_jobs;
            let ended = match has_left {
                true => Err(End::Unknown),
                false => self.ended(scene, &round.names, request, called, reply),
            };
            is_whole &= ended.is_ok();
            if has_left {
                round.deserted(&ops);
            } else if ended.is_ok() && request.steps.iter().any(Step::adds) {
                self.in_doubt.take_if(|(_, at)| *at < called);
                if self.port == RedisPort::Proxy {
                    scene.rounds.wrote(self.number, called);
                }
            }
            let parts = ops.len();
            for (place, op) in ops.into_iter().enumerate() {
                let own =
                    |seen: &Vec<Seen>| seen.chunks(seen.len() / parts).nth(place).map(Vec::from);
                round.answer(
                    op,
                    ended
                        .as_ref()
                        .map(|seen| own(seen).unwrap_or_default())
                        .map_err(|end| *end),
                );
            }
        }
        round.state().active -= 1;
        is_whole
    }

    /// Adds the operations of a request to the history.
    fn call(&self, round: &Round, request: &Request) -> Vec<usize> {
        let sent = Sent {
            connection: Some(self.number),
            is_proxy: self.port == RedisPort::Proxy,
            request: round.state().ops.len() as u64,
            ttl_ms: Some(request.ttl_ms),
            may_return: matches!(request.way, Way::Plain | Way::Blocking(_)),
            deserted: None,
        };
        let (port, server, line) = (self.port, self.server, self.number % 1000);
        let sender = format!("{port:?} {server:?} #{line} {:?}", request.way);
        let each = match request.way {
            Way::Watch | Way::Listing => 1,
            _ => request.steps.len(),
        };
        let call = |steps: &[Step]| round.call(sender.clone(), steps.to_vec(), sent);
        request.steps.chunks(each).map(call).collect()
    }

    /// Reads the replies to a request. `None`: the connection is lost, or given up.
    async fn last_reply(
        &mut self,
        scene: &Scene,
        round: &Round,
        request: &Request,
        count: usize,
        op: usize,
    ) -> Option<Reply> {
        self.awaited = Some((request.clone(), round.names.prefix.clone()));
        let Way::Blocking(ms) = request.way else {
            let mut wait = self.wait(scene, now_us());
            wait.since += u64::from(request.way == Way::Listing) * SCANNING;
            return self.last_of(wait, count).await;
        };
        let mut wait = self.wait(scene, now_us());
        let keys = match &request.steps[0] {
            Step::Move(from, _) => vec![*from],
            other => other.keys(),
        };
        round.state().waiters.push((op, keys, wait));
        let begun = wait;
        // Whoever closes the round judges one that waits for ever.
        wait.since = if ms == 0 {
            u64::MAX
        } else {
            wait.since + 1000 * ms
        };
        let gives_up =
            |_: &Wait| round.is_spent() && (begun.is_hopeless() || round.state().has_no_jobs);
        let reply = self.reply(wait, gives_up).await?;
        let is_blocked =
            now_us() > begun.since + BLOCKED && was_calm(begun.since, begun.since + BLOCKED);
        let is_refused = matches!(judge(reply.clone()), Err(Failure::Refused(why)) if !why.starts_with("MISCONF"));
        assert!(
            !(is_blocked && is_refused && request.steps[0].writes()),
            "I38: a worker that was blocked since {} µs is told {reply:?}",
            begun.since
        );
        Some(reply)
    }

    /// The last of so many replies, or the error for which a transaction was aborted.
    pub(super) async fn last_of(&mut self, wait: Wait, count: usize) -> Option<Reply> {
        let is_late = |wait: &Wait| now_us() > wait.since + REPLY.as_micros() as u64;
        let mut first_error = None;
        self.failure = None;
        for _ in 1..count {
            let reply = self.reply(wait, is_late).await?;
            if self.failure.is_none() && judge(reply.clone()).is_err() {
                self.failure = Some(reply.clone());
            }
            first_error = first_error.or(matches!(reply, Reply::Error(_)).then_some(reply));
        }
        match self.reply(wait, is_late).await? {
            Reply::Error(text) if text.starts_with("EXECABORT") => {
                first_error.or(Some(Reply::Error(text)))
            }
            reply => Some(reply),
        }
    }

    /// The next reply, which is due as `wait` says. `None`: the connection is lost, or given up.
    pub(super) async fn reply(
        &mut self,
        wait: Wait,
        gives_up: impl Fn(&Wait) -> bool,
    ) -> Option<Reply> {
        while self.is_open {
            match timeout(LOOK, self.connection.reply()).await {
                Ok(Ok(reply)) => return Some(reply),
                Ok(Err(_)) => self.is_open = false,
                Err(_) => {
                    wait.check(|| {
                        format!(
                            "server {:?} has not replied: {:?}",
                            self.server, self.awaited
                        )
                    });
                    self.is_open = !gives_up(&wait);
                }
            }
        }
        None
    }
}
