//! Tells whether clients have written to a source during an import.

use super::super::queue::Stop;
use super::node::Node;
use kv_admin::follow::text;
use kv_redis::table;

/// The number of the write commands that a server has executed. Unlike its count of changes, this
/// does not begin anew at a save. `None`: the server does not tell.
pub(super) fn writes(node: &mut Node<'_>) -> Result<Option<u64>, Stop> {
    let info = node.ask_if_allowed("INFO commandstats", [])?;
    Ok(info.map(|info| text(&info).lines().filter_map(write_calls).sum()))
}

/// The calls in a line such as `cmdstat_xgroup|create:calls=2,usec=9`, if its command writes.
fn write_calls(line: &str) -> Option<u64> {
    let (name, rest) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
    let words = Vec::from_iter(name.split('|').map(|word| word.to_owned().into()));
    let is_write = table::named(&words)?.has("write");
    is_write.then(|| rest.split(',').next()?.parse().ok())?
}

#[test]
fn only_the_calls_of_writes_count() {
    let calls = |name| write_calls(&format!("cmdstat_{name}:calls=7,usec=9"));
    assert_eq!(
        ["set", "json.set", "xgroup|create"].map(calls),
        [Some(7); 3]
    );
    assert_eq!(["get", "dump", "function|dump"].map(calls), [None; 3]);
}
