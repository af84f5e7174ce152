//! The answer to a request, before it is known in which form its caller takes it.

use bytes::Bytes;
use kv_machine::query::Answer;
use kv_machine::reply::Reply;
use kv_wire::api::Response;
use raft::measure::Outcome;
use raft::replica::Charge;
use world::codec::encode;

/// The answer to a request.
pub(super) enum Served {
    /// The machine's reply to a command, or the server's own response.
    Reply(Reply),
    /// What was read. It counts against the limit of unsent replies.
    Read(Response, Charge),
}

impl Served {
    /// The answer to a client's query, or the refusal in its place.
    pub(super) fn of_read(result: Result<(Answer, Charge), Response>) -> Served {
        match result {
            Ok((Answer::Timed(_, response) | Answer::Response(response), charge)) => {
                Served::Read(response, charge)
            }
            Ok(_) => Response::Malformed("not an answer to a client".to_owned()).into(),
            Err(refusal) => refusal.into(),
        }
    }

    /// How the request has ended, for the metrics.
    pub(super) fn outcome(&self) -> Outcome {
        match self {
            Served::Reply(Reply::Client(response) | Reply::Written(response, _))
            | Served::Read(response, _) => super::measuring::outcome(response),
            Served::Reply(Reply::Locked(..)) => Outcome::Unavailable,
            Served::Reply(_) => Outcome::Ok,
        }
    }

    /// For the network. What was read counts until the bytes are sent.
    pub(super) fn into_bytes(self) -> Bytes {
        match self {
            Served::Reply(reply) => reply.into_bytes(),
            Served::Read(response, charge) => charge.attach(encode(&response)),
        }
    }

    /// For a Redis port. From here on, its connection accounts for the memory.
    pub(super) fn into_response(self) -> Response {
        match self {
            Served::Reply(reply) => reply.into_response(),
            Served::Read(response, _) => response,
        }
    }
}

impl From<Response> for Served {
    fn from(response: Response) -> Served {
        Served::Reply(response.into())
    }
}
