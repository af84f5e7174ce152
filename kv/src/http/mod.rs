//! The HTTP port of both programs: probes, metrics and the page. It runs beside the server, so it
//! answers while that still recovers its directory.

mod flags;
mod listener;
mod login;
mod ready;
mod routes;

pub use flags::Flags;

use crate::subject::Subject;
use listener::Listener;
use raft::replica::Fatal;
use std::sync::Arc;
use world::net::BoxFuture;

/// Runs a server to its end, and serves HTTP on `address` meanwhile. The port is bound first, so
/// that a start which fails for it leaves the data alone.
pub(crate) async fn beside<F: Future<Output = Result<(), Fatal>>>(
    address: Option<String>,
    subject: Arc<Subject>,
    shutdown: BoxFuture<()>,
    run: impl FnOnce(BoxFuture<()>) -> F,
) -> Result<(), String> {
    let serving = match address {
        Some(address) => {
            let listener = Listener::bind(&address).await?;
            subject.listens(listener.local_addr());
            Some(world::sync::spawn(listener.serve(subject.clone())))
        }
        None => None,
    };
    let shutdown = async move {
        shutdown.await;
        subject.stops();
    };
    let ended = run(Box::pin(shutdown)).await;
    if let Some(serving) = serving {
        serving.abort();
    }
    ended.map_err(|error| error.to_string())
}
