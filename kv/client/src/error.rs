//! The errors of the client: one type per kind of operation.

use kv_engine::Failure;
use kv_wire::read_only::READ_ONLY;

/// Why a read failed. A read has no effect, so it can always be repeated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The key exceeds its limit. The text names the limit.
    #[error("{0}")]
    Invalid(String),
    /// No server answered before the timeout. The text has the last attempt.
    #[error("not done in time: {0}")]
    Unavailable(String),
}

/// Why a write failed. Every variant except [`WriteError::Unknown`] guarantees that the write has
/// had no effect, and never will.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The request exceeds a limit, the cluster's feature level is too low for it, or the cluster
    /// follows a Redis. The text says which.
    #[error("{0}")]
    Invalid(String),
    /// A disk of the group is nearly full, and the write stores something. Reads and deletes still
    /// work.
    #[error("{0}")]
    Full(String),
    /// The timeout passed before a server could accept the write. The text has the last attempt.
    #[error("not done in time: {0}")]
    Unavailable(String),
    /// The write was sent, and its outcome could not be determined. It takes effect at most once,
    /// possibly after this error was returned.
    ///
    /// Happens when the timeout passes while a server works on the write, and when the session
    /// expires before the answer arrives.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
}

#[doc(hidden)]
impl From<Failure> for WriteError {
    fn from(failure: Failure) -> WriteError {
        match failure {
            Failure::Full(reason) if reason == READ_ONLY => WriteError::Invalid(reason),
            Failure::Full(reason) => WriteError::Full(reason),
            Failure::Unknown(reason, _) => WriteError::Unknown(reason),
            Failure::InPart(_) => WriteError::Unknown(failure.to_string()),
            other => ReadError::from(other).into(),
        }
    }
}

#[doc(hidden)]
impl From<Failure> for ReadError {
    fn from(failure: Failure) -> ReadError {
        match failure {
            Failure::Unavailable(reason) => ReadError::Unavailable(reason),
            _ if failure.is_final() => ReadError::Invalid(failure.to_string()),
            _ => ReadError::Unavailable(failure.to_string()),
        }
    }
}

#[doc(hidden)]
impl From<Failure> for WatchError {
    fn from(failure: Failure) -> WatchError {
        match failure {
            Failure::Compacted => WatchError::Compacted,
            other => ReadError::from(other).into(),
        }
    }
}

/// Lets a function that reads and writes return [`WriteError`]. A failed read has no effect, so no
/// variant becomes [`WriteError::Unknown`].
impl From<ReadError> for WriteError {
    fn from(error: ReadError) -> WriteError {
        match error {
            ReadError::Invalid(reason) => WriteError::Invalid(reason),
            ReadError::Unavailable(reason) => WriteError::Unavailable(reason),
        }
    }
}

/// Why a watch did not begin, or yields no event.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WatchError {
    /// Changes after the cursor are not kept any more. Begin a new watch, and read the keys again.
    #[error("compacted: the changes behind this cursor are not kept any more")]
    Compacted,
    /// It exceeds a limit, its cursor is of another watch, the user lacks the right, or the feature
    /// level is too low. The text says which.
    #[error("{0}")]
    Invalid(String),
    /// A shard has not answered before the timeout. No event is lost.
    #[error("not done in time: {0}")]
    Unavailable(String),
}

impl From<ReadError> for WatchError {
    fn from(error: ReadError) -> WatchError {
        match error {
            ReadError::Invalid(reason) => WatchError::Invalid(reason),
            ReadError::Unavailable(reason) => WatchError::Unavailable(reason),
        }
    }
}

/// Why [`ClientBuilder::build`](crate::ClientBuilder::build) failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BuildError {
    /// The address of a controller is not `host:port`. The text says what was expected.
    #[error("{0}")]
    Address(String),
    /// No controller was given.
    #[error("no controller is given: expected at least one address, HOST:PORT")]
    NoControllers,
}
