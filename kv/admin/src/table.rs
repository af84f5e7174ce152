//! Plain text for people: aligned columns, ranges of numbers, sizes, times.

use std::io::Write;
use std::time::Duration;

/// Rows of cells, printed with each column as wide as its widest cell.
pub struct Table(Vec<Vec<String>>);

impl Table {
    /// A table with these names of columns.
    pub fn new(header: &[&str]) -> Table {
        Table(vec![header.iter().map(|cell| cell.to_string()).collect()])
    }

    /// Adds a row.
    pub fn row(&mut self, cells: Vec<String>) {
        self.0.push(cells);
    }

    /// Writes all rows, each behind `indent`.
    pub fn print(&self, out: &mut dyn Write, indent: &str) -> std::io::Result<()> {
        let columns = self.0.iter().map(Vec::len).max().unwrap_or(0);
        let width = |c: usize| {
            self.0
                .iter()
                .filter_map(|row| row.get(c))
                .map(|cell| cell.chars().count())
                .max()
        };
        let widths: Vec<usize> = (0..columns).map(|c| width(c).unwrap_or(0)).collect();
        for row in &self.0 {
            let mut line = indent.to_string();
            for (cell, width) in row.iter().zip(&widths) {
                line.push_str(&format!("{cell:width$}  "));
            }
            writeln!(out, "{}", line.trim_end())?;
        }
        Ok(())
    }
}

/// Columns of a line that [`folded`] keeps to.
pub const WIDTH: usize = 100;

/// A text in lines of at most [`WIDTH`] columns, the later ones indented further. A line ends
/// between sentences ("; ") if it can, else after a colon or a comma, else between words. It never
/// ends within a `command`, which is there to be copied.
pub fn folded(indent: &str, text: &str) -> String {
    let mut lines = String::from(indent);
    let (mut rest, mut room) = (text, WIDTH.saturating_sub(indent.len()));
    while let Some((limit, _)) = rest.char_indices().nth(room) {
        let is_outside = |at: &usize| rest[..*at].matches('`').count() % 2 == 0;
        let last = |mark: &str| {
            let ends = rest[..limit].rmatch_indices(mark);
            ends.map(|(at, _)| at + mark.len()).find(is_outside)
        };
        let clause = last(": ").max(last(", ")).filter(|end| *end > limit / 2);
        let Some(end) = last("; ").or(clause).or_else(|| last(" ")) else {
            break;
        };
        lines.push_str(&format!("{}\n{indent}  ", rest[..end].trim_end()));
        (rest, room) = (&rest[end..], WIDTH.saturating_sub(indent.len() + 2));
    }
    lines + rest
}

/// "shard 3", "shards 0-4, 7"; numbers ascending.
pub fn shards(numbers: impl IntoIterator<Item = u32>) -> String {
    let mut n = 0;
    let list = ranges(numbers.into_iter().inspect(|_| n += 1));
    format!("shard{} {list}", if n == 1 { "" } else { "s" })
}

/// "0-4, 7, 9-10"; numbers ascending.
pub fn ranges(numbers: impl IntoIterator<Item = u32>) -> String {
    let mut runs: Vec<(u32, u32)> = Vec::new();
    for n in numbers {
        match runs.last_mut() {
            Some((_, last)) if last.checked_add(1) == Some(n) => *last = n,
            _ => runs.push((n, n)),
        }
    }
    let texts: Vec<String> = runs
        .into_iter()
        .map(|(a, b)| {
            if a == b {
                a.to_string()
            } else {
                format!("{a}-{b}")
            }
        })
        .collect();
    texts.join(", ")
}

/// Whether a terminal or a browser would obey a character: it may also turn the text around.
pub fn steers(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Any bytes as one line of text: what is not plain is escaped.
pub fn shown_bytes(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '\\' => text.push_str("\\\\"),
                c if steers(c) => text.extend(c.escape_default()),
                c => text.push(c),
            }
        }
        for byte in chunk.invalid() {
            text.push_str(&format!("\\x{byte:02x}"));
        }
    }
    text
}

/// The same for the beginning of a key or an argument, in an error.
pub fn shown_start(word: &[u8]) -> String {
    shown_bytes(&word[..word.len().min(60)])
}

/// "1.5 ms", "12 s", "3 hours", "40 days".
pub fn time(time: Duration) -> String {
    let seconds = time.as_secs_f64();
    match seconds {
        ..0.01 => format!("{:.1} ms", seconds * 1e3),
        ..1.0 => format!("{:.0} ms", seconds * 1e3),
        ..10.0 => format!("{seconds:.1} s"),
        ..120.0 => format!("{seconds:.0} s"),
        ..7_200.0 => format!("{:.0} minutes", seconds / 60.0),
        ..172_800.0 => format!("{:.0} hours", seconds / 3_600.0),
        _ => format!("{:.0} days", seconds / 86_400.0),
    }
}

/// "12 B", "3.4 MiB".
pub fn size(bytes: u64) -> String {
    let mut value = bytes as f64;
    for unit in ["B", "KiB", "MiB", "GiB"] {
        if value < 1024.0 {
            return if unit == "B" {
                format!("{bytes} B")
            } else {
                format!("{value:.1} {unit}")
            };
        }
        value /= 1024.0;
    }
    format!("{value:.1} TiB")
}

/// "1 shard", "2 shards".
pub fn count(n: usize, what: &str) -> String {
    format!("{n} {what}{}", if n == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_cannot_turn_its_line_around() {
        assert_eq!(shown_bytes("ä\u{202e}b\n".as_bytes()), r"ä\u{202e}b\n");
    }

    #[test]
    fn a_long_text_is_folded_between_its_parts() {
        assert_eq!(folded("  ", "short; enough"), "  short; enough");
        let (first, second) = ("ä ".repeat(20), "b ".repeat(40));
        let text = format!("{first}x; {second}y");
        assert_eq!(folded(" ", &text), format!(" {first}x;\n   {second}y"));
        let text = format!("{second}`kvctl member replace 1 3`");
        assert!(folded("", &text).ends_with("b\n  `kvctl member replace 1 3`"));
        let list = folded("", &ranges((0..3000).step_by(2)));
        assert!(list.lines().all(|line| line.len() <= WIDTH), "{list}");
        assert_eq!(list.split(',').count(), 1500);
        assert_eq!(folded("", &"c".repeat(300)).len(), 300);
    }
}
