//! Hashes, lists, sets, sorted sets, streams and JSON, as the store keeps them: a *head*, which is
//! the value of the key, and numbered *pages*. The store does not look into either.
//!
//! ```text
//!  head   bytes of all pages │ next page number │ tree │ tree │ rest
//!  tree   height │ items │ bytes of the root │ root
//! ```
//!
//! Numbers are LEB128. `kv/docs/internals.md` has the items of each kind. Rows, logs and backups
//! contain all of this, so neither a format nor a size changes within a released feature level.
//! Coordinators write pages too, so no content may make a member panic or loop.

mod bulk;
mod codec;
mod content;
mod cuts;
pub(crate) mod db;
mod document;
mod fields;
mod node;
mod pages;
pub(crate) mod sorted;
pub(crate) mod stream;
pub(crate) mod table;
#[cfg(test)]
mod tests;
pub(crate) mod tree;

pub(crate) use content::Readers;
pub use content::{Content, History, LATEST};
pub use cuts::{CUT_PAGE, free_cut};
pub use document::read_document;
pub use fields::{Lifetimes, expire_fields};
pub use pages::ROW_WORK;

use crate::channels::Classes;
use crate::level::CUT_PAGES;
use crate::{Kind, Patch, Reply};
use bytes::Bytes;
use codec::{Buffer, Reader, put_number};
use db::{CommandResult, Db};
use pages::Pages;
use std::rc::Rc;
use tree::Tree;

/// Longest head, and longest page, bytes.
pub const MAX_PAGE: usize = 16 << 10;

/// Bytes of all pages of the collection that has this head.
pub fn paged(head: &[u8]) -> u64 {
    Reader(head).count().unwrap_or(0)
}

/// Number of the elements of the collection that has this head.
pub fn len(head: &[u8]) -> u64 {
    let mut reader = Reader(head);
    let [.., items] = [(); 4].map(|()| reader.count().unwrap_or(0));
    items
}

/// The error for a command on a key of another kind.
pub(crate) fn wrong_type() -> Reply {
    Reply::Error("WRONGTYPE Operation against a key holding the wrong kind of value".into())
}

/// A collection during one command. Nothing changes in the keyspace before it is saved.
pub(crate) struct Collection<'a> {
    pages: Rc<Pages<'a>>,
    pub(crate) kind: Kind,
    /// Bytes of its head and its pages when it was opened. `None`: it is new.
    before: Option<u64>,
    /// It uses no stored page.
    fresh: bool,
    /// Its elements.
    pub(crate) main: Tree<'a>,
    /// The order of a sorted set, the groups of a stream, or the deadlines of a hash.
    pub(crate) index: Tree<'a>,
    rest: Bytes,
    /// Of a stream that has got no entry since it was opened: its length then.
    entries: Option<u64>,
}

impl<'a> Collection<'a> {
    /// An empty one, which replaces whatever the key holds when it is saved.
    pub(crate) fn new(db: &'a dyn Db, key: &Bytes, kind: Kind) -> Collection<'a> {
        let pages = Rc::new(Pages::new(db, key.clone()));
        let prefix = match kind {
            Kind::String | Kind::List | Kind::Json => 0,
            Kind::Hash | Kind::Set | Kind::SortedSet => tree::HASH,
            Kind::Stream => size_of::<stream::Id>(),
        };
        Collection {
            main: Tree::new(pages.clone(), prefix),
            index: Tree::new(pages.clone(), node::KEPT),
            pages,
            kind,
            before: None,
            fresh: true,
            rest: Bytes::new(),
            entries: None,
        }
    }

    /// That of a key. An absent key has an empty one.
    pub(crate) fn open(db: &'a dyn Db, key: &Bytes, kind: Kind) -> CommandResult<Collection<'a>> {
        let mut opened = Collection::new(db, key, kind);
        let head = match db.stat(key)? {
            None => return Ok(opened),
            Some(stat) if stat.kind != kind => return Err(wrong_type()),
            Some(stat) => db.read(key, stat.len)?,
        };
        let mut reader = Reader(&head);
        let (paged, next) = (reader.count()?, reader.count()?);
        opened.pages.resume(paged, next);
        for tree in [&mut opened.main, &mut opened.index] {
            tree.resume(
                reader.count()?,
                reader.count()?,
                head.slice_ref(reader.bytes()?),
            )?;
        }
        (opened.before, opened.fresh) = (Some(head.len() as u64 + paged), false);
        opened.rest = head.slice_ref(reader.0);
        Ok(opened)
    }

    /// The same without elements. Its pages are not read: the store deletes them later.
    pub(crate) fn emptied(&self) -> Collection<'a> {
        Collection {
            before: self.before,
            ..Collection::new(self.pages.db, &self.pages.key, self.kind)
        }
    }

    /// Whether its key existed when it was opened.
    pub(crate) fn exists(&self) -> bool {
        self.before.is_some()
    }

    /// Number of its elements.
    pub(crate) fn len(&self) -> u64 {
        self.main.len()
    }

    /// Sends a keyspace notification of its kind.
    pub(crate) fn notify(&self, event: &'static str) {
        self.pages
            .db
            .notify(Classes::of(self.kind), event, &self.pages.key);
    }

    /// Stores it, with a notification.
    pub(crate) fn save_as(self, event: &'static str) -> CommandResult<()> {
        self.notify(event);
        self.save()
    }

    /// Stores the result of a command such as `SUNIONSTORE`, and returns its size.
    pub(crate) fn save_result(self, event: &'static str) -> CommandResult<Reply> {
        let len = self.len();
        if len > 0 {
            self.notify(event);
        }
        self.save().map(|()| Reply::Integer(len as i64))
    }

    /// Stores it. Only a stream and a document exist without elements.
    pub(crate) fn save(self) -> CommandResult<()> {
        if self.living_len()? == 0 && !matches!(self.kind, Kind::Stream | Kind::Json) {
            return self.delete();
        }
        match self.kind {
            Kind::Hash => self.store(&self.lifetimes()?),
            _ => self.store(&self.rest),
        }
    }

    /// Stores it with this rest of its head.
    fn store(&self, rest: &[u8]) -> CommandResult<()> {
        let (paged, next, pages) = self.pages.finish();
        let mut numbers = Buffer::new();
        put_number(&mut numbers, paged);
        put_number(&mut numbers, next);
        let [(middle, main), (_, index)] = [&self.main, &self.index].map(|tree| {
            let (height, len, root) = tree.parts();
            for number in [height, len, root.len() as u64] {
                put_number(&mut numbers, number);
            }
            (numbers.len(), root)
        });
        let head = [&numbers[..middle], main, &numbers[middle..], index, rest].concat();
        let patch = Patch {
            kind: self.kind,
            fresh: self.fresh,
            grows: Some(head.len() as u64 + paged) > self.before && !pages.contains_key(&CUT_PAGE),
            head: head.into(),
            pages,
        };
        if !self.exists() {
            // With the deadline of what it replaces.
            self.pages.db.delete(&self.pages.key)?;
        }
        match self.entries == Some(self.len()) {
            true => self.pages.db.patch_groups(&self.pages.key, patch),
            false => self.pages.db.patch(&self.pages.key, patch),
        }
    }

    /// Deletes its key, without reading its pages.
    pub(crate) fn delete(self) -> CommandResult<()> {
        let Pages { db, key, .. } = &*self.pages;
        if db.delete(key)? {
            db.notify(Classes::GENERIC, "del", key);
        }
        Ok(())
    }

    /// What `OBJECT ENCODING` calls it.
    pub(crate) fn encoding(&self) -> &'static str {
        match (self.kind, self.main.is_small()) {
            (Kind::List, _) => "quicklist",
            (Kind::Stream, _) => "stream",
            (Kind::Json, _) => "raw",
            (Kind::Hash, true) if self.timed_len() > 0 => "listpackex",
            (Kind::Hash | Kind::SortedSet, true) => "listpack",
            (Kind::SortedSet, false) => "skiplist",
            _ => "hashtable",
        }
    }
}

/// Copies a collection of at most `capacity` bytes page by page.
pub(crate) fn copy(
    db: &dyn Db,
    from: &Bytes,
    to: &Bytes,
    stat: crate::Stat,
    level: u32,
    capacity: usize,
) -> CommandResult<()> {
    let source = Collection::open(db, from, stat.kind)?;
    let (kind, mut head) = (stat.kind, db.read(from, stat.len)?);
    if paged(&head) > capacity as u64 {
        let (size, mib) = (
            crate::size_seen(paged(&head) as usize, level),
            capacity >> 20,
        );
        return Err(Reply::error(format_args!(
            "a collection of more than {mib} MiB{size} cannot be copied at once: copy it in parts, or \
             RENAME it to a key with the same {{tag}}, outside of a script",
        )));
    }
    let mut pages = std::collections::BTreeMap::new();
    for tree in [&source.main, &source.index] {
        tree.prefetch(0..tree.len())?;
        tree.each_page(&mut |number, page| match pages.insert(number, Some(page)) {
            None => Ok(()),
            Some(_) => Err(codec::malformed()),
        })?;
    }
    // What was cut off stays behind.
    if level >= CUT_PAGES {
        let (mut own, mut rest) = (Buffer::new(), Reader(&head));
        rest.count()?;
        put_number(
            &mut own,
            pages.values().flatten().map(|page| page.len() as u64).sum(),
        );
        head = [&own[..], rest.0].concat().into();
    }
    db.patch(
        to,
        Patch {
            kind,
            fresh: true,
            grows: true,
            head,
            pages,
        },
    )
}
