//! What an archive needs of the place where it lies.

use crate::backup::BackupError;
use bytes::Bytes;
use world::Boxed;

/// Most bytes of an object.
pub const MAX_OBJECT: usize = 16 << 20;

/// An object in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its name, without the folder.
    pub name: String,
    /// Its length.
    pub bytes: u64,
}

/// Objects by name, such as `cuts/12`. Every call ends in bounded time.
///
/// A call that may work later fails with [`BackupError::Unavailable`] or
/// [`BackupError::Denied`]. It may have taken effect, or do so at any later time.
pub trait Store: Send + Sync {
    /// What people call it. It has no secret.
    fn url(&self) -> String;

    /// The bytes for which it has room, if it can tell.
    fn free(&self) -> Boxed<'_, Option<u64>> {
        Box::pin(async { None })
    }

    /// Adds an object, whole and durably. False: one of this name is there, and stays as it is.
    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> Boxed<'a, Result<bool, BackupError>>;

    /// Reads an object. It may refuse one of more than [`MAX_OBJECT`] bytes.
    fn get<'a>(&'a self, name: &'a str) -> Boxed<'a, Result<Option<Bytes>, BackupError>>;

    /// The objects in a folder, in any order. Those up to `after` may be left out.
    fn list<'a>(
        &'a self,
        folder: &'a str,
        after: &'a str,
    ) -> Boxed<'a, Result<Vec<Entry>, BackupError>>;

    /// Removes an object, if it is there.
    fn delete<'a>(&'a self, name: &'a str) -> Boxed<'a, Result<(), BackupError>>;
}
