//! What an archive of level 3 or above has besides strings and sessions, as its release has read
//! it. `kv/tests/golden/features.py` has recorded that.

use crate::golden::{Golden, PATIENCE};
use crate::machine::until;
use crate::redis::Redis;
use serde::Deserialize;
use serde_json::{Map, Value, json};

#[derive(Clone, Deserialize)]
pub struct Features {
    /// When the backup and the exports were complete, in seconds since 1970.
    pub made: u64,
    /// The keys that `reads` has in each database, sorted.
    pub databases: [Vec<String>; 16],
    /// Reads each key whole, also those that transactions had locked.
    pub reads: Transcript,
    /// Changes the paged collections, and undoes that.
    pub writes: Transcript,
    /// Calls the loaded scripts and functions.
    pub code: Transcript,
    /// Logs in as each user, and tries its rights.
    pub logins: Transcript,
    pub settings: Transcript,
    pub watch: Watch,
    /// From level 4 on.
    pub autopilot: Option<Autopilot>,
    /// Asks each index. From level 5 on.
    pub searches: Option<Transcript>,
}

impl Features {
    /// Databases 1 to 15 list and count their keys, and no others.
    pub fn check_other_databases(&self, proxy: u16) {
        let mut redis = Redis::connect(proxy);
        for (database, keys) in self.databases.iter().enumerate().skip(1) {
            assert_eq!(redis.ask(&format!("select {database}")), "OK");
            let reply = redis.ask("keys *");
            let mut found: Vec<_> = reply.trim_matches(['[', ']']).split_whitespace().collect();
            found.sort_unstable();
            assert_eq!(found, *keys, "database {database}");
            let count = keys.len().to_string();
            assert_eq!(redis.ask("dbsize"), count, "database {database}");
        }
    }
}

/// Commands of one Redis connection, with their replies. Of an error, only the first word.
#[derive(Clone, Deserialize)]
pub struct Transcript(Vec<(String, String)>);

impl Transcript {
    /// Expects consumers to have been last active when they were last seen. An export has the
    /// payloads of `DUMP`, which have only that time.
    pub fn forget_activity(&mut self) {
        for (_, reply) in &mut self.0 {
            let mut parts = reply.split("active-time ");
            let first = parts.next();
            let behind_the_time = parts.filter_map(|part| Some(part.split_once(' ')?.1));
            *reply = first.into_iter().chain(behind_the_time).collect();
        }
    }

    pub fn check(&self, proxy: u16) {
        assert!(!self.0.is_empty());
        let mut redis = Redis::connect(proxy);
        for (command, expected) in &self.0 {
            let reply = redis.ask(command);
            match reply.split_once(' ') {
                Some((error, why)) if error.starts_with('-') => {
                    assert_eq!(error, expected, "{command}: {why}");
                }
                _ if expected.contains(" active-time ") => {
                    assert_eq!(reply, *expected, "{command}")
                }
                // The transcripts lack this flag, which every user has.
                _ if command == "ACL LIST" => {
                    assert_eq!(reply.replace(" sanitize-payload", ""), *expected)
                }
                _ if command.ends_with(" WITHSCORES") => {
                    assert_eq!(scored(&reply), scored(expected), "{command}")
                }
                _ => assert_eq!(without_activity(&reply), *expected, "{command}"),
            }
        }
    }
}

/// The members in a reply, each with its score. Level 6 writes a score with fewer digits than the
/// earlier ones, so it is compared as a number.
fn scored(reply: &str) -> Vec<(&str, f64)> {
    let words = Vec::from_iter(reply.trim_matches(['[', ']']).split_whitespace());
    let (pairs, []) = words.as_chunks() else {
        panic!("a member without a score in {reply}");
    };
    let read = |score: &str| score.parse().expect("a score");
    Vec::from_iter(pairs.iter().map(|[member, score]| (*member, read(score))))
}

/// Level 5 shows when a consumer was last active. For one that an earlier level has stored, that
/// must be when it was last seen.
fn without_activity(reply: &str) -> String {
    let own = |part: &str| {
        let seen = part.split(' ').next().unwrap_or_default();
        part.replacen(
            &format!("{seen} active-time {seen} "),
            &format!("{seen} "),
            1,
        )
    };
    Vec::from_iter(reply.split("seen-time ").map(own)).join("seen-time ")
}

/// What `kvctl autopilot` has printed with `--json`.
#[derive(Clone, Deserialize)]
pub struct Autopilot {
    settings: Map<String, Value>,
    log: Vec<Value>,
}

impl Autopilot {
    /// It has these settings, and its log has these entries.
    pub fn check(&self, golden: &Golden) {
        let ask = |what| {
            until("the autopilot answers", PATIENCE, || {
                let said = golden.kvctl(&["autopilot", what, "--json"]);
                serde_json::from_slice::<Value>(&said.out).ok()
            })
        };
        let (status, log) = (ask("status"), ask("log"));
        for (name, value) in &self.settings {
            assert_eq!(status[name], *value, "{name}");
        }
        assert!(!self.log.is_empty());
        for (place, entry) in self.log.iter().enumerate() {
            has_fields(&log[place], entry);
        }
    }
}

/// A later release may add fields.
fn has_fields(found: &Value, expected: &Value) {
    for (field, value) in expected.as_object().expect("an object") {
        assert_eq!(found[field], *value, "{found} instead of {expected}");
    }
}

/// A watch that began before the first write.
#[derive(Clone, Deserialize)]
pub struct Watch {
    prefix: String,
    cursor: String,
    /// All that follow the cursor: lines of `kvctl watch --json`, without their cursors.
    events: Vec<Value>,
}

impl Watch {
    /// The cursor yields all events, each shard's in their order, and then those of new writes.
    pub fn resumes(&mut self, golden: &Golden) {
        let shard = |key: &str| kv_client::slot::shard(key.as_bytes(), 4);
        let mut redis = Redis::connect(golden.proxy());
        for wanted in 0..4 {
            let mut keys = (0..).map(|n| format!("{}{n}", self.prefix));
            let key = keys.find(|key| shard(key) == wanted).expect("a key");
            assert_eq!(redis.ask(&format!("set {key} new")), "OK");
            assert_eq!(redis.ask(&format!("del {key}")), "1");
            self.events.extend([
                json!({"event": "put", "key": key, "value": "new"}),
                json!({"event": "delete", "key": key}),
            ]);
        }
        let from = format!("--from={}", self.cursor);
        let limit = format!("--limit={}", self.events.len());
        let said = golden.kvctl(&["watch", "--json", &from, &limit, &self.prefix]);
        let parse = |line| serde_json::from_str(line).expect("JSON");
        let lines = said.ok();
        let mut found: Vec<Value> = lines.lines().map(parse).collect();
        assert_eq!(found.len(), self.events.len());
        // The unfinished transactions end in any order.
        let place = |e: &Value| (e["key"].as_str().map(shard), e["transaction"].to_string());
        for events in [&mut found, &mut self.events] {
            events.sort_by_key(place);
        }
        for (found, expected) in found.iter().zip(&self.events) {
            has_fields(found, expected);
        }
    }
}
