//! `ACL LOG`: what this server has lately denied.

use super::check::Denial;
use crate::redis::errors::not_an_integer;
use bytes::Bytes;
use kv_redis::{Reply, number};
use std::collections::{BTreeMap, VecDeque};
use world::clock::unix_ms;

const MAX_ENTRIES: usize = 128;
/// Most bytes of a name that an entry keeps.
const MAX_NAME: usize = 1 << 10;
/// A denial that is repeated within this many milliseconds is counted in its existing entry.
const GROUPED_MS: i64 = 60_000;

struct Entry {
    id: u64,
    /// Reason, context, object and user.
    texts: [Vec<u8>; 4],
    count: u64,
    client: String,
    /// The first time and the last.
    unix_ms: [i64; 2],
}

#[derive(Default)]
pub(in crate::redis) struct Log {
    /// The newest first.
    entries: VecDeque<Entry>,
    next: u64,
    totals: BTreeMap<&'static str, u64>,
}

impl Log {
    pub(in crate::redis) fn add(
        &mut self,
        denial: &Denial,
        context: &str,
        user: &str,
        client: String,
    ) {
        let ((reason, object), now) = (denial.parts(), unix_ms());
        *self.totals.entry(reason).or_default() += 1;
        let texts = [
            reason.as_bytes(),
            context.as_bytes(),
            object,
            user.as_bytes(),
        ]
        .map(|text| text[..text.len().min(MAX_NAME)].to_vec());
        let same = self
            .entries
            .iter()
            .position(|one| one.texts == texts && now - one.unix_ms[1] < GROUPED_MS);
        let (id, count, first) = match same.and_then(|at| self.entries.remove(at)) {
            Some(old) => (old.id, old.count + 1, old.unix_ms[0]),
            None => (self.next, 1, now),
        };
        self.next = self.next.max(id + 1);
        self.entries.truncate(MAX_ENTRIES - 1);
        self.entries.push_front(Entry {
            id,
            texts,
            count,
            client,
            unix_ms: [first, now],
        });
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let names = [
            ("auth", "auth"),
            ("cmd", "command"),
            ("key", "key"),
            ("channel", "channel"),
        ];
        names
            .map(|(name, reason)| {
                format!(
                    "acl_access_denied_{name}:{}",
                    self.totals.get(reason).unwrap_or(&0)
                )
            })
            .into()
    }

    pub(in crate::redis) fn answer(&mut self, argument: Option<&Bytes>) -> Reply {
        let count = match argument {
            None => Some(10),
            Some(word) if word.eq_ignore_ascii_case(b"reset") => {
                self.entries.clear();
                return Reply::ok();
            }
            Some(count) => number::integer(count),
        };
        let newest = |count: i64| {
            Reply::Array(
                self.entries
                    .iter()
                    .take(count.max(0) as usize)
                    .map(shown)
                    .collect(),
            )
        };
        count.map_or_else(not_an_integer, newest)
    }
}

fn shown(entry: &Entry) -> Reply {
    let [reason, context, object, user] = entry.texts.clone().map(Reply::bulk);
    let age = (unix_ms() - entry.unix_ms[1]) as f64 / 1000.0;
    let pairs = [
        ("count", Reply::Integer(entry.count as i64)),
        ("reason", reason),
        ("context", context),
        ("object", object),
        ("username", user),
        ("age-seconds", Reply::Double(age.to_string())),
        ("client-info", Reply::bulk(entry.client.trim_end())),
        ("entry-id", Reply::Integer(entry.id as i64)),
        ("timestamp-created", Reply::Integer(entry.unix_ms[0])),
        ("timestamp-last-updated", Reply::Integer(entry.unix_ms[1])),
    ];
    Reply::Map(pairs.map(|(name, value)| (Reply::bulk(name), value)).into())
}
