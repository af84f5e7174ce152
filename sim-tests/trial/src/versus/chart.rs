//! Draws the whole table: a line for each load, and a panel of shares for each cluster.

use super::results::{Column, Row, Through, cluster_name, columns};
use super::tables::{cell, worst};
use std::collections::BTreeSet;

/// The width of the names of the loads, in pixels like all sizes here.
const NAMES: f64 = 190.0;
/// The width of the rates of Redis.
const RATES: f64 = 85.0;
/// The width of the figures at the left of a panel.
const FIGURES: f64 = 50.0;
/// The width of a share of 1.
const WHOLE: f64 = 180.0;
/// The height of a line.
const LINE: f64 = 18.0;
/// The lines above the first load.
const HEAD: usize = 6;
/// The largest share that a panel has room for. A larger share is drawn as this one.
const MOST: f64 = 1.5;
const PANEL: f64 = FIGURES + MOST * WHOLE + 10.0;

const BOLD: &str = r#" font-weight="bold""#;
const RIGHT: &str = r#" text-anchor="end""#;
const CENTRED: &str = r#" text-anchor="middle""#;

fn escaped(text: &str) -> String {
    let text = text.replace('&', "&amp;");
    text.replace('<', "&lt;").replace('>', "&gt;")
}

/// The vertical position of the middle of a line.
fn middle(line: usize) -> f64 {
    LINE * (line + 1) as f64
}

fn text(x: f64, line: usize, attributes: &str, words: &str) -> String {
    let (y, words) = (middle(line) + 4.0, escaped(words));
    format!("<text x=\"{x:.0}\" y=\"{y}\"{attributes}>{words}</text>\n")
}

fn rectangle(x: f64, y: f64, width: f64, height: f64, colour: &str) -> String {
    let place = format!("x=\"{x:.1}\" y=\"{y}\" width=\"{width:.1}\" height=\"{height}\"");
    format!("<rect {place} fill=\"{colour}\"/>\n")
}

/// The mark of a column at `x`. That of the leader is a bar from `zero`. The marks differ in their
/// shapes, so that they can be told apart without their colours.
fn mark(column: Column, zero: f64, x: f64, line: usize) -> String {
    let y = middle(line);
    let (outline, colour) = match column {
        Column::Redis => return String::new(),
        Column::Holdfast(_, Through::Leader) => {
            return rectangle(zero, y - 6.0, x - zero, 12.0, "#9ecbff");
        }
        Column::Awaited => ("m-1 -7h2v14h-2z", "#1f2328"),
        Column::Holdfast(_, Through::Follower) => ("m-4 -4h8l-4 8z", "#bc4c00"),
        Column::Holdfast(_, Through::Cluster) => ("m0 -4l4 4l-4 4l-4 -4z", "#0550ae"),
        Column::Holdfast(_, Through::Rust) => ("m-3 -3h6v6h-6z", "#1a7f37"),
    };
    format!("<path d=\"M{x:.1} {y}{outline}\" fill=\"{colour}\"/>\n")
}

/// Explains the marks of the columns.
fn legend(columns: &BTreeSet<Column>) -> String {
    let (mut shapes, mut named) = (String::new(), Vec::new());
    for column in columns {
        let name = match column {
            Column::Redis => continue,
            Column::Awaited => "Redis, WAITAOF",
            Column::Holdfast(_, through) => through.name(),
        };
        if !named.contains(&name) {
            let x = 20.0 + 125.0 * named.len() as f64;
            shapes += &(mark(*column, x - 10.0, x, 2) + &text(x + 9.0, 2, "", name));
            named.push(name);
        }
    }
    shapes
}

/// The panel of one cluster, whose left edge is at `left`. Its figures are those of its first
/// column. A load that Redis lacks has its rate instead of marks.
fn panel(rows: &[Row], own: &[Column], left: f64) -> String {
    let zero = left + FIGURES;
    let mut shapes = String::new();
    for (share, colour) in [(0.0, "#d0d7de"), (0.5, "#d0d7de"), (1.0, "#59636e")] {
        let (x, top) = (zero + share * WHOLE, middle(HEAD) - LINE / 2.0);
        shapes += &rectangle(x - 0.5, top, 1.0, LINE * rows.len() as f64, colour);
        shapes += &text(x, HEAD - 1, CENTRED, &share.to_string());
    }
    for (line, row) in (HEAD..).zip(rows) {
        let figure = cell(row, own[0]);
        shapes += &match row.share(own[0]) {
            Some(_) => text(zero - 6.0, line, RIGHT, &figure),
            None => text(zero + 6.0, line, "", &figure),
        };
        for column in own.iter().chain(&[Column::Awaited]) {
            if let Some(share) = row.share(*column) {
                shapes += &mark(*column, zero, zero + share.min(MOST) * WHOLE, line);
            }
        }
    }
    shapes
}

/// An SVG file of sorted rows. It has its own background, so it suits light and dark pages.
pub fn draw(rows: &[Row]) -> String {
    let columns = columns(rows);
    let clusters = BTreeSet::from_iter(columns.iter().filter_map(|column| column.groups()));
    let (width, height) = (NAMES + RATES + 2.0 * PANEL, middle(HEAD + rows.len()));
    let mut shapes = rectangle(0.0, 0.0, width, height, "#ffffff");
    let title =
        "Holdfast's rate as a share of that of Redis with two replicas that are not awaited";
    shapes += &text(10.0, 0, BOLD, title);
    shapes.extend(worst(rows).map(|sentence| text(10.0, 1, "", &sentence)));
    shapes += &legend(&columns);
    shapes += &text(NAMES + RATES - 35.0, HEAD - 2, BOLD, "Redis");
    for (line, row) in (HEAD..).zip(rows) {
        if line.is_multiple_of(2) {
            shapes += &rectangle(0.0, middle(line) - LINE / 2.0, width, LINE, "#f3f5f7");
        }
        shapes += &text(10.0, line, "", row.load.name);
        shapes += &text(NAMES + RATES, line, RIGHT, &cell(row, Column::Redis));
    }
    for (place, groups) in clusters.into_iter().enumerate() {
        let is_own = |column: &Column| column.groups() == Some(groups);
        let own = Vec::from_iter(columns.iter().copied().filter(is_own));
        let left = NAMES + RATES + place as f64 * PANEL;
        shapes += &text(left + FIGURES, HEAD - 2, BOLD, cluster_name(groups));
        shapes += &panel(rows, &own, left);
    }
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" \
         viewBox=\"0 0 {width} {height}\" font-family=\"sans-serif\" font-size=\"12\" \
         fill=\"#1f2328\">\n{shapes}</svg>\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::versus::results::tests::rows;

    #[test]
    fn text_is_escaped() {
        assert!(text(0.0, 0, "", "<a> & b").contains(">&lt;a&gt; &amp; b</text>"));
    }

    #[test]
    fn the_chart_has_every_row_and_a_mark_for_every_share() {
        let chart = draw(&rows());
        for words in ["SET", "GET, pipelined", "0.90", "12 300/s", "two groups"] {
            assert!(chart.contains(&format!(">{words}<")), "{words}");
        }
        assert!(chart.contains("The worst row is"));
        // The legend has one mark of each kind.
        assert_eq!(chart.matches("#9ecbff").count(), 1 + 2);
        assert_eq!(chart.matches("#bc4c00").count(), 1 + 2);
    }
}
