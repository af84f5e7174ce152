//! The edits of a cut, in the order of their places, as a sequence of objects.
//!
//! ```text
//!  edit   0 │ record                      adds or replaces a record of a backup
//!         1 │ record                      drops its key first
//!         2 │ length u32 │ key            drops a key
//!         3 │ page u64 │ length u32 │ key removes a page
//! ```

use super::{Archive, Data};
use crate::backup::part::{COMPRESSION, decode_record, encode_record};
use crate::backup::{BackupError, Progress, Report, Selection};
use bytes::{Buf, BufMut, Bytes};
use futures_util::{StreamExt, TryStreamExt, stream};
use kv_machine::archive::Edit;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::sync::mpsc;
use world::Boxed;

const PUT: u8 = 0;
const REPLACE: u8 = 1;
const DROP: u8 = 2;
const UNSET: u8 = 3;
/// Most objects that are being stored at a time.
const UPLOADS: usize = 4;

/// Takes edits, and waits while the store is behind.
pub(super) struct Writer {
    objects: mpsc::Sender<Vec<u8>>,
    /// The bytes of edits at which an object ends.
    object_bytes: usize,
    plain: Vec<u8>,
    /// A drop that the next edit may take along.
    dropped: Option<Bytes>,
}

impl Writer {
    pub(super) async fn add(&mut self, edit: Edit) {
        if let Some(key) = self.dropped.take() {
            match &edit {
                Edit::Put(record) if record.key == key => {
                    self.plain.put_u8(REPLACE);
                    encode_record(&mut self.plain, record);
                    return self.send_from(self.object_bytes).await;
                }
                _ => self.put_key(&[DROP], &key),
            }
        }
        match edit {
            Edit::Drop(key) => self.dropped = Some(key),
            Edit::Unset(key, page) => {
                self.put_key(&[&[UNSET][..], &page.to_be_bytes()].concat(), &key)
            }
            Edit::Put(record) => {
                self.plain.put_u8(PUT);
                encode_record(&mut self.plain, &record);
            }
        }
        self.send_from(self.object_bytes).await;
    }

    fn put_key(&mut self, before: &[u8], key: &[u8]) {
        self.plain.put_slice(before);
        self.plain.put_u32(key.len() as u32);
        self.plain.put_slice(key);
    }

    async fn send_from(&mut self, least: usize) {
        if self.plain.len() >= least {
            // If the uploads have failed, their error ends the writing.
            let _ = self.objects.send(std::mem::take(&mut self.plain)).await;
        }
    }

    /// To be called after the last edit.
    pub(super) async fn finish(mut self) {
        if let Some(key) = self.dropped.take() {
            self.put_key(&[DROP], &key);
        }
        self.send_from(1).await;
    }
}

/// Stores the edits that `fill` writes for the cut of this number. After a failure, they are
/// removed if the store allows it.
pub(super) async fn write<'a, T>(
    archive: &'a Archive<'a>,
    number: u64,
    object_bytes: usize,
    fill: impl FnOnce(Writer) -> Boxed<'a, Result<T, BackupError>>,
) -> Result<(Data, T), BackupError> {
    let ((objects, mut queue), count) = (mpsc::channel(1), AtomicU64::new(0));
    let writer = Writer {
        objects,
        object_bytes,
        plain: Vec::new(),
        dropped: None,
    };
    let mut data = Data {
        number,
        id: world::random::random_u128(),
        ..Data::default()
    };
    let upload = |plain: Vec<u8>| -> Boxed<'a, _> {
        let name = data.name(count.fetch_add(1, Relaxed));
        Box::pin(async move { archive.add(&name, &plain).await })
    };
    let uploads = stream::poll_fn(|context| queue.poll_recv(context)).map(upload);
    let uploads = uploads.buffer_unordered(UPLOADS).try_collect::<Vec<u64>>();
    let written = futures_util::future::try_join(uploads, fill(writer)).await;
    data.objects = count.into_inner();
    match written {
        Ok((lengths, filled)) => {
            data.bytes = lengths.iter().sum();
            Ok((data, filled))
        }
        Err(error) => {
            // Retention removes what stays.
            let _ = archive.discard(&data).await;
            Err(error)
        }
    }
}

/// The share of an object's stored bytes that the edits of some keys take.
pub(super) async fn selected_share(
    archive: &Archive<'_>,
    data: Data,
    piece: u64,
    selection: &Selection,
) -> Result<f64, BackupError> {
    let mut reader = Reader::new(archive, data, Source::Archive(selection, &drop));
    reader.pieces = piece;
    let stored = reader.fetch().await?;
    let selected = zstd::bulk::compress(&reader.plain, COMPRESSION)?;
    Ok(selected.len() as f64 / stored as f64)
}

/// Reads edits. It has one object in memory.
pub(super) struct Reader<'a> {
    archive: &'a Archive<'a>,
    data: Data,
    source: Source<'a>,
    /// Objects that are read.
    pieces: u64,
    plain: Bytes,
    /// What follows a drop that came with it.
    held: Option<Edit>,
}

/// Where the objects of a reader are.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    /// In the archive. Only the edits of some keys are kept, and the bytes are reported.
    Archive(&'a Selection, Report<'a>),
    /// Among the temporary objects. Each is removed when it is read.
    Temporary,
}

impl<'a> Reader<'a> {
    pub(super) fn new(archive: &'a Archive<'a>, data: Data, source: Source<'a>) -> Reader<'a> {
        Reader {
            archive,
            data,
            source,
            pieces: 0,
            plain: Bytes::new(),
            held: None,
        }
    }

    /// Whether it has yet to fetch an object.
    pub(super) fn has_more_objects(&self) -> bool {
        self.pieces < self.data.objects
    }

    /// The bytes of its present object that are not read yet.
    pub(super) fn bytes(&self) -> usize {
        self.plain.len() + self.held.as_ref().map_or(0, Edit::bytes)
    }

    /// Takes the next object. Returns its length in the store.
    async fn fetch(&mut self) -> Result<u64, BackupError> {
        let name = self.data.name(self.pieces);
        let (plain, stored) = self.archive.read(&name).await?;
        (self.plain, self.pieces) = (plain, self.pieces + 1);
        let Source::Archive(selection, report) = self.source else {
            return self.archive.delete(vec![name]).await.map(|()| stored);
        };
        report(Progress::Bytes(stored));
        if !selection.has_all() {
            let mut selected = Vec::new();
            while !self.plain.is_empty() {
                let before = self.plain.clone();
                if selection.contains(self.next_edit()?.key()) {
                    selected.extend_from_slice(&before[..before.len() - self.plain.len()]);
                }
            }
            (self.plain, self.held) = (selected.into(), None);
        }
        Ok(stored)
    }

    fn next_edit(&mut self) -> Result<Edit, BackupError> {
        self.decode().ok_or_else(|| {
            let name = self.data.name(self.pieces - 1);
            (self.archive).damaged(&name, "it has an edit that this build does not know")
        })
    }

    pub(super) async fn next(&mut self) -> Result<Option<Edit>, BackupError> {
        if self.held.is_some() {
            return Ok(self.held.take());
        }
        while self.plain.is_empty() {
            if !self.has_more_objects() {
                // An empty slice would keep its object in memory.
                self.plain = Bytes::new();
                return Ok(None);
            }
            Box::pin(self.fetch()).await?;
        }
        self.next_edit().map(Some)
    }

    fn decode(&mut self) -> Option<Edit> {
        let plain = &mut self.plain;
        let key = |plain: &mut Bytes| {
            let len = plain.try_get_u32().ok()? as usize;
            (len <= plain.len()).then(|| plain.split_to(len))
        };
        Some(match plain.try_get_u8().ok()? {
            PUT => Edit::Put(decode_record(plain)?),
            REPLACE => {
                let put = self.held.insert(Edit::Put(decode_record(plain)?));
                Edit::Drop(put.key().clone())
            }
            DROP => Edit::Drop(key(plain)?),
            UNSET => {
                let page = plain.try_get_u64().ok()?;
                Edit::Unset(key(plain)?, page)
            }
            _ => return None,
        })
    }
}
