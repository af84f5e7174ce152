//! Writes the results in Markdown, as kv/docs/benchmarks.md has them.

use super::results::{Column, Row, TIMED, columns, rounded};
use std::collections::BTreeSet;

/// A text with the names of its commands marked as code.
fn with_code(text: &str) -> String {
    let is_of_command = |sign: char| sign.is_ascii_uppercase() || sign == '.';
    let marked = |word: &str| match word.trim_end_matches(',') {
        name if name.chars().all(is_of_command) => format!("`{name}`{}", &word[name.len()..]),
        _ => word.to_owned(),
    };
    let words = Vec::from_iter(text.split(' ').map(marked));
    words.join(" ").replace("` `", " ")
}

fn table(head: &[String], rows: &[Row], cells: impl Fn(&Row) -> Vec<String>) -> String {
    let (titles, rule) = (head.join(" | "), "---|".repeat(head.len()));
    let mut text = format!("| load | connections × in flight | {titles} |\n|---|---|{rule}\n");
    for row in rows {
        let (name, cells) = (with_code(row.load.name), cells(row).join(" | "));
        let (connections, depth) = (row.load.connections, row.load.depth);
        text += &format!("| {name} | {connections} × {depth} | {cells} |\n");
    }
    text
}

/// A share of Redis's rate. Redis itself has its rate, and so has a load that Redis lacks.
pub fn cell(row: &Row, column: Column) -> String {
    let figure = match (row.share(column), row.rate(column)) {
        (Some(share), _) if column != Column::Redis => format!("{share:.2}"),
        (_, Some(rate)) => format!("{}/s", rounded(rate)),
        (_, None) => String::new(),
    };
    match row.cells.get(&column).map_or(0, |cell| cell.errors.count) {
        0 => figure,
        count => format!("{figure} (errors: {count})").trim().to_owned(),
    }
}

/// The whole table.
pub fn shares(rows: &[Row]) -> String {
    let columns = columns(rows);
    let head = Vec::from_iter(columns.iter().map(|column| with_code(&column.to_string())));
    table(&head, rows, |row| {
        columns.iter().map(|column| cell(row, *column)).collect()
    })
}

/// A sentence that names the worst row. The rows are sorted.
pub fn worst(rows: &[Row]) -> Option<String> {
    let row = rows.first()?;
    let ((column, share), name) = (row.lowest()?, row.load.name);
    Some(format!(
        "The worst row is \"{name}\", with {share:.2} of Redis's rate ({column})."
    ))
}

/// A list with the worst row of each of Holdfast's columns.
pub fn worst_of_columns(rows: &[Row]) -> String {
    let line = |column: Column| {
        let shares = rows
            .iter()
            .filter_map(|row| Some((row.share(column)?, row)));
        let (share, row) = shares.min_by(|one, other| one.0.total_cmp(&other.0))?;
        let name = with_code(row.load.name);
        Some(format!("- {column}: {share:.2} for {name}\n"))
    };
    let all = columns(rows).into_iter();
    let ours = all.filter(|column| column.groups().is_some());
    ours.filter_map(line).collect()
}

/// A list with the first error of each cell that has any.
pub fn errors(rows: &[Row]) -> String {
    let mut text = String::new();
    for row in rows {
        for (column, cell) in &row.cells {
            if let Some(error) = &cell.errors.first {
                text += &format!("- {} ({column}): {error}\n", with_code(row.load.name));
            }
        }
    }
    text
}

/// The table of the column [`TIMED`], with the microseconds of each thread for an operation.
pub fn threads(rows: &[Row]) -> String {
    let names = BTreeSet::from_iter(rows.iter().flat_map(|row| row.threads.keys()));
    let mut head = vec!["per second".to_owned(), "times `WAITAOF`".to_owned()];
    head.extend(names.iter().map(|name| format!("{name}, µs")));
    table(&head, rows, |row| {
        let operations = row.cells.get(&TIMED).map_or(0, |cell| cell.operations);
        let micros = |name: &&String| {
            let seconds = row.threads.get(*name).filter(|_| operations > 0)?;
            Some(format!("{:.1}", seconds * 1e6 / operations as f64))
        };
        let times = row.ratio(TIMED, Column::Awaited);
        let times = times.map(|times| format!("{times:.2}"));
        let cells = [row.rate(TIMED).map(rounded), times].into_iter();
        let cells = cells.chain(names.iter().map(micros));
        cells.map(Option::unwrap_or_default).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::versus::results::tests::{SPREAD, rows};

    #[test]
    fn the_table_has_shares_blanks_and_errors() {
        let mut rows = rows();
        let failed = rows[1].cells.get_mut(&SPREAD).unwrap();
        failed.add(Err("no leader".into()));
        assert_eq!(
            shares(&rows),
            "| load | connections × in flight | Redis | Redis, `WAITAOF` | one group, leader \
             | two groups, follower |\n\
             |---|---|---|---|---|---|\n\
             | `GET`, pipelined | 64 × 16 | 1 000/s |  | 0.90 | 0.20 |\n\
             | `SET` | 64 × 1 | 1 000/s | 0.10 | 0.50 | 0.40 (errors: 1) |\n\
             | `JSON.NUMINCRBY` | 64 × 1 |  |  | 12 300/s |  |\n"
        );
        assert_eq!(errors(&rows), "- `SET` (two groups, follower): no leader\n");
    }

    #[test]
    fn the_worst_rows_are_named() {
        let sentence = worst(&rows()).unwrap();
        assert!(sentence.contains("\"GET, pipelined\", with 0.20"));
        assert_eq!(
            worst_of_columns(&rows()),
            "- one group, leader: 0.50 for `SET`\n\
             - two groups, follower: 0.20 for `GET`, pipelined\n"
        );
    }

    #[test]
    fn the_time_of_a_thread_is_divided_by_the_operations() {
        let mut rows = rows();
        rows[1].threads.insert("kv".into(), 0.01);
        assert!(threads(&rows).contains("| `SET` | 64 × 1 | 500 | 5.00 | 20.0 |\n"));
    }
}
