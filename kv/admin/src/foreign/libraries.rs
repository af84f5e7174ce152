//! Libraries of functions. They are checked here as `FUNCTION LOAD` checks them, and kept as it
//! [keeps](kv_script::stored) them.

use super::reason;
use crate::table::shown_bytes;
use bytes::Bytes;
use kv_redis::parse::{self, Clock};
use kv_redis::{KeyspaceMut, Reply, database, dump};
use kv_script::stored::{Function, MAX_BYTES, function_field, is_library, library_field};
use kv_script::{Code, Limits, MAX_MEMORY};
use kv_wire::txn::workspace::Workspace;
use std::collections::BTreeMap;
use world::codec::{decode, encode};

/// A change of the libraries.
#[derive(Clone, Debug)]
pub enum Edit {
    /// Adds one by its source, in place of one with its name.
    Load(Bytes),
    /// Removes the one with this name.
    Delete(String),
    /// Removes all.
    Flush,
}

impl Edit {
    /// Those of a subcommand of `FUNCTION` that has succeeded.
    pub(super) fn of(which: &[u8], args: &[Bytes]) -> Result<Vec<Edit>, String> {
        Ok(match (&which.to_ascii_lowercase()[..], args) {
            (b"load", [.., source]) => vec![Edit::Load(source.clone())],
            (b"delete", [name]) => vec![Edit::Delete(String::from_utf8_lossy(name).into())],
            (b"flush", _) => vec![Edit::Flush],
            (b"restore", [payload, policy @ ..]) => {
                let all = dump::read_libraries(payload, MAX_BYTES)
                    .or(Err("its payload cannot be read"))?;
                let flushes = policy
                    .iter()
                    .any(|word| word.eq_ignore_ascii_case(b"flush"));
                let first = flushes.then_some(Edit::Flush).into_iter();
                first.chain(all.into_iter().map(Edit::Load)).collect()
            }
            _ => return Err("Holdfast does not know it".into()),
        })
    }
}

/// The name in the first line of a library.
///
/// # Errors
/// It has none.
pub fn name(source: &[u8]) -> Result<String, String> {
    Ok(Code::library(source)
        .map_err(reason)?
        .name
        .unwrap_or_default())
}

/// The key of the cluster's hash.
pub fn key() -> Bytes {
    database::key(database::CODE, &database::LIBRARIES[1].into())
}

fn call(
    keys: &mut Workspace,
    name: &'static str,
    args: impl IntoIterator<Item = Bytes>,
) -> Result<Reply, String> {
    let request = Vec::from_iter([name.into(), key()].into_iter().chain(args));
    let op = parse::op(name, &request, Clock { unix_ms: 0 }).and_then(Result::ok);
    op.expect("a valid command").execute(keys)
}

/// The fields that each library has in that hash, by its name.
#[derive(Clone, Default)]
pub struct Libraries(BTreeMap<String, BTreeMap<Bytes, Bytes>>);

impl Libraries {
    /// Those of the cluster, within a transaction.
    ///
    /// # Errors
    /// The copy lacks a part of them, or they are damaged.
    pub fn read(keys: &mut Workspace) -> Result<Libraries, String> {
        let (mut all, damaged) = (
            Libraries::default(),
            "the cluster's functions cannot be read",
        );
        let Reply::Map(pairs) = call(keys, "hgetall", [])? else {
            return Err(damaged.into());
        };
        for pair in pairs {
            let (Reply::Bulk(field), Reply::Bulk(value)) = pair else {
                return Err(damaged.into());
            };
            let library = match is_library(&field) {
                true => String::from_utf8_lossy(&field[1..]).into(),
                false => decode::<Function>(&value).ok_or(damaged)?.library,
            };
            all.0.entry(library).or_default().insert(field, value);
        }
        Ok(all)
    }

    /// Makes them those of the cluster.
    ///
    /// # Errors
    /// A limit of the transaction.
    pub fn store(self, keys: &mut Workspace) -> Result<(), String> {
        keys.delete(&key())?;
        if !self.0.is_empty() {
            keys.adds = true;
            call(
                keys,
                "hset",
                self.0.into_values().flatten().flat_map(<[_; 2]>::from),
            )?;
        }
        Ok(())
    }

    /// Their sources, in the order of their names.
    pub fn sources(&self) -> Vec<Bytes> {
        let fields = self.0.values().flatten();
        let sources = fields.filter(|(field, _)| is_library(field));
        sources.map(|(_, source)| source.clone()).collect()
    }

    /// Makes a change.
    ///
    /// # Errors
    /// Why a library is refused. Nothing has changed then.
    pub fn edit(&mut self, edit: &Edit) -> Result<(), String> {
        match edit {
            Edit::Load(source) => return self.load(source),
            Edit::Delete(name) => _ = self.0.remove(name),
            Edit::Flush => self.0.clear(),
        }
        Ok(())
    }

    fn load(&mut self, source: &[u8]) -> Result<(), String> {
        let (name, code) = (name(source)?, Code::library(source).map_err(reason)?);
        let all = kv_script::functions(&code, &Limits::new(MAX_MEMORY, Default::default()));
        let all = all.map_err(|reply| format!("{name}: {}", reason(reply)))?;
        let field = |own: &kv_script::Registered| {
            (function_field(&own.name), encode(&Function::of(&code, own)))
        };
        let mut fields = BTreeMap::from_iter(all.iter().map(field));
        fields.insert(library_field(&name), code.source.clone());
        let mut bytes = size(&fields);
        for (other, own) in self.0.iter().filter(|(other, _)| **other != name) {
            if let Some(field) = fields.keys().find(|field| own.contains_key(*field)) {
                let function = shown_bytes(&field[1..]);
                return Err(format!(
                    "{name}: there is a function {function} already, in the library {other}"
                ));
            }
            bytes += size(own);
        }
        if bytes > MAX_BYTES {
            return Err(format!("{name}: all libraries may have {MAX_BYTES} bytes"));
        }
        self.0.insert(name, fields);
        Ok(())
    }
}

fn size(fields: &BTreeMap<Bytes, Bytes>) -> usize {
    fields
        .iter()
        .map(|(field, value)| field.len() + value.len())
        .sum()
}
