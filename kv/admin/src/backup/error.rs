//! Why a backup, its verification or a restore has failed.

use ctrler_client::ClientError;
use kv_engine::Failure;
use kv_machine::archive::Stamp;
use std::path::PathBuf;

/// Why a backup, its verification or a restore has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// It cannot work as it was asked for. The text says what was expected.
    #[error("{0}")]
    Refused(String),
    /// The cluster has not answered in time.
    #[error("{0}")]
    Unavailable(String),
    /// A store does not accept the credentials. They may be renewed.
    #[error("{0}")]
    Denied(String),
    /// A file does not hold what was written.
    #[error("{} is damaged: {reason}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong, and where.
        reason: String,
    },
    /// A file cannot be read or written. The error names it.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// A restore has failed after it may have stored keys.
    #[error("the restore is not complete; repeat the command to complete it: {0}")]
    Incomplete(Box<BackupError>),
    /// An archiver cannot use its store, and no wait will change that.
    #[error("{0}")]
    Unusable(String),
    /// The groups have heard from the archiver with this stamp.
    #[error("another archiver has taken over, or archiving was stopped")]
    Superseded(Stamp),
}

impl BackupError {
    /// Whether the same call may work later.
    pub(super) fn can_pass(&self) -> bool {
        matches!(self, BackupError::Unavailable(_) | BackupError::Denied(_))
    }

    /// `None` in place of damage.
    pub(super) fn unless_damaged<T>(
        read: Result<T, BackupError>,
    ) -> Result<Option<T>, BackupError> {
        match read {
            Err(BackupError::Damaged { .. }) => Ok(None),
            read => read.map(Some),
        }
    }
}

impl From<Failure> for BackupError {
    fn from(error: Failure) -> BackupError {
        match error.is_final() {
            true => BackupError::Refused(error.to_string()),
            false => BackupError::Unavailable(error.to_string()),
        }
    }
}

impl From<ClientError> for BackupError {
    fn from(error: ClientError) -> BackupError {
        match error {
            ClientError::Invalid(_) | ClientError::Full(_) => {
                BackupError::Refused(error.to_string())
            }
            _ => BackupError::Unavailable(format!("the controllers: {error}")),
        }
    }
}
