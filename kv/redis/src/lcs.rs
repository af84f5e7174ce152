//! `LCS`: the longest common subsequence of two values.

use crate::Reply;
use crate::level::SIZES_IN_ERRORS;
use serde::{Deserialize, Serialize};

/// Cells of the table that is worked with: more are refused, since it is filled while others wait.
pub const MAX_CELLS: usize = 4 << 20;

/// What is returned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    /// `LEN`: its length alone.
    pub length: bool,
    /// `IDX`: its positions in both values.
    pub indices: bool,
    /// `MINMATCHLEN`: parts shorter than this are left out.
    pub least: u64,
    /// `WITHMATCHLEN`: with the length of each part.
    pub lengths: bool,
}

/// The reply for two values, at a feature level.
pub(crate) fn reply(a: &[u8], b: &[u8], options: &Options, level: u32) -> Reply {
    let width = b.len() + 1;
    let cells = (a.len() + 1).saturating_mul(width);
    if cells > MAX_CELLS {
        let words = "Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len";
        return match level {
            ..SIZES_IN_ERRORS => Reply::error(words),
            _ => Reply::error(format_args!(
                "{words}: the product of the lengths is {cells}, and the limit {MAX_CELLS}"
            )),
        };
    }
    // Length of the longest common subsequence of the first i and the first j bytes.
    let mut table = vec![0u32; (a.len() + 1) * width];
    for i in 1..=a.len() {
        for j in 1..=b.len() {
            table[i * width + j] = match a[i - 1] == b[j - 1] {
                true => table[(i - 1) * width + j - 1] + 1,
                false => table[(i - 1) * width + j].max(table[i * width + j - 1]),
            };
        }
    }
    let length = table[a.len() * width + b.len()];
    if options.length {
        return Reply::Integer(i64::from(length));
    }
    let mut common = Vec::new();
    // Parts that stand in both without a gap: their ends, the last first.
    let mut parts: Vec<((usize, usize), (usize, usize))> = Vec::new();
    let (mut i, mut j) = (a.len(), b.len());
    while i > 0 && j > 0 {
        if a[i - 1] == b[j - 1] {
            common.push(a[i - 1]);
            match parts.last_mut() {
                Some((of_a, of_b)) if (of_a.0, of_b.0) == (i, j) => {
                    (of_a.0, of_b.0) = (i - 1, j - 1)
                }
                _ => parts.push(((i - 1, i - 1), (j - 1, j - 1))),
            }
            (i, j) = (i - 1, j - 1);
        } else if table[(i - 1) * width + j] > table[i * width + j - 1] {
            i -= 1;
        } else {
            j -= 1;
        }
    }
    if !options.indices {
        common.reverse();
        return Reply::bulk(common);
    }
    let ends =
        |(first, last): (usize, usize)| Reply::Array(vec![Reply::count(first), Reply::count(last)]);
    let part = |(of_a, of_b): ((usize, usize), (usize, usize))| {
        let len = of_a.1 - of_a.0 + 1;
        let mut part = vec![ends(of_a), ends(of_b)];
        part.extend(options.lengths.then(|| Reply::count(len)));
        (len as u64 >= options.least).then_some(Reply::Array(part))
    };
    Reply::Map(vec![
        (
            Reply::bulk("matches"),
            Reply::Array(parts.into_iter().filter_map(part).collect()),
        ),
        (Reply::bulk("len"), Reply::Integer(i64::from(length))),
    ])
}
