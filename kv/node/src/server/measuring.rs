//! The kind of a request and the outcome of a response, as the metrics have them.

use kv_machine::reply::Reply;
use kv_wire::api::{self, Request, Response};
use kv_wire::step::{StepReply, WriteResult};
use kv_wire::txn::Call;
use raft::measure::{Kind, Limit, Measures, Operation, Outcome, Port};
use raft::session::Refusal;

/// Begins to time a request; see [`Operation::begin`].
pub(super) fn begin<'a>(
    measures: &'a Measures,
    port: Option<Port>,
    request: &Request,
) -> Operation<'a> {
    let (kind, shard) = match request {
        Request::Get { shard, .. } | Request::Read { shard, .. } => (Kind::Read, Some(*shard)),
        Request::Write { shard, .. } | Request::Step { shard, .. } => (Kind::Write, Some(*shard)),
        Request::Txn { shard, call } => match **call {
            Call::ReadKeys { .. } | Call::Ask(_) | Call::Pages(_) | Call::Blocks(_) => {
                (Kind::Read, Some(*shard))
            }
            Call::Questions(_) => (Kind::Read, None),
            Call::Search(_) => (Kind::Scan, None),
            Call::Tell(..) | Call::TellAll(_) => (Kind::Write, Some(*shard)),
            Call::Queue(_) | Call::NumberedQueue(_) => (Kind::Other, None),
            Call::Jobs(_) | Call::AgedJobs(..) | Call::AwaitTime(_) => (Kind::Other, None),
            Call::Wait { .. } | Call::Await(..) | Call::Interest(_) | Call::Poll(_) => {
                (Kind::Other, None)
            }
        },
        Request::Scan { shard, .. } | Request::ScanFiltered { shard, .. } => {
            (Kind::Scan, Some(*shard))
        }
        Request::Open { shard } | Request::Close { shard, .. } => (Kind::Session, Some(*shard)),
        Request::Identify
        | Request::Feed(_)
        | Request::Status
        | Request::RedisPorts
        | Request::Transfer { .. }
        | Request::Members
        | Request::ChangeMembers(_) => (Kind::Other, None),
    };
    Operation::begin(measures, port, kind, shard)
}

pub(super) fn outcome(response: &Response) -> Outcome {
    match response {
        Response::WrongGroup { .. } | Response::NotLeader(_) => Outcome::Redirected,
        Response::Refused(Refusal::Busy) => Outcome::Unavailable,
        Response::Refused(_) | Response::Invalid(_) | Response::Malformed(_) => Outcome::Invalid,
        Response::Busy => Outcome::Unavailable,
        Response::Unknown => Outcome::Unknown,
        Response::Full(_) => Outcome::Full,
        _ => Outcome::Ok,
    }
}

/// Counts the limits that the state machine has refused a command for.
pub(super) fn count_limits(measures: &Measures, reply: &Reply) {
    let is_too_large = |outcome: &api::Outcome| matches!(outcome, api::Outcome::TooLarge(_));
    let (Reply::Client(response) | Reply::Written(response, _)) = reply else {
        return;
    };
    let count = |written: &WriteResult| match written {
        Ok(all) if all.iter().any(is_too_large) => measures.hit(Limit::RequestSize),
        Ok(_) => {}
        Err(_) => measures.hit(Limit::DiskFull),
    };
    match response {
        Response::Refused(Refusal::Busy) => measures.hit(Limit::Sessions),
        Response::Full(_) | Response::StepReply(StepReply::Full(_)) => {
            measures.hit(Limit::DiskFull)
        }
        Response::Written(all) if all.iter().any(is_too_large) => measures.hit(Limit::RequestSize),
        Response::StepReply(StepReply::Ran(written, _)) => written.iter().for_each(count),
        Response::StepReply(StepReply::Shared(all)) => {
            all.iter().flat_map(|ran| &ran.0).for_each(count)
        }
        _ => {}
    }
}
