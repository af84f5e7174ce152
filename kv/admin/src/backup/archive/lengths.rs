//! What a list of the store shows of edits: whether their objects are there, and have their length.

use super::objects::DATA;
use super::{Archive, Data};
use crate::backup::BackupError;
use std::collections::BTreeMap;

/// The lengths of the objects with edits, by their names.
pub(super) struct Lengths(BTreeMap<String, u64>);

impl Lengths {
    /// Lists the lengths of the data objects of the cuts from `first` on. Call this after listing
    /// the indexes, which are written last.
    pub(super) async fn list(archive: &Archive<'_>, first: u64) -> Result<Lengths, BackupError> {
        let entries = archive.entries(DATA, first).await?.into_iter();
        Ok(Lengths(
            entries.map(|(_, name, bytes)| (name, bytes)).collect(),
        ))
    }

    /// Fails if an object of some edits is missing, or they have not the bytes that were written.
    pub(super) fn check(&self, archive: &Archive<'_>, data: Data) -> Result<(), BackupError> {
        let length = |name: String| {
            let length = self.0.get(&name).copied();
            length.ok_or_else(|| archive.damaged(&name, "it is missing"))
        };
        let (found, written) = (
            data.names().map(length).sum::<Result<u64, _>>()?,
            data.bytes,
        );
        let subject = match data.objects {
            _ if found == written => return Ok(()),
            1 => "it has",
            _ => "it and its further pieces have",
        };
        let why = format!("{subject} {found} bytes, and {written} were written");
        Err(archive.damaged(&data.name(0), why))
    }
}
