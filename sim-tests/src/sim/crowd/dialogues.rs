//! A client that holds the dialogues of `dialogues.txt`: the commands about connections, users,
//! settings and servers, which the soloists' model lacks (I60).

use super::line::{Line, encoded};
use super::round::PREFIX;
use super::scene::{Scene, User};
use crate::sim::RedisPort;
use crate::sim::conditions::{
    AFTER_SILENCE, Since, Wait, has_overflowed, was_any_touched, was_calm,
};
use crate::sim::faults::between;
use crate::sim::trace::now_us;
use kv_redis::{Reply, glob};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::sleep;
use world::random::random_u64;

/// The dialogues. Its first paragraph explains them.
const ALL: &str = include_str!("dialogues.txt");
/// What a subscriber and a cache are told when a group had no room for their events.
const LOSSES: [&str; 2] = ["has dropped messages", FORGET_ALL];
/// As in Redis, every cache is also told this when anybody flushes any database.
const FORGET_ALL: &str = "__redis__:invalidate nil";
const FLUSHES: [&str; 2] = [
    "flush: a shard is emptied",
    "tracking: a flush invalidates everything at its own server",
];

/// Holds dialogues as long as the crowd is busy.
pub(super) async fn run(scene: Arc<Scene>) {
    for (number, dialogue) in shuffled().iter().cycle().enumerate() {
        if !scene.is_busy() {
            return;
        }
        hold(&scene, dialogue, &format!("talk{number}")).await;
        sleep(between(0, scene.crowd.pause_ms)).await;
    }
}

/// Holds each once more in the healed cluster, where no fault excuses a wrong reply.
pub(super) async fn hold_all(scene: &Scene) {
    let is_calm = || was_calm(now_us(), now_us());
    if !is_calm() {
        sleep(AFTER_SILENCE).await;
    }
    for (number, dialogue) in shuffled().iter().enumerate().take_while(|_| is_calm()) {
        hold(scene, dialogue, &format!("last{number}")).await;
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

/// `None`: a fault has ended it.
async fn hold(scene: &Scene, dialogue: &str, name: &str) -> Option<()> {
    let dialogue = dialogue.replace('#', &format!("{PREFIX}-{name}-"));
    let dialogue = dialogue.replace('§', name);
    let (begun, own) = (now_us(), scene.any_server());
    let flushes = FLUSHES.map(Since::now);
    let (mut lines, mut noted) = (BTreeMap::new(), String::new());
    for step in dialogue.lines().skip(1) {
        let step = step.replace('$', &noted);
        let (who, rest) = step.split_at(1);
        if !lines.contains_key(who) {
            let (port, server) = match who {
                "c" => (RedisPort::Proxy, scene.any_server()),
                "k" => (RedisPort::Cluster, own),
                "s" => (RedisPort::Sentinel, own),
                _ => (RedisPort::Proxy, own),
            };
            let line = Line::open(scene, (port, User::Admin, 0), server).await?;
            lines.insert(who.to_owned(), line);
        }
        let (line, soon) = (lines.get_mut(who)?, rest.split_once(" =~ "));
        let parts = soon.or(rest.split_once(" = "));
        let (commands, due) = parts.map_or((rest, None), |(it, due)| (it, Some(due)));
        let words = |command: &str| {
            let plain = |it: &str| it.replace('·', " ").replace('¶', "\n").replace('♯', "#");
            Vec::from_iter(command.split_whitespace().map(plain).flat_map(expanded))
        };
        let requests = Vec::from_iter(commands.split_terminator(';').map(|it| encoded(&words(it))));
        let wait = Wait::new(Some(line.machine));
        loop {
            let _ = line.connection.send(&requests).await;
            let Some(due) = due else { break };
            let (count, patience) = (requests.len().max(1), scene.wait_for_reply(line.machine));
            let reply = match line.last_of(patience, count).await {
                None if due == "closed" => break,
                None if has_overflowed() => return None,
                reply => said(&line.outcome(scene, begun, reply).ok()?),
            };
            if has_overflowed() && LOSSES.iter().any(|sign| reply.contains(sign))
                || flushes.iter().any(Since::was_hit) && reply.contains(FORGET_ALL)
            {
                return None;
            } else if due == "!" {
                noted = reply;
            } else if !glob::matches(due.as_bytes(), reply.as_bytes(), false) {
                let story = || format!("I60: `{step}` is answered {reply:.900}");
                // A server may have restarted, or a write of an earlier dialogue have come late.
                let lately = begun.saturating_sub(AFTER_SILENCE.as_micros() as u64)..now_us();
                (was_calm(begun, now_us()) && !was_any_touched(lately)).then_some(())?;
                assert!(soon.is_some(), "{}", story());
                wait.check(story);
                if !requests.is_empty() {
                    sleep(between(1, 60)).await;
                }
                continue;
            }
            break;
        }
    }
    world::mark!("campaign: a dialogue is held to its end");
    Some(())
}
