//! A document during one command, and how the two dialects of paths shape a reply: one with `$` has
//! an element for each match, and the older one has one match or an error.

use crate::channels::Classes;
use crate::collection::Collection;
use crate::collection::tree::ITEM_WORK;
use crate::commands::base::arguments::wrong_number;
use crate::commands::base::context::{CommandResult, Cx, fail};
use crate::level::SPACED_PATHS;
use crate::{Kind, Reply};
use bytes::Bytes;
use kv_json::{Error, MAX_BYTES, Match, Path, Style, Value};
use std::cell::Cell;

/// The work of parsing a byte.
const PARSE_WORK: u64 = 24;
/// That of printing or copying one. It is also a limit of memory.
const COPY_WORK: u64 = 16;
/// Most bytes of a text in a reply.
pub(super) const MAX_REPLY: usize = 8 * MAX_BYTES;

/// The parsed form of a text of up to so many bytes is not worth announcing.
const SHORT_TEXT: usize = 8 << 10;

/// About the memory of a parsed text, at most. Lists grow by doubling, from four places.
fn parsed_bytes(text: &[u8]) -> usize {
    let count = |bytes: [u8; 2]| text.iter().filter(|byte| bytes.contains(byte)).count();
    let (value, member) = (size_of::<Value<'_>>(), size_of::<(String, Value<'_>)>());
    let places = 2 * value * count(*b",:") + 4 * member * count(*b"[{");
    places.min(4 * member * kv_json::MAX_VALUES)
}

impl From<Error> for Reply {
    fn from(Error(text): Error) -> Reply {
        Reply::error(text)
    }
}

pub(super) fn no_key<T>() -> CommandResult<T> {
    fail("could not perform this operation on a key that doesn't exist")
}

pub(super) fn no_path<T>() -> CommandResult<T> {
    fail("Path does not exist")
}

pub(super) fn wrong_value<T>(expected: &str) -> CommandResult<T> {
    let text = format!("WRONGTYPE wrong type of path value - expected {expected}");
    Err(Reply::Error(text))
}

/// Refuses to put a value of this weight, which is at most twice its bytes, in so many places.
pub(super) fn fits(weight: usize, places: usize) -> CommandResult<()> {
    match weight.saturating_mul(places) <= 2 * MAX_BYTES {
        true => Ok(()),
        false => fail(format!(
            "the JSON would have more than {} MiB",
            MAX_BYTES >> 20
        )),
    }
}

/// The text of a value, for a reply.
pub(super) fn text(value: &Value<'_>) -> CommandResult<Reply> {
    Ok(Reply::bulk(Style::default().print(value, MAX_REPLY)?))
}

impl<'a> Cx<'a> {
    /// The path behind the key. Without one it is the root, in the older dialect.
    pub(super) fn path(&self) -> CommandResult<Path<'a>> {
        self.parse_path(self.args.get(1).map_or(b".", |path| path))
    }

    pub(super) fn parse_path<'t>(&self, text: &'t [u8]) -> CommandResult<Path<'t>> {
        self.db.spend(PARSE_WORK * text.len() as u64)?;
        Ok(match self.has_level(SPACED_PATHS) {
            true => Path::parse(text)?,
            false => Path::parse_at_level_5(text)?,
        })
    }

    /// Refuses more than so many arguments.
    pub(super) fn at_most(&self, args: usize) -> CommandResult<()> {
        match self.args.len() <= args {
            true => Ok(()),
            false => Err(wrong_number(self.name())),
        }
    }

    pub(super) fn parse<'t>(&self, text: &'t [u8]) -> CommandResult<Value<'t>> {
        self.db.spend(PARSE_WORK * text.len() as u64)?;
        if text.len() > SHORT_TEXT {
            self.db.allocate(parsed_bytes(text))?;
        }
        Ok(Value::parse(text)?)
    }

    /// The compact text of a document, which has about `expected` bytes.
    pub(super) fn print(&self, root: &Value<'_>, expected: usize) -> CommandResult<Bytes> {
        let text = root.to_document(expected)?;
        self.copies(text.len()).map(|()| text.into())
    }

    /// Counts the work for so many bytes.
    pub(super) fn copies(&self, bytes: usize) -> CommandResult<()> {
        self.db.spend(ITEM_WORK + COPY_WORK * bytes as u64)
    }

    pub(super) fn select<'v, 't>(
        &self,
        path: &Path<'_>,
        root: &'v Value<'t>,
    ) -> CommandResult<Vec<Match<'v, 't>>> {
        let refusal = Cell::new(None);
        let meter = |work| {
            let spent = self
                .db
                .spend(work)
                .map_err(|reply| refusal.set(Some(reply)));
            spent.map_err(|()| Error::from(""))
        };
        let found = path.select(root, &meter);
        found.map_err(|error| refusal.take().unwrap_or(error.into()))
    }

    /// What a path matches, for a reply that has those values. The older dialect has one at most.
    pub(super) fn shown<'v, 't>(
        &self,
        path: &Path<'_>,
        root: &'v Value<'t>,
        is_legacy: bool,
    ) -> CommandResult<Vec<&'v Value<'t>>> {
        let found =
            self.select(path, root)?
                .into_iter()
                .take(if is_legacy { 1 } else { usize::MAX });
        found
            .map(|(_, value)| self.copies(value.weight()).map(|()| value))
            .collect()
    }
}

/// What a read answers when it finds nothing to look at.
pub(super) struct Lacks {
    /// With `$`, if the key does not exist. The older dialect has no value then.
    pub(super) key: fn() -> CommandResult<Reply>,
    /// In the older dialect, if the path matches nothing.
    pub(super) path: fn() -> CommandResult<Reply>,
    /// In the older dialect, if the match is of another type.
    pub(super) kind: fn() -> CommandResult<Reply>,
}

/// What a write has done to one match.
pub(super) enum Done {
    OtherType,
    Nothing(Reply),
    Changed(Reply),
}

pub(super) struct Document<'a, 'c> {
    cx: &'c Cx<'a>,
    key: &'c Bytes,
    stored: Collection<'a>,
}

impl<'a, 'c> Document<'a, 'c> {
    /// That of the first argument.
    pub(super) fn open(cx: &'c Cx<'a>) -> CommandResult<Document<'a, 'c>> {
        Document::of(cx, &cx.args[0])
    }

    pub(super) fn of(cx: &'c Cx<'a>, key: &'c Bytes) -> CommandResult<Document<'a, 'c>> {
        let stored = Collection::open(cx.db, key, Kind::Json)?;
        Ok(Document { cx, key, stored })
    }

    pub(super) fn exists(&self) -> bool {
        self.stored.exists()
    }

    pub(super) fn text(&self) -> CommandResult<Option<Bytes>> {
        self.stored.document()
    }

    /// The text of a key that must exist.
    pub(super) fn needed(&self) -> CommandResult<Bytes> {
        self.text()?.map_or_else(no_key, Ok)
    }

    /// Stores a text, with a notification.
    pub(super) fn save(&self, text: Bytes, event: &'static str) -> CommandResult<()> {
        self.stored
            .save_document(text)
            .map(|()| self.stored.notify(event))
    }

    /// Deletes the key. Redis tells only the module's event.
    pub(super) fn delete(&self) -> CommandResult<()> {
        self.cx.db.delete(self.key)?;
        self.cx
            .db
            .notify(Classes::of(Kind::Json), "json.del", self.key);
        Ok(())
    }

    /// Reads the matches of the path. `look` returns `None` for a value of another type.
    pub(super) fn read(
        &self,
        lacks: Lacks,
        look: impl Fn(&Value<'_>) -> CommandResult<Option<Reply>>,
    ) -> CommandResult<Reply> {
        let path = self.cx.path()?;
        let text = match self.text()? {
            Some(text) => text,
            None if path.is_legacy() => return Ok(Reply::Null),
            None => return (lacks.key)(),
        };
        let root = self.cx.parse(&text)?;
        let mut found = self.cx.select(&path, &root)?.into_iter().map(|(_, value)| {
            self.cx.copies(0)?;
            look(value)
        });
        match path.is_legacy() {
            true => found
                .next()
                .map_or_else(lacks.path, |one| one?.map_or_else(lacks.kind, Ok)),
            false => found
                .map(|one| Ok(one?.unwrap_or(Reply::Null)))
                .collect::<CommandResult<_>>()
                .map(Reply::Array),
        }
    }

    /// Changes each match of a path in its `text`, by `weight` at most. Returns their replies.
    pub(super) fn change<'t>(
        &self,
        text: &'t Bytes,
        path: &Path<'_>,
        weight: usize,
        mut change: impl FnMut(&mut Value<'t>) -> CommandResult<Done>,
    ) -> CommandResult<Vec<Option<Reply>>> {
        let mut root = self.cx.parse(text)?;
        let found = self.cx.select(path, &root)?.into_iter();
        let mut places = Vec::from_iter(found.map(|(place, _)| place).zip(0..));
        // The innermost first: a change shifts what lies within it.
        places.sort_by(|one, other| other.0.cmp(&one.0));
        let (mut replies, mut changed) = (vec![None; places.len()], 0usize);
        for (place, at) in places {
            replies[at] = match root.at(&place).map(&mut change).transpose()? {
                None | Some(Done::OtherType) => None,
                Some(Done::Nothing(reply)) => Some(reply),
                Some(Done::Changed(reply)) => {
                    changed += 1;
                    fits(weight, changed)?;
                    self.cx.copies(weight)?;
                    Some(reply)
                }
            };
        }
        if changed > 0 {
            self.save(self.cx.print(&root, text.len() + weight)?, self.cx.name())?;
        }
        Ok(replies)
    }
}

/// The reply of a write. The older dialect has that of the last match, which must not be `missing`.
pub(super) fn replies(
    all: Vec<Option<Reply>>,
    path: &Path<'_>,
    missing: &str,
) -> CommandResult<Reply> {
    match path.is_legacy() {
        true => (all.into_iter().flatten().next_back())
            .map_or_else(|| fail(format!("Path does not exist or {missing}")), Ok),
        false => Ok(Reply::Array(
            all.into_iter()
                .map(|one| one.unwrap_or(Reply::Null))
                .collect(),
        )),
    }
}
