//! A backup is judged with the history of the clients.

use kv_machine::record::{Expiry, Record, Value};
use sim_tests::history::{Answer, Call, History, Operation};
use sim_tests::sim::backups::{Cut, judge};

/// Whether a backup with these keys can be of this moment, if `a` is set from 10 to 20 and then `b`
/// from 30 to 40.
fn is_of(at_us: u64, keys: &[&'static str]) -> bool {
    is_with(None, at_us, keys)
}

/// The same for keys that expire.
fn is_with(expiry: Option<Expiry>, at_us: u64, keys: &[&'static str]) -> bool {
    let mut history = History::default();
    for (key, called) in [(b"a", 10), (b"b", 30)] {
        let put = Operation {
            client: 1,
            call: Call::Put("v".into()),
            called,
            returned: Some((called + 10, Answer::Written)),
        };
        history.add(key, put);
    }
    let record = |key: &&'static str| Record {
        key: (*key).into(),
        version: 1,
        expiry,
        value: Value::String("v".into()),
    };
    let keys = keys.iter().map(|key| ((*key).into(), record(key)));
    let keys = keys.collect();
    std::panic::catch_unwind(|| {
        judge(
            &history,
            &[Cut {
                disk: world::disk::SimDisk::new("backup", 0, Default::default()).disk(),
                at_us,
                keys,
                collections: Default::default(),
            }],
        )
    })
    .is_ok()
}

#[test]
fn i33_a_backup_is_of_one_moment() {
    assert!(is_of(15, &[]) && is_of(15, &["a"]) && is_of(35, &["a", "b"]));
    assert!(!is_of(25, &[]) && !is_of(25, &["a", "b"]));
    for at_us in [5, 15, 25, 35, 45] {
        assert!(!is_of(at_us, &["b"]), "a later write without an earlier");
    }
}

#[test]
fn i33_so_is_a_key_with_a_deadline() {
    let expiry = Some(Expiry {
        unix_ms: 1,
        dated: true,
    });
    assert!(is_with(expiry, 25, &["a"]));
    assert!(!is_with(expiry, 25, &["a", "b"]));
}
