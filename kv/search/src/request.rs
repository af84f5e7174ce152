//! Parses the arguments of `FT.SEARCH` and `FT.AGGREGATE` into a [`Request`].
//!
//! The coordinator parses them first, and then each leader parses the same arguments again. Other
//! files add the methods that execute a request: see `plan.rs`, `judge.rs` and `matches.rs`.

use crate::aggregate::Pipeline;
use crate::arguments::Arguments;
use crate::columns::{Column, DEFAULT_PAGE_SIZE, Names, Source, bare, limit, paths};
use crate::cursor::CursorOptions;
use crate::definition::Definition;
use crate::document::WantedFields;
use crate::messages::Command;
use crate::query::{self, Condition, Query, QueryOptions};
use crate::score::Scorer;
use crate::{CommandResult, MAX_REQUEST, fail, shown, text, unsupported};
use bytes::Bytes;
use kv_redis::Kind;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Options that Redis has and Holdfast does not. Their error says so, instead of calling them
/// unknown.
const UNSUPPORTED_OPTIONS: &str = "EXPANDER EXPLAINSCORE HIGHLIGHT INFIELDS INKEYS INORDER \
    NOSTOPWORDS PAYLOAD SLOP SUMMARIZE WITHPAYLOADS WITHSCHEMA WITHSORTKEYS";

/// A parsed `FT.SEARCH` or `FT.AGGREGATE`.
#[derive(Debug)]
pub struct Request {
    /// The index that is searched.
    pub definition: Arc<Definition>,
    /// The option `TIMEOUT`, if it was given. `TIMEOUT 0` becomes [`Duration::MAX`].
    pub timeout: Option<Duration>,
    pub(crate) query: Query,
    /// The values that are computed for each match, such as distances and the value to sort by.
    pub(crate) columns: Vec<Column>,
    pub(crate) output: Output,
    /// Whether a JSON path yields an array of all that it matches, as from `DIALECT 3` on.
    pub(crate) returns_arrays: bool,
    pub(crate) scorer: Scorer,
    /// Whether a pipeline ranks matches by their entries alone, and loads only from the best ones.
    pub(crate) defers_loading: bool,
}

/// What is made of the matches: for `FT.SEARCH` a *page*, the part of the sorted matches that
/// `LIMIT` selects, and for `FT.AGGREGATE` the rows of a pipeline.
#[derive(Debug)]
pub(crate) enum Output {
    Page(Page),
    Rows(Pipeline),
}

/// The options of `FT.SEARCH` that select, sort and show the results.
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) offset: usize,
    pub(crate) count: usize,
    /// The column of `SORTBY`, and whether the order is descending.
    pub(crate) order: Option<(Bytes, bool)>,
    pub(crate) has_scores: bool,
    /// The values that each result shows. `None` stands for its columns and its whole document.
    pub(crate) shown: Option<Vec<Column>>,
}

/// The options that both commands have.
#[derive(Default)]
struct CommonOptions {
    parameters: BTreeMap<Bytes, Bytes>,
    dialect: Option<usize>,
    is_verbatim: bool,
    timeout: Option<Duration>,
    scorer: Option<Bytes>,
    conditions: Vec<Condition>,
}

impl CommonOptions {
    fn set(&mut self, option: &str, args: &mut Arguments<'_>) -> CommandResult<()> {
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
            "SCORER" => self.scorer = Some(args.value(option)?.clone()),
            // `FT.AGGREGATE` has taken its own `FILTER` by now.
            "FILTER" | "GEOFILTER" => {
                let (field, mut range) = (args.value(option)?.clone(), Vec::new());
                for _ in 0..if option == "FILTER" { 2 } else { 4 } {
                    range.extend(args.value(option)?.iter().chain(b" "));
                }
                range.push(b']');
                self.conditions.push(Condition { field, range });
            }
            "WITHCOUNT" | "WITHOUTCOUNT" => {}
            _ if UNSUPPORTED_OPTIONS
                .split(' ')
                .any(|absent| absent == option) =>
            {
                return unsupported(option);
            }
            _ => return fail(format_args!("Unknown argument `{option}`")),
        }
        Ok(())
    }
}

impl Page {
    /// Parses one option of `FT.SEARCH`. Returns `false`, and takes no arguments, if the option
    /// does not belong to the page.
    fn set(&mut self, option: &str, args: &mut Arguments<'_>) -> CommandResult<bool> {
        match option {
            "NOCONTENT" => self.shown = Some(Vec::new()),
            "RETURN" => {
                let (named, is_off) = (paths(args, option)?, self.has_no_content());
                self.shown = Some(if is_off { Vec::new() } else { named });
            }
            "WITHSCORES" => self.has_scores = true,
            "LIMIT" => (self.offset, self.count) = limit(args)?,
            "SORTBY" if self.order.is_some() => {
                return fail("Multiple SORTBY steps are not allowed");
            }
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
    /// Parses the arguments after the name of the index. The first of them is the query.
    ///
    /// # Errors
    /// Returns the reply that says what is wrong with them.
    pub fn parse(
        definition: Arc<Definition>,
        command: Command,
        args: &[Bytes],
    ) -> CommandResult<Request> {
        if args.iter().map(|arg| arg.len() + 4).sum::<usize>() > MAX_REQUEST {
            return fail(format_args!("a search has at most {MAX_REQUEST} bytes"));
        }
        let (mut args, mut common) = (Arguments(args), CommonOptions::default());
        let text = args.value("a search")?;
        let mut output = match command {
            Command::Aggregate => Output::Rows(Pipeline::default()),
            Command::Search => Output::Page(Page {
                offset: 0,
                count: DEFAULT_PAGE_SIZE,
                order: None,
                has_scores: false,
                shown: None,
            }),
        };
        while let Some(option) = args.keyword() {
            let is_handled = match &mut output {
                Output::Page(page) => page.set(&option, &mut args)?,
                Output::Rows(pipeline) => pipeline.set(&option, &mut args)?,
            };
            if !is_handled {
                common.set(&option, &mut args)?;
            }
        }
        // The query comes first, but what it means depends on the options after it.
        let dialect = common.dialect.unwrap_or(1);
        let options = QueryOptions {
            definition: &definition,
            parameters: &common.parameters,
            dialect,
            is_verbatim: common.is_verbatim,
        };
        let query = query::parse(text, &common.conditions, options)?;
        let returns_arrays = dialect >= 3 && definition.kind == Kind::Json;
        // The distances from the query's vectors (its probes) become columns first, because other
        // options may refer to them by name.
        let mut columns = Vec::new();
        for (number, probe) in query.probes.iter().enumerate() {
            let source = Source::Distance(number);
            columns.extend(probe.name.clone().map(|name| Column { name, source }));
        }
        let mut names = Names(&definition, &mut columns);
        let defers_loading = match &mut output {
            Output::Page(page) => {
                page.order
                    .iter()
                    .try_for_each(|(name, _)| names.need(name))?;
                (page.shown.iter_mut().flatten()).for_each(|column| names.resolve(column));
                false
            }
            Output::Rows(pipeline) => {
                pipeline.resolve(&mut names, returns_arrays)?;
                let is_in_entry = |all: Vec<Bytes>| !all.iter().any(|of| names.needs_document(of));
                query.nearest.is_some() || pipeline.ranked_by().is_some_and(is_in_entry)
            }
        };
        let scorer = match common
            .scorer
            .as_deref()
            .map(<[u8]>::to_ascii_uppercase)
            .as_deref()
        {
            Some(b"BM25") if definition.has_legacy_scorer() => Some(Scorer::Legacy),
            None | Some(b"BM25" | b"BM25STD") => Some(Scorer::Standard),
            Some(b"TFIDF") => Some(Scorer::TfIdf),
            Some(b"TFIDF.DOCNORM") => Some(Scorer::TfIdfByLength),
            Some(_) => None,
        };
        let request = Request {
            scorer: scorer.unwrap_or(Scorer::Standard),
            defers_loading,
            returns_arrays,
            timeout: common.timeout,
            definition,
            query,
            columns,
            output,
        };
        // Another scorer is refused only if the reply would depend on it.
        match common.scorer {
            Some(name) if request.uses_scores() && scorer.is_none() => {
                unsupported(format_args!("SCORER {}", shown(&name)))
            }
            _ => Ok(request),
        }
    }

    /// Whether the reply shows scores, or is sorted by them.
    fn uses_scores(&self) -> bool {
        match &self.output {
            Output::Page(page) => page.count > 0 && (page.has_scores || self.is_by_score()),
            Output::Rows(pipeline) => pipeline.adds_scores,
        }
    }

    /// The words whose [`Counts`](crate::messages::Counts) the search needs. There are none if it
    /// needs no scores.
    pub fn scored_words(&self) -> &[Bytes] {
        match self.uses_scores() {
            true => &self.query.words,
            false => &[],
        }
    }

    /// The options of `WITHCURSOR`, if the search has that.
    pub fn cursor(&self) -> Option<CursorOptions> {
        match &self.output {
            Output::Page(_) => None,
            Output::Rows(pipeline) => pipeline.cursor,
        }
    }

    /// Whether the best scores come first.
    pub(crate) fn is_by_score(&self) -> bool {
        self.query.nearest.is_none()
            && matches!(&self.output, Output::Page(page) if page.order.is_none())
    }

    /// How many of its best matches each group reports. A single group may have all hits up to the
    /// end of the page.
    pub(crate) fn hits_per_group(&self) -> usize {
        self.query.nearest.unwrap_or(match &self.output {
            Output::Page(Page { count: 0, .. }) => 0,
            Output::Page(page) => page.offset + page.count,
            Output::Rows(pipeline) => pipeline.kept(),
        })
    }

    /// Whether the reply shows values that have to be read from the documents on the page.
    pub(crate) fn loads_documents(&self) -> bool {
        let is_read = |column: &Column| matches!(column.source, Source::Path(_));
        matches!(&self.output, Output::Page(page)
            if page.count > 0 && page.shown.as_ref().is_none_or(|shown| shown.iter().any(is_read)))
    }

    /// The number of terms in the query, as a measure of the work for each candidate.
    pub fn terms(&self) -> usize {
        self.query.terms
    }

    /// The fields of a hash that [`Request::judge`] may need.
    pub fn wanted_to_judge(&self) -> WantedFields {
        match self.output {
            Output::Page(_) => WantedFields::Indexed(Vec::new()),
            Output::Rows(_) => self.wanted(),
        }
    }

    /// The fields of a hash that the reply needs.
    pub fn wanted(&self) -> WantedFields {
        let named = match &self.output {
            Output::Page(Page { shown: None, .. }) => return WantedFields::All,
            Output::Page(Page { shown, .. }) => shown.as_deref().unwrap_or_default(),
            Output::Rows(_) => &self.columns,
        };
        let paths = named.iter().map(|column| match &column.source {
            Source::Path(path) | Source::First(path) => Some(Some(path.clone())),
            Source::Document => None,
            _ => Some(None),
        });
        let paths: Option<Vec<_>> = paths.collect();
        paths.map_or(WantedFields::All, |paths| {
            WantedFields::Indexed(paths.into_iter().flatten().collect())
        })
    }
}
