//! Draws the rates of `SET` and `GET` at 64 connections as bars.

use super::{Row, SYSTEMS};

const COLOURS: [&str; SYSTEMS.len()] = ["#1f6feb", "#8c959f", "#afb8c1", "#d0d7de"];
/// Pixels: of the names, of the longest bar, of a panel, and of a line.
const NAMES: usize = 215;
const BAR: usize = 150;
const PANEL: usize = 220;
const LINE: usize = 20;

/// A rate with three significant digits, and a space between its thousands.
pub fn rounded(rate: f64) -> String {
    let unit = 10f64.powf((rate.max(100.0).log10() - 2.0).floor());
    match ((rate / unit).round() * unit) as u64 {
        rate @ ..1000 => rate.to_string(),
        rate @ ..1_000_000 => format!("{} {:03}", rate / 1000, rate % 1000),
        rate => format!("{} {:03} 000", rate / 1_000_000, rate / 1000 % 1000),
    }
}

fn text(x: usize, line: usize, more: &str, words: &str) -> String {
    format!(
        "<text x=\"{x}\" y=\"{}\"{more}>{words}</text>\n",
        LINE * line + 24
    )
}

/// An SVG file. Each panel has a scale of its own.
pub fn draw(rows: &[Row]) -> String {
    let (mut shapes, lines) = (String::new(), SYSTEMS.len() + 2);
    for (place, name) in ["SET", "GET"].into_iter().enumerate() {
        let first = place * lines;
        for (line, system) in (first + 1..).zip(SYSTEMS) {
            let is_shown = rows
                .iter()
                .any(|row| row.load.name == name && row.rates[line - first - 1].is_some());
            shapes.extend(is_shown.then(|| text(10, line, "", system)));
        }
        let panels = rows
            .iter()
            .filter(|row| row.load.name == name && row.load.connections > 1);
        for (column, Row { load, rates, .. }) in panels.enumerate() {
            let (x, most) = (
                NAMES + column * PANEL,
                rates.iter().flatten().copied().fold(1.0, f64::max),
            );
            let title = match load.depth {
                1 => format!("{name}s a second, {} clients", load.connections),
                depth => format!("in pipelines of {depth}"),
            };
            shapes += &text(x, first, " font-weight=\"bold\"", &title);
            for ((line, rate), colour) in (first + 1..).zip(rates).zip(COLOURS) {
                let Some(rate) = rate else { continue };
                let (width, y) = ((rate / most * BAR as f64).ceil() as usize, LINE * line + 12);
                shapes += &format!(
                    "<rect x=\"{x}\" y=\"{y}\" width=\"{width}\" height=\"15\" fill=\"{colour}\"/>\n"
                );
                shapes += &text(x + width + 5, line, "", &rounded(*rate));
            }
        }
    }
    let (width, height) = (NAMES + 2 * PANEL, LINE * (2 * lines - 1));
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" font-family=\"sans-serif\" font-size=\"12\" fill=\"#1f2328\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"#ffffff\"/>\n{shapes}</svg>\n"
    )
}
