//! Restores functions, scripts and indexes by name. What a cluster has stays as it is.
//!
//! Each kind is one hash of the hidden database. A library has several fields there.

use super::BackupError;
use bytes::Bytes;
use kv_client::{Client, Op};
use kv_machine::record::{Record, Value};
use kv_redis::parse::{self, Clock};
use kv_redis::{KeyspaceMut, Patch, Reply, database};
use kv_script::stored::{Function, MAX_BYTES, is_library, library_field};
use kv_thresholds::Threshold;
use kv_wire::txn::claims;
use kv_wire::txn::workspace::Workspace;
use std::collections::BTreeMap;
use std::sync::Arc;
use world::codec::decode;

/// The length of a script's digest. The other fields of their hash describe the cache.
const DIGEST: usize = 40;

type Fields = BTreeMap<Bytes, Bytes>;

/// What a cluster has besides keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Code {
    /// A library of functions.
    Library,
    /// A loaded script.
    Script,
    /// A search index.
    Index,
}

/// What a restore does with one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The cluster lacked it.
    Added,
    /// The cluster has the same.
    Same,
    /// The cluster has another of its name, which stays.
    Kept,
    /// It is left out, because another library of the cluster has one of its functions.
    Clashes,
    /// It is left out, because the cluster has as many as it may.
    NoRoom,
}

/// One library, script or index of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Merged {
    /// Its kind.
    pub code: Code,
    /// Its name, or its digest.
    pub name: Bytes,
    /// What has become of it.
    pub fate: Fate,
}

impl Code {
    const ALL: [Code; 3] = [Code::Library, Code::Script, Code::Index];

    fn key(self) -> Bytes {
        let name = match self {
            Code::Script => database::LIBRARIES[0],
            Code::Library => database::LIBRARIES[1],
            Code::Index => database::INDEXES,
        };
        database::key(database::CODE, &name.into())
    }

    /// The kind whose hash a key is.
    pub(super) fn of(key: &[u8]) -> Option<Code> {
        (database::of(key) == database::CODE).then_some(())?;
        Code::ALL.into_iter().find(|code| code.key() == key)
    }

    /// Most fields of its hash, and most bytes.
    fn limits(self) -> (usize, usize) {
        match self {
            Code::Library => (usize::MAX, MAX_BYTES),
            Code::Script => (usize::MAX, Threshold::ScriptBytes.get()),
            Code::Index => (kv_search::MAX_INDEXES, kv_search::MAX_CATALOGUE_BYTES),
        }
    }

    /// The fields of each of its kind, by the one that names it.
    fn entries(self, fields: &Fields) -> BTreeMap<Bytes, Fields> {
        let mut entries = BTreeMap::<_, Fields>::new();
        for (field, value) in fields {
            let function = || decode::<Function>(value);
            let owner = match self {
                Code::Library if !is_library(field) => {
                    function().map(|f| library_field(&f.library))
                }
                Code::Script if field.len() != DIGEST => None,
                _ => Some(field.clone()),
            };
            if let Some(owner) = owner {
                let own = entries.entry(owner).or_default();
                own.insert(field.clone(), value.clone());
            }
        }
        entries
    }

    /// The fields that are to be added to those of a cluster, and what becomes of each entry. Pure.
    fn merge(self, saved: &Fields, present: &Fields) -> (Fields, Vec<Merged>) {
        let size = |all: &Fields| all.iter().map(|(f, v)| f.len() + v.len()).sum::<usize>();
        let (mut added, mut all, mut bytes) = (Fields::new(), Vec::new(), size(present));
        for (owner, fields) in self.entries(saved) {
            let (count, more) = (present.len() + added.len() + fields.len(), size(&fields));
            let fate = match present.get(&owner) {
                Some(own) if fields.get(&owner) == Some(own) => Fate::Same,
                Some(_) => Fate::Kept,
                None if fields.keys().any(|field| present.contains_key(field)) => Fate::Clashes,
                None if count > self.limits().0 || bytes + more > self.limits().1 => Fate::NoRoom,
                None => {
                    bytes += more;
                    added.extend(fields);
                    Fate::Added
                }
            };
            let (code, name) = (self, owner.slice(usize::from(self == Code::Library)..));
            all.push(Merged { code, name, fate });
        }
        (added, all)
    }

    fn command(self, name: &'static str, args: impl Iterator<Item = Bytes>) -> kv_redis::Op {
        let request = Vec::from_iter([name.into(), self.key()].into_iter().chain(args));
        let op = parse::op(name, &request, Clock { unix_ms: 0 }).and_then(Result::ok);
        op.expect("a valid command")
    }

    fn read_all(self) -> kv_redis::Op {
        self.command("hgetall", std::iter::empty())
    }
}

fn fields(reply: Reply) -> Result<Fields, String> {
    let unreadable = || "functions, scripts or indexes cannot be read".to_owned();
    let Reply::Map(pairs) = reply else {
        return Err(unreadable());
    };
    let pair = |pair| match pair {
        (Reply::Bulk(field), Reply::Bulk(value)) => Ok((field, value)),
        _ => Err(unreadable()),
    };
    pairs.into_iter().map(pair).collect()
}

/// The hashes of a backup, which are gathered from its records.
#[derive(Default)]
pub(super) struct Saved {
    pages: BTreeMap<Code, BTreeMap<u64, Option<Bytes>>>,
    hashes: BTreeMap<Code, Fields>,
}

impl Saved {
    pub(super) fn take_in(&mut self, record: &Record) -> Result<(), BackupError> {
        let Some(code) = Code::of(&record.key) else {
            return Ok(());
        };
        match record.value.clone() {
            Value::Page(number, page) => {
                let pages = self.pages.entry(code).or_default();
                pages.insert(number, Some(page));
            }
            Value::Head(kind, head) => {
                let mut memory = kv_redis::memory::Memory::default();
                memory.is_boundless = true;
                let patch = Patch {
                    kind,
                    fresh: true,
                    grows: true,
                    head,
                    pages: self.pages.remove(&code).unwrap_or_default(),
                };
                let Ok(()) = memory.patch(&record.key, patch);
                let Ok(reply) = code.read_all().execute(&mut memory);
                let found = fields(reply).map_err(BackupError::Refused)?;
                self.hashes.insert(code, found);
            }
            Value::String(_) | Value::Long(_) => {}
        }
        Ok(())
    }

    /// Adds what a cluster lacks, each kind in one transaction. To repeat it is safe.
    pub(super) async fn merge_into(
        self,
        client: &Client,
        shards: u32,
        is_dry: bool,
    ) -> Result<Vec<Merged>, BackupError> {
        let mut all = Vec::new();
        for (code, saved) in self.hashes {
            let (key, value) = (code.key(), Bytes::new());
            let claims = claims([&Op::Append { key, value }], shards);
            let job = move |keys: &mut Workspace<'static>| {
                let present = fields(code.read_all().execute(keys)?)?;
                let (added, merged) = code.merge(&saved, &present);
                if !added.is_empty() && !is_dry {
                    keys.adds = true;
                    let add = code.command("hset", added.into_iter().flat_map(<[_; 2]>::from));
                    if let Reply::Error(why) = add.execute(keys)? {
                        return Err(why);
                    }
                }
                Ok::<_, String>(merged)
            };
            let job =
                move |keys: &mut Workspace<'static>| job(keys).inspect_err(|_| keys.discard());
            let options = kv_engine::Options::default();
            let merged = client.cluster().transact(claims, Arc::new(job), options);
            all.extend(merged.await?.map_err(BackupError::Refused)?);
        }
        Ok(all)
    }
}

#[test]
fn what_a_cluster_has_stays_and_a_library_is_added_whole_or_not_at_all() {
    let libraries = |all: &[(&'static str, &'static str, &str)]| {
        let each = |(name, source, function): &(&'static str, &'static str, &str)| {
            let stored = Function {
                library: (*name).to_owned(),
                digest: String::new(),
                writes: true,
            };
            let function = kv_script::stored::function_field(function);
            [
                (library_field(name), Bytes::from(*source)),
                (function, world::codec::encode(&stored)),
            ]
        };
        Fields::from_iter(all.iter().flat_map(each))
    };
    let gone = ("gone", "1", "g");
    let saved = libraries(&[
        ("changed", "1", "c"),
        gone,
        ("moved", "1", "m"),
        ("same", "1", "s"),
    ]);
    let present = libraries(&[("changed", "2", "d"), ("new", "1", "m"), ("same", "1", "s")]);
    let (added, merged) = Code::Library.merge(&saved, &present);
    let fates = Vec::from_iter(merged.iter().map(|one| one.fate));
    assert_eq!(fates, [Fate::Kept, Fate::Added, Fate::Clashes, Fate::Same]);
    assert_eq!(
        (added, &merged[1].name[..]),
        (libraries(&[gone]), &b"gone"[..])
    );
}
