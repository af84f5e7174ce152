//! What goes wrong, what users hear of, and how an attempt is repeated.

use super::compare::Difference;
use super::lag::Progress;
use bytes::Bytes;
use kv_client::{ReadError, WriteError};

/// Why something has not gone on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Stop {
    /// To try again would not help.
    #[error("{0}")]
    Refused(String),
    /// It may help.
    #[error("{0}")]
    Unavailable(String),
    /// A write to the cluster may have taken effect.
    #[error("{0}")]
    Unknown(String),
    /// The copy cannot be continued, and must begin again.
    #[error("{0}")]
    Anew(String),
    /// Another program has changed what the cluster knows of the copier.
    #[error("the cluster has another copier now, or none")]
    Lost,
}

impl Stop {
    pub(super) fn may_pass(&self) -> bool {
        matches!(self, Stop::Unavailable(_) | Stop::Unknown(_))
    }
}

impl From<WriteError> for Stop {
    fn from(error: WriteError) -> Stop {
        let text = format!("the cluster: {error}");
        match error {
            WriteError::Invalid(_) => Stop::Refused(text),
            WriteError::Full(_) | WriteError::Unavailable(_) => Stop::Unavailable(text),
            WriteError::Unknown(_) => Stop::Unknown(text),
        }
    }
}

impl From<kv_engine::Failure> for Stop {
    fn from(failure: kv_engine::Failure) -> Stop {
        WriteError::from(failure).into()
    }
}

impl From<ReadError> for Stop {
    fn from(error: ReadError) -> Stop {
        WriteError::from(error).into()
    }
}

/// What a user should hear of while it runs.
#[derive(Clone, Debug)]
pub enum Notice {
    /// How far the lane with this number is. It comes every second.
    Progress(usize, Progress),
    /// Something has happened.
    Note(String),
    /// Something is wrong, or is left out. The same may come very often.
    Warning(String),
    /// A comparison has looked at so many keys of the source.
    Compared(u64),
    /// A key of this database is not as in the source.
    Differs(u64, Bytes, Difference),
}

/// Takes notices.
pub type Tell<'a> = &'a (dyn Fn(Notice) + Sync);

/// Repeats an attempt for as long as that may help.
pub(super) async fn persist<T, F>(tell: Tell<'_>, mut attempt: impl FnMut() -> F) -> Result<T, Stop>
where
    F: Future<Output = Result<T, Stop>>,
{
    loop {
        match attempt().await {
            Err(stop) if stop.may_pass() => wait_after(tell, &stop).await,
            result => return result,
        }
    }
}

pub(super) async fn wait_after(tell: Tell<'_>, stop: &Stop) {
    tell(Notice::Warning(format!("{stop}; trying again")));
    world::clock::sleep(std::time::Duration::from_millis(100)).await;
}
