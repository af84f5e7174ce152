//! Whether a server can serve: it has a leader and answers a linearizable read, and a write through
//! a member would succeed.
//!
//! A member of a group that has joined does not ask the controllers. It serves without them, and a
//! load balancer must not take all members out when they are away.
//!
//! With `--beside`, a member answers for its whole machine, and says whether a rolling restart may
//! go on to the next one. So it must also vote, and so must the controller on its machine.

use crate::neighbours::Neighbours;
use crate::subject::{Seen, Subject};
use ctrler::access::{Denied, Guard};
use ctrler_client::api::Request;
use kv_machine::KvMachine;
use kv_machine::level_1::LEVEL_1;
use kv_machine::query::{Page, Query};
use raft::identity::SPARE;
use raft::{Machine, ReadError, Replica};
use std::time::Duration;
use world::clock::timeout;
use world::codec::encode;

/// Time for all checks: less than the second that a probe of Kubernetes waits by default.
const CHECKS: Duration = Duration::from_millis(950);
/// Time for the read.
const READ: Duration = Duration::from_millis(800);
/// Why a spare is not ready that serves no clients.
const IDLE_SPARE: &str = "the server is a spare, and serves no group yet";

/// Why the server is not ready. Empty if it is.
pub(super) async fn obstacles(subject: &Subject) -> Vec<String> {
    if subject.is_stopping() {
        return vec!["the server is stopping".into()];
    }
    let starting = || match subject.group() {
        Some(_) => vec!["the server is still opening its data directory".into()],
        None => vec![IDLE_SPARE.into()],
    };
    match &subject.seen {
        Seen::Member(watch) => {
            let Some(server) = watch.get() else {
                return starting();
            };
            let replica = &server.replica;
            if replica.setup().0.group == SPARE && !subject.ready_flags.has_proxy {
                return vec![IDLE_SPARE.into()];
            }
            let mut reasons = Vec::new();
            if replica.level() == LEVEL_1 {
                reasons.push("still converting its data from feature level 1".into());
            }
            if replica.is_catching_up() {
                reasons.push("the group has been recovered, and still catches up".into());
            }
            reasons.extend(unheard(&server.guard));
            let neighbours = subject.neighbours(replica);
            let must_vote = subject.ready_flags.beside.is_some();
            let (own, beside) = tokio::join!(
                timeout(CHECKS, check_member(replica, neighbours, must_vote)),
                timeout(CHECKS, neighbours.check_controller())
            );
            let late = || format!("other servers do not answer within {CHECKS:?}");
            reasons.extend(own.map_or_else(|_| Some(late()), Result::err));
            reasons.extend(beside.map_or_else(|_| Some(late()), Result::err));
            reasons
        }
        Seen::Controller(watch) => {
            let Some(server) = watch.get() else {
                return starting();
            };
            let read = server.replica.read(encode(&Request::Cluster), READ);
            let unreadable = check_read(&server.replica, read).await.err();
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

/// Checks that a write through a member or a spare would succeed.
async fn check_member(
    replica: &Replica<KvMachine>,
    neighbours: &Neighbours,
    must_vote: bool,
) -> Result<(), String> {
    // A spare that has got a group is missed no more than before, until that group admits it.
    let is_empty = !replica.identity().bootstrapped;
    if replica.setup().0.group == SPARE || must_vote && is_empty {
        return neighbours.check_spare(replica.own_address()).await;
    }
    if let Some(why) = replica.status().not_voting.filter(|_| must_vote) {
        return Err(format!("this member does not vote: {why}"));
    }
    let read = check_read(replica, replica.read_typed(Query::Page, READ)).await?;
    let page = read.and_then(|(answer, _)| Page::try_from(answer).ok());
    // A group enters its first configuration when it has joined.
    if page.is_some_and(|page| page.config == 0) {
        return neighbours.check_served().await;
    }
    Ok(())
}

/// Checks that a replica answers `read`, and returns the answer unless there is no room for it.
async fn check_read<M: Machine, T>(
    replica: &Replica<M>,
    read: impl Future<Output = Result<T, ReadError>>,
) -> Result<Option<T>, String> {
    startup::ready(&replica.status())?;
    if let Some(ailment) = replica.health().ailment.filter(|_| !replica.is_elected()) {
        return Err(format!("its disk {}", ailment.predicate()));
    }
    match timeout(READ, read).await {
        Ok(Ok(answer)) => return Ok(Some(answer)),
        // It is busy only after a majority has confirmed the read.
        Ok(Err(ReadError::Busy)) => return Ok(None),
        _ => {}
    }
    let status = replica.status();
    startup::ready(&status)?;
    Err(format!(
        "no read is answered within {READ:?}: the leader does not reach a majority, or this \
         member is behind (it has applied the log through {})",
        status.applied
    ))
}
