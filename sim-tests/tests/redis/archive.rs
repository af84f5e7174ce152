//! Cuts of an archive while keys of all shapes change. Each is compared with a full read (I61).

mod chains;
mod readers;
mod retention;

use super::*;
use kv_admin::archive::{ArchiveOptions, Index};
use kv_admin::backup::{BackupError, BackupOptions};
use kv_thresholds::Threshold;
use sim_tests::sim::archives::{Vault, records};
use sim_tests::sim::nodes::Launch;
use sim_tests::sim::{Recorder, trace};
use tokio::task::JoinHandle;
use world::random::random_u64;

const OPTIONS: ArchiveOptions = ArchiveOptions {
    backup: BackupOptions {
        deadline: Duration::from_secs(3),
        max_hold: Duration::from_millis(400),
        rate: None,
    },
    every: Duration::from_secs(2),
    keep: None,
    begins_whole: false,
};

/// Two groups that flush and merge often, with an archiver.
struct Archived {
    cluster: KvCluster,
    vault: Vault,
    archiver: JoinHandle<BackupError>,
}

fn start(cluster: &KvCluster, vault: &Vault, options: ArchiveOptions) -> JoinHandle<BackupError> {
    let (at, vault) = (cluster.clone(), vault.clone());
    let archiver = async move { at.archive(&vault, options, &Recorder::default()).await };
    cluster.nodes.client_node().launch(archiver)
}

fn keeping(seconds: u64) -> ArchiveOptions {
    let keep = Some(Duration::from_secs(seconds));
    ArchiveOptions { keep, ..OPTIONS }
}

fn is_refused<T>(result: Result<T, BackupError>, words: &str) -> bool {
    result.is_err_and(|error| error.to_string().contains(words))
}

impl Archived {
    async fn with(options: ArchiveOptions) -> Archived {
        let small = KvOptions {
            ctrlers: 1,
            groups: 2,
            shards: 4,
            adjust: Arc::new(|replica| replica.store.merge_min_bytes = 0),
            ..KvOptions::default()
        };
        let (cluster, vault) = (
            KvCluster::with_groups(small, &[1, 2]).await,
            Vault::default(),
        );
        cluster.settled().await;
        let archiver = start(&cluster, &vault, options);
        vault.next_cut().await;
        Archived {
            cluster,
            vault,
            archiver,
        }
    }

    /// Runs commands. Returns the bytes of all cuts until they are archived, and the last of those.
    async fn after(&self, lines: &str) -> (u64, Index) {
        let before = self.vault.next_cut().await;
        for line in lines.split(';') {
            let reply = say(&self.cluster, RedisPort::Proxy, line).await;
            assert!(!matches!(reply, Reply::Error(_)), "{line:.40}: {reply:?}");
        }
        let cut = self.vault.next_cut().await;
        (cut.chain_bytes - before.chain_bytes, cut)
    }

    async fn finish(self) {
        assert!(!self.archiver.is_finished());
        self.archiver.abort();
        self.vault.verify().await.expect("an intact archive");
        self.cluster.nodes.finish().await;
    }
}

/// So many words that do not compress, of about `len` bytes each.
fn noise(count: usize, len: usize) -> String {
    let word = |_| {
        (0..len / 16)
            .map(|_| format!("{:016x}", random_u64()))
            .collect::<String>()
    };
    Vec::from_iter((0..count).map(word)).join(" ")
}

#[simulated::test]
async fn a_cut_has_what_changed_and_little_else() {
    Threshold::PagedString.lower(100 << 10);
    let archived = Archived::with(OPTIONS).await;
    let [list, pieces, paged] = [noise(600, 160), noise(1, 90_000), noise(1, 200_000)];
    let fill = format!(
        "rpush {{a}}l {list};set p {pieces};set s {paged};setrange s 0 x;mset {}",
        noise(200, 160)
    );
    assert!(archived.after(&fill).await.0 > 200_000);
    for (change, most) in [
        ("get p", 0),
        ("set k v;set gone v;del gone", 500),
        ("rpush {a}l one;lset {a}l 300 two", 4000),
        ("ltrim {a}l 100 -1", 4000),
        ("setrange p 20000 x", 10_000),
        ("append p x", 10_000),
        ("setrange s 20000 x", 10_000),
        ("setrange s 300000 x", 10_000),
        ("expire {a}l 9000;expire s 9000;persist s", 1000),
        // The pages stay where they are, and belong to another key.
        ("rename {a}l {a}m", 70_000),
        ("rpush {a}l a;rename {a}m {a}l;rename {a}l {a}n", 140_000),
        ("copy {a}n {a}o;lset {a}o 200 other", 70_000),
        ("rename {a}o {a}n", 70_000),
        ("getrange p 0 1;set p short;set {a}n text;del s", 1000),
    ] {
        let (bytes, cut) = archived.after(change).await;
        assert!(
            bytes <= most && cut.emptied.is_empty(),
            "{change}: {bytes} bytes"
        );
    }
    archived.finish().await;
}

#[simulated::test]
async fn a_key_that_is_deleted_flushed_or_overwritten_and_expired_does_not_return() {
    Threshold::BackupRecords.lower(3);
    Threshold::MergedCuts.lower(2);
    let archived = Archived::with(OPTIONS).await;
    let keys = async |cut: &Index| {
        let extracted = archived.vault.extract(Some(cut.time_ms())).await;
        let (disk, manifest) = extracted.expect("a stored cut");
        records(&disk, &manifest).len()
    };
    let (_, full) = archived.after("mset a 1 b 1 c 1 d 1 e 1 f 1").await;
    // Enough cuts for flushes, and for merges that drop the deletion markers.
    for change in ["del a", "set b 2", "set b 3", "del c", "set b 4"] {
        archived.after(change).await;
    }
    let (_, before) = archived.after("set d 2 px 1").await;
    let (bytes, empty) = archived.after("flushall").await;
    assert_eq!([keys(&full).await, keys(&empty).await], [6, 0]);
    assert!(bytes == 0 && keys(&before).await <= 4, "{bytes} bytes");
    let fall = empty.falls[0];
    assert!(
        fall.flushed && fall.before.keys > fall.after.keys,
        "{fall:?}"
    );
    assert!(trace::marks().contains_key("archive: a long chain is merged in steps"));
    archived.finish().await;
}

#[simulated::test]
async fn a_move_and_the_death_of_a_leader_upload_nothing_again() {
    let archived = Archived::with(OPTIONS).await;
    let Archived { cluster, vault, .. } = &archived;
    let fill = format!(
        "mset a 1 b 1 c 1 d 1 {};rpush l {}",
        noise(200, 160),
        noise(300, 160)
    );
    let (_, before) = archived.after(&fill).await;
    for (shard, owner) in (0..).zip(cluster.config().await.shards) {
        cluster
            .move_shard(shard, 3 - owner.expect("an owner"))
            .await;
        let change = format!("del {}", char::from(b'a' + shard as u8));
        say(cluster, RedisPort::Proxy, &change).await;
        say(cluster, RedisPort::Proxy, "lpop l 9").await;
    }
    cluster.settled().await;
    vault.next_cut().await;
    cluster.nodes.kill(cluster.key(1, cluster.leader(1).await));
    let (_, after) = archived.after("set k v").await;
    let bytes = after.chain_bytes - before.chain_bytes;
    assert!(bytes < 8000, "{bytes} bytes");
    assert!(trace::marks().contains_key("archive: two copies of a shard are compared"));
    archived.finish().await;
}

#[simulated::test]
async fn a_group_that_has_lost_its_states_is_stored_whole_and_no_other() {
    let archived = Archived::with(OPTIONS).await;
    let Archived { cluster, vault, .. } = &archived;
    archived.after("mset a 1 b 1 c 1 d 1").await;
    // After a graceful stop the holds are not applied again.
    for key in cluster.group(1) {
        cluster.nodes.stop(key).await;
    }
    let holds = vault.holds();
    sleep(5 * OPTIONS.every).await;
    assert_eq!(vault.holds(), holds);
    cluster.start_group(1);
    assert_eq!(vault.next_cut().await.emptied.len(), 2);
    archived.finish().await;
}

/// Clients create, change and delete keys of both groups in one transaction, so cuts complete some.
#[simulated::test]
async fn what_a_cut_has_completed_is_right_in_the_next() {
    Threshold::SliceKeys.lower(4);
    Threshold::SliceBytes.lower(2000);
    Threshold::StringBlock.lower(1000);
    Threshold::BackupRecords.lower(4);
    let every = Duration::from_millis(700);
    let archived = Archived::with(ArchiveOptions { every, ..OPTIONS }).await;
    let Archived { cluster, vault, .. } = &archived;
    let ([near, far], stop) = (two_keys(cluster).await, Arc::new(AtomicBool::new(false)));
    let clients = (0..3).map(|client| {
        let [near, far] = [&near, &far].map(|key| format!("{{{key}}}{client}"));
        let (stop, mut redis) = (stop.clone(), cluster.redis(RedisPort::Proxy));
        cluster.nodes.client_node().launch(async move {
            for n in (0..).take_while(|_| !stop.load(Relaxed)) {
                let (at, many) = (random_u64() % 40_000, noise(12, 300));
                let lines = match client {
                    0 => format!("mset {near}:{n} v {far}:{n} v;del {near}:{n};del {far}:{n}"),
                    1 => format!("multi;rpush {near} {many};rpush {far} {many};ltrim {far} -30 -1;ltrim {near} -30 -1;exec"),
                    _ => format!("multi;setrange {near} {at} {n};setrange {far} {at} {n};exec"),
                };
                redis.pipeline(near.as_bytes(), &commands(&lines)).await;
            }
        })
    });
    let clients = Vec::from_iter(clients);
    for _ in 0..12 {
        vault.next_cut().await;
    }
    stop.store(true, Relaxed);
    for client in clients {
        client.await.expect("a client panicked");
    }
    vault.next_cut().await;
    assert!(trace::marks().contains_key("archive: what a cut has completed is sent again"));
    archived.finish().await;
}
