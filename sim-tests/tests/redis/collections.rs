//! Which changes of a collection break a `WATCH`.

use super::*;

#[simulated::test]
async fn watch_on_a_stream_notices_its_entries_and_not_its_groups() {
    counts::on(2, |cluster| async move {
        let (mut watcher, mut other) = (proxy(1).await, proxy(2).await);
        let fresh = "del s;xadd s 1 a b;xadd s 2 a b;xgroup create s g 0;xreadgroup group g c count 1 streams s >";
        let quiet = "xgroup setid s g 0;xgroup createconsumer s g d;xreadgroup group g c streams s >;xack s g 1";
        for (between, is_noticed) in [
            (quiet.to_owned(), false),
            ("xclaim s g d 0 1;xgroup destroy s g".to_owned(), false),
            (format!("xadd s maxlen 2 3 a b;{quiet}"), true),
            (format!("{quiet};xdel s 2;{quiet}"), true),
            ("multi;xack s g 1;expire s 100;exec".to_owned(), true),
            ("multi;expire s 100;xack s g 1;exec".to_owned(), true),
            (format!("{quiet};rename s {{s}}t;rename {{s}}t s;{quiet}"), true),
            (format!("{fresh};{quiet}"), true),
        ] {
            ask(&mut other, fresh).await;
            ask(&mut watcher, "watch s").await;
            ask(&mut other, &between).await;
            let owners = cluster.config().await.shards;
            let shard = kv_client::slot::shard(b"s", owners.len() as u32);
            let owner = owners[shard as usize].expect("it has one");
            cluster.move_shard(shard, 3 - owner).await;
            cluster.settled().await;
            let reply = ask(&mut watcher, "multi;xadd s 9 a b;exec").await;
            assert_eq!(reply == Reply::NullArray, is_noticed, "{between}: {reply:?}");
        }
    })
    .await;
}

#[simulated::test]
async fn a_bit_that_is_set_again_breaks_no_watch() {
    counts::on(1, |_| async move {
        let mut redis = proxy(1).await;
        for (bit, is_noticed) in [("3 0", true), ("3 1", true), ("3 1", false), ("8 0", true)] {
            let reply = ask(&mut redis, &format!("watch b;setbit b {bit};multi;exec")).await;
            assert_eq!(reply == Reply::NullArray, is_noticed, "{bit}");
        }
    })
    .await;
}

#[simulated::test]
async fn a_bit_that_is_set_again_across_groups_breaks_no_watch() {
    counts::on(2, |cluster| async move {
        let [near, far] = two_keys(&cluster).await;
        let (mut watcher, mut writer) = (proxy(1).await, proxy(1).await);
        ask(&mut watcher, &format!("setbit {near} 3 1;watch {near}")).await;
        let both = format!("multi;setbit {near} 3 1;incr {far};exec");
        assert_eq!(ask(&mut writer, &both).await, integers(&[1, 1]));
        assert_eq!(ask(&mut watcher, "multi;exec").await, integers(&[]));
    })
    .await;
}
