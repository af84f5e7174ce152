//! Keeps the router's copy of the newest configuration, which says which group owns which shard. It
//! is fetched from the controllers on demand: for the first request, and after failed attempts.

use super::Router;
use super::timing::backoff;
use ctrler_client::ClientError;
use ctrler_client::config::{Config, ShardId};
use std::sync::Arc;
use std::time::Duration;

/// Time for one request to the controllers.
pub const REFRESH_DEADLINE: Duration = Duration::from_secs(2);
/// Shortest time between two requests for the latest configuration.
const REFRESH_SPACING: Duration = Duration::from_millis(10);

impl Router {
    /// The newest configuration seen.
    pub fn config(&self) -> Option<Arc<Config>> {
        self.state().config.clone()
    }

    /// Waits for the first configuration. Cancellation-safe.
    pub async fn first_config(self: &Arc<Self>) -> Arc<Config> {
        let mut failures = 0;
        loop {
            let changed = self.changed.notified();
            if let Some(config) = self.config() {
                return config;
            }
            self.refresh();
            if self.error().is_some() {
                // Records that requests to the controllers, which are group 0, fail.
                self.ctrlers.finder().suspect(0);
            }
            failures += 1;
            let _ = world::clock::timeout(backoff(failures), changed).await;
        }
    }

    /// Why the last request to the controllers failed, if it did.
    pub fn error(&self) -> Option<String> {
        self.state().error.clone()
    }

    /// Requests the latest configuration in the background. Does nothing while a request is
    /// running.
    pub fn refresh(self: &Arc<Self>) {
        if std::mem::replace(&mut self.state().refreshing, true) {
            return;
        }
        let router = self.clone();
        world::sync::spawn(async move {
            let changed = match router.newest().await {
                Ok(config) => router.adopt(config),
                Err(error) => {
                    router.state().error = Some(error.to_string());
                    false
                }
            };
            if changed {
                router.changed.notify_waiters();
            }
            world::clock::sleep(REFRESH_SPACING).await;
            router.state().refreshing = false;
        });
    }

    /// Asks for the latest configuration, and before the first one for the cluster's id.
    async fn newest(&self) -> Result<Config, ClientError> {
        if self.cluster.get().is_none() {
            let (cluster, ..) = self.ctrlers.cluster(REFRESH_DEADLINE).await?;
            self.cluster.get_or_init(|| cluster);
        }
        // `None` asks for the latest configuration. That has the addresses with which each group
        // has joined, and all may be silent by now. So `first_asked` waits until a controller was
        // also asked for the current ones.
        let config = self.ctrlers.query(None, REFRESH_DEADLINE).await?;
        self.ctrlers.finder().first_asked().await;
        Ok(config)
    }

    /// Takes over a configuration. False when it is not newer than the known one.
    fn adopt(&self, config: Config) -> bool {
        let mut state = self.state();
        state.error = None;
        if state
            .config
            .as_ref()
            .is_some_and(|known| known.num >= config.num)
        {
            return false;
        }
        self.ctrlers.finder().note_groups(&config);
        for (group, info) in &config.groups {
            let known = state.groups.entry(*group).or_default();
            // The controllers' record of the group may have brought newer addresses. Only a new
            // join replaces those.
            if known.joined != info.servers {
                known.joined.clone_from(&info.servers);
                known.set_servers(&info.servers);
                known.located.clear();
            }
        }
        state.followed = None;
        // What was learned about a shard's whereabouts holds only while its owner stays the same.
        let state = &mut *state;
        let before = state.config.take();
        let stays = |shard: ShardId| {
            let owner = |c: &Config| c.shards.get(shard as usize).copied().flatten();
            before.as_ref().is_some_and(|b| owner(b) == owner(&config))
        };
        state.hints.retain(|shard, _| stays(*shard));
        state.former.retain(|(shard, _), _| stays(*shard));
        state.config = Some(Arc::new(config));
        true
    }
}
