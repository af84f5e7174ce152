//! `/metrics`: names what a server has measured. Nothing is counted here, and a scrape only reads.
//! `kv/docs/monitoring.md` lists all names.

mod autopilot;
mod overload;
mod process;
mod replica;
mod requests;
mod shards;
mod sheet;

pub(crate) use sheet::Format;

use crate::subject::{Seen, Subject};
use ctrler::server::Watched;
use raft::Machine;
use raft::identity::SPARE;
use raft::measure::Port;
use sheet::Sheet;
use std::sync::Arc;

/// The text of all metrics. While the server opens its directory, only those of the process.
/// A waiting spare has none of a replica or of shards.
pub(crate) async fn scrape(subject: &Subject, format: Format) -> String {
    let mut sheet = Sheet::default();
    let node = match &subject.seen {
        Seen::Member(watch) => {
            let server = watch.get();
            let member = server.as_ref().filter(|server| has_group(server));
            let applied = match member {
                Some(server) => shards::applied(&server.replica).await,
                None => None,
            };
            let is_full = applied
                .as_ref()
                .is_some_and(|a| a.usage.limitation().is_some());
            let node = common(
                &mut sheet,
                subject,
                "kv",
                &Port::ALL,
                server.as_ref(),
                is_full,
            );
            if let Some(server) = &server {
                overload::add(&mut sheet, &server.usage);
            }
            if let Some(server) = member {
                shards::add(&mut sheet, &server.replica, applied);
            }
            node
        }
        Seen::Controller(watch) => {
            let server = watch.get();
            if let Some(server) = &server {
                autopilot::add(&mut sheet, server.autopilot().await);
            }
            common(
                &mut sheet,
                subject,
                "ctrler",
                &[Port::Native],
                server.as_ref(),
                false,
            )
        }
    };
    sheet.into_text(subject.group(), node, format)
}

/// Whether the server is no waiting spare.
fn has_group<M: Machine>(server: &Watched<M>) -> bool {
    server.replica.setup().0.group != SPARE
}

/// Adds what both programs have, and returns the server's number. `is_full`: the quota refuses
/// writes.
fn common<M: Machine>(
    sheet: &mut Sheet,
    subject: &Subject,
    program: &str,
    ports: &[Port],
    server: Option<&Arc<Watched<M>>>,
    is_full: bool,
) -> u64 {
    let build = [("program", program), ("version", env!("CARGO_PKG_VERSION"))];
    sheet
        .gauge("holdfast_build_info", "The program and its version.")
        .whole(&build, 1);
    sheet
        .gauge("holdfast_started", "1 once the data directory is open.")
        .whole(&[], server.is_some());
    process::add(sheet, subject);
    let Some(server) = server else {
        return subject.node;
    };
    if has_group(server) {
        replica::add(sheet, subject, &server.replica, is_full);
    }
    requests::add(sheet, server.replica.measures(), ports);
    requests::connections(sheet, &server.usage);
    requests::limits(sheet, subject, server.replica.measures(), &server.usage);
    server.replica.identity().node
}
