//! `maxmemory` and `maxmemory-policy`: the [limit](Limit) of a connection's database, which every
//! shard keeps for itself.

use super::command_context::CommandContext;
use super::errors::set_failed;
use bytes::Bytes;
use ctrler_client::config::GroupId;
use futures_util::future::join_all;
use kv_redis::Reply;
use kv_redis::database::COUNT;
use kv_redis::eviction::{Limit, Policy};
use kv_redis::level::BINDING_LIMITS;
use kv_wire::feed::{Call, FeedReply, FeedRequest};
use std::convert::Infallible;
use std::time::Duration;
use world::clock::{sleep, timeout};

pub(super) const NAMES: [&str; 2] = ["maxmemory", "maxmemory-policy"];
/// How long a question waits for the shards. Tools ask for all settings, also while a group is
/// down.
const WAIT: Duration = Duration::from_secs(1);

/// The names with their values.
pub(super) fn shown(limit: Limit) -> [(&'static str, String); 2] {
    [
        (NAMES[0], limit.bytes.to_string()),
        (NAMES[1], limit.policy.to_string()),
    ]
}

/// The limits in the first `shards`, each with the size of the database there.
async fn ask(
    context: &CommandContext,
    database: u8,
    shards: u32,
) -> Result<Vec<(Limit, u64)>, Reply> {
    let all = context
        .ask_feeds(FeedRequest::new(Call::Limit(database), 0..shards))
        .await?;
    let limit = |reply| match reply {
        FeedReply::Limit(limit, bytes) => {
            context.learn_limit(database, limit);
            Some((limit, bytes))
        }
        _ => None,
    };
    Ok(all.into_iter().filter_map(limit).collect())
}

/// The limit of a database, as the first shard has it. If that shard does not answer in time, this
/// is the newest limit that this server has seen.
pub(super) async fn get(context: &CommandContext, database: u8) -> Limit {
    match timeout(WAIT, ask(context, database, 1)).await {
        Ok(Ok(all)) if !all.is_empty() => all[0].0,
        _ => context.limit(database),
    }
}

/// Keeps the limits of all databases current while `group` has no shard, and so hears of none.
pub(super) async fn follow_limits(context: CommandContext, group: GroupId) -> Infallible {
    loop {
        sleep(WAIT).await;
        // A configuration that was fetched before the first command would be stale by then.
        if context.cluster().group_of(0).is_some()
            && let Ok(config) = context.cluster().config().await
            && !config.shards.contains(&Some(group))
        {
            join_all((0..COUNT).map(|database| get(&context, database))).await;
        }
    }
}

/// Bytes of a database that has a limit, if all shards answer in time.
pub(super) async fn size(context: &CommandContext, database: u8) -> Option<u64> {
    context.limit(database).needs_size().then_some(())?;
    let all = timeout(WAIT, async {
        ask(context, database, context.shards().await?).await
    });
    Some(all.await.ok()?.ok()?.iter().map(|(_, bytes)| bytes).sum())
}

/// What a `CONFIG SET` changes of it.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct Change {
    bytes: Option<u64>,
    policy: Option<Policy>,
}

/// A size as Redis reads it.
fn bytes(text: &[u8]) -> Option<u64> {
    let text = str::from_utf8(text).ok()?.to_ascii_lowercase();
    let digits = text.trim_end_matches(char::is_alphabetic);
    let unit = match &text[digits.len()..] {
        "" | "b" => 1,
        "k" => 1000,
        "kb" => 1 << 10,
        "m" => 1_000_000,
        "mb" => 1 << 20,
        "g" => 1_000_000_000,
        "gb" => 1 << 30,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(unit)
}

impl Change {
    /// Takes it out of the arguments of `CONFIG SET`.
    pub(super) fn take(args: &mut Vec<Bytes>) -> Result<Change, Reply> {
        let (mut change, mut others) = (Change::default(), Vec::new());
        for pair in args.chunks(2) {
            let (name, is_repeated) = match (
                NAMES
                    .iter()
                    .position(|name| pair[0].eq_ignore_ascii_case(name.as_bytes())),
                pair.get(1),
            ) {
                (Some(0), Some(value)) => {
                    let bytes = bytes(value)
                        .ok_or_else(|| set_failed(NAMES[0], "argument must be a memory value"))?;
                    (NAMES[0], change.bytes.replace(bytes).is_some())
                }
                (Some(_), Some(value)) => {
                    let names = || {
                        Vec::from_iter(Policy::all().map(|policy| policy.to_string())).join(", ")
                    };
                    let unknown = || {
                        set_failed(
                            NAMES[1],
                            format!("argument(s) must be one of the following: {}", names()),
                        )
                    };
                    (
                        NAMES[1],
                        change
                            .policy
                            .replace(Policy::named(value).ok_or_else(unknown)?)
                            .is_some(),
                    )
                }
                _ => {
                    others.extend_from_slice(pair);
                    continue;
                }
            };
            if is_repeated {
                return Err(set_failed(name, "duplicate parameter"));
            }
        }
        *args = others;
        Ok(change)
    }

    pub(super) async fn make(self, context: &CommandContext, database: u8) -> Result<(), Reply> {
        let shards = context.shards().await?;
        let all = ask(context, database, shards).await?;
        let old = all
            .iter()
            .map(|(limit, _)| *limit)
            .max()
            .unwrap_or_default();
        let mut new = Limit {
            bytes: self.bytes.unwrap_or(old.bytes),
            policy: self.policy.unwrap_or(old.policy),
            ..old
        };
        if new.bytes > 0 && context.has_level(BINDING_LIMITS).await? {
            new.stamp |= Limit::BINDING;
        }
        if new == old && all.iter().all(|(limit, _)| *limit == old) {
            return Ok(());
        }
        new.stamp = new.stamp.saturating_add(1);
        context
            .ask_feeds(FeedRequest::new(Call::SetLimit(database, new), 0..shards))
            .await?;
        context.learn_limit(database, new);
        Ok(())
    }
}
