//! A client that holds the dialogues of `dialogues.txt`: the commands about connections, users,
//! settings and servers, which the soloists' model lacks (I60).

use super::line::{Line, encoded, scanning};
use super::round::PREFIX;
use super::scene::{Scene, User};
use crate::history::End;
use crate::sim::RedisPort;
use crate::sim::conditions::{
    AFTER_SILENCE, Groups, Since, Wait, has_overflowed, was_calm, was_touched,
};
use crate::sim::faults::between;
use crate::sim::trace::now_us;
use kv_redis::Reply;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use world::clock::now;
use world::glob;
use world::random::random_u64;

/// The dialogues. Its first paragraph explains them.
const ALL: &str = include_str!("dialogues.txt");
/// The sign of a reply that must come in the end.
const SOON: &str = " =~ ";
/// The sign of a reply that describes the health of the cluster, or writes that may fail unseen.
const IN_CALM: &str = " =? ";
/// What a cache is told when a group had no room for its events, and, as in Redis, when anybody
/// flushes any database.
const FORGET_ALL: &str = "__redis__:invalidate nil";
/// The marks behind which a cache may be told to forget all.
const FLUSHES: [&str; 4] = [
    "tracking: a shard is heard late, and everything is invalidated",
    "tracking: a server is in doubt, and invalidates everything",
    "flush: a shard is emptied",
    "tracking: a flush invalidates everything at its own server",
];

/// What the dialogues have in common whose databases others use too.
const SHARES_DATABASES: &str = "select 1";
/// What the dialogues have in common that need `maxmemory` to refuse writes.
const NEEDS_LIMIT: &str = "OOM *";

/// Holds dialogues as long as the crowd is busy.
pub(super) async fn run(scene: Arc<Scene>) {
    let mut dialogues = shuffled();
    // `hold_all` holds these too, once the upgrade is finished.
    dialogues.retain(|one| !(scene.doubts.limits_may_not_bind && one.contains(NEEDS_LIMIT)));
    for number in (0..).take_while(|_| scene.is_busy()) {
        let dialogue = dialogues[number % dialogues.len()];
        let ended = hold(&scene, dialogue, &format!("talk{number}")).await;
        // A write in doubt may come in the middle of any later dialogue in those databases.
        if ended == Err(End::Unknown) && dialogue.contains(SHARES_DATABASES) {
            dialogues.retain(|other| !other.contains(SHARES_DATABASES));
        }
        sleep(between(1, scene.crowd.pause_ms)).await;
    }
}

/// Holds each once more in the healed cluster.
pub(super) async fn hold_all(scene: &Scene) {
    for (number, dialogue) in shuffled().iter().enumerate() {
        if hold(scene, dialogue, &format!("last{number}")).await == Err(End::Unknown) {
            return;
        }
    }
}

fn shuffled() -> Vec<&'static str> {
    let mut all = Vec::from_iter(ALL.split("\n\n").skip(1));
    all.sort_by_cached_key(|_| random_u64());
    all
}

/// The words that one stands for.
fn expanded(word: String) -> Vec<String> {
    let counted = |sign| {
        word.split_once(sign)
            .map(|(it, n)| (it, n.parse().expect("a count")))
    };
    match (counted('×'), counted('…')) {
        (Some((it, count)), _) => Vec::from_iter((0..count).map(|n| format!("{it}{n}"))),
        (_, Some((it, length))) => vec![it.to_owned() + &"x".repeat(length - it.len())],
        _ => vec![word],
    }
}

/// A reply as words.
fn said(reply: &Reply) -> String {
    let joined = |all: Vec<String>| format!("({})", all.join(" "));
    match reply {
        Reply::Simple(text) | Reply::Error(text) | Reply::Double(text) => text.clone(),
        Reply::Bulk(text) => String::from_utf8_lossy(text).into(),
        Reply::Integer(number) => number.to_string(),
        Reply::Null | Reply::NullArray => "nil".into(),
        Reply::Array(all) | Reply::Set(all) => joined(all.iter().map(said).collect()),
        Reply::Map(all) => joined(all.iter().flat_map(|(a, b)| [said(a), said(b)]).collect()),
        other => format!("{other:?}"),
    }
}

/// The connections of a dialogue, by their names.
struct Talk<'a> {
    scene: &'a Scene,
    /// What `#` stands for.
    prefix: String,
    begun: u64,
    lines: BTreeMap<char, Line>,
    flushes: [Since; FLUSHES.len()],
    /// What `$` stands for.
    noted: String,
}

/// Holds a dialogue until it ends, or until a command fails.
async fn hold(scene: &Scene, dialogue: &str, name: &str) -> Result<(), End> {
    let prefix = format!("{PREFIX}-{name}-");
    let dialogue = dialogue.replace('#', &prefix).replace('§', name);
    let mut talk = Talk {
        scene,
        prefix,
        begun: now_us(),
        lines: BTreeMap::new(),
        flushes: FLUSHES.map(Since::now),
        noted: String::new(),
    };
    // All connections begin at once, so that none is of a later run of its server.
    let own = scene.any_server();
    for who in dialogue
        .lines()
        .skip(1)
        .flat_map(|step| step.chars().next())
    {
        if let Entry::Vacant(place) = talk.lines.entry(who) {
            let (port, server) = match who {
                'c' => (RedisPort::Proxy, scene.any_server()),
                'k' => (RedisPort::Cluster, own),
                's' => (RedisPort::Sentinel, own),
                _ => (RedisPort::Proxy, own),
            };
            let line = Line::open(scene, port, User::Admin, 0, server).await;
            place.insert(line.ok_or(End::Refused)?);
        }
    }
    for step in dialogue.lines().skip(1) {
        talk.take(&step.replace('$', &talk.noted)).await?;
    }
    world::mark!("campaign: a dialogue is held to its end");
    Ok(())
}

impl Talk<'_> {
    /// Takes one step: sends its commands, and judges the last reply.
    async fn take(&mut self, step: &str) -> Result<(), End> {
        let (who, rest) = (char::from(step.as_bytes()[0]), &step[1..]);
        let split = |sign| Some((sign, rest.split_once(sign)?));
        let parts = [SOON, IN_CALM, " = "].into_iter().find_map(split);
        let commands = parts.map_or(rest, |(_, (commands, _))| commands);
        let words = |command: &str| {
            let plain = |it: &str| it.replace('·', " ").replace('¶', "\n").replace('♯', "#");
            Vec::from_iter(command.split_whitespace().map(plain).flat_map(expanded))
        };
        let requests = Vec::from_iter(commands.split_terminator(';').map(|it| encoded(&words(it))));
        let names = commands
            .split(';')
            .filter_map(|it| it.split_whitespace().next());
        let (count, further) = (requests.len().max(1), names.map(scanning).sum());
        let wait = Wait::new(Some(self.line(who).machine));
        loop {
            let _ = self.line(who).connection.send(&requests).await;
            let Some((sign, (_, due))) = parts else {
                return Ok(());
            };
            let Some(reply) = self.reply(who, count, further, due).await? else {
                self.lines.remove(&who);
                return Ok(());
            };
            if due == "!" {
                self.noted = reply;
                return Ok(());
            } else if glob::matches(due.as_bytes(), reply.as_bytes(), false)
                || sign == IN_CALM && !self.was_calm(who)
            {
                return Ok(());
            }
            let prefix = self.prefix.clone();
            let story =
                || format!("I60: on the keys {prefix:?}, `{step}` is answered {reply:.900}");
            if sign != SOON {
                // A server that stops, or is cut off, closes its idle connections first.
                self.stay_open(AFTER_SILENCE).await?;
                panic!("{}", story());
            }
            if wait.is_hopeless() {
                return Err(End::Unknown);
            }
            wait.check(story);
            if !requests.is_empty() {
                // A command that another connection has left blocked may have failed.
                self.stay_open(between(1, 30)).await?;
            }
        }
    }

    /// Whether no command of a connection may have failed since the dialogue has begun.
    fn was_calm(&self, who: char) -> bool {
        was_calm(self.begun, now_us()) && !was_touched(self.lines[&who].machine, self.begun)
    }

    fn line(&mut self, who: char) -> &mut Line {
        self.lines.get_mut(&who).expect("it is not closed")
    }

    /// The last of so many replies, unless any of them is a failure. They have `further` time for
    /// scans (µs). `None`: the connection has closed, as is `due`.
    async fn reply(
        &mut self,
        who: char,
        count: usize,
        further: u64,
        due: &str,
    ) -> Result<Option<String>, End> {
        let (scene, begun) = (self.scene, self.begun);
        let has_overflowed = || has_overflowed(Groups::ALL, begun);
        let line = self.line(who);
        let reply = match line
            .last_of(line.wait(scene, now_us() + further), count)
            .await
        {
            None if due == "closed" => return Ok(None),
            None if has_overflowed() => return Err(End::Unknown),
            reply => line.failure.take().or(reply),
        };
        let reply = said(&line.outcome(scene, begun, reply)?);
        let may_forget = has_overflowed() || self.flushes.iter().any(Since::was_hit);
        let is_lost =
            scene.may_have_lost(&reply, begun) || may_forget && reply.contains(FORGET_ALL);
        if is_lost {
            Err(End::Refused)
        } else {
            Ok(Some(reply))
        }
    }

    /// Reads each connection for some time. It fails when one is lost, or gets a failure.
    async fn stay_open(&mut self, long: Duration) -> Result<(), End> {
        for line in self.lines.values_mut() {
            let until = now() + long;
            while let Ok(reply) = timeout(
                until.saturating_duration_since(now()),
                line.reply(Wait::UNBOUNDED, |_| false),
            )
            .await
            {
                line.outcome(self.scene, self.begun, reply)?;
            }
        }
        Ok(())
    }
}
