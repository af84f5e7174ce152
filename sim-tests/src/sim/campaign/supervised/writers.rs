//! Redis clients that write through any running machine, as through a balancer (I69, I70).
//!
//! Each appends unique tokens of one length to a key of its own. So each reply, which is the length
//! of the value, shows at once whether a write was lost or doubled.

use super::fleet::{Fleet, Machine, REDIS_PORT};
use crate::history::{Answer, Call};
use crate::sim::invariants;
use crate::sim::recorder::Recorder;
use crate::sim::redis::{Connection, Failure, command};
use crate::sim::trace::now_us;
use bytes::Bytes;
use kv_redis::Reply;
use kv_supervisor::Program;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use world::clock::now;
use world::random::random_u64;
use world::sync::lock;

/// The length of every token.
const TOKEN: usize = 8;
/// Time limit for a connection to be made.
const CONNECT: Duration = Duration::from_secs(1);
/// Time limit for a reply, above the servers' own.
const REPLY: Duration = Duration::from_secs(6);
/// The time in which each machine of a whole cluster must serve a client.
const SERVES: Duration = Duration::from_secs(30);

pub(super) struct Writer {
    fleet: Arc<Fleet>,
    recorder: Recorder,
    number: u64,
    key: String,
    sent: u64,
    acknowledged: Vec<String>,
    /// The tokens whose outcome is unknown.
    doubtful: Vec<String>,
    /// The tokens in the value, by the last reply.
    stored: usize,
}

/// Sends one command on a connection of its own.
async fn send(machine: &Machine, words: &[&[u8]]) -> Result<Reply, Failure> {
    let address = format!("{}:{REDIS_PORT}", machine.ip());
    let Ok(Ok(mut connection)) = timeout(CONNECT, Connection::open(&address)).await else {
        return Err(Failure::Refused(format!("no connection to {address}")));
    };
    let commands = [command(words)];
    connection.exchange(&commands, REPLY).await.remove(0)
}

impl Writer {
    pub(super) fn new(fleet: Arc<Fleet>, recorder: Recorder, number: u64) -> Writer {
        Writer {
            fleet,
            recorder,
            number,
            key: format!("writer-{number}"),
            sent: 0,
            acknowledged: Vec::new(),
            doubtful: Vec::new(),
            stored: 0,
        }
    }

    /// Writes until the run is over.
    pub(super) async fn run(mut self) -> Writer {
        loop {
            let pause_ms = 1 + random_u64() % self.fleet.options.pause_ms.max(1);
            sleep(Duration::from_millis(pause_ms)).await;
            if lock(&self.fleet.known).is_over {
                return self;
            }
            let mut up = self.fleet.living();
            up.retain(|machine| self.fleet.nodes.is_up(machine.key));
            if !up.is_empty() {
                let machine = &up[random_u64() as usize % up.len()];
                let _ = self.append(machine).await;
            }
        }
    }

    /// Writes and reads through each machine, and judges what it reads.
    pub(super) async fn finish(mut self) {
        for machine in self.fleet.living() {
            let since = now();
            while let Err(why) = self.append_and_read(&machine).await {
                if since.elapsed() >= SERVES {
                    self.fleet.fail(format!(
                        "I74: the cluster is whole, but the Redis port of {} has not served {} \
                         for {SERVES:?}: {why}",
                        machine.name, self.key
                    ));
                }
                sleep(Duration::from_millis(200)).await;
            }
        }
    }

    async fn append_and_read(&mut self, machine: &Machine) -> Result<(), String> {
        self.append(machine).await?;
        let words: [&[u8]; 2] = [b"GET", self.key.as_bytes()];
        let value = match send(machine, &words).await {
            Ok(Reply::Bulk(value)) => value,
            Ok(Reply::Null) => Bytes::new(),
            other => return Err(format!("GET: {other:?}")),
        };
        if let Err(why) = judge_value(&value, &self.acknowledged, &self.doubtful) {
            let (key, name) = (&self.key, &machine.name);
            let text = format!("I69: {key}, read through {name}: {why}");
            self.fleet.fail(text);
        }
        Ok(())
    }

    /// Appends a new token. The error says why that was not acknowledged.
    async fn append(&mut self, machine: &Machine) -> Result<(), String> {
        self.sent += 1;
        let (token, called) = (format!("<{:06}>", self.sent), now_us());
        let words: [&[u8]; 3] = [b"APPEND", self.key.as_bytes(), token.as_bytes()];
        let answered = send(machine, &words).await;
        let length = match &answered {
            Ok(Reply::Integer(length)) => Some(*length as u64),
            Err(Failure::Refused(why)) => return Err(format!("APPEND: {why}")),
            _ => None,
        };
        let (key, call) = (self.key.as_bytes(), Call::Append(token.clone().into()));
        (self.recorder).add(self.number, key, call, called, length.map(Answer::Length));
        let Some(length) = length else {
            self.doubtful.push(token);
            return Err(format!("APPEND: {answered:?}"));
        };
        self.acknowledged.push(token);
        self.judge_cluster(machine);
        let stored = length as usize / TOKEN;
        let (least, most) = (
            self.stored + 1,
            self.acknowledged.len() + self.doubtful.len(),
        );
        if !(least..=most).contains(&stored) {
            let what = if stored < least { "lost" } else { "doubled" };
            self.fleet.fail(format!(
                "I69: a write was {what}: after an APPEND through {}, {} has {stored} tokens \
                 instead of {least} to {most}",
                machine.name, self.key
            ));
        }
        self.stored = stored;
        Ok(())
    }

    /// I70, for a machine that has just acknowledged a write.
    fn judge_cluster(&self, machine: &Machine) {
        let of_member = machine.identity(Program::Member).and_then(|it| it.cluster);
        for cluster in machine.cluster().into_iter().chain(of_member) {
            if !self.fleet.has_served() {
                invariants::install_agreement();
            }
            let first = *lock(&self.fleet.known).served.get_or_insert(cluster);
            if cluster != first {
                self.fleet.fail(format!(
                    "I70: {} has acknowledged a write in cluster {cluster:032x}, after cluster \
                     {first:032x} has served clients",
                    machine.name
                ));
            }
        }
    }
}

/// A value must have each acknowledged token once, each doubtful one at most once, and no other.
fn judge_value(value: &[u8], acknowledged: &[String], doubtful: &[String]) -> Result<(), String> {
    let mut found = BTreeSet::new();
    for token in value.chunks(TOKEN) {
        let token = String::from_utf8_lossy(token).into_owned();
        if !acknowledged.contains(&token) && !doubtful.contains(&token) {
            return Err(format!("it has {token}, which was refused or never sent"));
        } else if let Some(token) = found.replace(token) {
            return Err(format!("it has {token} twice"));
        }
    }
    match acknowledged.iter().find(|token| !found.contains(*token)) {
        Some(token) => Err(format!("the acknowledged {token} is lost")),
        None => Ok(()),
    }
}

#[test]
fn a_lost_a_doubled_and_a_refused_token_are_noticed() {
    let [one, two, three] = [1, 2, 3].map(|n| format!("<{n:06}>"));
    let (acknowledged, doubtful) = ([one.clone()], [two.clone()]);
    let holds = |value: String| judge_value(value.as_bytes(), &acknowledged, &doubtful).is_ok();
    assert!(holds(one.clone()) && holds(format!("{one}{two}")));
    assert!(!holds(two.clone()));
    assert!(!holds(format!("{one}{two}{two}")));
    assert!(!holds(format!("{one}{three}")));
}
