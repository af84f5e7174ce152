//! The keys of the source that a lane has left out. What is computed from one is left out too,
//! until the source replaces or deletes it.
//!
//! The cluster has them as a set, which changes in the transaction of each step. It lacks those
//! that their names or databases tell.

use super::notice::Stop;
use super::state;
use crate::foreign::commands::{known_database, no_database};
use crate::table::shown_start;
use bytes::Bytes;
use kv_client::Client;
use kv_client::api::check_key;
use kv_redis::parse::{self, Clock};
use kv_redis::{Op, Reply, Write, database, number, table};
use kv_wire::txn::Claims;
use kv_wire::txn::workspace::Workspace;
use std::collections::BTreeSet;

/// What a command does with a key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Reads,
    Changes,
    Replaces,
    Deletes,
    /// It reads it, and deletes it.
    Takes,
}

/// A key of a command in the source.
pub(super) struct Used {
    database: u64,
    name: Bytes,
    access: Access,
}

impl Used {
    /// One that is written in a way that cannot be followed.
    pub fn changed(database: u64, name: &Bytes) -> Used {
        Used {
            database,
            name: name.clone(),
            access: Access::Changes,
        }
    }

    /// Those of a command.
    pub fn all(words: &[Bytes], database: u64) -> Vec<Used> {
        let used = |database, name: &Bytes, access| Used {
            database,
            name: name.clone(),
            access,
        };
        let other = |text: &Bytes| number::integer(text).map_or(u64::MAX, |number| number as u64);
        let name = words[0].to_ascii_lowercase();
        match (&name[..], &words[1..]) {
            (b"move", [key, to]) => vec![
                used(database, key, Access::Takes),
                used(other(to), key, Access::Replaces),
            ],
            (b"rename" | b"renamenx", [from, to]) => {
                vec![
                    used(database, from, Access::Takes),
                    used(database, to, Access::Replaces),
                ]
            }
            (b"copy", [from, to, options @ ..]) => {
                let target = options
                    .windows(2)
                    .rfind(|pair| pair[0].eq_ignore_ascii_case(b"db"));
                let target = target.map_or(database, |pair| other(&pair[1]));
                vec![
                    used(database, from, Access::Reads),
                    used(target, to, Access::Replaces),
                ]
            }
            _ => {
                let needs_old = |word: &Bytes| {
                    let mut options = ["xx", "keepttl", "ifeq", "ifdeq"].into_iter();
                    options.any(|option| word.eq_ignore_ascii_case(option.as_bytes()))
                };
                let keeps =
                    matches!(&name[..], b"set" | b"msetex") && words.iter().skip(3).any(needs_old);
                let keys = table::resolve(words).map_or(Vec::new(), |row| row.keys_of(words));
                let access = |flags: &str| match flags.get(..2) {
                    Some("RO") => Access::Reads,
                    Some("RM") => Access::Deletes,
                    Some("OW") if !keeps => Access::Replaces,
                    _ => Access::Changes,
                };
                keys.into_iter()
                    .map(|(key, flags)| used(database, key, access(flags)))
                    .collect()
            }
        }
    }

    /// The key in the cluster, or why there can be none.
    fn key(&self) -> Result<Bytes, String> {
        let own = known_database(self.database)
            .ok_or_else(|| format!("it is in {}", no_database(self.database)));
        let key = database::key(own?, &self.name);
        check_key(&key).map(|()| key)
    }
}

/// Those that a lane has left out, as behind its last step.
pub(super) struct Left {
    /// That of their set.
    set: Bytes,
    keys: BTreeSet<Bytes>,
    /// What the next step must write for that.
    writes: Vec<Op>,
}

impl Left {
    pub async fn load(client: &Client, lane: usize) -> Result<Left, Stop> {
        let set = state::left_key(lane);
        let members = on_set("smembers", &set, []);
        let read =
            move |keys: &mut Workspace<'static>| members.execute(keys).map_err(Stop::Refused);
        let found = state::transact(client, Claims::new(), vec![set.clone()], false, read);
        let (Reply::Set(all) | Reply::Array(all)) = found.await? else {
            return Err(Stop::Refused(
                "the list of the keys that are left out cannot be read".into(),
            ));
        };
        let key = |reply| match reply {
            Reply::Bulk(key) => Some(key),
            _ => None,
        };
        let keys = all.into_iter().filter_map(key).collect();
        Ok(Left {
            set,
            keys,
            writes: Vec::new(),
        })
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub fn has(&self, key: &[u8]) -> bool {
        self.keys.contains(key)
    }

    pub fn has_any_in(&self, databases: [u8; 2]) -> bool {
        self.keys
            .iter()
            .any(|key| databases.contains(&database::of(key)))
    }

    pub fn take_writes(&mut self) -> Vec<Op> {
        std::mem::take(&mut self.writes)
    }

    /// Why a command cannot be carried out, for the sake of its keys.
    pub fn obstacle(&self, all: &[Used]) -> Option<String> {
        all.iter().find_map(|used| match (used.key(), used.access) {
            (Err(why), Access::Changes | Access::Replaces | Access::Deletes) => Some(why),
            (Ok(key), _) if !self.has(&key) => None,
            (_, Access::Replaces | Access::Deletes) => None,
            _ => Some(format!(
                "it is computed from {}, which is left out",
                shown_start(&used.name)
            )),
        })
    }

    /// A command without an obstacle is carried out.
    pub fn pass(&mut self, all: &[Used]) {
        self.forget(all.iter().filter_map(|used| used.key().ok()).collect());
    }

    /// A command is not carried out. Returns the names of the keys that are left out from now on.
    pub fn skip(&mut self, all: &[Used]) -> Vec<Bytes> {
        let (mut names, mut new, mut gone) = (Vec::new(), Vec::new(), Vec::new());
        for used in all {
            match (used.key(), used.access) {
                (Ok(key), Access::Deletes | Access::Takes) => gone.push(key),
                (Ok(key), Access::Changes | Access::Replaces) if self.keys.insert(key.clone()) => {
                    names.push(used.name.clone());
                    new.push(key);
                }
                (Err(_), Access::Changes | Access::Replaces) => names.push(used.name.clone()),
                _ => {}
            }
        }
        if let deleted @ [_, ..] = &[&new[..], &gone].concat()[..] {
            self.writes.push(Op::Write(Write::Delete(deleted.to_vec())));
        }
        if !new.is_empty() {
            self.writes.push(on_set("sadd", &self.set, new));
        }
        self.forget(gone);
        names
    }

    /// One database is emptied, or all.
    pub fn flush(&mut self, only: Option<u8>) {
        let is_in = |key: &&Bytes| only.is_none_or(|only| database::of(key) == only);
        self.forget(self.keys.iter().filter(is_in).cloned().collect());
    }

    fn forget(&mut self, mut keys: Vec<Bytes>) {
        keys.retain(|key| self.keys.remove(key));
        match (keys.is_empty(), self.keys.is_empty()) {
            (true, _) => {}
            (_, true) => self
                .writes
                .push(Op::Write(Write::Delete(vec![self.set.clone()]))),
            _ => self.writes.push(on_set("srem", &self.set, keys)),
        }
    }
}

fn on_set(name: &'static str, set: &Bytes, members: impl IntoIterator<Item = Bytes>) -> Op {
    let request = Vec::from_iter([name.into(), set.clone()].into_iter().chain(members));
    let op = parse::op(name, &request, Clock { unix_ms: 0 });
    op.and_then(Result::ok).expect("a command on a set")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_comes_from_a_key_that_is_left_out_is_left_out_until_it_is_replaced() {
        let (set, keys, writes) = (state::left_key(0), BTreeSet::new(), Vec::new());
        let mut left = Left { set, keys, writes };
        assert_eq!(left.skip(&[Used::changed(0, &"json".into())]), ["json"]);
        for (database, line, named, all) in [
            (0, "sadd other 1", None, "json"),
            (0, "copy json a replace", Some("a"), "a json"),
            (0, "sadd a 1", Some(""), "a json"),
            (0, "zunionstore b 2 other a", Some("b"), "a b json"),
            (0, "sort a store c", Some("c"), "a b c json"),
            (0, "rename b d", Some("d"), "a c d json"),
            (0, "set a 1 xx", Some(""), "a c d json"),
            (0, "mset a 1 c 2", None, "d json"),
            (0, "move a 20", Some("a"), "d json"),
            (20, "move a 0", Some("a"), "a d json"),
            (0, "del a d other", None, "json"),
        ] {
            let used = Used::all(&Vec::from_iter(line.split(' ').map(Bytes::from)), database);
            let skipped = left.obstacle(&used).map(|_| left.skip(&used).concat());
            if skipped.is_none() {
                left.pass(&used);
            }
            assert_eq!(skipped, named.map(Vec::from), "{line}");
            assert!(left.keys.iter().cloned().eq(all.split(' ')), "{line}");
        }
    }
}
