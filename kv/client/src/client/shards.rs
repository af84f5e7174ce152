//! Operations on whole shards: their sizes, and deleting all their keys.

use super::Client;
use crate::error::{ReadError, WriteError};
use ctrler_client::config::ShardId;
use kv_wire::ShardSize;

impl Client {
    /// Returns the sizes of these shards, in their order. Each is read linearizably, but not all at
    /// the same moment. Costs one request per group, however many shards it has.
    ///
    /// # Errors
    ///
    /// [`ReadError::Unavailable`] when one of the shards is not served before the timeout passes.
    pub async fn sizes(&self, shards: &[ShardId]) -> Result<Vec<ShardSize>, ReadError> {
        let mut sizes = self.cluster.sizes(shards).await?;
        sizes.retain(|size| size.database == 0);
        Ok(sizes)
    }

    /// Deletes all keys of a shard, in one write. Beside keys of Redis's other databases, which
    /// stay, it takes steps. The timeout applies to each of them, and keys that are set meanwhile
    /// may stay.
    ///
    /// # Errors
    ///
    /// See [`WriteError`]. After some steps every error is [`WriteError::Unknown`].
    pub async fn flush_shard(&self, shard: ShardId) -> Result<(), WriteError> {
        Ok(self.cluster.flush_database(shard, Some(0)).await?)
    }
}
