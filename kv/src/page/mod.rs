//! The page for people, on `/` of a server's HTTP port: one document that needs no other file, and
//! the JSON that it asks for every few seconds.
//!
//! The cluster is surveyed only while somebody looks, and all viewers share one survey.

#[cfg(test)]
mod tests;
mod view;

use base64::Engine;
use bytes::Bytes;
use ctrler::access::Rights;
use ctrler_client::config::GroupId;
use kv_admin::diagnosis::{Expectations, diagnose};
use kv_admin::survey::{Index, Keys, Surveyor};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use world::clock::{Instant, now};
use world::net::Hello;

/// The path of the data. Its form is the page's own, and may change.
pub(crate) const DATA: &str = "/cluster.json";

/// The same for the hottest and largest keys.
pub(crate) const KEYS: &str = "/keys.json";

/// Longest search for large keys, and the time for which its result is served.
const SEARCH: Duration = Duration::from_secs(10);
/// Shortest time between two surveys.
const LEAST_PAUSE: Duration = Duration::from_secs(2);
/// In a large cluster it is this much for each server: 50 connections a second.
const PAUSE_PER_SERVER: Duration = Duration::from_millis(20);
/// Time limit of a request to the controllers.
const CTRLERS_DEADLINE: Duration = Duration::from_secs(2);

const STYLE: &str = include_str!("page.css");
const SCRIPT: &str = concat!(
    "\"use strict\";\n",
    include_str!("dom.js"),
    include_str!("plots.js"),
    include_str!("shards.js"),
    include_str!("groups.js"),
    include_str!("autopilot.js"),
    include_str!("load.js"),
    include_str!("indexes.js"),
    include_str!("admission.js"),
    include_str!("page.js"),
);

/// The document, the same on every server.
pub(crate) fn document() -> String {
    include_str!("page.html")
        .replacen("<style></style>", &format!("<style>{STYLE}</style>"), 1)
        .replacen(
            "<script></script>",
            &format!("<script>{SCRIPT}</script>"),
            1,
        )
}

/// Its `Content-Security-Policy`: the browser runs nothing but its own script, loads nothing but
/// the data, and refuses to turn a text into markup.
pub(crate) fn policy() -> String {
    let hash = |text: &str| {
        let digest = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
        base64::engine::general_purpose::STANDARD.encode(digest)
    };
    format!(
        "default-src 'none'; script-src 'sha256-{}'; style-src 'sha256-{}'; connect-src 'self'; \
         img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'",
        hash(SCRIPT),
        hash(STYLE)
    )
}

/// The data of one server's page. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Page(Arc<Mutex<State>>, Arc<Mutex<Option<(Keys, Instant)>>>);

#[derive(Default)]
struct State {
    /// Made for the first viewer, and again when the server has learnt other addresses: all that
    /// it knew may have been replaced while nobody looked.
    surveyor: Option<(Start, Surveyor)>,
    /// The last data, and until when they are served.
    cached: Option<(Value, Instant)>,
    /// Those of these data. Each viewer sees the ones whose keys it may read.
    indexes: Vec<Index>,
}

/// Where a survey begins.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Start {
    /// The addresses of the controllers.
    pub(crate) ctrlers: Vec<String>,
    /// The server's own group and the addresses of its members, which are shown even if no
    /// controller answers. A spare has none.
    pub(crate) own: Option<(GroupId, Vec<String>)>,
}

impl Page {
    /// The JSON at [`DATA`]. `None`: the process is shutting down.
    pub(crate) async fn data(&self, start: Start, rights: &Rights) -> Option<Bytes> {
        let mut state = self.0.clone().lock_owned().await;
        if (state.cached.as_ref()).is_none_or(|(_, until)| now() >= *until) {
            // In a task of its own: viewers that go away must not begin one survey after the other.
            let refresh = async move {
                state.refresh(start).await;
                state
            };
            state = world::sync::spawn(refresh).await.ok()?;
        }
        let seen =
            (state.indexes.iter()).filter(|own| kv_node::may_see_index(rights, &own.prefixes));
        let indexes = Value::from_iter(seen.map(kv_admin::overview::index_json));
        let (view, _) = state.cached.as_mut()?;
        view["indexes"] = indexes;
        Some(view.to_string().into())
    }

    /// The JSON at [`KEYS`]. All viewers share one search, and each sees the keys that it may read.
    pub(crate) async fn keys(&self, start: Start, rights: &Rights) -> Option<Bytes> {
        let mut last = self.1.clone().lock_owned().await;
        let search = world::sync::spawn(async move {
            if last.as_ref().is_none_or(|(_, until)| now() >= *until) {
                let mut surveyor = Surveyor::new(start.ctrlers, Hello::server, CTRLERS_DEADLINE);
                let keys = surveyor
                    .take()
                    .await
                    .keys(Hello::server, Some(SEARCH))
                    .await;
                *last = Some((keys, now() + SEARCH));
            }
            last.clone()
        });
        let (keys, _) = search.await.ok()??;
        let view = kv_admin::overview::keys_json(&keys, |key| kv_node::may_see(rights, key));
        Some(view.to_string().into())
    }
}

impl State {
    async fn refresh(&mut self, start: Start) {
        self.surveyor.take_if(|(before, _)| *before != start);
        let (_, surveyor) = self.surveyor.get_or_insert_with(|| {
            let Start { ctrlers, own } = start.clone();
            let mut surveyor = Surveyor::new(ctrlers, Hello::server, CTRLERS_DEADLINE);
            if let Some((group, members)) = own {
                surveyor = surveyor.knowing(group, members);
            }
            (start, surveyor.with_timeline())
        });
        let survey = surveyor.take().await;
        let findings = diagnose(&survey, Expectations::default());
        let pause = LEAST_PAUSE.max(PAUSE_PER_SERVER * survey.servers().count() as u32);
        let view = view::view(&survey, &findings, surveyor.timeline(), pause);
        self.indexes = survey.indexes(Hello::server).await;
        self.cached = Some((view, now() + pause));
    }
}
