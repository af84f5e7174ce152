//! Commands without keys that ask other servers, and leave their connection as it is.

use super::port::Port;
use super::pubsub::census::Census;
use super::store::Store;
use super::{all_keys, cluster, info};
use bytes::Bytes;
use kv_redis::Reply;
use kv_redis::table::{Pubsub, Remote};
use std::sync::Arc;

/// Answers one of them. `args`: those behind its name.
pub(super) async fn answer(
    port: &Arc<Port>,
    (store, database): (&Store, u8),
    remote: Remote,
    args: &[Bytes],
) -> Reply {
    let census = Census(port, store);
    let result = match remote {
        Remote::AllKeys(asked) => Ok(all_keys::answer(store, database, asked, args).await),
        Remote::Cluster(asked) => Ok(cluster::answer(port, store, asked, args).await),
        Remote::Info => Ok(info::info(port, (store, database), args).await),
        Remote::Pubsub(Pubsub::Channels(kind)) => census.channels(kind, args).await,
        Remote::Pubsub(Pubsub::Subscribers(kind)) => census.subscribers(kind, args).await,
        Remote::Pubsub(Pubsub::Patterns) => census.patterns().await,
        Remote::Role => Ok(cluster::role(port).await),
        Remote::Sentinel(asked) => Ok(port.shared.sentinel.answer(asked, args).await),
        Remote::Library(_) | Remote::Pubsub(Pubsub::Subscribe(_) | Pubsub::Unsubscribe(_)) => {
            Err(Reply::error("only a connection can carry out this command"))
        }
    };
    result.unwrap_or_else(|error| error)
}
