//! A JSON document is its compact text. A short one is the rest of its head. A long one is the only
//! item of its tree, so it is moved, renamed, saved and deleted in pages, as any collection is.

use super::Collection;
use super::db::Run;
use bytes::Bytes;
use kv_thresholds::Threshold;

impl Collection<'_> {
    /// The text of a document, if its key exists.
    pub(crate) fn document(&self) -> Run<Option<Bytes>> {
        match self.len() {
            0 => Ok(self.exists().then(|| self.rest.clone())),
            _ => self.main.get(0).map(Some),
        }
    }

    /// Stores another text. The pages of the old one are not read: the store deletes them later.
    pub(crate) fn save_document(&self, text: Bytes) -> Run<()> {
        let mut new = self.emptied();
        match text.len() <= Threshold::HeadBytes.get() {
            true => new.rest = text,
            false => new.main.insert(0, &text)?,
        }
        new.save()
    }
}
