//! `GROUPBY` and its reducers. Each leader aggregates its own rows, and the coordinator merges
//! their partial aggregates.
//!
//! In this file, a *group* is a set of rows that `GROUPBY` combines, and not a Raft group.

use crate::arguments::Arguments;
use crate::columns::bare;
use crate::document::{Row, Value};
use crate::expression::Property;
use crate::messages::Hit;
use crate::{CommandResult, fail, unsupported};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The most groups that one row belongs to. It is in one for each item of a list.
const MAX_GROUPS_OF_A_ROW: usize = 1024;

#[derive(Debug)]
pub(crate) struct Grouping {
    /// The names to group by.
    pub(crate) by: Vec<Bytes>,
    pub(crate) reducers: Vec<Reducer>,
}

#[derive(Debug)]
pub(crate) struct Reducer {
    function: Function,
    /// The property that is reduced. `COUNT` has none.
    pub(crate) input: Option<Property>,
    /// The name of the result.
    pub(crate) name: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Function {
    Count,
    Sum,
    Min,
    Max,
    Avg,
    CountDistinct,
    ToList,
}

/// What a reducer has made of some rows.
#[derive(Clone, Default)]
struct Partial {
    /// The number of its inputs.
    count: f64,
    /// Their sum, minimum or maximum.
    number: f64,
    /// The distinct ones, if the reducer needs them.
    values: BTreeSet<Value>,
}

/// For the values that identify each group, a [`Partial`] of each reducer.
pub(crate) struct Groups<'a> {
    grouping: &'a Grouping,
    groups: BTreeMap<Vec<Value>, Vec<Partial>>,
}

impl<'a> Groups<'a> {
    pub(crate) fn new(grouping: &'a Grouping) -> Groups<'a> {
        let groups = BTreeMap::new();
        Groups { grouping, groups }
    }

    pub(crate) fn add_row(&mut self, row: &Row) -> CommandResult<()> {
        let mut groups = vec![Vec::new()];
        for name in &self.grouping.by {
            let mut items = row
                .get(name)
                .map_or(Vec::new(), |of| of.clone().into_items());
            if items.is_empty() {
                items.push(Value::Null);
            }
            if groups.len() * items.len() > MAX_GROUPS_OF_A_ROW {
                return fail(format_args!(
                    "a row is in at most {MAX_GROUPS_OF_A_ROW} groups"
                ));
            }
            let longer = |group: &Vec<Value>| {
                let with = |item| [&group[..], std::slice::from_ref(item)].concat();
                Vec::from_iter(items.iter().map(with))
            };
            groups = groups.iter().flat_map(longer).collect();
        }
        for group in groups {
            let reducers = self.grouping.reducers.iter();
            self.add(group, reducers.map(|reducer| reducer.of_row(row)));
        }
        Ok(())
    }

    /// Adds a row that [`Groups::into_partial_rows`] has made.
    pub(crate) fn add_partial_row(&mut self, row: Row) {
        let mut cells = row.0.into_iter().map(|(_, value)| value);
        let group = cells.by_ref().take(self.grouping.by.len()).collect();
        let partials = std::iter::from_fn(|| {
            let count = cells.next()?.number()?;
            let (number, values) = match cells.next()? {
                Value::List(values) => (0.0, values.into_iter().collect()),
                other => (other.number()?, BTreeSet::new()),
            };
            Some(Partial {
                count,
                number,
                values,
            })
        });
        self.add(group, partials);
    }

    fn add(&mut self, group: Vec<Value>, partials: impl Iterator<Item = Partial>) {
        let reducers = &self.grouping.reducers;
        let empty = || vec![Partial::default(); reducers.len()];
        let sums = self.groups.entry(group).or_insert_with(empty);
        for ((reducer, sum), more) in reducers.iter().zip(sums).zip(partials) {
            sum.number = match reducer.function {
                _ if more.count == 0.0 => sum.number,
                _ if sum.count == 0.0 => more.number,
                Function::Min => more.number.min(sum.number),
                Function::Max => more.number.max(sum.number),
                _ => sum.number + more.number,
            };
            sum.count += more.count;
            sum.values.extend(more.values);
        }
    }

    /// The approximate bytes of the groups as partial results, which share the rows' texts.
    pub(crate) fn size(&self) -> usize {
        let cells = self.grouping.by.len() + 2 * self.grouping.reducers.len();
        self.groups.len() * (size_of::<Hit>() + cells * size_of::<(Bytes, Value)>())
    }

    /// A row of unnamed values for each group: first those that identify it, and then for each
    /// reducer the count, and the number or the list of the distinct values.
    pub(crate) fn into_partial_rows(self) -> impl Iterator<Item = Row> {
        self.groups.into_iter().map(|(group, partials)| {
            let cells = partials.into_iter().flat_map(|partial| {
                let rest = match partial.values.is_empty() {
                    true => Value::Number(partial.number),
                    false => Value::List(partial.values.into_iter().collect()),
                };
                [Value::Number(partial.count), rest]
            });
            let values = group.into_iter().chain(cells);
            Row(values.map(|value| (Bytes::new(), value)).collect())
        })
    }

    /// The result of each group, in the order of the groups.
    pub(crate) fn into_rows(self) -> Vec<Row> {
        let Grouping { by, reducers } = self.grouping;
        let each = self.groups.into_iter().map(|(group, partials)| {
            let results = reducers.iter().zip(partials);
            let results = results.map(|(of, partial)| (of.name.clone(), of.result(partial)));
            Row(by.iter().cloned().zip(group).chain(results).collect())
        });
        each.collect()
    }
}

impl Reducer {
    pub(crate) fn parse(args: &mut Arguments<'_>) -> CommandResult<Reducer> {
        let word = args.keyword().unwrap_or_default();
        let function = match &word[..] {
            "COUNT" => Function::Count,
            "SUM" => Function::Sum,
            "MIN" => Function::Min,
            "MAX" => Function::Max,
            "AVG" => Function::Avg,
            "COUNT_DISTINCT" | "COUNT_DISTINCTISH" => Function::CountDistinct,
            "TOLIST" => Function::ToList,
            _ => return unsupported(format_args!("the reducer `{word}`")),
        };
        let input = match (args.list(&word)?, function == Function::Count) {
            ([], true) => None,
            ([of], false) => Some(bare(of)),
            _ => return fail(format_args!("{word} has a wrong number of arguments")),
        };
        let name = match args.takes("AS") {
            true => args.value("AS")?.clone(),
            false => {
                let of = input.as_deref().unwrap_or_default();
                let made = [b"__generated_alias", word.as_bytes(), of].concat();
                made.to_ascii_lowercase().into()
            }
        };
        Ok(Reducer {
            function,
            input: input.map(Property::new),
            name,
        })
    }

    /// Whether it takes values of any kind, and not only numbers.
    pub(crate) fn collects(&self) -> bool {
        matches!(self.function, Function::CountDistinct | Function::ToList)
    }

    fn of_row(&self, row: &Row) -> Partial {
        let input = self.input.as_ref().map(|property| property.of(row));
        let mut partial = Partial::default();
        match input {
            None => partial.count = 1.0,
            Some(None | Some(Value::Null)) => {}
            Some(Some(value)) if self.function == Function::ToList => {
                partial.values.extend(value.into_items());
            }
            // A list counts as one value.
            Some(Some(value)) if self.collects() => partial.values.extend([value]),
            Some(Some(value)) => {
                if let Some(number) = value.number() {
                    (partial.count, partial.number) = (1.0, number);
                }
            }
        }
        partial
    }

    fn result(&self, partial: Partial) -> Value {
        Value::Number(match self.function {
            Function::Count => partial.count,
            // These are Redis's results for a group without any number.
            Function::Sum | Function::Avg if partial.count == 0.0 => f64::NAN,
            Function::Min if partial.count == 0.0 => f64::INFINITY,
            Function::Max if partial.count == 0.0 => f64::NEG_INFINITY,
            Function::Avg => partial.number / partial.count,
            Function::Sum | Function::Min | Function::Max => partial.number,
            Function::CountDistinct => partial.values.len() as f64,
            Function::ToList => return Value::List(partial.values.into_iter().collect()),
        })
    }
}
