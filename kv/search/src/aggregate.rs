//! The pipeline of `FT.AGGREGATE`: `LOAD`, `FILTER`, `GROUPBY`, `SORTBY` and `LIMIT`.
//!
//! It is executed in two phases. Each leader executes the leading filters on its own matches, and
//! as much of the next step as it can: a partial aggregation, or a local top-k
//! ([`Pipeline::begin`]). The coordinator merges these partial results, and executes the other
//! steps ([`Pipeline::finish`]).
//!
//! In this file, a *group* is a set of rows that `GROUPBY` combines, and not a Raft group. A *step*
//! is one stage of the pipeline.

use crate::arguments::Arguments;
use crate::columns::{Column, DEFAULT_PAGE_SIZE, MAX_COLUMNS, Names, Source, bare, limit, paths};
use crate::document::{Rank, Row, Value};
use crate::filter::Filter;
use crate::messages::Hit;
use crate::{CommandResult, MAX_RESULTS, fail, shown, unsupported};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The most steps in a pipeline, and also the most arguments or reducers in one step.
const MAX_STEPS: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Pipeline {
    /// The columns of `LOAD`, until [`Pipeline::resolve`] moves them into the request.
    loaded: Vec<Column>,
    steps: Vec<Step>,
}

#[derive(Debug)]
enum Step {
    Filter(Filter),
    /// `GROUPBY`, with the names to group by and the reducers.
    Group(Vec<Bytes>, Vec<Reducer>),
    Arrange(Arrange),
}

/// `SORTBY` and `LIMIT`. As in Redis they are one step, in either order, up to the next `GROUPBY`.
#[derive(Debug)]
struct Arrange {
    /// The names to sort by, each with whether its order is descending.
    by: Vec<(Bytes, bool)>,
    offset: usize,
    count: usize,
}

#[derive(Debug)]
struct Reducer {
    function: Function,
    /// The property that is reduced. It is empty for `COUNT`.
    input: Bytes,
    /// The name of the result.
    name: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Function {
    Count,
    Sum,
    Min,
    Max,
    Avg,
}

impl Pipeline {
    /// Parses one option of `FT.AGGREGATE`. Returns `false`, and takes no arguments, if the option
    /// does not belong to the pipeline.
    pub(crate) fn set(&mut self, option: &str, args: &mut Arguments<'_>) -> CommandResult<bool> {
        match option {
            "LOAD" if self.is_grouped() => return fail("LOAD must come before GROUPBY"),
            "LOAD" if args.takes("*") => self.loaded.push(Column {
                name: Bytes::new(),
                source: Source::Document,
            }),
            "LOAD" => self.loaded.append(&mut paths(args, option)?),
            "FILTER" => (self.steps).push(Step::Filter(Filter::parse(args.value(option)?)?)),
            "GROUPBY" => {
                let (by, mut reducers) = (names(args, option)?.iter().map(bare), Vec::new());
                while args.takes("REDUCE") {
                    if reducers.len() == MAX_STEPS {
                        return fail(format_args!("GROUPBY has at most {MAX_STEPS} reducers"));
                    }
                    reducers.push(Reducer::parse(args)?);
                }
                self.steps.push(Step::Group(by.collect(), reducers));
            }
            "SORTBY" => {
                let (mut list, mut by) = (Arguments(names(args, option)?), Vec::new());
                while let Some(name) = list.0.split_off_first() {
                    by.push((bare(name), !list.takes("ASC") && list.takes("DESC")));
                }
                let most = args.takes("MAX").then(|| args.count("MAX")).transpose()?;
                let arrange = self.arrange();
                arrange.by = by;
                arrange.count = most.map_or(arrange.count, |most| most.min(MAX_RESULTS));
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
        let last = self
            .steps
            .iter()
            .rposition(|step| !matches!(step, Step::Filter(_)));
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
    /// they use.
    pub(crate) fn resolve(&mut self, names: &mut Names<'_>) -> CommandResult<()> {
        for mut column in std::mem::take(&mut self.loaded) {
            names.resolve(&mut column);
            names.1.push(column);
        }
        // After a `GROUPBY`, rows have only its names and the results of its reducers.
        let mut grouped: Option<Vec<&Bytes>> = None;
        for step in &self.steps {
            let used = match step {
                Step::Filter(filter) => filter.names(),
                Step::Arrange(arrange) => arrange.by.iter().map(|(name, _)| name).collect(),
                Step::Group(by, reducers) => {
                    let inputs = reducers.iter().map(|reducer| &reducer.input);
                    by.iter()
                        .chain(inputs.filter(|of| !of.is_empty()))
                        .collect()
                }
            };
            for name in used {
                match &grouped {
                    None => names.need(name)?,
                    Some(known) if known.contains(&name) => {}
                    Some(_) => return fail(format_args!("No such property `{}`", shown(name))),
                }
            }
            if let Step::Group(by, reducers) = step {
                grouped = Some(
                    by.iter()
                        .chain(reducers.iter().map(|reducer| &reducer.name))
                        .collect(),
                );
            }
        }
        Ok(())
    }

    /// Returns the leading filters, and the steps after them.
    fn split(&self) -> (impl Iterator<Item = &Filter> + Clone, &[Step]) {
        let filters = self.steps.iter().map_while(|step| match step {
            Step::Filter(filter) => Some(filter),
            _ => None,
        });
        (filters.clone(), &self.steps[filters.count()..])
    }

    /// Executes the first phase on the matches of one leader, and returns its partial result.
    pub(crate) fn begin<'a>(&self, hits: impl Iterator<Item = &'a Hit>) -> Vec<Hit> {
        let (filters, rest) = self.split();
        let hits = hits.filter(|hit| filters.clone().all(|filter| filter.passes(&hit.row)));
        match rest.first() {
            Some(Step::Group(by, reducers)) => {
                // Each group becomes a row of unnamed values: first those of the group, and then
                // the count and the accumulator of each reducer.
                let sums = hits.map(|hit| summand(&hit.row, by, reducers));
                let each = merge(sums, reducers).map(|(group, sums)| {
                    let sums = sums.into_iter().flatten().map(Value::Number);
                    let values = group.into_iter().chain(sums);
                    let row = Row(values.map(|value| (Bytes::new(), value)).collect());
                    Hit {
                        row,
                        ..Hit::default()
                    }
                });
                each.collect()
            }
            Some(Step::Arrange(arrange)) => {
                // Only the coordinator can skip the offset, because any leader may have the rows
                // before it.
                let mut hits = Vec::from_iter(hits);
                hits.sort_by_cached_key(|hit| arrange.ranks(&hit.row));
                (hits
                    .into_iter()
                    .take(arrange.offset + arrange.count)
                    .cloned())
                .collect()
            }
            _ => hits.cloned().collect(),
        }
    }

    /// Executes the second phase on the partial results of all leaders. If there is a `GROUPBY`,
    /// `total` becomes the number of groups that the last one has made.
    pub(crate) fn finish(&self, hits: Vec<Hit>, total: &mut u64) -> Vec<Row> {
        let mut rows = Vec::from_iter(hits.into_iter().map(|hit| hit.row));
        for (number, step) in self.split().1.iter().enumerate() {
            match step {
                Step::Filter(filter) => rows.retain(|row| filter.passes(row)),
                Step::Arrange(arrange) => {
                    rows.sort_by_cached_key(|row| arrange.ranks(row));
                    rows = (rows.into_iter().skip(arrange.offset).take(arrange.count)).collect();
                }
                Step::Group(by, reducers) => {
                    // If this is the first step, the leaders have already aggregated their rows.
                    let sums = rows.iter().map(|row| match number {
                        0 => decode_summand(row, by.len()),
                        _ => summand(row, by, reducers),
                    });
                    let each = merge(sums, reducers).map(|(group, sums)| {
                        let results = reducers
                            .iter()
                            .zip(sums)
                            .map(|(reducer, sum)| reducer.result(sum));
                        Row(by.iter().cloned().zip(group).chain(results).collect())
                    });
                    rows = each.collect();
                    *total = rows.len() as u64;
                }
            }
        }
        rows
    }
}

fn names<'a>(args: &mut Arguments<'a>, option: &str) -> CommandResult<&'a [Bytes]> {
    match args.list(option)? {
        names if names.len() <= MAX_STEPS => Ok(names),
        _ => fail(format_args!("{option} has at most {MAX_STEPS} arguments")),
    }
}

impl Arrange {
    fn ranks(&self, row: &Row) -> Vec<Rank> {
        let each = self.by.iter();
        each.map(|(by, down)| Rank::of(row.get(by), *down))
            .collect()
    }
}

/// A partial aggregate: the values that identify a group, and for each reducer the number of its
/// inputs and its accumulator (a sum, minimum or maximum).
type Summand = (Vec<Value>, Vec<[f64; 2]>);

/// Returns the partial aggregate of a single row.
fn summand(row: &Row, by: &[Bytes], reducers: &[Reducer]) -> Summand {
    let group = by.iter().map(|name| row.get(name).cloned());
    let sums = reducers.iter().map(|reducer| {
        match (
            reducer.function,
            row.get(&reducer.input).and_then(Value::number),
        ) {
            (Function::Count, _) => [1.0, 0.0],
            (_, Some(number)) => [1.0, number],
            (_, None) => [0.0, 0.0],
        }
    });
    let group = group.map(|value| value.unwrap_or(Value::Null));
    (group.collect(), sums.collect())
}

/// Decodes a partial aggregate from a row that [`Pipeline::begin`] has made. The first `values` of
/// the row identify the group.
fn decode_summand(row: &Row, values: usize) -> Summand {
    let cells = row.0.iter().map(|(_, value)| value);
    let sums = Vec::from_iter(cells.clone().skip(values).filter_map(Value::number));
    (
        cells.take(values).cloned().collect(),
        sums.as_chunks().0.to_vec(),
    )
}

/// Combines the partial aggregates of each group, and returns them in the order of the groups.
fn merge(
    partials: impl Iterator<Item = Summand>,
    reducers: &[Reducer],
) -> impl Iterator<Item = Summand> {
    let mut groups = BTreeMap::new();
    for (group, summands) in partials {
        let sums = groups
            .entry(group)
            .or_insert(vec![[0.0; 2]; reducers.len()]);
        for ((reducer, [count, sum]), [more, other]) in reducers.iter().zip(sums).zip(summands) {
            *sum = match reducer.function {
                _ if more == 0.0 => *sum,
                _ if *count == 0.0 => other,
                Function::Min => other.min(*sum),
                Function::Max => other.max(*sum),
                Function::Count | Function::Sum | Function::Avg => *sum + other,
            };
            *count += more;
        }
    }
    groups.into_iter()
}

impl Reducer {
    fn parse(args: &mut Arguments<'_>) -> CommandResult<Reducer> {
        let word = args.keyword().unwrap_or_default();
        let function = match &word[..] {
            "COUNT" => Function::Count,
            "SUM" => Function::Sum,
            "MIN" => Function::Min,
            "MAX" => Function::Max,
            "AVG" => Function::Avg,
            _ => return unsupported(format_args!("the reducer `{word}`")),
        };
        let of = match (args.list(&word)?, function == Function::Count) {
            ([], true) => Bytes::new(),
            ([of], false) => bare(of),
            _ => return fail(format_args!("{word} has a wrong number of arguments")),
        };
        let name = match args.takes("AS") {
            true => args.value("AS")?.clone(),
            false => {
                let made = [b"__generated_alias", word.as_bytes(), &of].concat();
                made.to_ascii_lowercase().into()
            }
        };
        Ok(Reducer {
            function,
            input: of,
            name,
        })
    }

    fn result(&self, [count, sum]: [f64; 2]) -> (Bytes, Value) {
        let number = match self.function {
            Function::Count => count,
            Function::Avg => sum / count.max(1.0),
            Function::Sum | Function::Min | Function::Max => sum,
        };
        (self.name.clone(), Value::Number(number))
    }
}
