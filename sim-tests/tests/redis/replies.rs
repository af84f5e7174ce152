//! Replies in which Redis 7.4 differs from 7.0, and those that particular clients need.

use super::counts::on;
use super::search::is_error;
use super::*;

/// `written` is the score in the reply of a write.
async fn check_score(level: u32, written: &'static str) {
    let cluster = at_level(level, 2).await;
    let test = async move {
        let mut redis = proxy(1).await;
        for (line, score) in [("zincrby z 0.1 m", written), ("zscore z m", "0.1")] {
            assert_eq!(ask(&mut redis, line).await, Reply::bulk(score), "{line}");
        }
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_score_has_the_fewest_digits_at_level_6() {
    check_score(6, "0.1").await;
}

#[simulated::test]
async fn a_log_entry_of_level_5_returns_a_score_with_17_digits() {
    check_score(5, "0.10000000000000001").await;
}

#[simulated::test]
async fn a_script_may_call_what_would_wait_and_does_not_wait() {
    on(2, |_| async move {
        let mut redis = proxy(1).await;
        ask(&mut redis, "xadd s 1-1 f v").await;
        for (call, reply) in [
            (
                "#redis.call('xread','block',0,'streams','s',0)",
                Reply::Integer(1),
            ),
            (
                "redis.call('xread','block',0,'streams','s','$')",
                Reply::Null,
            ),
            ("redis.call('wait',9,0)", Reply::Integer(0)),
        ] {
            assert_eq!(
                ask(&mut redis, &format!("eval return({call}) 1 s")).await,
                reply
            );
        }
    })
    .await;
}

#[simulated::test]
async fn data_among_the_keys_of_a_script_fails_only_as_a_key() {
    on(2, |_| async move {
        let (mut redis, data) = (proxy(1).await, "x".repeat(70_000));
        let line = format!("eval return(redis.call('incrby',KEYS[1],#KEYS[2])) 2 n {data}");
        assert_eq!(ask(&mut redis, &line).await, Reply::Integer(70_000));
        for command in ["'set',KEYS[1],1", "'get',KEYS[1]"] {
            let reply = ask(
                &mut redis,
                &format!("eval return(redis.call({command})) 1 {data}"),
            )
            .await;
            assert!(is_error(&reply, "the limit is 65536"), "{reply:.99?}");
        }
    })
    .await;
}

#[simulated::test]
async fn only_glide_gets_the_arrays_of_resp2_from_searches_in_resp3() {
    on(1, |_| async move {
        let mut redis = proxy(1).await;
        ask(&mut redis, "ft.create i schema t tag;hset d t a").await;
        let lines = "ft.info i;ft.search i * withscores;ft.aggregate i * load *";
        sleep(Duration::from_secs(1)).await;
        let arrays = pipe(&mut redis, lines).await;
        ask(&mut redis, "hello 3").await;
        let maps = pipe(&mut redis, lines).await;
        assert!(maps.iter().all(|reply| matches!(reply, Reply::Map(_))));
        ask(&mut redis, "client setinfo lib-name GlidePy").await;
        assert_eq!(pipe(&mut redis, lines).await, arrays);
    })
    .await;
}

#[simulated::test]
async fn a_waiting_consumer_whose_stream_goes_gets_the_error_of_a_new_read() {
    on(1, |_| async move {
        let (mut waiting, mut other) = (proxy(1).await, proxy(1).await);
        for (change, error) in [("del s", "NOGROUP"), ("set s 1", "WRONGTYPE")] {
            ask(&mut other, "xgroup create s g $ mkstream").await;
            let read = ask(&mut waiting, "xreadgroup group g c block 0 streams s >");
            let change = async {
                sleep(Duration::from_secs(1)).await;
                ask(&mut other, change).await
            };
            let (reply, _) = futures_util::future::join(read, change).await;
            assert!(is_error(&reply, error), "{reply:?}");
        }
    })
    .await;
}
