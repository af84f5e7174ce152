//! The kind of a request and the outcome of a response, as the metrics have them.

use kv_client::api::{Request, Response};
use raft::measure::{Kind, Measures, Operation, Outcome, Port};

/// Begins to time a request; see [`Operation::begin`].
pub(super) fn begin<'a>(
    measures: &'a Measures,
    port: Option<Port>,
    request: &Request,
) -> Operation<'a> {
    let (kind, shard) = match request {
        Request::Get { shard, .. } | Request::Read { shard, .. } => (Kind::Read, Some(*shard)),
        Request::Write { shard, .. } => (Kind::Write, Some(*shard)),
        Request::Scan { shard, .. } => (Kind::Scan, Some(*shard)),
        Request::Open { shard } | Request::Close { shard, .. } => (Kind::Session, Some(*shard)),
        Request::Identify
        | Request::Status
        | Request::Doors
        | Request::Transfer { .. }
        | Request::Members
        | Request::ChangeMembers(_) => (Kind::Other, None),
    };
    Operation::begin(measures, port, kind, shard)
}

pub(super) fn outcome(response: &Response) -> Outcome {
    match response {
        Response::WrongGroup { .. } | Response::NotLeader(_) => Outcome::Redirected,
        Response::Refused(_) | Response::Invalid(_) | Response::Malformed(_) => Outcome::Invalid,
        Response::Busy => Outcome::Unavailable,
        Response::Unknown => Outcome::Unknown,
        Response::Full(_) => Outcome::Full,
        _ => Outcome::Ok,
    }
}
