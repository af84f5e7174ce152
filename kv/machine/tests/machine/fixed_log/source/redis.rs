//! Logs the requests of `redis.txt`.

use super::recorder::Recorder;
use super::requests::{choices, ops, parse, words};
use bytes::Bytes;
use ctrler_client::config::GroupId;
use kv_machine::command::Command;
use kv_redis::blocking::Blocking;
use kv_redis::level::NEWEST;
use kv_redis::{Protocol, Reply};
use kv_wire::api::{Op, Outcome, Response};
use std::collections::{BTreeMap, BTreeSet};

/// The group that gets them.
pub const GROUP: GroupId = 1;

struct Script<'a> {
    log: &'a mut Recorder,
    /// The form of each key in capitals, unless a write may have changed it.
    forms: BTreeMap<String, &'static str>,
    /// The last reply to `DUMP`.
    payload: Bytes,
}

pub fn record(log: &mut Recorder) {
    log.start(GROUP, NEWEST, &[GROUP]);
    log.subscribe();
    let mut script = Script {
        log,
        forms: BTreeMap::new(),
        payload: Bytes::new(),
    };
    for line in include_str!("redis.txt").lines() {
        match line.split_once(' ') {
            None | Some(("#", _)) => {}
            Some(("wait", ms)) => script.log.elapsed_ms += ms.parse::<u64>().expect("a number"),
            Some(("reap", _)) => _ = script.log.propose(Command::Expire { shard: 0 }),
            Some(("vary", pattern)) => script.vary(&choices(pattern)),
            Some(_) => {
                for request in line.split("; ").flat_map(choices) {
                    assert!(script.run(&request, "small"), "{request} reaches no log");
                }
            }
        }
    }
}

impl Script<'_> {
    fn vary(&mut self, requests: &[String]) {
        let by_name = requests
            .iter()
            .map(|request| (request.split(' ').next(), request));
        let last: BTreeMap<_, _> = by_name.collect();
        for form in ["paged", "small"] {
            let logged = requests.iter().filter(|request| self.run(request, form));
            assert!(logged.count() > 0, "{requests:?} reach no log");
        }
        for request in last.values() {
            for spoiled in spoiled(request) {
                self.run(&spoiled, "small");
            }
        }
    }

    /// Logs a request on keys of this form. Returns false if a port refuses it.
    fn run(&mut self, request: &str, form: &'static str) -> bool {
        let mut words = words(request);
        for word in words.iter_mut().filter(|word| *word == "<payload>") {
            *word = self.payload.clone();
        }
        let Some(op) = parse(&words, self.log.unix_ms()) else {
            return false;
        };
        let op = op.corrected(NEWEST);
        let keys: Vec<&str> = request.split(' ').filter(|word| is_key(word)).collect();
        for key in &keys {
            if self.forms.insert(key.to_string(), form) != Some(form) {
                self.log.execute(
                    &format!("{key} is {form}"),
                    0,
                    ops(&format!("copy {key}.{form} {key} replace")),
                );
            }
        }
        let writes = matches!(op, kv_redis::Op::Write(_));
        let tries = tries(op, self.log.elapsed_ms);
        let Response::Written(outcomes) = self.log.execute(request, 0, tries) else {
            panic!("{request} is not carried out");
        };
        if let ([Outcome::Reply(Reply::Bulk(payload))], b"dump") = (&outcomes[..], &words[0][..]) {
            self.payload = payload.clone();
        }
        if writes
            && !outcomes
                .iter()
                .all(|one| matches!(one, Outcome::Reply(Reply::Error(_))))
        {
            self.forms.retain(|key, _| !keys.contains(&key.as_str()));
        }
        if writes && request.contains(" none") {
            self.log.redis(0, "del none");
        }
        true
    }
}

fn is_key(word: &str) -> bool {
    matches!(word.as_bytes(), [b'A'..=b'Z'])
}

/// A command on collections runs once for each protocol, and one that blocks in each of its tries.
fn tries(op: kv_redis::Op, seed: u64) -> Vec<Op> {
    let blocking = Blocking::of(&op);
    let probe = blocking.as_ref().and_then(Blocking::probe);
    let mut all = Vec::from_iter(probe.map(kv_redis::Op::Read));
    all.push(op.clone().for_client(Protocol::V2, || seed));
    if op.words().is_some() {
        all.push(op.for_client(Protocol::V3, || !seed));
    }
    all.extend(blocking.map(|blocking| blocking.op(true)));
    all.into_iter().map(Op::Redis).collect()
}

/// The request with a word more, with one less, and with each key and each number spoiled.
fn spoiled(request: &str) -> BTreeSet<String> {
    let words: Vec<&str> = request.split(' ').collect();
    let mut all = BTreeSet::from([
        format!("{request} junk"),
        words[..words.len() - 1].join(" "),
    ]);
    for (at, word) in words.iter().enumerate() {
        let others = match *word {
            "V" | "I" | "P" => ["none", "L"],
            _ if is_key(word) => ["none", "V"],
            _ if word.starts_with(|c: char| c.is_ascii_digit() || "-+([".contains(c)) => {
                ["junk", "-1"]
            }
            _ => continue,
        };
        all.extend(others.map(|other| {
            [&words[..at], &[other], &words[at + 1..]]
                .concat()
                .join(" ")
        }));
    }
    all
}
