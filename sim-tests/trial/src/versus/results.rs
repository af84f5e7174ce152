//! What the turns have measured: a row for each load, and a column for each way to a system.

use super::loads::Load;
use super::turn::{Errors, Turn};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};

/// The interface through which a load reaches Holdfast.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Through {
    /// The proxy port of the first group's leader
    Leader,
    /// The proxy port of a follower of the first group
    Follower,
    /// The cluster ports of the leaders
    Cluster,
    /// The Rust client
    Rust,
}

impl Through {
    pub fn name(self) -> &'static str {
        match self {
            Through::Leader => "leader",
            Through::Follower => "follower",
            Through::Cluster => "cluster port",
            Through::Rust => "Rust client",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Column {
    /// Redis with two replicas that are not awaited. All shares are shares of its rate.
    Redis,
    /// The same Redis with `WAITAOF 1 1`.
    Awaited,
    /// A cluster with this number of groups.
    Holdfast(u16, Through),
}

/// The column for which the times of the leader's threads are measured.
pub const TIMED: Column = Column::Holdfast(1, Through::Leader);

impl Column {
    /// The number of groups, or `None` for Redis.
    pub fn groups(self) -> Option<u16> {
        match self {
            Column::Holdfast(groups, _) => Some(groups),
            Column::Redis | Column::Awaited => None,
        }
    }
}

pub fn cluster_name(groups: u16) -> &'static str {
    if groups == 1 {
        "one group"
    } else {
        "two groups"
    }
}

impl Display for Column {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        match *self {
            Column::Redis => f.write_str("Redis"),
            Column::Awaited => f.write_str("Redis, WAITAOF"),
            Column::Holdfast(groups, through) => {
                write!(f, "{}, {}", cluster_name(groups), through.name())
            }
        }
    }
}

/// The turns of one load in one column.
#[derive(Default)]
pub struct Cell {
    rates: Vec<f64>,
    pub operations: usize,
    pub errors: Errors,
}

impl Cell {
    /// A turn that could not begin counts as one error, and has no rate.
    pub fn add(&mut self, turn: Result<Turn, String>) {
        match turn {
            Ok(turn) => {
                let rate = turn.operations as f64 / turn.time.as_secs_f64();
                self.rates.push(rate);
                self.rates.sort_by(f64::total_cmp);
                self.operations += turn.operations;
                self.errors.add(turn.errors);
            }
            Err(why) => self.errors.note(why),
        }
    }

    /// The median of the operations a second.
    pub fn rate(&self) -> Option<f64> {
        let upper = self.rates.get(self.rates.len() / 2)?;
        Some(upper.midpoint(self.rates[(self.rates.len() - 1) / 2]))
    }
}

pub struct Row {
    pub load: &'static Load,
    /// A column that cannot take the load has no cell.
    pub cells: BTreeMap<Column, Cell>,
    /// The seconds for which the leader's threads have run in the turns of [`TIMED`], by name.
    pub threads: BTreeMap<String, f64>,
}

impl Row {
    pub fn new(load: &'static Load) -> Row {
        Row {
            load,
            cells: BTreeMap::new(),
            threads: BTreeMap::new(),
        }
    }

    pub fn rate(&self, column: Column) -> Option<f64> {
        self.cells.get(&column)?.rate()
    }

    /// The rate of one column, divided by that of another.
    pub fn ratio(&self, column: Column, base: Column) -> Option<f64> {
        Some(self.rate(column)? / self.rate(base).filter(|rate| *rate > 0.0)?)
    }

    pub fn share(&self, column: Column) -> Option<f64> {
        self.ratio(column, Column::Redis)
    }

    /// Holdfast's lowest share, with its column.
    pub fn lowest(&self) -> Option<(Column, f64)> {
        let ours = self.cells.keys().filter(|column| column.groups().is_some());
        let shares = ours.filter_map(|column| Some((*column, self.share(*column)?)));
        shares.min_by(|one, other| one.1.total_cmp(&other.1))
    }

    pub fn has_errors(&self) -> bool {
        self.cells.values().any(|cell| cell.errors.count > 0)
    }
}

/// Puts the row with the widest gap to Redis first, and the rows without a share last.
pub fn sort(rows: &mut [Row]) {
    let lowest = |row: &Row| row.lowest().map_or(f64::INFINITY, |(_, share)| share);
    rows.sort_by(|one, other| lowest(one).total_cmp(&lowest(other)));
}

/// The columns in which any row has a cell.
pub fn columns(rows: &[Row]) -> BTreeSet<Column> {
    let all = rows.iter().flat_map(|row| row.cells.keys());
    all.copied().collect()
}

/// A rate with three significant digits, and a space between its thousands.
pub fn rounded(rate: f64) -> String {
    let unit = 10f64.powf((rate.max(100.0).log10() - 2.0).floor());
    match ((rate / unit).round() * unit) as u64 {
        rate @ ..1000 => rate.to_string(),
        rate @ ..1_000_000 => format!("{} {:03}", rate / 1000, rate % 1000),
        rate => format!("{} {:03} 000", rate / 1_000_000, rate / 1000 % 1000),
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::versus::loads::LOADS;
    use std::time::Duration;

    pub const SPREAD: Column = Column::Holdfast(2, Through::Follower);

    /// A row with a turn of one second for each pair of a column and its operations.
    pub fn row(name: &str, turns: &[(Column, usize)]) -> Row {
        let mut row = Row::new(LOADS.iter().find(|load| load.name == name).unwrap());
        for (column, operations) in turns {
            row.cells.entry(*column).or_default().add(Ok(Turn {
                operations: *operations,
                errors: Errors::default(),
                time: Duration::from_secs(1),
            }));
        }
        row
    }

    /// Three sorted rows, of which Redis lacks one.
    pub fn rows() -> Vec<Row> {
        let (redis, awaited) = ((Column::Redis, 1000), (Column::Awaited, 100));
        let mut rows = vec![
            row("JSON.NUMINCRBY", &[(TIMED, 12_345)]),
            row("SET", &[redis, awaited, (TIMED, 500), (SPREAD, 400)]),
            row("GET, pipelined", &[redis, (TIMED, 900), (SPREAD, 200)]),
        ];
        sort(&mut rows);
        rows
    }

    #[test]
    fn a_rate_is_the_median_of_the_turns() {
        let rate = |counts: &[usize]| {
            let turns = Vec::from_iter(counts.iter().map(|count| (TIMED, *count)));
            row("SET", &turns).rate(TIMED)
        };
        assert_eq!(rate(&[9, 1, 2]), Some(2.0));
        assert_eq!(rate(&[9, 1, 2, 4]), Some(3.0));
        assert_eq!(rate(&[]), None);
    }

    #[test]
    fn rows_are_sorted_by_the_lowest_share_of_holdfast() {
        let order = Vec::from_iter(rows().iter().map(|row| (row.load.name, row.lowest())));
        let expected = [
            ("GET, pipelined", Some((SPREAD, 0.2))),
            ("SET", Some((SPREAD, 0.4))),
            ("JSON.NUMINCRBY", None),
        ];
        assert_eq!(order, expected);
    }

    #[test]
    fn rates_have_three_digits() {
        let shown = [2.0, 999.6, 35_249.0, 1_458_000.0].map(rounded);
        assert_eq!(shown, ["2", "1 000", "35 200", "1 460 000"]);
    }
}
