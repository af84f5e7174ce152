//! Counts and times the requests of a controller.

use super::{CtrlerService, is_config};
use bytes::Bytes;
use ctrler_client::api::{Request, Response};
use raft::measure::{Kind, Operation, Outcome, Port};
use std::time::Duration;
use world::codec::decode;

impl CtrlerService {
    /// Serves a request as an operation of the metrics.
    pub(super) async fn measured(
        mut self,
        request: Request,
        body: Bytes,
        deadline: Duration,
    ) -> Bytes {
        let measures = self.replica.measures();
        let operation = Operation::begin(measures, Some(Port::Native), kind(&request), None);
        self.watch = operation.watch().clone();
        let reply = self.serve(request, body, deadline).await;
        operation.end(outcome(&reply));
        reply
    }
}

fn kind(request: &Request) -> Kind {
    match request {
        Request::Query(_)
        | Request::Next { .. }
        | Request::Record(_)
        | Request::Records
        | Request::Membership(_)
        | Request::Cluster => Kind::Read,
        Request::Write(..) => Kind::Write,
        Request::Open | Request::Close(_) => Kind::Session,
        Request::Status | Request::Transfer(_) | Request::Members | Request::ChangeMembers(_) => {
            Kind::Other
        }
    }
}

fn outcome(reply: &[u8]) -> Outcome {
    if is_config(reply) {
        return Outcome::Ok;
    }
    match decode(reply) {
        Some(Response::NotLeader(_)) => Outcome::Redirected,
        Some(Response::Invalid(_) | Response::Refused(_) | Response::Malformed(_)) => {
            Outcome::Invalid
        }
        Some(Response::Busy) => Outcome::Unavailable,
        Some(Response::Unknown) => Outcome::Unknown,
        Some(Response::Full(_)) => Outcome::Full,
        _ => Outcome::Ok,
    }
}
