//! The keys of a shard during a write.

use super::budget::{Budget, Failure};
use super::touched::{Touched, Value, client_key};
use super::view::join;
use crate::features::feeds::report::Subscribers;
use crate::formats::absence;
use crate::formats::target::Target;
use crate::formats::value::{self, PIECE_BYTES, Stored, pieces, span};
use bytes::{Bytes, BytesMut};
use kv_redis::channels::{Classes, Message, Note};
use kv_redis::level::{ABSENT_VERSIONS, PAGED_STRINGS, PRECISE_WATCHES, STAGED_WRITES};
use kv_redis::{Deadline, Keyspace, KeyspaceMut, Now, Patch, Stat};
use kv_thresholds::Threshold;
use kv_wire::api::MAX_VALUE;
use raft::store::Rows;
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::ops::Range;

/// So many keys of a write are found by comparing each, and further ones in an index.
const FEW_KEYS: usize = 8;

/// The keys of a copy of a shard during a write. The write sees its own changes. Nothing is stored
/// before [`Changes::store`], so a write that fails has no effect.
pub struct Changes<'a> {
    pub(super) rows: &'a mut Rows,
    pub(super) target: Target,
    budget: Budget,
    pub(super) touched: SmallVec<Touched, 2>,
    /// Where each key after the first [`FEW_KEYS`] is in `touched`.
    positions: BTreeMap<Bytes, usize>,
    subscribers: Subscribers<'a>,
    pub(super) notes: Vec<Note>,
}

impl<'a> Changes<'a> {
    /// No changes yet.
    pub fn new(rows: &'a mut Rows, target: Target) -> Changes<'a> {
        Changes {
            rows,
            target,
            budget: Budget::new(target.level),
            touched: SmallVec::new(),
            positions: BTreeMap::new(),
            subscribers: Subscribers::default(),
            notes: Vec::new(),
        }
    }

    /// Commands reach these subscribers.
    pub(crate) fn heard_by(mut self, subscribers: Subscribers<'a>) -> Changes<'a> {
        self.subscribers = subscribers;
        self
    }

    /// For a change that bounds its own work.
    pub(super) fn without_limit_of_work(mut self) -> Changes<'a> {
        self.budget.is_boundless = true;
        self
    }

    /// The work of its log entry so far, that of earlier writes included.
    pub(crate) fn work(&mut self) -> &mut u64 {
        &mut self.budget.work
    }

    /// The bytes of values that it has read, or filled with zeros.
    pub(super) fn copied(&self) -> usize {
        self.budget.copied
    }

    /// Drops all changes.
    pub(super) fn clear(&mut self) {
        self.touched.clear();
        self.positions.clear();
        self.notes.clear();
    }

    fn touch(&mut self, key: &Bytes) -> Result<&mut Touched, Failure> {
        let position = self.position(key)?;
        Ok(&mut self.touched[position])
    }

    /// Where a key is in `touched`. The first access reads its row.
    fn position(&mut self, key: &Bytes) -> Result<usize, Failure> {
        let mut few = self.touched.iter().take(FEW_KEYS);
        let found = few.position(|touched| client_key(&touched.data) == key);
        match found.or_else(|| self.positions.get(key).copied()) {
            Some(position) => Ok(position),
            None => self.load(key),
        }
    }

    /// Reads the row of a key into `touched`, and returns its position there.
    fn load(&mut self, key: &Bytes) -> Result<usize, Failure> {
        self.budget.key()?;
        let data = self.target.data(key);
        let row = self.rows.get(&data)?;
        let before = match &row {
            Some(row) => Some(value::head(self.rows, row)?),
            None => None,
        };
        let living = before.as_ref().filter(|head| head.lives(self.target.now));
        if let Some(Stored::Whole(value)) = living.map(|head| &head.value) {
            self.budget.bytes(value.len())?;
        }
        let position = self.touched.len();
        self.touched.push(Touched {
            now: living.map(Value::stored),
            data,
            row,
            before,
            changed: false,
            only_groups: false,
            created: false,
        });
        if position >= FEW_KEYS {
            self.positions.insert(key.clone(), position);
        }
        Ok(position)
    }

    /// Replaces the whole value of a key, and returns whether it existed. The old value counts
    /// against the limit: its pieces will be deleted, and the digest, a sum over all rows, needs
    /// their contents.
    fn replace(&mut self, key: &Bytes, value: Option<Value>) -> Result<bool, Failure> {
        let touched = self.touch(key)?;
        touched.change();
        touched.created |= touched.now.is_none() && value.is_some();
        let before = std::mem::replace(&mut touched.now, value);
        let dropped = before.as_ref().map_or(0, |before| before.kept);
        self.budget.bytes(dropped)?;
        Ok(before.is_some())
    }

    /// Makes a string of `len` bytes of a key whose pages are its pieces.
    pub(crate) fn end_pages(&mut self, key: &Bytes, len: usize) -> Result<(), Failure> {
        if let Some(now) = &mut self.touch(key)?.now {
            (now.kind, now.len, now.is_paged) = (Default::default(), len, true);
            now.pieces.clear();
        }
        Ok(())
    }

    /// Whether a key is as it was when it had this version, which may be that of an absent key.
    ///
    /// # Errors
    /// The disk failed, or the write exceeds a limit.
    pub fn is_unchanged(&mut self, key: &Bytes, version: Option<u64>) -> Result<bool, Failure> {
        let found = self.stat(key)?.map(|stat| stat.version);
        match (found, version) {
            (None, Some(seen @ absence::ABSENT..)) if self.target.level >= ABSENT_VERSIONS => {
                let position = self.position(key)?;
                let Touched {
                    before, changed, ..
                } = &self.touched[position];
                let last = absence::last_version(self.rows, &self.target, key, before.as_ref())?;
                Ok(!changed && last <= seen - absence::ABSENT)
            }
            (Some(found), Some(seen)) if seen < found && self.target.level >= PRECISE_WATCHES => {
                Ok(self.touch(key)?.noticed().is_some_and(|last| last <= seen))
            }
            _ => Ok(found == version),
        }
    }
}

impl Keyspace for Changes<'_> {
    type Error = Failure;

    fn now(&self) -> Now {
        self.target.now
    }

    fn level(&self) -> u32 {
        self.target.level
    }

    fn stat(&mut self, key: &Bytes) -> Result<Option<Stat>, Failure> {
        let change = self.target.change;
        let touched = self.touch(key)?;
        let before = touched.before.as_ref().map_or(0, |before| before.change);
        let version = if touched.changed { change } else { before };
        Ok(touched.now.as_ref().map(|now| Stat {
            kind: now.kind,
            len: now.len,
            deadline: now.deadline,
            version,
        }))
    }

    fn read(&mut self, key: &Bytes, range: Range<usize>) -> Result<Bytes, Failure> {
        let position = self.position(key)?;
        self.budget.value(range.len())?;
        self.budget.copied += range.len();
        let Some(now) = &self.touched[position].now else {
            return Ok(Bytes::new());
        };
        let (rows, target) = (&*self.rows, self.target);
        Ok(join(range, |number| match now.changed(number) {
            Ok(at) => Ok(now.pieces[at].1.clone()),
            Err(_) if now.is_paged => now.paged_piece(rows, &target, number),
            Err(_) => target.stored_piece(rows, key, number, now.kept),
        })?)
    }

    fn page(&mut self, key: &Bytes, number: u64) -> Result<Option<Bytes>, Failure> {
        let position = self.position(key)?;
        let Some(now) = &self.touched[position].now else {
            return Ok(None);
        };
        match now.pages.get(&number) {
            Some(changed) => Ok(changed.clone()),
            None => Ok(self
                .rows
                .get(&self.target.pages().row(now.collection, number))?),
        }
    }

    fn spend(&mut self, work: u64) -> Result<(), Failure> {
        self.budget.work(work)
    }

    fn roam(&mut self) -> Result<(), Failure> {
        Err(Failure::heavy())
    }
}

impl KeyspaceMut for Changes<'_> {
    fn set(
        &mut self,
        key: &Bytes,
        value: Bytes,
        deadline: Option<Deadline>,
    ) -> Result<(), Failure> {
        check_length(value.len(), self.longest())?;
        if value.len() > MAX_VALUE {
            return Err(Failure::heavy());
        }
        self.replace(key, Some(Value::new(value, deadline)))?;
        Ok(())
    }

    fn write(&mut self, key: &Bytes, offset: usize, bytes: &[u8]) -> Result<(), Failure> {
        let end = offset + bytes.len();
        check_length(end, self.longest())?;
        let target = self.target;
        let position = self.position(key)?;
        let rows = &*self.rows;
        let touched = &mut self.touched[position];
        touched.change();
        touched.created |= touched.now.is_none();
        let now = touched.now.get_or_insert_default();
        let (before, len) = (now.len, now.len.max(end));
        if target.level >= PAGED_STRINGS && len > Threshold::PagedString.get() && !now.is_paged {
            self.budget.bytes(now.make_paged(rows, &target, key)?)?;
        }
        if now.is_paged {
            return Ok(now.write_pages(rows, &target, offset, bytes)?);
        }
        now.len = len;
        self.budget.copied += offset.saturating_sub(before);
        // A value that grows also changes its former last piece, which was not full.
        let from = if len > before {
            before.min(offset)
        } else {
            offset
        };
        let first = from / PIECE_BYTES;
        let mut found = 0;
        for number in first as u32..pieces(end) {
            let span = span(number, len);
            let (from, to) = (offset.max(span.start), end.min(span.end));
            let known = now.changed(number);
            let old = match known {
                // Taken out of the list, so that it can grow without a copy.
                Ok(at) => std::mem::take(&mut now.pieces[at].1),
                Err(_) if span.start >= before || (from, to) == (span.start, span.end) => {
                    Bytes::new()
                }
                Err(_) => {
                    let piece = target.stored_piece(rows, key, number, now.kept)?;
                    found += piece.len();
                    piece
                }
            };
            let mut piece = BytesMut::from(old);
            piece.resize(span.len(), 0);
            if from < to {
                let within = from - span.start..to - span.start;
                piece[within].copy_from_slice(&bytes[from - offset..to - offset]);
            }
            match known {
                Ok(at) => now.pieces[at].1 = piece.freeze(),
                Err(at) => now.pieces.insert(at, (number, piece.freeze())),
            }
        }
        self.budget.bytes(found)
    }

    fn patch(&mut self, key: &Bytes, patch: Patch) -> Result<(), Failure> {
        if patch.head.len() > PIECE_BYTES {
            return Err(Failure::TooLarge(
                "the head of the collection is too long".into(),
            ));
        }
        let before = self.touch(key)?.now.as_mut();
        let mut value = Value::new(patch.head, before.as_ref().and_then(|of| of.deadline));
        if let Some(before) = before.filter(|before| !patch.fresh && !before.is_paged) {
            (value.collection, value.pages) =
                (before.collection, std::mem::take(&mut before.pages));
        }
        value.kind = patch.kind;
        match value.pages.is_empty() {
            true => value.pages = patch.pages,
            false => value.pages.extend(patch.pages),
        }
        self.replace(key, Some(value)).map(drop)
    }

    fn patch_groups(&mut self, key: &Bytes, patch: Patch) -> Result<(), Failure> {
        let only_groups =
            self.touch(key)?.noticed().is_some() && self.target.level >= PRECISE_WATCHES;
        self.patch(key, patch)?;
        self.touch(key)?.only_groups = only_groups;
        Ok(())
    }

    fn relink(&mut self, from: &Bytes, to: &Bytes) -> Result<bool, Failure> {
        let source = self.touch(from)?;
        source.change();
        let value = source.now.take();
        self.replace(to, value).map(|_| true)
    }

    /// From level 4 on, a coordinator has a way.
    fn give_up(&mut self, _: &str) -> Result<(), Failure> {
        (self.target.level < STAGED_WRITES)
            .then_some(())
            .ok_or_else(Failure::heavy)
    }

    fn set_deadline(&mut self, key: &Bytes, deadline: Option<Deadline>) -> Result<(), Failure> {
        let touched = self.touch(key)?;
        if let Some(now) = &mut touched.now {
            now.deadline = deadline;
            touched.change();
        }
        Ok(())
    }

    fn delete(&mut self, key: &Bytes) -> Result<bool, Failure> {
        if self.touch(key)?.now.is_none() {
            return Ok(false);
        }
        self.replace(key, None)
    }

    fn notify(&mut self, class: Classes, event: &'static str, key: &Bytes) {
        if self.subscribers.classes().has(class) {
            self.notes
                .push(Note::Happened(class, event.into(), key.clone()));
        }
    }

    fn publish(&mut self, message: &Message) -> u64 {
        let (channel, sharded) = (&message.channel, message.sharded);
        if self.subscribers.listen_to(channel, sharded) {
            self.notes.push(Note::Published(message.clone()));
        }
        self.subscribers.subscribers(channel, sharded)
    }
}

/// The limit of a value.
fn check_length(len: usize, limit: usize) -> Result<(), Failure> {
    kv_wire::execute::check_length(len, limit).map_err(Failure::TooLarge)
}
