//! The settings of a cluster: `notify-keyspace-events`, the sizes of databases, and the autopilot.

use super::BackupError;
use super::groups::Groups;
use super::manifest::{Autopilot, Eviction, Settings};
use ctrler::autopilot::{self, Order, Tuning};
use kv_client::Client;
use kv_redis::channels::Classes;
use kv_redis::database;
use kv_redis::eviction::{Limit, Policy};
use kv_redis::level::BINDING_LIMITS;
use kv_wire::feed::{Call, FeedReply, FeedRequest, Setting};
use std::collections::BTreeMap;
use std::time::Duration;
use world::net::Hello;

struct Shards<'a>(&'a Client);

impl<'a> Shards<'a> {
    fn of(groups: &'a Groups<'_>) -> Result<Shards<'a>, BackupError> {
        if let Some(client) = groups.client.get() {
            return Ok(Shards(client));
        }
        let builder = Client::builder(groups.ctrlers.seeds()).hello(Hello::operator);
        let client = builder.timeout(groups.deadline).build();
        let client = client.map_err(|error| BackupError::Refused(error.to_string()))?;
        Ok(Shards(groups.client.get_or_init(|| client)))
    }

    /// Sends a call to the first `shards`.
    async fn ask(&self, call: Call, shards: u32) -> Result<Vec<FeedReply>, BackupError> {
        let request = FeedRequest::new(call, 0..shards);
        Ok(self.0.cluster().ask_feeds(request).await?)
    }

    /// The newest among the first `shards`.
    async fn notifications(&self, shards: u32) -> Result<Setting, BackupError> {
        let all = self.ask(Call::Setting, shards).await?.into_iter();
        let all = all.filter_map(|told| match told {
            FeedReply::Setting(setting) => Some(setting),
            _ => None,
        });
        Ok(all.max().unwrap_or_default())
    }

    /// Likewise.
    async fn limit(&self, database: u8, shards: u32) -> Result<Limit, BackupError> {
        let all = self.ask(Call::Limit(database), shards).await?.into_iter();
        let all = all.filter_map(|told| match told {
            FeedReply::Limit(limit, _) => Some(limit),
            _ => None,
        });
        Ok(all.max().unwrap_or_default())
    }
}

/// The letters of `notify-keyspace-events`, as `CONFIG GET` shows them.
pub(super) async fn notifications(groups: &Groups<'_>) -> Result<String, BackupError> {
    Ok(Shards::of(groups)?
        .notifications(1)
        .await?
        .classes
        .to_string())
}

/// The databases that have a size or a policy.
pub(super) async fn eviction(groups: &Groups<'_>) -> Result<BTreeMap<u8, Eviction>, BackupError> {
    let mut all = BTreeMap::new();
    let shards = Shards::of(groups)?;
    for database in 0..database::COUNT {
        let limit @ Limit { bytes, policy, .. } = shards.limit(database, 1).await?;
        if (bytes, policy) != Default::default() {
            all.insert(
                database,
                Eviction {
                    maxmemory: bytes,
                    maxmemory_policy: policy.to_string(),
                    refuses_writes: limit.refuses(),
                },
            );
        }
    }
    Ok(all)
}

/// Those of the autopilot, unless they are the defaults.
pub(super) async fn autopilot(groups: &Groups<'_>) -> Result<Option<Autopilot>, BackupError> {
    let overview = autopilot::overview(groups.ctrlers, 0, groups.deadline).await?;
    let changed = Some(overview.settings).filter(|own| *own != autopilot::Settings::default());
    Ok(changed.map(|own| Autopilot {
        mode: own.mode,
        replace_after_ms: own.replace_after.as_millis() as u64,
        grow: own.grows,
        keep_spares: own.keeps,
    }))
}

/// Sets those that the backup has. An autopilot that has had an order keeps its settings.
pub(super) async fn restore(groups: &Groups<'_>, saved: &Settings) -> Result<(), BackupError> {
    let (shards, total) = (Shards::of(groups)?, groups.shards);
    let letters = &saved.notify_keyspace_events;
    if !letters.is_empty() {
        let unknown =
            || BackupError::Refused(format!("unknown keyspace notifications: {letters:?}"));
        let classes = Classes::parse(letters.as_bytes()).ok_or_else(unknown)?;
        let stamp = shards.notifications(total).await?.stamp.saturating_add(1);
        shards
            .ask(Call::Set(Setting { stamp, classes }), total)
            .await?;
    }
    for (&database, saved) in &saved.eviction {
        let unknown = || {
            BackupError::Refused(format!(
                "unknown eviction of database {database}: {saved:?}"
            ))
        };
        let policy = Policy::named(saved.maxmemory_policy.as_bytes());
        let policy = policy
            .filter(|_| database < database::COUNT)
            .ok_or_else(unknown)?;
        let stamp = shards.limit(database, total).await?.stamp.saturating_add(1);
        let binds = saved.refuses_writes
            && groups.ctrlers.level(groups.deadline).await? >= Some(BINDING_LIMITS);
        let limit = Limit {
            stamp: stamp | if binds { Limit::BINDING } else { 0 },
            bytes: saved.maxmemory,
            policy,
        };
        shards.ask(Call::SetLimit(database, limit), total).await?;
    }
    if let Some(saved) = saved.autopilot {
        let tuning = Tuning {
            mode: saved.mode,
            replace_after: Some(Duration::from_millis(saved.replace_after_ms)),
            grows: Some(saved.grow),
            keeps: Some(saved.keep_spares),
            if_unset: true,
        };
        autopilot::order(groups.ctrlers, Order::Tune(tuning), groups.deadline).await?;
    }
    Ok(())
}
