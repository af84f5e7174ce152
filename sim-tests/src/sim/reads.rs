//! I8 for single reads (thesis §6.4), judged before any client's history is: a read index covers
//! everything that any member knew to be committed when the read was requested, and a read is
//! answered only in a state that has reached its index.
//!
//! I30: a read finds no key whose deadline has come, by the log time of that state.

use super::trace;
use std::collections::BTreeMap;
use world::{Event, Site};

/// Pending reads remembered per server.
const PENDING: usize = 4096;

/// Installs the check.
pub(super) fn install() {
    // Group -> the highest index that any member knew to be committed.
    let mut committed: BTreeMap<u64, u64> = BTreeMap::new();
    // Server -> read -> what was known to be committed when it was requested.
    let mut asked: BTreeMap<(u64, u64), BTreeMap<u64, u64>> = BTreeMap::new();
    trace::check(move |Site { group, node }, event| match *event {
        Event::Commit { commit, .. } | Event::Role { commit, .. } => {
            let known = committed.entry(group).or_default();
            *known = (*known).max(commit);
        }
        Event::Start(_) => {
            asked.remove(&(group, node));
        }
        Event::Ask { read } => {
            let known = committed.get(&group).copied().unwrap_or(0);
            let reads = asked.entry((group, node)).or_default();
            reads.insert(read, known);
            if reads.len() > PENDING {
                reads.pop_first();
            }
        }
        Event::ReadIndex { read, index } => {
            let reads = asked.entry((group, node)).or_default();
            let known = reads.remove(&read).unwrap_or(0);
            assert!(
                index >= known,
                "I8: {group}/{node}: a read gets index {index}, but {known} was committed before \
                     it was requested"
            );
        }
        Event::Answer { index, applied } => {
            assert!(
                applied >= index,
                "I8: {group}/{node}: a read of index {index} is answered at {applied}"
            );
        }
        Event::Deadline { at: deadline, time } => {
            assert!(
                deadline > time,
                "I30: {group}/{node}: a read at {time} ms finds a key that expired at {deadline}"
            );
        }
        _ => {}
    });
}
