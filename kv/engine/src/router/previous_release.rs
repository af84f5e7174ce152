//! The requests that a leader of release 0.5.0 takes in the place of newer ones, during a rolling
//! upgrade. Such a leader answers a newer request with `Malformed`, and does nothing. The router
//! then sends the older form.

use kv_wire::api::Request;
use kv_wire::txn::Call;

/// The form that a request has in the previous release. `None`: it has no other form.
pub(super) fn form_of(request: &Request) -> Option<Request> {
    let Request::Txn { shard, ref call } = *request else {
        return None;
    };
    let call = Box::new(match &**call {
        Call::NumberedQueue(poll) => Call::Queue(poll.queue.clone()),
        Call::AgedJobs(jobs, ..) => Call::Jobs(jobs.clone()),
        _ => return None,
    });
    Some(Request::Txn { shard, call })
}
