//! Commands without keys that ask other servers, and leave their connection as it is.

use super::command_context::CommandContext;
use super::port::Port;
use super::pubsub::census::Census;
use super::{all_keys, cluster, info};
use bytes::Bytes;
use kv_redis::Reply;
use kv_redis::table::{AllKeys, Pubsub, Remote};
use std::sync::Arc;
use world::account::Charge;

/// Answers one of them. `args` are those after its name, and `memory` is for a listing.
pub(super) async fn answer(
    port: &Arc<Port>,
    context: &CommandContext,
    database: u8,
    remote: Remote,
    args: &[Bytes],
    memory: &mut Charge,
) -> Reply {
    let census = Census(port, context);
    let result = match remote {
        Remote::AllKeys(asked) => match check_groups(port, context, asked, args).await {
            Ok(()) => Ok(all_keys::answer(context, database, asked, args, memory).await),
            Err(error) => Err(error),
        },
        Remote::Cluster(asked) => Ok(cluster::answer(port, context, asked, args).await),
        Remote::Info => Ok(info::info(port, context, database, args).await),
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

/// Refuses a command on all keys of a master if that would [skip a group](cluster::down_group).
/// Later steps of a scan do not ask again, since a silent member makes that slow.
async fn check_groups(
    port: &Port,
    context: &CommandContext,
    asked: AllKeys,
    args: &[Bytes],
) -> Result<(), Reply> {
    if asked == AllKeys::Random || asked == AllKeys::Scan && args[0] != "0" {
        return Ok(());
    }
    cluster::down_group(port).await.map_or(Ok(()), |group| {
        let why = format!("group {group} is down, and clients take this server for its master");
        Err(context.unavailable(&why))
    })
}
