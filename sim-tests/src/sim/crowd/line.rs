//! The connection of one client of a crowd. It sends requests, and records what comes of them.

use super::chance::{one_in, pick};
use super::round::{Round, Sent};
use super::scene::{PASSWORD, Scene, Server, User};
use super::words::{Names, Words, strings, words};
use crate::campaign::crowd::Habit;
use crate::keyspace::{Seen, Step};
use crate::serial::End;
use crate::sim::conditions::{Wait, was_calm};
use crate::sim::faults::between;
use crate::sim::redis::{Connection, Failure, command, judge, redis_address};
use crate::sim::trace::now_us;
use crate::sim::{Key, RedisPort};
use bytes::Bytes;
use kv_client::older::TOO_NEW;
use kv_redis::Reply;
use std::time::Duration;
use tokio::time::timeout;
use world::random::random_u64;

/// Runs the commands in its arguments, each behind the number of its words. An empty one fails.
const SCRIPT: &str = "local replies, at = {}, 1
    while at <= #ARGV do
      local last = at + tonumber(ARGV[at])
      if last == at then error('on purpose') end
      replies[#replies + 1] = redis.pcall(unpack(ARGV, at + 1, last))
      at = last + 1
    end
    return replies";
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

pub(super) struct Line {
    pub(super) port: RedisPort,
    pub(super) user: User,
    pub(super) connection: Connection,
    pub(super) machine: Key,
    /// A command was refused because its group is below level 3.
    pub(super) is_too_new: bool,
    pub(super) server: Server,
    number: u64,
    is_open: bool,
    /// It has sent [`SCRIPT`], so the digest should do.
    knows_script: bool,
    moved_to: Option<Server>,
    /// The request of a round that is answered next, and the names of its keys.
    awaited: Option<(Request, String)>,
}

pub(super) fn encoded(words: &[impl AsRef<str>]) -> Bytes {
    command(&Vec::from_iter(words.iter().map(|w| w.as_ref().as_bytes())))
}

impl Line {
    /// Connects, logs in, and selects a database. `None`: that has failed.
    pub(super) async fn open(
        scene: &Scene,
        (port, user, database): (RedisPort, User, u8),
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
                is_too_new: false,
                knows_script: false,
                moved_to: None,
                awaited: None,
            })
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    /// The server to which it was last redirected.
    pub(super) fn moved_to(&self) -> Option<Server> {
        self.moved_to
    }

    /// Sends a command that is in no history.
    pub(super) async fn ask(
        &mut self,
        scene: &Scene,
        words: &[impl AsRef<str>],
    ) -> Result<Reply, End> {
        let (called, mut wait) = (now_us(), Wait::new(Some(self.machine)));
        if ["KEYS", "SCAN", "RANDOMKEY"].contains(&words[0].as_ref()) {
            wait.since += SCANNING;
        }
        self.awaited = None;
        self.is_open &= self.connection.send(&[encoded(words)]).await.is_ok();
        let reply = self
            .reply(wait, |wait| {
                now_us() > wait.since + REPLY.as_micros() as u64
            })
            .await;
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
            let replies = self.last_reply(round, request, (commands.len(), ops[0]));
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
                false => self.ended(scene, (&round.names, request), called, reply),
            };
            is_whole &= ended.is_ok();
            if has_left {
                round.deserted(&ops);
            } else if ended.is_ok()
                && self.port == RedisPort::Proxy
                && request.steps.iter().any(Step::adds)
            {
                scene.rounds.wrote(self.number, called);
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
            spans_keys: request.way == Way::Together && !request.steps[0].writes(),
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

    /// The commands of a request. The reply to the last one tells its outcome.
    fn commands(&mut self, names: &Names, request: &Request) -> Vec<Words> {
        let steps = &request.steps[..];
        let plain = |step| names.command(step, request.ttl_ms);
        let with = |verb: &str, rest: &dyn Fn(&Step) -> Words| {
            vec![[words(verb), steps.iter().flat_map(rest).collect()].concat()]
        };
        let name = |step: &Step| vec![names.name(step.keys()[0])];
        match request.way {
            Way::Plain => vec![plain(&steps[0])],
            Way::Blocking(ms) => vec![names.blocking(&steps[0], ms)],
            Way::Together if steps[0].writes() => {
                with("MSET", &|s| names.command(s, 0)[1..3].to_vec())
            }
            Way::Together => with("MGET", &name),
            Way::Watch => with("WATCH", &name),
            Way::Listing => vec![words(&format!("KEYS {}*", names.prefix))],
            Way::Script { fails } => {
                let mut words = self.script(names, request, steps, true);
                words.extend(fails.then(|| "0".into()));
                vec![words]
            }
            Way::Multi { scripted } => {
                let (queued, scripted) = steps.split_at(steps.len() - scripted);
                let queued = queued
                    .iter()
                    .filter(|step| !matches!(step, Step::Guard(..)));
                let mut all = vec![words("MULTI")];
                all.extend(queued.map(plain));
                all.extend(
                    (!scripted.is_empty()).then(|| self.script(names, request, scripted, false)),
                );
                all.push(words("EXEC"));
                all
            }
        }
    }

    /// `may_fail`: an unknown digest would refuse all of the request.
    fn script(
        &mut self,
        names: &Names,
        request: &Request,
        steps: &[Step],
        may_fail: bool,
    ) -> Words {
        let mut declared: Vec<usize> = steps.iter().flat_map(Step::keys).collect();
        declared.dedup();
        let share = pick(&[1, 1, 2, 4]);
        declared.retain(|_| one_in(share));
        // Scripts with the same first key share a transaction.
        if self.port == RedisPort::Proxy && one_in(2) {
            declared.insert(0, 0);
        }
        let only_reads = if !steps.iter().any(Step::writes) && one_in(2) {
            "_RO"
        } else {
            ""
        };
        let knows = std::mem::replace(&mut self.knows_script, true);
        let mut all = match knows && may_fail && one_in(2) {
            true => {
                let code = kv_script::Code::script(SCRIPT.as_bytes());
                vec![
                    format!("EVALSHA{only_reads}"),
                    code.expect("it compiles").digest,
                ]
            }
            false => vec![format!("EVAL{only_reads}"), SCRIPT.into()],
        };
        all.push(declared.len().to_string());
        all.extend(declared.into_iter().map(|key| names.name(key)));
        for words in steps.iter().map(|step| names.command(step, request.ttl_ms)) {
            all.push(words.len().to_string());
            all.extend(words);
        }
        all
    }

    /// Reads the replies to a request. `None`: the connection is lost, or given up.
    async fn last_reply(
        &mut self,
        round: &Round,
        request: &Request,
        (count, op): (usize, usize),
    ) -> Option<Reply> {
        self.awaited = Some((request.clone(), round.names.prefix.clone()));
        let mut wait = Wait::new(Some(self.machine));
        if request.way == Way::Listing {
            wait.since += SCANNING;
        }
        let Way::Blocking(ms) = request.way else {
            let is_late = |wait: &Wait| now_us() > wait.since + REPLY.as_micros() as u64;
            let mut first_error = None;
            for _ in 1..count {
                let reply = self.reply(wait, is_late).await?;
                first_error = first_error.or(matches!(reply, Reply::Error(_)).then_some(reply));
            }
            return match self.reply(wait, is_late).await? {
                Reply::Error(text) if text.starts_with("EXECABORT") => {
                    first_error.or(Some(Reply::Error(text)))
                }
                reply => Some(reply),
            };
        };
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

    /// What a reply says of a command's outcome.
    ///
    /// # Panics
    /// When it has failed in a calm cluster.
    pub(super) fn outcome(
        &mut self,
        scene: &Scene,
        called: u64,
        reply: Option<Reply>,
    ) -> Result<Reply, End> {
        let is_old = || !scene.levels.is_level_3_since(called);
        if let Some(Reply::Error(text)) = &reply {
            tracing::debug!(server = ?self.server, called, text, "an error");
        }
        let lost = || Err(Failure::Unknown("the connection is lost".into()));
        let (end, why) = match reply.map_or_else(lost, judge) {
            Ok(Reply::Error(text))
                if (text.contains(TOO_NEW) || text.starts_with("CROSSSLOT")) && is_old() =>
            {
                self.is_too_new = true;
                return Err(End::Refused);
            }
            Err(Failure::Unknown(why)) if why.contains(TOO_NEW) && is_old() => {
                self.is_too_new = true;
                return Err(End::Unknown);
            }
            Ok(reply) => return Ok(reply),
            Err(moved) if moved.moved_to().is_some() => {
                let part = |n| moved.moved_to()?.split(['.', ':']).nth(n)?.parse().ok();
                self.moved_to = part(2).zip(part(3));
                return Err(End::Refused);
            }
            Err(Failure::Refused(why)) => (End::Refused, why),
            Err(Failure::Unknown(why)) => (End::Unknown, why),
        };
        let server = self.server;
        assert!(
            !was_calm(called, now_us()),
            "I41: a command of {called} µs to server {server:?} has failed without a fault: {why}"
        );
        Err(end)
    }

    /// What was seen of each step of a request.
    fn ended(
        &mut self,
        scene: &Scene,
        (names, request): (&Names, &Request),
        called: u64,
        reply: Option<Reply>,
    ) -> Result<Vec<Seen>, End> {
        let (steps, told) = (&request.steps[..], reply.clone());
        let reply = self.outcome(scene, called, reply).inspect_err(|end| {
            let is_told = *end == End::Unknown && told.is_some();
            assert!(
                !is_told || !matches!(request.way, Way::Blocking(_)),
                "I38: the worker of {called} µs may have lost a job, and is told {told:?}"
            );
        })?;
        let is_denied = self.user == User::Reader && steps.iter().any(Step::writes);
        let each = |steps: &[Step], replies: &[Reply]| -> Vec<Seen> {
            let seen = steps.iter().zip(replies);
            seen.map(|(step, reply)| names.seen(step, reply)).collect()
        };
        Ok(match (request.way, &reply) {
            (_, Reply::Error(text)) if is_denied && text.starts_with("NOPERM") => {
                return Err(End::Refused);
            }
            _ if is_denied => panic!("I42: a user who may only read has sent {steps:?}: {reply:?}"),
            (Way::Script { fails: true }, Reply::Error(text)) if text.contains("on purpose") => {
                vec![Seen::Anything; steps.len()]
            }
            (Way::Script { .. }, Reply::Error(text)) if text.starts_with("NOSCRIPT") => {
                self.knows_script = false;
                return Err(End::Refused);
            }
            (Way::Multi { .. }, Reply::Error(text))
                if text.starts_with("EXECABORT") && is_guarded(steps) =>
            {
                return Err(End::Refused);
            }
            (Way::Multi { .. }, Reply::NullArray) if is_guarded(steps) => return Err(End::Refused),
            (Way::Blocking(ms), Reply::NullArray | Reply::Null) => {
                let is_early = ms == 0 || now_us() < called + 1000 * ms;
                assert!(
                    !is_early || !was_calm(called, now_us()),
                    "I38: the worker of {called} µs has got nothing before its {ms} ms were over"
                );
                each(steps, &[reply])
            }
            (Way::Plain | Way::Blocking(_), _) => each(steps, &[reply]),
            (Way::Watch | Way::Together, Reply::Simple(_)) => vec![Seen::Anything; steps.len()],
            (Way::Together | Way::Script { fails: false }, Reply::Array(replies)) => {
                each(steps, replies)
            }
            (Way::Listing, Reply::Array(_)) => {
                let listed =
                    Vec::from_iter(strings(&reply).into_iter().map(|name| names.find(name)));
                names
                    .keys()
                    .map(|key| Seen::Number(listed.contains(&Some(key)).into()))
                    .collect()
            }
            (Way::Multi { scripted }, Reply::Array(replies)) => {
                let guards = steps
                    .iter()
                    .filter(|step| matches!(step, Step::Guard(..)))
                    .count();
                let mut replies = replies.clone();
                match replies.pop_if(|_| scripted > 0) {
                    Some(Reply::Array(of_script)) => replies.extend(of_script),
                    other => replies.extend(other),
                }
                [
                    vec![Seen::Anything; guards],
                    each(&steps[guards..], &replies),
                ]
                .concat()
            }
            _ => panic!("I39: {request:?} of {called} µs was answered {reply:?}"),
        })
    }
}

fn is_guarded(steps: &[Step]) -> bool {
    matches!(steps[0], Step::Guard(..))
}
