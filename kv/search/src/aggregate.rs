//! The pipeline of `FT.AGGREGATE`: `LOAD`, `APPLY`, `FILTER`, `GROUPBY`, `SORTBY` and `LIMIT`.
//!
//! A pipeline has two phases. Each leader executes the leading steps that work on single rows on
//! its own matches, and as much of the next step as it can: a partial aggregation, or a local top-k
//! ([`Pipeline::begin`]). The coordinator merges these partial results, and executes the other
//! steps ([`Pipeline::finish`]). A *step* is one stage of the pipeline.

use crate::arguments::Arguments;
use crate::columns::{Column, DEFAULT_PAGE_SIZE, MAX_COLUMNS, Names, Source, bare, limit, paths};
use crate::cursor::CursorOptions;
use crate::document::{Rank, Row};
use crate::expression::{Expression, Property};
use crate::grouping::{Grouping, Groups, Reducer};
use crate::messages::{Hit, MAX_ANSWER};
use crate::{CommandResult, MAX_RESULTS, TOO_LARGE_UNIT, fail, shown};
use bytes::Bytes;
use std::borrow::Cow;
use std::collections::BTreeSet;

/// The most steps in a pipeline, and also the most arguments or reducers in one step.
const MAX_STEPS: usize = 64;
/// The most bytes of the texts and lists that `APPLY` makes in one phase.
const MAX_APPLIED: usize = 4 * MAX_ANSWER;

#[derive(Debug, Default)]
pub(crate) struct Pipeline {
    /// The option `ADDSCORES`.
    pub(crate) adds_scores: bool,
    /// The option `WITHCOUNT`.
    has_exact_total: bool,
    /// The columns of `LOAD`, until [`Pipeline::resolve`] moves them into the request.
    loaded: Vec<Column>,
    steps: Vec<Step>,
    /// The option `WITHCURSOR`.
    pub(crate) cursor: Option<CursorOptions>,
}

#[derive(Debug)]
enum Step {
    Filter(Expression),
    /// `APPLY`, with the name of its result.
    Apply(Expression, Bytes),
    Group(Grouping),
    Arrange(Arrange),
}

/// `SORTBY` and `LIMIT`. As in Redis they are one step, in either order, up to the next `GROUPBY`.
#[derive(Debug)]
struct Arrange {
    /// The properties to sort by, each with whether its order is descending.
    by: Vec<(Property, bool)>,
    offset: usize,
    count: usize,
}

impl Pipeline {
    /// Parses one option of `FT.AGGREGATE`. Returns `false`, and takes no arguments, if the option
    /// does not belong to the pipeline.
    pub(crate) fn set(&mut self, option: &str, args: &mut Arguments<'_>) -> CommandResult<bool> {
        match option {
            "ADDSCORES" => self.adds_scores = true,
            "WITHCOUNT" => self.has_exact_total = true,
            "WITHCURSOR" => self.cursor = Some(CursorOptions::parse(args)?),
            "LOAD" if self.is_grouped() => return fail("LOAD must come before GROUPBY"),
            "LOAD" if args.takes("*") => self.loaded.push(Column {
                name: Bytes::new(),
                source: Source::Document,
            }),
            "LOAD" => self.loaded.append(&mut paths(args, option)?),
            "FILTER" => (self.steps).push(Step::Filter(Expression::parse(args.value(option)?)?)),
            "APPLY" => {
                let text = args.value(option)?;
                let name = args.takes("AS").then(|| args.value("AS")).transpose()?;
                let name = name.unwrap_or(text).clone();
                self.steps.push(Step::Apply(Expression::parse(text)?, name));
            }
            "GROUPBY" => {
                let by = Vec::from_iter(names(args, option)?.iter().map(bare));
                let mut reducers = Vec::new();
                while args.takes("REDUCE") {
                    if reducers.len() == MAX_STEPS {
                        return fail(format_args!("GROUPBY has at most {MAX_STEPS} reducers"));
                    }
                    reducers.push(Reducer::parse(args)?);
                }
                let mut all = by.iter().chain(reducers.iter().map(|of| &of.name));
                let mut seen = BTreeSet::new();
                if let Some(name) = all.find(|name| !seen.insert(*name)).map(|name| shown(name)) {
                    return fail(format_args!("Property `{name}` specified more than once"));
                }
                self.steps.push(Step::Group(Grouping { by, reducers }));
            }
            "SORTBY" => {
                let (mut list, mut by) = (Arguments(names(args, option)?), Vec::new());
                while let Some(name) = list.0.split_off_first() {
                    by.push((
                        Property::new(bare(name)),
                        !list.takes("ASC") && list.takes("DESC"),
                    ));
                }
                let most = args.takes("MAX").then(|| args.count("MAX")).transpose()?;
                let arrange = self.arrange();
                if !arrange.by.is_empty() {
                    return fail("a second SORTBY needs a GROUPBY before it");
                }
                arrange.by = by;
                // `MAX` replaces the count of an earlier `LIMIT`, unless that asks for no rows.
                arrange.count = match most {
                    Some(0) if arrange.count > 0 => DEFAULT_PAGE_SIZE,
                    Some(most) if arrange.count > 0 => most.min(MAX_RESULTS),
                    _ => arrange.count,
                };
            }
            "LIMIT" => {
                let (limit, arrange) = (limit(args)?, self.arrange());
                (arrange.offset, arrange.count) = limit;
            }
            _ => return Ok(false),
        }
        match self.steps.len() <= MAX_STEPS && self.loaded.len() <= MAX_COLUMNS {
            true => Ok(true),
            false => fail(format_args!(
                "a pipeline has at most {MAX_STEPS} steps, and loads at most {MAX_COLUMNS} values"
            )),
        }
    }

    fn is_grouped(&self) -> bool {
        self.steps
            .iter()
            .any(|step| matches!(step, Step::Group(..)))
    }

    /// Returns the step that `SORTBY` and `LIMIT` modify, and adds it if there is none since the
    /// last `GROUPBY`.
    fn arrange(&mut self) -> &mut Arrange {
        let last = self.steps.iter().rposition(|step| !step.is_per_row());
        let last = last.filter(|last| matches!(self.steps[*last], Step::Arrange(_)));
        let at = last.unwrap_or_else(|| {
            let (by, offset, count) = (Vec::new(), 0, DEFAULT_PAGE_SIZE);
            self.steps
                .push(Step::Arrange(Arrange { by, offset, count }));
            self.steps.len() - 1
        });
        match &mut self.steps[at] {
            Step::Arrange(arrange) => arrange,
            _ => unreachable!("it was found or made"),
        }
    }

    /// Adds the columns that the steps need from each document, and checks the other names that
    /// they use. With `returns_arrays`, a loaded JSON path is an array of all that it matches.
    pub(crate) fn resolve(
        &mut self,
        names: &mut Names<'_>,
        returns_arrays: bool,
    ) -> CommandResult<()> {
        if self.adds_scores {
            let (name, source) = ("__score".into(), Source::Score);
            names.1.insert(0, Column { name, source });
        }
        if returns_arrays {
            self.load_grouped(names);
        }
        let mut scope = Scope::default();
        for mut column in std::mem::take(&mut self.loaded) {
            names.resolve(&mut column);
            if !returns_arrays {
                names.prefer_entry(&mut column);
            }
            if returns_arrays && matches!(column.source, Source::Path(_)) {
                scope.arrays.insert(column.name.clone());
            }
            names.1.push(column);
        }
        for step in &mut self.steps {
            let read = match step {
                Step::Filter(expression) | Step::Apply(expression, _) => expression.properties(),
                Step::Arrange(arrange) => arrange.by.iter_mut().map(|(by, _)| by).collect(),
                Step::Group(Grouping { by, reducers }) => {
                    let collected = reducers.iter().filter(|reducer| reducer.collects());
                    let collected = collected.filter_map(|of| Some(&of.input.as_ref()?.name));
                    for name in by.iter().chain(collected) {
                        if !scope.has(name)? {
                            names.need_whole(name)?;
                        }
                    }
                    let inputs = reducers.iter_mut().map(|reducer| reducer.input.as_mut());
                    inputs.flatten().collect()
                }
            };
            for property in read {
                property.is_array = scope.arrays.contains(&property.name);
                if !scope.has(&property.name)? {
                    names.need(&property.name)?;
                }
            }
            scope.pass(step);
        }
        Ok(())
    }

    /// Loads the fields that the first `GROUPBY` needs from the document, so that they are shown as
    /// arrays like all that is loaded.
    fn load_grouped(&mut self, names: &Names<'_>) {
        let first = self.steps.iter().find_map(|step| match step {
            Step::Group(grouping) => Some(&grouping.by),
            _ => None,
        });
        for name in first.into_iter().flatten() {
            if names.is_unsortable(name) && self.loaded.iter().all(|of| of.name != name) {
                let (name, source) = (name.clone(), Source::Path(name.clone()));
                self.loaded.push(Column { name, source });
            }
        }
    }

    /// Returns the leading steps that work on single rows, and the steps after them.
    fn split(&self) -> (&[Step], &[Step]) {
        let leading = self.steps.iter().take_while(|step| step.is_per_row());
        self.steps.split_at(leading.count())
    }

    /// Whether the total leaves out the matches that the leading steps drop. The leaders then send
    /// all other rows, and the coordinator counts them.
    fn counts_rows(&self) -> bool {
        let is_filter = |step: &Step| matches!(step, Step::Filter(_));
        self.has_exact_total && self.split().0.iter().any(is_filter)
    }

    /// The `SORTBY` and `LIMIT` that the leaders apply after the leading steps on single rows.
    fn first_arrange(&self) -> Option<&Arrange> {
        match self.split().1.first()? {
            Step::Arrange(arrange) if !self.counts_rows() => Some(arrange),
            _ => None,
        }
    }

    /// How many of its matches a leader has to keep, by their [rank](Pipeline::rank).
    pub(crate) fn kept(&self) -> usize {
        (self.first_arrange()).map_or(usize::MAX, |arrange| arrange.offset + arrange.count)
    }

    /// The names to sort by and whether each descends, if the pipeline begins by sorting or
    /// limiting.
    pub(crate) fn leading_order(&self) -> Option<Vec<(&Bytes, bool)>> {
        let arrange = self.first_arrange().filter(|_| self.split().0.is_empty())?;
        Some((arrange.by.iter().map(|(by, down)| (&by.name, *down))).collect())
    }

    /// The names of the properties that [`Pipeline::rank`] reads. `None`: all matches are kept.
    pub(crate) fn ranked_by(&mut self) -> Option<Vec<Bytes>> {
        self.first_arrange()?;
        let mut names = Vec::new();
        for step in &mut self.steps {
            match step {
                Step::Filter(expression) | Step::Apply(expression, _) => {
                    names.extend(expression.properties().iter().map(|of| of.name.clone()));
                }
                Step::Arrange(arrange) => {
                    names.extend(arrange.by.iter().map(|(by, _)| by.name.clone()));
                    return Some(names);
                }
                Step::Group(_) => break,
            }
        }
        None
    }

    /// The rank that a match will have when the first phase sorts its rows.
    pub(crate) fn rank(&self, row: &Row) -> Rank {
        let Some(arrange) = self.first_arrange() else {
            return Rank::Last;
        };
        match per_row(self.split().0, Cow::Borrowed(row), &mut { MAX_APPLIED }) {
            Ok(Some(row)) => arrange.rank(&row),
            Ok(None) => Rank::Dropped,
            Err(_) => Rank::Failing,
        }
    }

    /// Executes the first phase on the matches of one leader, and returns its partial result.
    /// `check` gets the bytes of that result before it is made.
    pub(crate) fn begin<'a>(
        &self,
        hits: impl Iterator<Item = &'a Hit>,
        check: impl Fn(usize) -> CommandResult<()>,
    ) -> CommandResult<Vec<Hit>> {
        let ((leading, rest), mut room) = (self.split(), MAX_APPLIED);
        let hits = hits.filter_map(|hit| {
            let row = per_row(leading, Cow::Borrowed(&hit.row), &mut room).transpose()?;
            Some(row.map(|row| (hit, row)))
        });
        let mut kept: Vec<(&Hit, Cow<'_, Row>)> = match rest.first() {
            Some(Step::Group(grouping)) => {
                let mut groups = Groups::new(grouping);
                for hit in hits {
                    groups.add_row(&hit?.1)?;
                    check(groups.size())?;
                }
                let hit = |row| Hit {
                    row,
                    ..Hit::default()
                };
                return Ok(groups.into_partial_rows().map(hit).collect());
            }
            _ => hits.collect::<CommandResult<_>>()?,
        };
        // Only the coordinator can skip the offset, because any leader may have the rows before it.
        if let Some(arrange) = self.first_arrange() {
            kept.sort_by_cached_key(|(_, row)| arrange.rank(row));
            kept.truncate(arrange.offset + arrange.count);
        }
        check(kept.iter().map(|(hit, _)| hit.size()).sum())?;
        let each = kept.into_iter().map(|(hit, row)| Hit {
            key: hit.key.clone(),
            row: row.into_owned(),
            ..*hit
        });
        Ok(each.collect())
    }

    /// Executes the second phase on the partial results of all leaders. If there is a `GROUPBY`,
    /// `total` becomes the number of groups that the last one has made. With `WITHCOUNT`, it
    /// leaves out the rows that filters drop.
    pub(crate) fn finish(&self, hits: Vec<Hit>, total: &mut u64) -> CommandResult<Vec<Row>> {
        let mut rows = Vec::from_iter(hits.into_iter().map(|hit| hit.row));
        let mut room = MAX_APPLIED;
        if self.counts_rows() {
            *total = rows.len() as u64;
        }
        for (number, step) in self.split().1.iter().enumerate() {
            match step {
                Step::Filter(_) | Step::Apply(..) => {
                    for row in std::mem::take(&mut rows) {
                        let row = per_row(std::slice::from_ref(step), Cow::Owned(row), &mut room)?;
                        if row.is_none() && self.has_exact_total {
                            *total = total.saturating_sub(1);
                        }
                        rows.extend(row.map(Cow::into_owned));
                    }
                }
                Step::Arrange(arrange) => {
                    rows.sort_by_cached_key(|row| arrange.rank(row));
                    rows = (rows.into_iter().skip(arrange.offset).take(arrange.count)).collect();
                }
                Step::Group(grouping) => {
                    let mut groups = Groups::new(grouping);
                    for row in rows {
                        // If this is the first step, the leaders have aggregated their rows.
                        match number {
                            0 => groups.add_partial_row(row),
                            _ => groups.add_row(&row)?,
                        }
                    }
                    rows = groups.into_rows();
                    *total = rows.len() as u64;
                }
            }
        }
        Ok(rows)
    }
}

/// What is known about the names in the rows that reach a step.
#[derive(Default)]
struct Scope {
    /// The names that earlier steps have made.
    made: BTreeSet<Bytes>,
    /// After a `GROUPBY`, rows have no names but those in `made`.
    is_closed: bool,
    /// See [`Property::is_array`].
    arrays: BTreeSet<Bytes>,
}

impl Scope {
    /// Whether an earlier step has made a value. If not, it has to come from the document.
    fn has(&self, name: &Bytes) -> CommandResult<bool> {
        match self.made.contains(name) {
            false if self.is_closed => fail(format_args!("No such property `{}`", shown(name))),
            is_made => Ok(is_made),
        }
    }

    /// Goes on to the rows that leave a step.
    fn pass(&mut self, step: &Step) {
        match step {
            Step::Apply(_, name) => {
                self.made.insert(name.clone());
                self.arrays.remove(name);
            }
            Step::Group(Grouping { by, reducers }) => {
                let results = reducers.iter().map(|reducer| &reducer.name);
                (self.made, self.is_closed) = (by.iter().chain(results).cloned().collect(), true);
                self.arrays.retain(|name| by.contains(name));
            }
            Step::Filter(_) | Step::Arrange(_) => {}
        }
    }
}

impl Step {
    fn is_per_row(&self) -> bool {
        matches!(self, Step::Filter(_) | Step::Apply(..))
    }
}

/// Executes filters and `APPLY`s on a row. `None`: a filter drops it. What they make is subtracted
/// from `room`.
fn per_row<'a>(
    steps: &[Step],
    mut row: Cow<'a, Row>,
    room: &mut usize,
) -> CommandResult<Option<Cow<'a, Row>>> {
    for step in steps {
        match step {
            Step::Filter(filter) if !filter.passes(&row)? => return Ok(None),
            Step::Apply(expression, name) => {
                let (value, mib) = (expression.apply(&row)?, MAX_APPLIED >> 20);
                let Some(left) = room.checked_sub(value.size()) else {
                    return fail(format_args!("APPLY makes at most {mib} {TOO_LARGE_UNIT}"));
                };
                *room = left;
                row.to_mut().set(name, value);
            }
            _ => {}
        }
    }
    Ok(Some(row))
}

fn names<'a>(args: &mut Arguments<'a>, option: &str) -> CommandResult<&'a [Bytes]> {
    match args.list(option)? {
        names if names.len() <= MAX_STEPS => Ok(names),
        _ => fail(format_args!("{option} has at most {MAX_STEPS} arguments")),
    }
}

impl Arrange {
    fn rank(&self, row: &Row) -> Rank {
        let rank = |(by, down): &(Property, bool)| Rank::of(by.of(row).as_ref(), *down);
        match &self.by[..] {
            [] => Rank::Last,
            [only] => rank(only),
            several => Rank::Each(several.iter().map(rank).collect()),
        }
    }
}
