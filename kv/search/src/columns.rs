//! Columns: the named values that each result of a search has, and where they come from. The
//! parsers of both search commands use this for `RETURN`, `LOAD`, `SORTBY` and `LIMIT`.

use crate::arguments::Arguments;
use crate::definition::{Definition, Field, Flag, Type};
use crate::{CommandResult, MAX_RESULTS, fail, shown};
use bytes::Bytes;
use kv_redis::Kind;

/// The number of results in a reply if `LIMIT` does not give it.
pub(crate) const DEFAULT_PAGE_SIZE: usize = 10;
/// The most values that a request may name for each result.
pub(crate) const MAX_COLUMNS: usize = 1024;

#[derive(Clone, Debug)]
pub(crate) struct Column {
    pub(crate) name: Bytes,
    pub(crate) source: Source,
}

/// Where the value of a column comes from.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Source {
    Key,
    /// The score of the match, which `ADDSCORES` asks for.
    Score,
    /// The document's distance from the query's vector (its *probe*) with this number.
    Distance(usize),
    /// The first value of the indexed field with this number, in the form by which it is sorted.
    Field(usize),
    /// A hash field or a JSON path, which is read from the document itself.
    Path(Bytes),
    /// The first value that a JSON path matches, in every dialect. An array stays whole.
    First(Bytes),
    /// The whole document, under the names of its own fields.
    Document,
}

/// Parses the arguments of `LIMIT`, and returns the offset and the count.
pub(crate) fn limit(args: &mut Arguments<'_>) -> CommandResult<(usize, usize)> {
    let (offset, count) = (args.count("LIMIT")?, args.count("LIMIT")?);
    match offset.saturating_add(count) {
        ..=MAX_RESULTS => Ok((offset, count)),
        _ => fail(format_args!("LIMIT exceeds maximum of {MAX_RESULTS}")),
    }
}

/// Removes the `@` that a name may begin with.
pub(crate) fn bare(name: &Bytes) -> Bytes {
    name.slice_ref(name.strip_prefix(b"@").unwrap_or(name))
}

/// Parses `count path [AS name] …`. [`Names::resolve`] finds out later what the paths stand for.
pub(crate) fn paths(args: &mut Arguments<'_>, option: &str) -> CommandResult<Vec<Column>> {
    let (mut args, mut columns) = (Arguments(args.list(option)?), Vec::new());
    while let Some(path) = args.0.split_off_first() {
        let path = if option == "LOAD" {
            bare(path)
        } else {
            path.clone()
        };
        let name = match args.takes("AS") {
            true => args.value("AS")?.clone(),
            false => path.clone(),
        };
        // Results lack the value of an invalid JSON path, as in Redis. One that is valid there must
        // not look like that.
        if let [b'$', b'.' | b'[', ..] = path[..]
            && let Err(error) = kv_json::Path::parse(&path)
            && error.is_unsupported()
        {
            return fail(error.0);
        }
        let source = Source::Path(path);
        columns.push(Column { name, source });
        if columns.len() > MAX_COLUMNS {
            return fail(format_args!("{option} names at most {MAX_COLUMNS} values"));
        }
    }
    Ok(columns)
}

/// The scope in which names are resolved: the fields of an index, and the columns so far.
pub(crate) struct Names<'a>(pub(crate) &'a Definition, pub(crate) &'a mut Vec<Column>);

impl Names<'_> {
    /// Resolves a path of `RETURN` or `LOAD`, which may name a distance, an indexed field or the
    /// key.
    pub(crate) fn resolve(&self, column: &mut Column) {
        let Source::Path(path) = &column.source else {
            return;
        };
        let is_distance = |other: &&Column| matches!(other.source, Source::Distance(_));
        let mut distances = self.1.iter().filter(is_distance);
        if let Some(distance) = distances.find(|other| other.name == path) {
            column.source = distance.source.clone();
        } else if let Some(number) = self.0.field_number(path) {
            column.source = Source::Path(self.0.fields[number].path.clone());
        } else if path == "__key" {
            column.source = Source::Key;
        }
    }

    /// Takes a number that a pipeline loads from the entry, so that the document need not be read.
    /// A JSON path may lead to an array, of which the entry has only the first number. That stands
    /// for the array if the field is `SORTABLE`.
    pub(crate) fn prefer_entry(&self, column: &mut Column) {
        let is_same = |field: &Field| {
            matches!(&column.source, Source::Path(path) if *path == field.path)
                && field.field_type == Type::Numeric
                && (self.0.kind == Kind::Hash || field.has(Flag::Sortable))
        };
        if let Some(number) = self.0.fields.iter().position(is_same) {
            column.source = Source::Field(number);
        }
    }

    /// Whether the value of this name may depend on more than a document's entry.
    pub(crate) fn needs_document(&self, name: &Bytes) -> bool {
        let has_all = self.1.iter().any(|of| of.source == Source::Document);
        let mut named = self.1.iter().filter(|of| of.name == name).peekable();
        has_all && named.peek().is_none()
            || named.any(|column| match column.source {
                Source::Path(_) | Source::First(_) | Source::Document => true,
                Source::Field(number) if self.0.fields[number].field_type == Type::Numeric => false,
                Source::Field(_) | Source::Key => has_all,
                Source::Score | Source::Distance(_) => false,
            })
    }

    /// Whether this is the name of a field that is neither `SORTABLE` nor a vector.
    pub(crate) fn is_unsortable(&self, name: &[u8]) -> bool {
        let field = self.0.field_number(name).map(|at| &self.0.fields[at]);
        field.is_some_and(|of| !of.has(Flag::Sortable) && !matches!(of.field_type, Type::Vector(_)))
    }

    /// Like [`Names::need`] for a value that groups are made by. The entry has only the first
    /// element of a JSON array, so that is read from the document, unless the field is `SORTABLE`.
    pub(crate) fn need_whole(&mut self, name: &Bytes) -> CommandResult<()> {
        self.need(name)?;
        if let Some(column) = self.1.iter_mut().find(|column| column.name == name)
            && let Source::Field(number) = column.source
            && let field = &self.0.fields[number]
            && self.0.kind == Kind::Json
            && !field.has(Flag::Sortable)
        {
            column.source = Source::First(field.path.clone());
        }
        Ok(())
    }

    /// Makes sure that each match gets a value of this name, by adding a column if necessary.
    pub(crate) fn need(&mut self, name: &Bytes) -> CommandResult<()> {
        let has = |is: &dyn Fn(&Column) -> bool| self.1.iter().any(is);
        let source = match self.0.field_number(name) {
            _ if has(&|column| column.name == name) => return Ok(()),
            Some(number) if !matches!(self.0.fields[number].field_type, Type::Vector(_)) => {
                Source::Field(number)
            }
            _ if name == "__key" => Source::Key,
            _ if has(&|column| column.source == Source::Document) => return Ok(()),
            _ => {
                let name = shown(name);
                return fail(format_args!("Property `{name}` not loaded nor in schema"));
            }
        };
        let name = name.clone();
        self.1.push(Column { name, source });
        Ok(())
    }
}
