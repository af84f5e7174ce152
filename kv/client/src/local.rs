//! For Holdfast's own servers: a client inside a server reaches it without the network.
//!
//! Only the way is shorter. The requests are the same, with their sessions and numbers, so a write
//! may be tried here and repeated at another member, and takes effect once.

use ctrler_client::config::GroupId;
use ctrler_client::finder::Finder;
use kv_wire::api::{Request, Response};
use std::sync::Arc;
use std::time::Duration;
use world::net::BoxFuture;

/// The server in whose process a client runs.
pub trait LocalServer: Send + Sync {
    /// Its address, if it leads this group of this cluster.
    fn leads(&self, cluster: u128, group: GroupId) -> Option<String>;

    /// What knows where its cluster is. `None`: the client finds that out by itself.
    fn finder(&self) -> Option<&Finder> {
        None
    }

    /// The feature level of its group, as far as it knows.
    fn level(&self) -> u32 {
        0
    }

    /// Answers a request as its port would. Writes keep the order in which their futures are first
    /// polled.
    fn call(self: Arc<Self>, request: Request, deadline: Duration) -> BoxFuture<Response>;
}
