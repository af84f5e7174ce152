//! Changes of a string that has pages. Only the pages that are written exist.

use super::touched::Value;
use crate::formats::pages::padded;
use crate::formats::target::Target;
use crate::formats::value::{PIECE_BYTES, pieces, span};
use bytes::{Bytes, BytesMut};
use raft::store::{Rows, StoreError};

impl Value {
    /// Makes pages of the pieces of a string. Returns the bytes that it has read.
    pub(super) fn make_paged(
        &mut self,
        rows: &Rows,
        target: &Target,
        key: &[u8],
    ) -> Result<usize, StoreError> {
        world::mark!("string: it gets pages");
        for number in 0..pieces(self.len) {
            let piece = match self.changed(number) {
                Ok(at) => Bytes::copy_from_slice(&self.pieces[at].1),
                Err(_) => target.stored_piece(rows, key, number, self.kept)?,
            };
            if piece.iter().any(|byte| *byte != 0) {
                self.pages.insert(number.into(), Some(piece));
            }
        }
        (self.pieces, self.is_paged) = (Default::default(), true);
        Ok(std::mem::take(&mut self.kept))
    }

    pub(super) fn paged_piece(
        &self,
        rows: &Rows,
        target: &Target,
        number: u32,
    ) -> Result<Bytes, StoreError> {
        match self.pages.get(&number.into()) {
            Some(page) => Ok(padded(page.clone(), span(number, self.len).len())),
            None => target
                .pages()
                .piece(rows, self.collection, number, self.len),
        }
    }

    pub(super) fn write_pages(
        &mut self,
        rows: &Rows,
        target: &Target,
        mut offset: usize,
        mut bytes: &[u8],
    ) -> Result<(), StoreError> {
        self.len = self.len.max(offset + bytes.len());
        while !bytes.is_empty() {
            let (number, start) = ((offset / PIECE_BYTES) as u64, offset % PIECE_BYTES);
            let (in_page, rest) = bytes.split_at(bytes.len().min(PIECE_BYTES - start));
            let old = match self.pages.remove(&number) {
                Some(changed) => changed,
                None if in_page.len() == PIECE_BYTES => None,
                None => rows.get(&target.pages().row(self.collection, number))?,
            };
            let mut page = BytesMut::from(old.unwrap_or_default());
            page.resize(page.len().max(start + in_page.len()), 0);
            page[start..start + in_page.len()].copy_from_slice(in_page);
            self.pages.insert(number, Some(page.freeze()));
            (offset, bytes) = (offset + in_page.len(), rest);
        }
        Ok(())
    }
}
