//! The check of the rows on a disk at the end of a run.

use bytes::Bytes;
use kv_machine::keys;
use kv_machine::keys::{counters, shard};
use kv_machine::state::{Counters, Row, ShardRow};
use kv_machine::value::Head;
use kv_machine::value::Stored;
use sim_tests::sim::campaign::rows::Belonging;

/// Judges a shard with one key, and with these deadlines for that key in its index.
fn judge(deadline: Option<u64>, index: &[u64]) -> Result<(), String> {
    let mut belonging = Belonging::default();
    belonging.row(&shard(0), &ShardRow::serving(1).to_row().into())?;
    let mut size = Counters::empty(3);
    size.add(1, deadline.is_some());
    belonging.row(&counters(0), &size.to_row().into())?;
    let key = keys::data(0, 1, b"k");
    for at in index {
        belonging.row(&keys::deadline(0, 1, *at, &key), &Bytes::new())?;
    }
    let head = Head {
        change: 1,
        noticed: None,
        deadline,
        unix_ms: None,
        value: Stored::Whole(Bytes::new()),
    };
    belonging.row(&key, &head.to_row())?;
    belonging.end()
}

#[test]
fn the_index_has_the_deadlines_of_the_keys_and_no_others() {
    assert_eq!(judge(None, &[]), Ok(()));
    assert_eq!(judge(Some(7), &[7]), Ok(()));
    assert!(judge(Some(7), &[]).is_err_and(|why| why.contains("not in the index")));
    assert!(judge(Some(7), &[5, 7]).is_err_and(|why| why.contains("no key has")));
}
