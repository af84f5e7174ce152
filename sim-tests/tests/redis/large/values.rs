//! Single values that take many log entries: long strings, and collections.

use super::*;

#[simulated::test]
async fn a_watch_gets_one_event_for_a_value_that_takes_many_entries() {
    tiny_slices();
    on(2, |cluster| async move {
        let ([near, far], client) = (two_keys(&cluster).await, cluster.client());
        let mut watch = client
            .watch(kv_client::Watched::key(far.as_bytes()))
            .await
            .expect("a watch");
        let values = [vec![1; 2500], vec![2]].map(Bytes::from);
        for value in values.clone() {
            let put = |key: &String| Op::Put {
                key: key.clone().into(),
                value: value.clone(),
            };
            client
                .batch(vec![put(&near), put(&far)])
                .await
                .expect("a write");
        }
        for expected in values {
            let event = watch.next().await.expect("an event");
            assert!(matches!(&event, Event::Put { value, .. } if *value == Some(expected)));
        }
        assert!(sim_tests::sim::trace::marks().contains_key("staged: a slice is applied"));
    })
    .await;
}

#[simulated::test]
async fn a_long_string_is_changed_in_part_moved_and_restored() {
    on(2, |cluster| async move {
        let ([near, far], mut redis) = (two_keys(&cluster).await, proxy(1).await);
        let (client, mut value) = (cluster.client(), vec![b'x'; 9 << 20]);
        client
            .put(near.as_bytes(), &value)
            .await
            .expect("a long value");
        let before = stored(&cluster).await;
        let change = format!(
            "multi;setrange {near} 16383 ab;append {near} end;setbit {far} 99999999 1;exec"
        );
        let spent = cost(&cluster, ask(&mut redis, &change)).await;
        assert!(
            spent < 16 && stored(&cluster).await < before + 20_000,
            "{spent} entries"
        );
        value[16383..16385].copy_from_slice(b"ab");
        value.extend(b"end");
        assert_eq!(
            ask(&mut redis, &format!("bitcount {far}")).await,
            Reply::Integer(1)
        );
        assert_eq!(
            ask(&mut redis, &format!("rename {near} {far}")).await,
            Reply::ok()
        );
        back_up_and_restore(&cluster, async {}).await;
        let config = cluster.config().await;
        let shard = kv_client::slot::shard(far.as_bytes(), config.shards.len() as u32);
        cluster
            .move_shard(shard, config.shards[0].expect("an owner"))
            .await;
        cluster.settled().await;
        assert!(client.get(far.as_bytes()).await == Ok(Some(value.clone().into())));
        assert!(ask(&mut redis, &format!("get {far}")).await == Reply::Bulk(value.into()));
    })
    .await;
}

/// Bytes of the keys and values of both groups.
async fn stored(cluster: &KvCluster) -> u64 {
    let mut bytes = 0;
    for group in 1..=2 {
        let page = cluster.status(group, cluster.leader(group).await).await;
        bytes += page
            .expect("the leader answers")
            .shards
            .iter()
            .map(|shard| shard.bytes)
            .sum::<u64>();
    }
    bytes
}

#[simulated::test]
async fn many_elements_are_added_and_removed_as_one_by_one() {
    Threshold::BulkItems.lower(2);
    Threshold::LightWork.lower(4 << 10);
    on(1, |_| async move {
        let (mut redis, mut model) = (proxy(1).await, kv_redis::memory::Memory::default());
        let pairs = |from: usize| {
            words(600, |n| {
                format!("{} m{}", (n * 7 + from) % 90, (from + n) % 500)
            })
        };
        let entries: String = (1..200)
            .map(|n| format!("xadd x {n}-0 f {:0100};", n))
            .collect();
        let lines = format!(
            "zadd z{a};zadd z gt ch{b};zremrangebyscore z 10 40;zrange z 0 -1 withscores;\
             hset h{a};hset h{b};hmget h 0 7 89 90;hlen h;sadd s{a};sadd s{b};scard s;\
             rpush l{a};ltrim l 500 -300;lrange l 0 -1;{entries}xgroup create x g 0;\
             xreadgroup group g c count 3 streams x >;xtrim x maxlen 20;xrange x - +;xpending x g",
            a = pairs(0),
            b = pairs(300),
        );
        for line in lines.split(';') {
            let request = Vec::from_iter(line.split(' ').map(|word| Bytes::from(word.to_owned())));
            let row = kv_redis::table::resolve(&request).expect("a command");
            let kv_redis::table::Action::Parse(parser) = row.action else {
                panic!("{line}");
            };
            let op = parser.parse(&request, kv_redis::parse::Clock { unix_ms: 0 });
            let Ok(expected) = op.expect("a request").execute(&mut model);
            let text = |reply: Reply| {
                let mut text = bytes::BytesMut::new();
                reply.write(kv_redis::Protocol::V2, &mut text);
                text
            };
            assert_eq!(
                text(ask(&mut redis, line).await),
                text(expected),
                "{line:.40}"
            );
        }
    })
    .await;
}

#[simulated::test]
async fn a_trim_cuts_pages_off_which_go_while_leaders_die_and_shards_move() {
    Threshold::BulkItems.lower(2);
    Threshold::LightWork.lower(256 << 10);
    Threshold::ReapedPages.lower(1);
    on(2, |cluster| async move {
        let push = format!("rpush l{}", words(3000, |n| format!("{n:0200}")));
        assert_eq!(ask(&mut proxy(1).await, &push).await, Reply::Integer(3000));
        let trim = async { ask(&mut proxy(1).await, "ltrim l 1000 1999").await };
        assert_eq!(trim.await, Reply::ok());
        // The backup has pages that are not freed yet.
        assert!(stored(&cluster).await > 500_000);
        back_up_and_restore(&cluster, async {}).await;
        let config = cluster.config().await;
        let shard = kv_client::slot::shard(b"l", config.shards.len() as u32);
        let other = 3 - config.shards[shard as usize].expect("an owner");
        cluster.move_shard(shard, other).await;
        another_leader(&cluster, other).await;
        cluster.settled().await;
        sleep(Duration::from_secs(30)).await;
        let bytes = stored(&cluster).await;
        assert!((200_000..220_000).contains(&bytes), "{bytes}");
        let kept = (1000..2000).map(|n| Reply::bulk(format!("{n:0200}")));
        let all = say(&cluster, RedisPort::Proxy, "lrange l 0 -1").await;
        assert!(all == Reply::Array(kept.collect()));
        assert!(
            sim_tests::sim::trace::marks()
                .contains_key("expiry: pages that were cut off are freed")
        );
    })
    .await;
}
