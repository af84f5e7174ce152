//! Subscribers and watchers whose groups fail.

use super::*;
use kv_client::api::{Request, Response};
use kv_client::{WatchError, Watched};
use kv_wire::feed::{Call as Asked, FeedReply, FeedRequest, Topic};
use sim_tests::sim::nodes::Launch;
use tokio::time::timeout;

const LONG: Duration = Duration::from_secs(20);

/// A connection to the first server of group 2.
async fn open() -> Connection {
    Connection::open(&redis_address(RedisPort::Proxy, 2, 1))
        .await
        .expect("the server runs")
}

async fn ask(connection: &mut Connection, words: &[&[u8]]) -> Result<Reply, Failure> {
    connection.exchange(&[command(words)], LONG).await.remove(0)
}

#[simulated::test]
async fn a_subscriber_whose_server_lives_misses_no_message() {
    let cluster = groups(2).await;
    let (shard, stop) = (a_shard(&cluster).await, Arc::new(AtomicBool::new(false)));
    let (channel, stops) = (cluster.key_of(shard, 0), stop.clone());
    let client = cluster.nodes.client_node().launch(async move {
        let (mut subscriber, mut publisher, mut sent) = (open().await, open().await, 0);
        ask(&mut subscriber, &[b"SUBSCRIBE", &channel])
            .await
            .expect("a confirmation");
        while !stops.load(Relaxed) {
            let count = ask(
                &mut publisher,
                &[b"PUBLISH", &channel, sent.to_string().as_bytes()],
            )
            .await;
            assert_eq!(count, Ok(Reply::Integer(1)));
            sent += 1;
            sleep(between(0, 100)).await;
        }
        for n in 0..sent {
            let message = [b"message".to_vec(), channel.clone(), n.to_string().into()];
            let found = timeout(LONG, subscriber.reply()).await.expect("it comes");
            assert_eq!(
                found.ok(),
                Some(Reply::Array(message.map(Reply::bulk).into()))
            );
        }
    });
    for owner in [2, 1, 2, 1] {
        // Together longer than a subscription that is not renewed.
        sleep(Duration::from_secs(10)).await;
        another_leader(&cluster, 1).await;
        cluster.move_shard(shard, owner).await;
        cluster.settled().await;
    }
    stop.store(true, Relaxed);
    client.await.expect("the client panicked");
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn the_subscribers_of_a_server_that_was_away_count_no_more_and_are_closed() {
    let cluster = groups(2).await;
    let (at, channel) = (cluster.clone(), cluster.key_of(a_shard(&cluster).await, 0));
    let client = async move {
        let (mut subscriber, mut publisher) =
            (open().await, at.redis_of(RedisPort::Proxy, &[(1, 1)]));
        let publish = [command(&[b"PUBLISH", &channel, b"x"])];
        ask(&mut subscriber, &[b"SUBSCRIBE", &channel])
            .await
            .expect("a confirmation");
        at.nodes.pause(at.key(2, 1));
        sleep(2 * LONG).await;
        assert_eq!(publisher.ask(b"", &publish).await, Ok(Reply::Integer(0)));
        at.nodes.resume(at.key(2, 1));
        assert!(
            timeout(LONG, subscriber.reply())
                .await
                .expect("it ends")
                .is_err()
        );
        // A server closes the connections that it accepts right after a stall.
        sleep(Duration::from_secs(1)).await;
        let mut again = open().await;
        ask(&mut again, &[b"SUBSCRIBE", &channel])
            .await
            .expect("a confirmation");
        // If the group itself stands still, nothing lapses.
        at.group(1)
            .into_iter()
            .for_each(|member| at.nodes.pause(member));
        sleep(2 * LONG).await;
        at.group(1)
            .into_iter()
            .for_each(|member| at.nodes.resume(member));
        sleep(LONG).await;
        // A server that has stood still has closed the connections of all but subscribers.
        let mut publisher = at.redis_of(RedisPort::Proxy, &[(1, 1)]);
        assert_eq!(publisher.ask(b"", &publish).await, Ok(Reply::Integer(1)));
    };
    cluster.nodes.run(client).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_group_that_is_down_is_reported_and_delays_no_other() {
    let cluster = groups(2).await;
    let (at, owners) = (cluster.clone(), cluster.config().await.shards);
    let shard = |group| {
        owners
            .iter()
            .position(|owner| *owner == Some(group))
            .expect("a shard")
    };
    let [down, well] = [1, 2].map(|group| cluster.key_of(shard(group) as u32, 0));
    let client = async move {
        let (client, mut subscriber) = (at.client_within(LONG), open().await);
        let mut watch = client.watch(Watched::prefix(b"")).await.expect("a watch");
        at.kill_group(1);
        let refused = ask(&mut subscriber, &[b"PSUBSCRIBE", b"*"]).await;
        assert!(matches!(refused, Err(Failure::Refused(_))), "{refused:?}");
        ask(&mut subscriber, &[b"SUBSCRIBE", &well])
            .await
            .expect("a confirmation");
        assert_eq!(
            ask(&mut open().await, &[b"PUBLISH", &well, b""]).await,
            Ok(Reply::Integer(1))
        );
        client.put(&well, b"").await.expect("a write");
        watch.next().await.expect("its event");
        assert!(matches!(
            watch.next().await,
            Err(WatchError::Unavailable(_))
        ));
        at.start_group(1);
        client.put(&down, b"").await.expect("a write");
        watch.next().await.expect("its event");
    };
    cluster.nodes.run(client).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_member_that_lags_does_not_call_a_position_lost() {
    let cluster = groups(1).await;
    let (at, lagging) = (cluster.clone(), 1 + cluster.leader(1).await % 3);
    for member in cluster.group(1) {
        cluster.nodes.cut(member, cluster.key(1, lagging));
    }
    let client = async move {
        let topic = Topic::Prefix(Bytes::new());
        let joined = at
            .client()
            .cluster()
            .ask_feeds(FeedRequest::new(Asked::Join(topic.clone()), [0]))
            .await;
        let Ok([FeedReply::At(position)]) = joined.as_deref() else {
            panic!("{joined:?}")
        };
        let pull = FeedRequest {
            call: Asked::Pull(topic),
            shards: vec![(0, Some(*position))],
        };
        let answer = kv_admin::ask(
            &at.address(1, lagging),
            &Request::Feed(pull.into()),
            None,
            LONG,
        )
        .await;
        assert!(
            matches!(answer, Ok(Response::NotLeader(_) | Response::Busy)),
            "{answer:?}"
        );
    };
    cluster.nodes.run(client).await;
    cluster.nodes.finish().await;
}

/// A client may learn of a join before the group does. An error about the level would end a watch.
#[simulated::test]
async fn a_group_without_a_configuration_does_not_refuse_for_its_level() {
    let options = KvOptions {
        groups: 2,
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1]).await;
    cluster.agreed(2).await;
    let leader = cluster.address(2, cluster.leader(2).await);
    let join = Request::Feed(FeedRequest::new(Asked::Join(Topic::Messages(1)), [0]).into());
    let answer = cluster
        .nodes
        .run(async move { kv_admin::ask(&leader, &join, None, LONG).await })
        .await;
    assert!(
        matches!(answer, Ok(Response::WrongGroup { .. })),
        "{answer:?}"
    );
    cluster.nodes.finish().await;
}

/// Like redis-py, the subscriber does not wait for its confirmation.
#[simulated::test]
async fn a_message_does_not_overtake_a_subscription_that_its_server_has_read() {
    let cluster = groups(2).await;
    let test = async move {
        let mut publisher = proxy(1).await;
        for n in 0..12 {
            let mut subscriber = proxy(1).await;
            let subscribe = ["subscribe", "psubscribe"][n % 2];
            let subscribing = async move {
                super::ask(&mut subscriber, &format!("{subscribe} room{n}")).await;
                subscriber
            };
            let subscribing = world::sync::spawn(subscribing);
            // The longest that the network takes, and less than a commit may.
            sleep(Duration::from_millis(11)).await;
            let publish = match n % 3 {
                0 => format!("publish room{n} hello"),
                1 => format!("eval return(redis.call('publish','room{n}','hello')) 0"),
                _ => format!("multi;publish room{n} hello;get k;exec"),
            };
            let heard = match super::ask(&mut publisher, &publish).await {
                Reply::Array(mut replies) => replies.remove(0),
                reply => reply,
            };
            assert_eq!(heard, Reply::Integer(1), "{publish}");
            drop(subscribing.await);
        }
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

/// A new server must first ask how many shards there are.
#[simulated::test]
async fn nor_one_that_waits_for_the_controllers() {
    let options = KvOptions {
        groups: 2,
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1]).await;
    cluster.settled().await;
    let (nodes, controllers) = (&cluster.nodes, cluster.group(0));
    let mut served = 0;
    for n in 0..8 {
        controllers.iter().for_each(|key| nodes.isolate(*key));
        nodes.restart(cluster.key(2, 1));
        sleep(Duration::from_millis(300)).await;
        let test = nodes.client_node().launch(async move {
            let (mut publisher, mut subscriber) = (proxy(2).await, proxy(2).await);
            let subscribe = super::commands(&format!("subscribe room{n}"));
            subscriber.send(&subscribe).await.expect("it is open");
            sleep(Duration::from_millis(11)).await;
            let publish = super::commands(&format!("publish room{n} hello"));
            let heard = publisher
                .exchange(&publish, Duration::from_secs(60))
                .await
                .remove(0);
            let is_confirmed = matches!(subscriber.reply().await, Ok(Reply::Array(_)));
            assert!(!is_confirmed || heard != Ok(Reply::Integer(0)), "room{n}");
            is_confirmed && heard.is_ok()
        });
        sleep(Duration::from_millis(2100)).await;
        controllers.iter().for_each(|key| nodes.rejoin(*key));
        served += usize::from(test.await.expect("the message is counted"));
        sleep(Duration::from_secs(3)).await;
    }
    assert!(served > 0, "the controllers were never back in time");
    nodes.finish().await;
}

#[simulated::test]
async fn nor_one_that_waits_behind_other_commands_of_its_connection() {
    let cluster = groups(2).await;
    let test = async move {
        let mut publisher = proxy(1).await;
        let before = ["subscribe a;subscribe b;unsubscribe a", "set k v;set l v"];
        for (n, before) in before.repeat(3).into_iter().enumerate() {
            let mut subscriber = proxy(1).await;
            let subscribing = world::sync::spawn(async move {
                let lines = format!("{before};subscribe room{n}");
                super::pipe(&mut subscriber, &lines).await;
                subscriber
            });
            sleep(Duration::from_millis(11)).await;
            let heard = super::ask(&mut publisher, &format!("publish room{n} hello")).await;
            assert_eq!(heard, Reply::Integer(1), "{before}");
            drop(subscribing.await);
        }
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}
