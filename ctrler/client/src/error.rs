//! Errors of a call to the controllers.

use crate::api::Response;

/// Why a call failed, and whether a change may have been made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// The controllers refused the request, and nothing changed. The text says what was expected.
    #[error("{0}")]
    Invalid(String),
    /// A disk of the controllers is nearly full. Nothing changed.
    #[error("{0}")]
    Full(String),
    /// No leader of the controllers answered before the deadline. The call changed nothing.
    #[error("no controller answered in time ({0})")]
    Unavailable(String),
    /// The change was sent, and its outcome could not be determined before the deadline.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
}

/// The error for an answer that does not belong to the request.
pub(crate) fn unexpected(response: Response) -> ClientError {
    ClientError::Unavailable(match response {
        Response::Malformed(reason) => format!("a controller of another version: {reason}"),
        _ => "a controller gave an answer of the wrong kind".to_owned(),
    })
}
