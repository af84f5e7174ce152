//! I8 for single reads (thesis §6.4), judged before any client's history is: a read index covers
//! everything that any member knew to be committed when the read was requested, and a read is
//! answered only in a state that has reached its index.
//!
//! I30: a read finds no key whose deadline has come, by the log time of that state.

use super::trace::{self, field};
use std::collections::BTreeMap;

/// Pending reads remembered per server.
const PENDING: usize = 4096;

/// Installs the check.
pub(super) fn install() {
    // Group -> the highest index that any member knew to be committed.
    let mut committed: BTreeMap<u64, u64> = BTreeMap::new();
    // Server -> read -> what was known to be committed when it was requested.
    let mut asked: BTreeMap<(u64, u64), BTreeMap<u64, u64>> = BTreeMap::new();
    trace::check(move |_, event| {
        let (group, node) = (event.site.group, event.site.node);
        match event.kind {
            "commit" | "role" => {
                let known = committed.entry(group).or_default();
                *known = (*known).max(field(event, "commit"));
            }
            "start" => {
                asked.remove(&(group, node));
            }
            "ask" => {
                let known = committed.get(&group).copied().unwrap_or(0);
                let reads = asked.entry((group, node)).or_default();
                reads.insert(field(event, "read"), known);
                if reads.len() > PENDING {
                    reads.pop_first();
                }
            }
            "read-index" => {
                let reads = asked.entry((group, node)).or_default();
                let known = reads.remove(&field(event, "read")).unwrap_or(0);
                let index = field(event, "index");
                assert!(
                    index >= known,
                    "I8: {group}/{node}: a read gets index {index}, but {known} was committed before \
                     it was requested"
                );
            }
            "answer" => {
                let (index, applied) = (field(event, "index"), field(event, "applied"));
                assert!(
                    applied >= index,
                    "I8: {group}/{node}: a read of index {index} is answered at {applied}"
                );
            }
            "deadline" => {
                let (deadline, time) = (field(event, "at"), field(event, "time"));
                assert!(
                    deadline > time,
                    "I30: {group}/{node}: a read at {time} ms finds a key that expired at {deadline}"
                );
            }
            _ => {}
        }
    });
}
