//! JSON where it differs from other types. Soloists send its commands in all wrappings.

use super::*;

fn is_error(reply: &Reply, words: &str) -> bool {
    matches!(reply, Reply::Error(text) if text.contains(words))
}

#[simulated::test]
async fn a_cluster_of_level_4_stores_none_by_any_way() {
    let cluster = at_level(4, 2).await;
    let [low, high] = two_keys(&cluster).await;
    let test = async move {
        let mut redis = proxy(1).await;
        let script = "eval return(redis.call('json.set',KEYS[1],'$','1'))";
        for lines in [
            format!("json.set {low} $ 1"),
            format!("json.mset {low} $ 1 {high} $ 1"),
            format!("multi;set {low} v;json.set {high} $ 1;exec"),
            format!("{script} 1 {low}"),
            format!("{script} 2 {high} {low}"),
        ] {
            let reply = ask(&mut redis, &lines).await;
            assert!(is_error(&reply, "upgrade finish"), "{lines}: {reply:?}");
            assert_eq!(
                number(&ask(&mut redis, &format!("exists {low} {high}")).await),
                0
            );
        }
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_change_is_told_to_subscribers_and_ends_a_watch() {
    let cluster = groups(1).await;
    let test = async move {
        let (mut hearing, mut watching, mut other) =
            (proxy(1).await, proxy(1).await, proxy(1).await);
        ask(
            &mut other,
            "json.set j $ [1];config set notify-keyspace-events Ed",
        )
        .await;
        ask(&mut hearing, "psubscribe __keyevent@0__:*").await;
        let unchanged = "json.toggle j $[0];json.del j $[1];json.set j $ 1 nx";
        for (lines, event) in [
            (unchanged, None),
            ("json.numincrby j [0] 1", Some("json.numincrby")),
            ("json.forget j [0]", Some("json.del")),
        ] {
            ask(&mut watching, "watch j").await;
            pipe(&mut other, lines).await;
            let is_aborted = ask(&mut watching, "multi;exec").await == Reply::NullArray;
            assert_eq!(is_aborted, event.is_some(), "{lines}");
            sleep(Duration::from_secs(1)).await;
            if let Some(event) = event {
                let heard = format!("{:?}", pipe(&mut hearing, "ping;ping").await);
                assert!(heard.contains(event), "{heard}");
            }
        }
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}

#[simulated::test]
async fn a_document_of_megabytes_is_changed_moved_and_renamed() {
    let cluster = groups(2).await;
    let ([low, high], at) = (two_keys(&cluster).await, cluster.clone());
    let test = async move {
        let (mut redis, text) = (proxy(1).await, "x".repeat(3 << 20));
        let lines = format!("json.set {low} $ [1,\"{text}\"];json.arrappend {low} . \"{text}\"");
        assert_eq!(number(&ask(&mut redis, &lines).await), 3);
        let more = ask(&mut redis, &format!("json.arrappend {low} . \"{text}\"")).await;
        assert!(is_error(&more, "more than 8 MiB"), "{more:.99?}");
        ask(&mut redis, &format!("rename {low} {high}")).await;
        gather_in(&at, 1).await;
        let popped = ask(&mut redis, &format!("json.arrpop {high}")).await;
        assert!(popped == Reply::bulk(format!("\"{text}\"")));
        let rest = ask(&mut redis, &format!("json.strlen {high} $[*]")).await;
        assert_eq!(
            rest,
            Reply::Array(vec![Reply::Null, Reply::count(text.len())])
        );
    };
    cluster.nodes.run(test).await;
    cluster.nodes.finish().await;
}
