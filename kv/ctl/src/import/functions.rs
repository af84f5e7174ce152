//! The libraries of functions of a source. They are checked here as `FUNCTION LOAD` checks them,
//! and replace those of the same names in one write.

use crate::data::shown_bytes;
use bytes::Bytes;
use kv_client::api::{Op, Outcome};
use kv_client::{Client, WriteError};
use kv_redis::parse::{self, Clock};
use kv_redis::{Reply, database};
use kv_script::stored::{Function, MAX_BYTES, function_field, library_field};
use kv_script::{Code, Limits, MAX_MEMORY};
use std::collections::{BTreeMap, BTreeSet};
use world::codec::{decode, encode};

/// The fields that each library has in the cluster's hash, by its name.
#[derive(Default)]
pub(super) struct Libraries(BTreeMap<String, Vec<(Bytes, Bytes)>>);

fn text(reply: Reply) -> String {
    match reply {
        Reply::Error(text) => shown_bytes(text.as_bytes()),
        other => format!("{other:?}"),
    }
}

/// The name in the first line of a library.
pub(super) fn name(source: &[u8]) -> Result<String, String> {
    Ok(Code::library(source)
        .map_err(text)?
        .name
        .unwrap_or_default())
}

fn op(name: &'static str, args: impl IntoIterator<Item = Bytes>) -> kv_redis::Op {
    let key = database::key(database::CODE, &database::LIBRARIES[1].into());
    let request = Vec::from_iter([name.into(), key].into_iter().chain(args));
    parse::op(name, &request, Clock { unix_ms: 0 })
        .and_then(Result::ok)
        .expect("a valid command")
}

impl Libraries {
    /// Each master of a cluster has the same ones, so a later one replaces an earlier one.
    pub fn add(&mut self, source: &[u8]) -> Result<(), String> {
        let (name, code) = (name(source)?, Code::library(source).map_err(text)?);
        let all = kv_script::functions(&code, &Limits::new(MAX_MEMORY, Default::default()));
        let all = all.map_err(|reply| format!("{name}: {}", text(reply)))?;
        let mut fields = Vec::from_iter(all.iter().map(|own| field_of(&code, own)));
        fields.push((library_field(&name), code.source.clone()));
        let others = self
            .0
            .iter()
            .filter(|(other, _)| **other != name)
            .flat_map(|(_, own)| own);
        if others
            .chain(&fields)
            .map(|(field, value)| field.len() + value.len())
            .sum::<usize>()
            > MAX_BYTES
        {
            return Err(format!("{name}: all libraries may have {MAX_BYTES} bytes"));
        }
        self.0.insert(name, fields);
        Ok(())
    }

    /// Returns their number. Without a client, they count as written.
    pub async fn write(&self, client: Option<&Client>) -> Result<u64, WriteError> {
        let Some(client) = client.filter(|_| !self.0.is_empty()) else {
            return Ok(self.0.len() as u64);
        };
        let new = BTreeSet::from_iter(self.0.values().flatten().map(|(field, _)| field));
        let mut ops = Vec::new();
        for (field, function) in functions(client).await? {
            if self.0.contains_key(&function.library) {
                ops.push(Op::Redis(op("hdel", [field])));
            } else if new.contains(&field) {
                return Err(WriteError::Invalid(format!(
                    "the cluster has a function {} already, in its library {}",
                    shown_bytes(&field[1..]),
                    function.library
                )));
            }
        }
        let words = self.0.values().flatten().cloned().flat_map(<[_; 2]>::from);
        ops.push(Op::Redis(op("hset", words)));
        match client
            .write_across(ops)
            .await?
            .into_iter()
            .find(|one| one.fails() && *one != Outcome::Aborted)
        {
            Some(refusal) => Err(WriteError::Invalid(format!(
                "the functions are refused: {refusal:?}"
            ))),
            None => Ok(self.0.len() as u64),
        }
    }
}

fn field_of(library: &Code, own: &kv_script::Registered) -> (Bytes, Bytes) {
    (
        function_field(&own.name),
        encode(&Function::of(library, own)),
    )
}

/// Those that the cluster has, by their fields.
async fn functions(client: &Client) -> Result<Vec<(Bytes, Function)>, WriteError> {
    let kv_redis::Op::Read(read) = op("hgetall", []) else {
        unreachable!("HGETALL only reads");
    };
    let Ok(Reply::Map(pairs)) = client.read_across(read, u64::MAX).await? else {
        return Err(WriteError::Invalid(
            "the cluster's functions cannot be read".into(),
        ));
    };
    let function = |pair| match pair {
        (Reply::Bulk(field), Reply::Bulk(value)) if !kv_script::stored::is_library(&field) => {
            Some((field, decode(&value)?))
        }
        _ => None,
    };
    Ok(pairs.into_iter().filter_map(function).collect())
}

/// Whether a library would be loaded.
pub(crate) fn check_library(source: &[u8]) -> Result<(), String> {
    Libraries::default().add(source)
}
