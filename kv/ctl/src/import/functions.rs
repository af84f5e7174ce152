//! The libraries of functions of a source. They replace those of the same names, in one
//! transaction.

use bytes::Bytes;
use kv_admin::foreign::libraries::{self, Edit, Libraries};
use kv_client::{Client, Op, WriteError};
use kv_wire::txn::claims;
use kv_wire::txn::workspace::Workspace;
use std::sync::Arc;

/// Returns their number. Without a client, they count as written.
pub(super) async fn write(client: Option<&Client>, new: &Libraries) -> Result<u64, WriteError> {
    let sources = new.sources();
    let count = sources.len() as u64;
    let Some(client) = client.filter(|_| count > 0) else {
        return Ok(count);
    };
    let (key, value) = (libraries::key(), sources.concat().into());
    let shards = client.config().await?.shards.len() as u32;
    let claims = claims([&Op::Append { key, value }], shards);
    let job = move |keys: &mut Workspace<'static>| {
        let mut all = Libraries::read(keys)?;
        // A function may have gone from one of them to another.
        for source in &sources {
            all.edit(&Edit::Delete(libraries::name(source)?))?;
        }
        for source in &sources {
            all.edit(&Edit::Load(source.clone()))?;
        }
        all.store(keys).inspect_err(|_| keys.discard())
    };
    let options = kv_engine::Options {
        blocks: true,
        ..Default::default()
    };
    let stored = client.cluster().transact(claims, Arc::new(job), options);
    stored.await?.map(|()| count).map_err(WriteError::Invalid)
}

/// Whether a library would be loaded.
pub(crate) fn check_library(source: &[u8]) -> Result<(), String> {
    Libraries::default().edit(&Edit::Load(Bytes::copy_from_slice(source)))
}
