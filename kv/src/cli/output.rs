//! What `up` prints.

use std::fmt::Display;
use std::io::Write;

/// Prints a line. Failures are ignored: the cluster keeps running when standard output is closed
/// (`kvctl up | head`) or full.
pub fn say(line: impl Display) {
    let _ = writeln!(std::io::stdout(), "{line}");
}
