//! The matches that a search has counted from the index cache, and not judged.

use super::Part;

/// For each segment that has any, the documents that are counted.
#[derive(Default)]
pub(crate) struct Counted(Vec<Part>);

impl Counted {
    pub(super) fn add(&mut self, matches: Part) {
        self.0.push(matches);
    }

    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(|part| part.count).sum()
    }

    /// Takes a key out. Returns whether it was counted.
    pub(crate) fn remove(&mut self, key: &[u8]) -> bool {
        super::remove(&mut self.0, key)
    }
}
