//! The values that the results of a search have, and the options that name them.

use crate::arguments::Arguments;
use crate::definition::{Definition, Type};
use crate::{CommandResult, MAX_RESULTS, fail, shown};
use bytes::Bytes;

/// Results of a page whose length is not given.
pub(crate) const PAGE: usize = 10;
/// Most values that a request names for each result.
pub(crate) const MAX_COLUMNS: usize = 1024;

#[derive(Clone, Debug)]
pub(crate) struct Column {
    pub(crate) name: Bytes,
    pub(crate) source: Source,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Source {
    Key,
    /// From a probe.
    Distance(usize),
    /// The first value of a field, as it is sorted.
    Field(usize),
    /// What the document has there.
    Path(Bytes),
    /// All that it has, under its own names.
    Document,
}

/// Reads `offset count`.
pub(crate) fn limit(args: &mut Arguments<'_>) -> CommandResult<(usize, usize)> {
    let (offset, count) = (args.count("LIMIT")?, args.count("LIMIT")?);
    match offset.saturating_add(count) {
        ..=MAX_RESULTS => Ok((offset, count)),
        _ => fail(format_args!("LIMIT exceeds maximum of {MAX_RESULTS}")),
    }
}

/// A name without the `@` that it may have.
pub(crate) fn bare(name: &Bytes) -> Bytes {
    name.slice_ref(name.strip_prefix(b"@").unwrap_or(name))
}

/// Reads `count path [AS name] …`. What the paths stand for is not known yet.
pub(crate) fn paths(args: &mut Arguments<'_>, of: &str) -> CommandResult<Vec<Column>> {
    let (mut args, mut all) = (Arguments(args.list(of)?), Vec::new());
    while let Some(path) = args.0.split_off_first() {
        let path = if of == "LOAD" {
            bare(path)
        } else {
            path.clone()
        };
        let name = match args.takes("AS") {
            true => args.value("AS")?.clone(),
            false => path.clone(),
        };
        let source = Source::Path(path);
        all.push(Column { name, source });
        if all.len() > MAX_COLUMNS {
            return fail(format_args!("{of} names at most {MAX_COLUMNS} values"));
        }
    }
    Ok(all)
}

/// What names mean: the fields of an index, and the columns so far.
pub(crate) struct Names<'a>(pub(crate) &'a Definition, pub(crate) &'a mut Vec<Column>);

impl Names<'_> {
    /// Finds out what a path of `RETURN` or `LOAD` stands for.
    pub(crate) fn resolve(&self, column: &mut Column) {
        let Source::Path(path) = &column.source else {
            return;
        };
        let is_distance = |own: &&Column| matches!(own.source, Source::Distance(_));
        let mut distances = self.1.iter().filter(is_distance);
        if let Some(distance) = distances.find(|own| own.name == path) {
            column.source = distance.source.clone();
        } else if let Some(number) = self.0.named(path) {
            column.source = Source::Path(self.0.fields[number].path.clone());
        } else if path == "__key" {
            column.source = Source::Key;
        }
    }

    /// Sees to it that each match has a value of this name.
    pub(crate) fn need(&mut self, name: &Bytes) -> CommandResult<()> {
        let has = |is: &dyn Fn(&Column) -> bool| self.1.iter().any(is);
        let source = match self.0.named(name) {
            _ if has(&|column| column.name == name) => return Ok(()),
            Some(number) if !matches!(self.0.fields[number].holds, Type::Vector(_)) => {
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
