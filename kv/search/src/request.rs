//! What `FT.SEARCH` and `FT.AGGREGATE` ask for.

use crate::aggregate::Pipeline;
use crate::arguments::Arguments;
use crate::definition::{Definition, Type};
use crate::document::Wanted;
use crate::query::{self, Query};
use crate::{MAX_REQUEST, MAX_RESULTS, Run, fail, shown, text, unsupported};
use bytes::Bytes;
use kv_redis::Kind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Results of a page whose length is not given.
pub(crate) const PAGE: usize = 10;
/// Most values that a request names for each result.
pub(crate) const MAX_COLUMNS: usize = 1024;

/// Options of Redis that are refused by name.
const ABSENT: &str = "ADDSCORES APPLY EXPANDER EXPLAINSCORE FILTER GEOFILTER HIGHLIGHT INFIELDS \
    INKEYS INORDER NOSTOPWORDS PAYLOAD SLOP SUMMARIZE WITHCURSOR WITHPAYLOADS WITHSCHEMA WITHSORTKEYS";

/// A command that searches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// `FT.SEARCH`.
    Search,
    /// `FT.AGGREGATE`.
    Aggregate,
}

/// One of these, with its arguments.
#[derive(Debug)]
pub struct Request {
    /// Its index.
    pub definition: Arc<Definition>,
    /// How long it may take, if it says so.
    pub timeout: Option<Duration>,
    pub(crate) query: Query,
    /// The values that each match has.
    pub(crate) columns: Vec<Column>,
    pub(crate) output: Output,
    /// A path gives all that it matches, as an array.
    pub(crate) lists: bool,
}

#[derive(Debug)]
pub(crate) enum Output {
    Page(Page),
    Rows(Pipeline),
}

#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) offset: usize,
    pub(crate) count: usize,
    /// The name of a column, and whether it descends.
    pub(crate) order: Option<(Bytes, bool)>,
    pub(crate) has_scores: bool,
    /// What is shown of each result. `None`: its columns, and its whole document.
    pub(crate) shown: Option<Vec<Column>>,
}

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

/// The options that both commands have.
#[derive(Default)]
struct Common {
    parameters: BTreeMap<Bytes, Bytes>,
    dialect: Option<usize>,
    is_verbatim: bool,
    timeout: Option<Duration>,
}

impl Common {
    fn set(&mut self, option: &str, args: &mut Arguments<'_>) -> Run<()> {
        match option {
            "VERBATIM" => self.is_verbatim = true,
            "DIALECT" => match args.count(option)? {
                dialect @ 1..=4 => self.dialect = Some(dialect),
                _ => return fail("DIALECT needs a number from 1 to 4"),
            },
            "TIMEOUT" => {
                let ms = Some(args.count(option)? as u64).filter(|ms| *ms > 0);
                self.timeout = Some(ms.map_or(Duration::MAX, Duration::from_millis));
            }
            "PARAMS" => {
                let (pairs, []) = args.list(option)?.as_chunks() else {
                    return fail("PARAMS needs a value for each name");
                };
                for [name, value] in pairs.iter().cloned() {
                    if self.parameters.insert(name.clone(), value).is_some() {
                        return fail(format_args!("Duplicate parameter `{}`", shown(&name)));
                    }
                }
            }
            "LANGUAGE" => text::check_language(args.value(option)?)?,
            "SCORER" => _ = args.value(option)?,
            "WITHCOUNT" | "WITHOUTCOUNT" => {}
            _ if ABSENT.split(' ').any(|absent| absent == option) => return unsupported(option),
            _ => return fail(format_args!("Unknown argument `{option}`")),
        }
        Ok(())
    }
}

/// Reads `offset count`.
pub(crate) fn limit(args: &mut Arguments<'_>) -> Run<(usize, usize)> {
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
pub(crate) fn paths(args: &mut Arguments<'_>, of: &str) -> Run<Vec<Column>> {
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

impl Page {
    /// False: the option is not one of its own.
    fn set(&mut self, option: &str, args: &mut Arguments<'_>) -> Run<bool> {
        match option {
            "NOCONTENT" => self.shown = Some(Vec::new()),
            "RETURN" => {
                let (named, is_off) = (paths(args, option)?, self.has_no_content());
                self.shown = Some(if is_off { Vec::new() } else { named });
            }
            "WITHSCORES" => self.has_scores = true,
            "LIMIT" => (self.offset, self.count) = limit(args)?,
            "SORTBY" => {
                let name = bare(args.value(option)?);
                self.order = Some((name, !args.takes("ASC") && args.takes("DESC")));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    pub(crate) fn has_no_content(&self) -> bool {
        self.shown.as_ref().is_some_and(Vec::is_empty)
    }
}

impl Request {
    /// Reads the arguments behind the name of the index. There is at least one.
    ///
    /// # Errors
    /// The reply that says what is wrong with them.
    pub fn parse(definition: Arc<Definition>, command: Command, args: &[Bytes]) -> Run<Request> {
        if args.iter().map(|arg| arg.len() + 4).sum::<usize>() > MAX_REQUEST {
            return fail(format_args!("a search has at most {MAX_REQUEST} bytes"));
        }
        let (mut args, mut common) = (Arguments(args), Common::default());
        let text = args.value("a search")?;
        let mut output = match command {
            Command::Aggregate => Output::Rows(Pipeline::default()),
            Command::Search => Output::Page(Page {
                offset: 0,
                count: PAGE,
                order: None,
                has_scores: false,
                shown: None,
            }),
        };
        while let Some(option) = args.keyword() {
            let is_own = match &mut output {
                Output::Page(page) => page.set(&option, &mut args)?,
                Output::Rows(pipeline) => pipeline.set(&option, &mut args)?,
            };
            if !is_own {
                common.set(&option, &mut args)?;
            }
        }
        let dialect = common.dialect.unwrap_or(1);
        let how = (dialect, common.is_verbatim);
        let query = query::parse(text, &definition, &common.parameters, how)?;
        let mut columns = Vec::new();
        for (number, probe) in query.probes.iter().enumerate() {
            let source = Source::Distance(number);
            columns.extend(probe.name.clone().map(|name| Column { name, source }));
        }
        let mut names = Names(&definition, &mut columns);
        match &mut output {
            Output::Page(page) => {
                page.order
                    .iter()
                    .try_for_each(|(name, _)| names.need(name))?;
                (page.shown.iter_mut().flatten()).for_each(|column| names.resolve(column));
            }
            Output::Rows(pipeline) => pipeline.resolve(&mut names)?,
        }
        Ok(Request {
            lists: dialect >= 3 && definition.kind == Kind::Json,
            timeout: common.timeout,
            definition,
            query,
            columns,
            output,
        })
    }

    /// The words whose [`Counts`](crate::messages::Counts) it needs. None: it needs no scores.
    pub fn scored_words(&self) -> &[Bytes] {
        match &self.output {
            Output::Page(page) if page.count > 0 && (page.has_scores || self.is_by_score()) => {
                &self.query.words
            }
            _ => &[],
        }
    }

    /// Whether the best scores come first.
    pub(crate) fn is_by_score(&self) -> bool {
        self.query.nearest.is_none()
            && matches!(&self.output, Output::Page(page) if page.order.is_none())
    }

    /// How many of its best matches each group tells.
    pub(crate) fn told(&self) -> usize {
        self.query.nearest.unwrap_or(match &self.output {
            Output::Page(Page { count: 0, .. }) => 0,
            Output::Page(page) => page.offset + page.count,
            Output::Rows(_) => usize::MAX,
        })
    }

    /// Whether its reply has something of the documents on its page.
    pub(crate) fn loads(&self) -> bool {
        let is_read = |column: &Column| matches!(column.source, Source::Path(_));
        matches!(&self.output, Output::Page(page)
            if page.count > 0 && page.shown.as_ref().is_none_or(|all| all.iter().any(is_read)))
    }

    /// Number of the terms of its query.
    pub fn terms(&self) -> usize {
        self.query.terms
    }

    /// The fields of a hash that [`Request::judge`] may need.
    pub fn wanted_to_judge(&self) -> Wanted {
        match self.output {
            Output::Page(_) => Wanted::Indexed(Vec::new()),
            Output::Rows(_) => self.wanted(),
        }
    }

    /// The fields of a hash that its reply needs.
    pub fn wanted(&self) -> Wanted {
        let named = match &self.output {
            Output::Page(Page { shown: None, .. }) => return Wanted::All,
            Output::Page(Page { shown, .. }) => shown.as_deref().unwrap_or_default(),
            Output::Rows(_) => &self.columns,
        };
        let paths = named.iter().map(|column| match &column.source {
            Source::Path(path) => Some(Some(path.clone())),
            Source::Document => None,
            _ => Some(None),
        });
        let paths: Option<Vec<_>> = paths.collect();
        paths.map_or(Wanted::All, |all| {
            Wanted::Indexed(all.into_iter().flatten().collect())
        })
    }
}

/// What names mean: the fields of an index, and the columns so far.
pub(crate) struct Names<'a>(&'a Definition, pub(crate) &'a mut Vec<Column>);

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
    pub(crate) fn need(&mut self, name: &Bytes) -> Run<()> {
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
