//! Whether a server can serve: it has a leader, and answers a linearizable read.
//!
//! The controllers are not asked. Members serve without them, and a load balancer must not take all
//! members out when they are away.

use crate::subject::{Seen, Subject};
use ctrler::access::{Denied, Guard};
use ctrler_client::api::Request;
use kv_machine::level_1::LEVEL_1;
use kv_machine::query::Query;
use raft::{Machine, ReadError, Replica};
use std::time::Duration;
use world::clock::timeout;
use world::codec::encode;

/// Time for the read: less than the second that a probe of Kubernetes waits by default.
const READ: Duration = Duration::from_millis(800);

/// Why the server is not ready. Empty if it is.
pub(super) async fn obstacles(subject: &Subject) -> Vec<String> {
    if subject.is_stopping() {
        return vec!["the server is stopping".into()];
    }
    let starting = || match subject.group() {
        Some(_) => vec!["the server is still opening its data directory".into()],
        None => vec!["the server is a spare, and serves no group yet".into()],
    };
    match &subject.seen {
        Seen::Member(watch) => {
            let Some(server) = watch.get() else {
                return starting();
            };
            let replica = &server.replica;
            let mut reasons = Vec::new();
            if replica.level() == LEVEL_1 {
                reasons.push("still converting its data from feature level 1".into());
            }
            if replica.is_catching_up() {
                reasons.push("the group has been recovered, and still catches up".into());
            }
            reasons.extend(unheard(&server.guard));
            let read = replica.read_typed(Query::Page, READ);
            reasons.extend(unreadable(replica, read).await);
            reasons
        }
        Seen::Controller(watch) => {
            let Some(server) = watch.get() else {
                return starting();
            };
            let read = server.replica.read(encode(&Request::Cluster), READ);
            let unreadable = unreadable(&server.replica, read).await;
            unheard(&server.guard)
                .into_iter()
                .chain(unreadable)
                .collect()
        }
    }
}

fn unheard(guard: &Guard) -> Option<String> {
    guard.users().is_none().then(|| Denied::NotYet.to_string())
}

/// Why a replica does not answer `read`.
async fn unreadable<M: Machine, T>(
    replica: &Replica<M>,
    read: impl Future<Output = Result<T, ReadError>>,
) -> Option<String> {
    if let Err(reason) = startup::ready(&replica.status()) {
        return Some(reason);
    }
    if let Some(ailment) = replica.health().ailment.filter(|_| !replica.is_elected()) {
        return Some(format!("its disk {}", ailment.predicate()));
    }
    // It is busy only after a majority has confirmed the read.
    if let Ok(Ok(_) | Err(ReadError::Busy)) = timeout(READ, read).await {
        return None;
    }
    let status = replica.status();
    let late = || {
        format!(
            "no read is answered within {READ:?}: the leader does not reach a majority, or this \
             member is behind (it has applied the log through {})",
            status.applied
        )
    };
    Some(startup::ready(&status).err().unwrap_or_else(late))
}
