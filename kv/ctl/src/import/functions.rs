//! The libraries of functions of a source. They replace those of the same names, in one
//! transaction.

use bytes::Bytes;
use kv_admin::foreign::libraries::{self, Edit, Libraries};
use kv_client::txn::scratch::Scratch;
use kv_client::txn::{Claim, claims};
use kv_client::{Client, Op, WriteError};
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
    let claims = (
        claims([&Op::Append { key, value }], shards),
        Claim::default(),
    );
    let job = move |keys: &mut Scratch<'static>| {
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
    match client.compute(claims, Arc::new(job), (true, false)).await {
        Ok(stored) => stored.map(|()| count).map_err(WriteError::Invalid),
        Err((error, _)) => Err(error),
    }
}

/// Whether a library would be loaded.
pub(crate) fn check_library(source: &[u8]) -> Result<(), String> {
    Libraries::default().edit(&Edit::Load(Bytes::copy_from_slice(source)))
}
