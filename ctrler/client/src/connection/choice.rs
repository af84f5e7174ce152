//! Decides which cluster a list of addresses means, since it may name controllers of several.

use super::ControllerConn;
use crate::api::Request;
use crate::error::ClientError;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::BTreeMap;
use std::time::Duration;
use world::codec::encode;

impl ControllerConn {
    /// See [`Client::choose_cluster`](crate::Client::choose_cluster).
    pub async fn choose_cluster(&self, deadline: Duration) -> Result<Option<u128>, ClientError> {
        let servers = self.servers();
        let ask = async |server: &String| {
            let answer = self.ask(server, encode(&Request::Status), deadline).await;
            let cluster = answer.ok().and(self.link(server).peer())?.cluster?;
            Some((cluster, server.clone()))
        };
        let mut answers = FuturesUnordered::from_iter(servers.iter().map(ask));
        let mut clusters = BTreeMap::<u128, Vec<String>>::new();
        while let Some(answer) = answers.next().await {
            let Some((cluster, server)) = answer else {
                continue;
            };
            let of_cluster = clusters.entry(cluster).or_default();
            of_cluster.push(server);
            if of_cluster.len() > servers.len() / 2 {
                return Ok(Some(cluster));
            }
        }
        if clusters.len() < 2 {
            return Ok(clusters.into_keys().next());
        }
        let lists = Vec::from_iter(clusters.values().map(|servers| servers.join(", ")));
        Err(ClientError::Invalid(format!(
            "the controllers belong to different clusters: {}",
            lists.join("; ")
        )))
    }

    /// Closes the connections that are not known to lead to this cluster.
    pub fn keep_links_to(&self, cluster: u128) {
        let links = &mut self.known().links;
        links.retain(|_, link| {
            link.peer()
                .is_some_and(|peer| peer.cluster == Some(cluster))
        });
    }
}
