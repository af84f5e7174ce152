//! Turns each [`Failure`] of the engine into the error reply for a Redis client.
//!
//! Clients act on the first word of an error: after `MOVED`, `TRYAGAIN` and `CLUSTERDOWN` they send
//! the command again. Only a command that had no effect may get one of these.

use super::kind::Kind;
use kv_engine::Failure;
use kv_redis::Reply;
use kv_wire::read_only::READ_ONLY;

const NOT_EXECUTED: &str = "UNAVAILABLE the command was not carried out: ";

/// The error that a client of a port gets.
pub(super) fn reply(failure: Failure, kind: Kind) -> Reply {
    Reply::Error(match failure {
        Failure::CrossSlot => "CROSSSLOT Keys in request don't hash to the same slot".into(),
        Failure::Full(reason) | Failure::Invalid(reason) if reason == READ_ONLY => reason,
        Failure::Full(reason) => format!("MISCONF {reason}"),
        Failure::Busy | Failure::Retry(_) => "TRYAGAIN The server is busy".into(),
        Failure::Arriving => "TRYAGAIN The slot is being moved to this server".into(),
        // Clients split the address at its last colon, and take brackets for a part of the host's
        // name.
        Failure::Moved { slot, address } => {
            format!("MOVED {slot} {}", address.replace(['[', ']'], ""))
        }
        Failure::Unavailable(reason) => match kind {
            Kind::Cluster => format!("CLUSTERDOWN {reason}"),
            // After an error of Redis Cluster, clients send a whole pipeline again, including the
            // commands that were executed.
            Kind::Proxy => format!("{NOT_EXECUTED}{reason}"),
        },
        Failure::Overdue => return reply(Failure::unavailable(failure), kind),
        Failure::Unknown(reason, _) => {
            format!("UNKNOWN the command may or may not have taken effect: {reason}")
        }
        Failure::InPart(cause) => {
            format!("UNKNOWN the command may have changed some of its keys: {cause}")
        }
        Failure::Invalid(_)
        | Failure::TooNew(_)
        | Failure::TooHeavy
        | Failure::ValueTooLong(_)
        | Failure::ReplyTooLong(_)
        | Failure::Compacted => return Reply::error(failure),
    })
}

/// Whether a reply says that the cluster could not execute a command just now.
pub(in crate::redis) fn is_temporary(reply: &Reply) -> bool {
    let words = ["UNAVAILABLE ", "CLUSTERDOWN ", "TRYAGAIN "];
    matches!(reply, Reply::Error(text) if words.iter().any(|word| text.starts_with(word)))
}

/// The error reply for a command that had changed keys before one of its later requests got
/// `error`.
pub(in crate::redis) fn in_part(error: &str) -> Reply {
    let cause = error.strip_prefix(NOT_EXECUTED).unwrap_or(error);
    reply(Failure::Invalid(cause.into()).in_part(), Kind::Proxy)
}

/// The reply of the cluster port to keys of several slots.
pub(in crate::redis) fn cross_slot() -> Reply {
    reply(Failure::CrossSlot, Kind::Cluster)
}
