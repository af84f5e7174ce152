//! Holds the request of a server whose clients wait for keys.

use super::KvService;
use kv_machine::awaited::Untaken;
use kv_machine::inspect::inspect;
use kv_machine::query::Query;
use kv_wire::api::Response;
use kv_wire::question::{AwaitedKeyState, Interest, POLL, Poll};
use kv_wire::step::StepReply;
use std::time::Duration;
use world::clock::timeout;

impl KvService {
    /// See [`kv_wire::txn::Call::Interest`].
    pub(super) fn take_interest(&self, interest: &Interest) -> Response {
        match self.shared.awaited().take_in(interest) {
            Ok(()) => Response::StepReply(StepReply::Done),
            Err(Untaken::Unknown) => Response::StepReply(StepReply::Over),
            Err(Untaken::Full) => Response::Invalid("too many keys are awaited".to_owned()),
        }
    }

    /// See [`kv_wire::txn::Call::Poll`].
    pub(super) async fn poll_awaited(&self, poll: Poll, deadline: Duration) -> Response {
        let (awaited, over) = (self.shared.awaited(), Response::StepReply(StepReply::Over));
        let Some(notify) = awaited.notifier(poll.id) else {
            return over;
        };
        // Before the check for changes: a push may land between the two.
        let notified = notify.notified();
        let mut changes = awaited.changes(poll);
        if changes.as_ref().is_some_and(|(_, keys)| keys.is_empty()) {
            let _ = timeout(deadline.min(POLL), notified).await;
            changes = awaited.changes(poll);
        }
        let Some((last, keys)) = changes else {
            return over;
        };
        // After their numbers, so that it has each of those changes.
        let states: Option<Vec<AwaitedKeyState>> =
            inspect(&self.replica, Query::AwaitedKeys(keys.clone())).await;
        states.map_or(Response::Busy, |states| {
            Response::StepReply(StepReply::Changed(
                last,
                keys.into_iter().zip(states).collect(),
            ))
        })
    }
}
