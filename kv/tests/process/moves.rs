//! Groups that join and leave while clients write, and what remains on the disks of one that left.

use crate::cluster::{Members, Up, page};
use crate::load::{Done, Load};
use crate::machine::until;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

const SHARDS: u32 = 10;
/// Time limit of one operation: long enough to wait for a shard that moves.
const DEADLINE: Duration = Duration::from_secs(20);
/// Longest pause of a shard that does not move.
const UNDISTURBED: Duration = Duration::from_secs(1);
/// Most bytes that may remain in the state of a group that left: a MiB of dead rows is not
/// merged (`StoreOptions::merge_min_bytes`). The group held several times as much.
const STATE_LEFT: u64 = 2 << 20;
/// The same for its log: 16 MiB for members that lag (`Options::keep_log_bytes`), which may span
/// two segments of 16 MiB, the segment that is written to, and a spare one.
const LOG_LEFT: u64 = 4 * (16 << 20);
/// Time limit for this. An idle server flushes and merges its state after ten seconds.
const GONE: Duration = Duration::from_secs(60);
/// Number of tasks that write [`BULK`].
const WRITERS: usize = 16;
/// Bytes of values that have to move when a group leaves.
const BULK: usize = 112 << 20;

fn owners(up: &Up) -> Vec<Option<u64>> {
    let text = up.kvctl(&["query", "--json"]).ok();
    let config: Value = serde_json::from_str(&text).expect("query prints JSON");
    let shards = config["shards"].as_array().expect("shards");
    shards.iter().map(Value::as_u64).collect()
}

/// The shards whose owner has changed.
fn moved(before: &[Option<u64>], after: &[Option<u64>]) -> BTreeSet<u32> {
    let pairs = (0..).zip(before.iter().zip(after));
    let moved = pairs.filter(|(_, (b, a))| b != a);
    moved.map(|(shard, _)| shard).collect()
}

/// Writes [`BULK`] bytes.
fn bulk(up: &Up) {
    let client = kv_client::Client::builder(up.ctrlers.split(','))
        .timeout(DEADLINE)
        .build()
        .expect("well-formed addresses");
    world::testing::block_on_test(async move {
        let value = vec![b'v'; 32 << 10];
        let mut writers = Vec::new();
        for writer in 0..WRITERS {
            let (client, value) = (client.clone(), value.clone());
            writers.push(tokio::spawn(async move {
                for n in 0..BULK / value.len() / WRITERS {
                    let key = format!("bulk-{writer}-{n}");
                    let put = client.put(key.as_bytes(), &value).await;
                    put.expect("bulk data are written");
                }
            }));
        }
        for writer in writers {
            writer.await.expect("a writer ends");
        }
        client.close(Duration::from_millis(300)).await;
    });
}

/// Bytes that a directory takes of the disk.
fn disk_bytes(dir: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let Ok(entries) = fs::read_dir(dir) else {
        return 0;
    };
    let sizes = entries.flatten().map(|entry| match entry.metadata() {
        Ok(meta) if meta.is_dir() => disk_bytes(&entry.path()),
        Ok(meta) => meta.blocks() * 512,
        Err(_) => 0,
    });
    sizes.sum()
}

/// Changes the configuration with `kvctl` while clients write to every shard. Returns what they
/// did, and the shards that moved; the others must not pause.
fn under_load(up: &Up, command: &[&str]) -> (Done, BTreeSet<u32>) {
    let before = owners(up);
    let load = Load::start(&up.ctrlers, SHARDS, 1, DEADLINE);
    load.continues(100);
    let said = up.kvctl(command).ok();
    up.settled();
    load.continues(100);
    let done = load.stop();
    done.assert_no_errors();

    let moved = moved(&before, &owners(up));
    assert!(!moved.is_empty(), "{said}");
    let (longest, _) = done.longest_gap(|shard| moved.contains(&shard));
    let (others, shard) = done.longest_gap(|shard| !moved.contains(&shard));
    let noise = done.noise;
    eprintln!(
        "{command:?}: {moved:?} moved, pause {longest:?}; others {others:?}; noise {noise:?}"
    );
    assert!(
        others <= UNDISTURBED + noise,
        "{command:?} moved {moved:?}; shard {shard} was not among them and paused for {others:?}"
    );
    (done, moved)
}

pub fn groups_join_and_leave_under_load() {
    let up = Up::start(2, 3, 3);
    bulk(&up);
    let mut third = Members::new(up.dir.path(), 3, up.ports.base + 40, &up.ctrlers);
    for server in &mut third.servers {
        server.start();
    }

    let (joined, _) = under_load(&up, &["join", &third.spec()]);
    let shard = (0..)
        .zip(owners(&up))
        .find_map(|(shard, owner)| (owner == Some(1)).then_some(shard))
        .expect("group 1 has shards");
    let (one, moved) = under_load(&up, &["move", &shard.to_string(), "3"]);
    assert_eq!(moved, BTreeSet::from([shard]));
    let (left, _) = under_load(&up, &["leave", "1"]);
    assert!(!owners(&up).contains(&Some(1)));
    for done in [joined, one, left] {
        done.assert_all_there(&up.ctrlers);
    }

    for member in 1..=3 {
        deletes_everything(&up, member);
    }
}

/// Waits until a member of group 1, which has left, has deleted its data, also from its disk.
fn deletes_everything(up: &Up, member: u16) {
    let address = format!("127.0.0.1:{}", up.ports.base + 10 + member);
    until("its shards are deleted", Duration::from_secs(30), || {
        let page = page(&address)?;
        let empty = page.shards.iter().all(|s| s.keys == 0 && s.bytes == 0);
        (page.sweeping == 0 && empty).then_some(())
    });
    let data = up.data().join(format!("kv-1-{member}"));
    let (state, log) = until("its disk is nearly empty", GONE, || {
        let log = disk_bytes(&data.join("log"));
        let state = disk_bytes(&data).saturating_sub(log);
        (state <= STATE_LEFT && log <= LOG_LEFT).then_some((state, log))
    });
    eprintln!(
        "{}: state {} KiB, log {} KiB",
        data.display(),
        state >> 10,
        log >> 10
    );
}
