//! The reply to a command, as the member that proposed it gets it.

use super::backup::{BackupStepReply, Step};
use super::command::{Ack, Command};
use bytes::Bytes;
use kv_wire::api::Response;
use world::codec::{decode, encode};

/// The reply to a command. It is encoded only if it is stored or sent.
#[derive(Debug)]
pub enum Reply {
    /// To a client's command.
    Client(Response),
    /// To a write with a session, which needed the bytes to store them.
    Written(Response, Bytes),
    /// To a write that is repeated: what its session has stored.
    Stored(Bytes),
    /// To a command of the server itself.
    Ack(Ack),
    /// To a step of a backup or of a restore.
    Backup(BackupStepReply),
    /// To a write that has to wait for these keys. It has used up no number, and comes back to be
    /// proposed again.
    Locked(Box<Command>, Vec<Bytes>),
}

impl Reply {
    /// The refusal of a command that may be executed later. `None`: it only ends a backup or notes
    /// its state, which is never refused.
    pub(crate) fn try_again(command: &Command, reason: &str) -> Option<Reply> {
        Some(match command {
            Command::Backup(
                Step::Resume { .. } | Step::End { .. } | Step::Restoring(_) | Step::Archived { .. },
            ) => return None,
            Command::Backup(_) => Reply::Backup(BackupStepReply::Busy),
            Command::Open { .. }
            | Command::Close { .. }
            | Command::Write { .. }
            | Command::Step { .. }
            | Command::Notice { .. }
            | Command::Notices(_)
            | Command::Feed(_)
            | Command::Execute { .. } => Response::Busy.into(),
            _ => Reply::Ack(Ack::Refused(reason.to_owned())),
        })
    }

    /// The bytes that a client is sent.
    pub fn into_bytes(self) -> Bytes {
        match self {
            Reply::Client(response) => encode(&response),
            Reply::Written(_, bytes) | Reply::Stored(bytes) => bytes,
            Reply::Locked(..) => encode(&Response::Busy),
            Reply::Ack(ack) => ack.to_bytes(),
            Reply::Backup(reply) => encode(&reply),
        }
    }

    /// The reply to a client's command.
    pub fn into_response(self) -> Response {
        let response = match self {
            Reply::Client(response) | Reply::Written(response, _) => Some(response),
            Reply::Stored(bytes) => decode(&bytes),
            Reply::Locked(..) => Some(Response::Busy),
            Reply::Ack(_) | Reply::Backup(_) => None,
        };
        response.unwrap_or_else(|| Response::Malformed("not a reply to a client".to_owned()))
    }

    /// The reply to a command of the server itself.
    pub fn into_ack(self) -> Ack {
        match self {
            Reply::Ack(ack) => ack,
            _ => Ack::Refused("not a reply to such a command".to_owned()),
        }
    }
}

impl From<Response> for Reply {
    fn from(response: Response) -> Reply {
        Reply::Client(response)
    }
}
