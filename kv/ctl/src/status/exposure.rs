//! The servers that let in plain text or are sick, of which `status` warns.

use ctrler::report::{Ailment, Report, Request};
use futures_util::future::join_all;
use kv_admin::diagnosis::{PlainText, plain_text};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use world::net::{Hello, Limits, Link};

/// The reports by address. Older builds make none.
pub(super) struct Exposure(BTreeMap<String, Report>);

impl Exposure {
    /// Asks the servers, all at the same time.
    pub(super) async fn look(servers: Vec<String>, deadline: Duration) -> Exposure {
        let asked = servers.into_iter().map(|address| ask(address, deadline));
        Exposure(join_all(asked).await.into_iter().flatten().collect())
    }

    /// The report of a server.
    pub(super) fn report(&self, address: &str) -> Option<&Report> {
        self.0.get(address)
    }

    /// Where a server runs.
    pub(super) fn site(&self, address: &str) -> Option<&ctrler::autopilot::Server> {
        Some(&self.0.get(address)?.sight.as_ref()?.server)
    }

    /// What a server says is wrong with its disk.
    pub(super) fn ailment(&self, address: &str) -> Option<Ailment> {
        self.0
            .get(address)?
            .sight
            .as_ref()?
            .health
            .as_ref()?
            .ailment
    }

    /// Whether a server uses TLS: "off", "prefer" or "require".
    pub(super) fn mode(&self, address: &str) -> Option<&'static str> {
        Some(match self.0.get(address)?.tls {
            None => "off",
            Some(tls) if tls.required => "require",
            Some(_) => "prefer",
        })
    }

    /// Whether a server listens beyond loopback.
    pub(super) fn is_exposed(&self, address: &str) -> Option<bool> {
        Some(!self.0.get(address)?.exposed.is_empty())
    }

    /// A line for the members that have the same fault. `members`: number and address.
    pub(super) fn lines(&self, members: &[(u64, &str)]) -> Vec<String> {
        let mut alike: BTreeMap<PlainText, Vec<String>> = BTreeMap::new();
        for (node, address) in members {
            if let Some(how) = self.0.get(*address).and_then(plain_text) {
                alike.entry(how).or_default().push(node.to_string());
            }
        }
        let line = |(how, nodes): (PlainText, Vec<String>)| {
            let several = usize::from(nodes.len() > 1);
            let (noun, verb) = (["node", "nodes"][several], how.verbs()[several]);
            format!(
                "warning: {noun} {} {verb}; see `kvctl doctor`",
                nodes.join(", ")
            )
        };
        let sick = members.iter().filter_map(|(node, address)| {
            let what = self.ailment(address)?.predicate();
            Some(format!(
                "warning: the disk of node {node} {what}; see `kvctl doctor`"
            ))
        });
        sick.chain(alike.into_iter().map(line)).collect()
    }
}

async fn ask(address: String, deadline: Duration) -> Option<(String, Report)> {
    let (hello, any) = (Arc::new(Hello::operator), Arc::new(|_: &Hello| Ok(())));
    let link = Link::new(&address, Limits::default(), hello, any);
    let request = Request::Report {
        round_trips: false,
        history_ms: 0,
    };
    Some((address, Report::ask(&link, &request, deadline).await?))
}
