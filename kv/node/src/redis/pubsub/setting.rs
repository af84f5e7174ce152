//! `notify-keyspace-events`, which every shard keeps for itself.

use crate::redis::command_context::CommandContext;
use crate::redis::errors::set_failed;
use bytes::Bytes;
use kv_redis::Reply;
use kv_redis::channels::Classes;
use kv_wire::feed::{Call, FeedReply, FeedRequest, Setting};
use std::time::Duration;
use world::clock::timeout;

pub(in crate::redis) const NAME: &str = "notify-keyspace-events";
/// How long CONFIG GET waits for it. Tools ask for all settings, also while a group is down.
const WAIT: Duration = Duration::from_secs(1);

/// The highest setting of the first `shards`.
async fn newest(context: &CommandContext, shards: u32) -> Result<Setting, Reply> {
    let all = context
        .ask_feeds(FeedRequest::new(Call::Setting, 0..shards))
        .await?;
    let settings = all.into_iter().filter_map(|reply| match reply {
        FeedReply::Setting(setting) => Some(setting),
        _ => None,
    });
    Ok(settings.max().unwrap_or_default())
}

/// Its letters, if they are known in time.
pub(in crate::redis) async fn get(context: &CommandContext) -> Option<String> {
    Some(
        timeout(WAIT, newest(context, 1))
            .await
            .ok()?
            .ok()?
            .classes
            .to_string(),
    )
}

pub(in crate::redis) async fn set(
    context: &CommandContext,
    classes: Classes,
) -> Result<Reply, Reply> {
    let shards = context.shards().await?;
    let stamp = newest(context, shards).await?.stamp.saturating_add(1);
    let call = Call::Set(Setting { stamp, classes });
    context
        .ask_feeds(FeedRequest::new(call, 0..shards))
        .await
        .map(|_| Reply::ok())
}

/// Takes it out of the arguments of CONFIG SET, if they have it.
pub(in crate::redis) fn take(args: &mut Vec<Bytes>) -> Result<Option<Classes>, Reply> {
    let is_this_setting = |pair: &&[Bytes]| pair[0].eq_ignore_ascii_case(NAME.as_bytes());
    let (pairs, others): (Vec<_>, Vec<_>) = args.chunks(2).partition(is_this_setting);
    let classes = match pairs[..] {
        [] | [[_]] => return Ok(None),
        [[_, letters]] => {
            Classes::parse(letters).ok_or("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")
        }
        _ => Err("duplicate parameter"),
    };
    *args = others.concat();
    classes.map(Some).map_err(|why| set_failed(NAME, why))
}
