//! What a member tells of itself and its shards. It answers from its own state, without the leader.

use super::KvService;
use bytes::Bytes;
use ctrler::report;
use ctrler_client::config::ShardId;
use ctrler_client::level::{self, Build};
use kv_machine::archive::Archiving;
use kv_machine::inspect::inspect;
use kv_machine::query::{PendingWork, Query};
use kv_machine::quota::Usage;
use kv_machine::txn::Backlog;
use kv_wire::ShardSize;
use kv_wire::api::{KvStatus, Response, ShardState, ShardStatus};

impl KvService {
    /// The shards that this group serves, with the number of their keys. A follower may be behind.
    async fn served(&self) -> Vec<(ShardId, u64)> {
        let copies = self.served_copies().await.into_iter();
        copies.map(|copy| (copy.shard, copy.keys)).collect()
    }

    /// The status of each shard that this group serves. A follower may be behind.
    pub(super) async fn served_copies(&self) -> Vec<ShardStatus> {
        if self.replica.is_catching_up() {
            return Vec::new();
        }
        let page = self.page().await.unwrap_or_default();
        let served = |shard: &ShardStatus| match shard.state {
            ShardState::Serving => true,
            ShardState::Leaving => !shard.frozen,
            _ => false,
        };
        page.shards.into_iter().filter(served).collect()
    }

    /// Whether this group serves a shard. A follower may be behind.
    pub(crate) async fn serves(&self, shard: ShardId) -> bool {
        let copies = self.served_copies().await;
        copies.iter().any(|copy| copy.shard == shard)
    }

    /// The sizes of the shards that this group serves. A follower may be behind. `None`: this
    /// member cannot tell.
    pub(crate) async fn sizes(&self) -> Option<Vec<ShardSize>> {
        match inspect(&self.replica, Query::Sizes { shard: None }).await? {
            Response::Replies(replies) if !self.replica.is_catching_up() => {
                ShardSize::from_replies(&replies)
            }
            _ => None,
        }
    }

    /// The shards that this group serves, receives or hands over. `None`: this member cannot tell.
    pub(crate) async fn present(&self) -> Option<Vec<ShardId>> {
        let shards = self.page().await?.shards.into_iter();
        let present = shards.filter(|shard| shard.state != ShardState::Held);
        Some(present.map(|shard| shard.shard).collect())
    }

    /// Answers a call about this server's health.
    pub(super) async fn report(&self, body: &[u8]) -> Bytes {
        use report::{Request, Response};
        let response = match Request::from_bytes(body) {
            Some(Request::Quota) => Response::Quota(self.quota().await),
            Some(Request::Archive) => Response::Archive(self.archive().await),
            Some(Request::Indexes) => Response::Indexes(self.indexes().await.unwrap_or_default()),
            Some(Request::Sight) => Response::Sight(Box::new(self.sight().await)),
            Some(Request::Hottest) => Response::Hottest(self.shared.heat.rates().keys),
            Some(Request::Families) => Response::Families(self.families.at(world::clock::now())),
            Some(Request::Largest(shard, from)) => {
                let sizes = inspect::<Option<_>>(&self.replica, Query::Largest(shard, from));
                Response::Largest(sizes.await.flatten())
            }
            _ => return self.health(body).await,
        };
        response.to_bytes()
    }

    async fn quota(&self) -> Option<report::Quota> {
        let Usage { quota, used } = inspect(&self.replica, Query::Usage).await?;
        let (node, limit) = quota.limit()?;
        Some(report::Quota { used, limit, node })
    }

    async fn archive(&self) -> Option<report::Archive> {
        let known: Archiving = inspect(&self.replica, Query::Archive).await?;
        (known != Archiving::default()).then_some(report::Archive {
            stamp: (known.stamp.archiver, known.stamp.step),
            is_on: known.is_on,
            newest: known.newest_ms,
        })
    }

    async fn sight(&self) -> report::Sight {
        let mut sight = report::Sight::of(&self.replica);
        sight.is_busy |= self.shared.backup_pause().is_active();
        let bytes = match sight.leads {
            Some(_) => inspect(&self.replica, Query::RowBytes).await,
            None => Some(Default::default()),
        };
        let work: Option<PendingWork> = inspect(&self.replica, Query::PendingWork).await;
        if let Some((bytes, work)) = bytes.zip(work) {
            sight.store = Some(report::Store {
                uid: work.uid,
                config: work.config,
                quota: self.quota().await.map(|quota| quota.limit),
                bytes,
                rates: self.shared.heat.rates().shards,
            });
        }
        sight
    }

    async fn health(&self, body: &[u8]) -> Bytes {
        let backups = async {
            let history: kv_machine::backup::History =
                inspect(&self.replica, Query::Backups).await?;
            Some(report::Backups {
                last: history.last_backup_ms,
                restoring: history.unfinished().is_some(),
            })
        };
        let shards = async {
            let arrivals = inspect(&self.replica, Query::Arrivals).await;
            let backlog: Option<Backlog> =
                inspect(&self.replica, Query::Backlog(self.replica.log_time())).await;
            let lock = backlog.and_then(|backlog| backlog.oldest);
            (backups.await, arrivals.unwrap_or_default(), lock)
        };
        self.reporter.answer(body, shards).await
    }

    /// Answers a call about builds and levels.
    pub(super) fn build(&self, body: &[u8]) -> level::Response {
        if level::Request::from_bytes(body) != Some(level::Request::Build) {
            return level::Response::Invalid("a kv server answers only for its build".to_owned());
        }
        let level = Some(self.shared.level()).filter(|level| *level > 0);
        level::Response::Build(Build::own(self.reads, level))
    }

    pub(super) async fn ports(&self) -> Response {
        let (leader, term) = self.replica.leader();
        let served = self.served().await;
        Response::RedisPorts {
            node: self.replica.identity().node,
            leader,
            term,
            redis: self.ports.redis.clone(),
            proxy: self.ports.proxy.clone(),
            keys: served.into_iter().map(|(_, keys)| keys).sum(),
        }
    }

    pub(super) async fn identify(&self) -> Response {
        let Some(page) = self.page().await else {
            return Response::Busy;
        };
        Response::Identity {
            group: self.group,
            uid: page.uid,
            servers: self.replica.addresses().into_values().collect(),
        }
    }

    pub(super) async fn status(&self) -> Response {
        let Some(page) = self.page().await else {
            return Response::Busy;
        };
        let mut replica = self.replica.status();
        if replica.writes_limited.is_none() && self.replica.is_leader() {
            let usage = inspect::<Usage>(&self.replica, Query::Usage).await;
            replica.writes_limited = usage.and_then(|usage| usage.limitation());
        }
        Response::Status(Box::new(KvStatus {
            replica,
            config: page.config,
            shards: page.shards,
            sweeping: page.sweeping,
            dead: page.dead,
            redis: self.ports.redis.clone(),
            redis_proxy: self.ports.proxy.clone(),
        }))
    }
}
