//! Puts the bars of a lane into rows.

/// Assigns spans to rows so that none overlap, as long as there are rows. Returns each span's row
/// and the number of rows.
pub fn pack(spans: impl Iterator<Item = (u64, u64)>, most: usize) -> (Vec<usize>, usize) {
    let mut ends: Vec<u64> = Vec::new();
    let place = |(from, to): (u64, u64)| {
        let row = ends.iter().position(|end| *end <= from);
        let row = row.unwrap_or(ends.len()).min(most - 1);
        match ends.get_mut(row) {
            Some(end) => *end = to.max(*end),
            None => ends.push(to),
        }
        row
    };
    let rows = spans.map(place).collect();
    (rows, ends.len())
}
