//! Client-side caching.

use super::counts::on;
use super::*;
use world::observe::sink::hits;

/// A connection that tracks, and the one that gets its invalidations.
async fn caching(options: &str) -> (Connection, Connection) {
    let (mut reader, mut listener) = (proxy(1).await, proxy(1).await);
    let Reply::Integer(id) = ask(&mut listener, "client id").await else {
        panic!("no id")
    };
    ask(&mut listener, "subscribe __redis__:invalidate").await;
    assert_eq!(
        ask(
            &mut reader,
            &format!("client tracking on redirect {id}{options}")
        )
        .await,
        Reply::ok()
    );
    (reader, listener)
}

/// The names that arrive within so many milliseconds of each other. `*` stands for all.
async fn told(listener: &mut Connection, ms: u64) -> String {
    let mut all = Vec::new();
    while let Ok(Ok(Reply::Array(parts))) =
        tokio::time::timeout(Duration::from_millis(ms), listener.reply()).await
    {
        let name = |name: &Reply| match name {
            Reply::Bulk(name) => name.escape_ascii().to_string(),
            _ => "*".into(),
        };
        match &parts[2] {
            Reply::Array(names) => all.extend(names.iter().map(name)),
            all_keys => all.push(name(all_keys)),
        }
    }
    all.sort();
    all.join(" ")
}

#[simulated::test]
async fn a_key_that_was_read_is_invalidated_once_whoever_changes_it_and_wherever_it_moves() {
    on(2, |cluster| async move {
        let ((mut reader, mut listener), mut other) = (caching("").await, proxy(2).await);
        ask(&mut other, "set short 1 px 2000").await;
        sleep(Duration::from_millis(100)).await;
        ask(&mut reader, "mget a b c d short").await;
        ask(&mut other, "mset a 1 unread 1").await;
        ask(&mut other, "set a 2").await;
        assert_eq!(told(&mut listener, 200).await, "a");
        assert_eq!(told(&mut listener, 2000).await, "short");
        gather_in(&cluster, 2).await;
        ask(&mut other, "mset b 1 c 1").await;
        assert_eq!(told(&mut listener, 1000).await, "b c");
        ask(&mut other, "select 1").await;
        ask(&mut other, "set d 1").await;
        assert_eq!(told(&mut listener, 200).await, "d");
        ask(&mut other, "flushall").await;
        assert_eq!(told(&mut listener, 200).await, "*");
    })
    .await;
}

#[simulated::test]
async fn a_write_through_the_same_server_is_answered_behind_its_invalidation() {
    on(2, |_| async move {
        let ((mut reader, _listener), mut other) = (caching("").await, proxy(1).await);
        for n in 0..20 {
            ask(&mut reader, &format!("mget a{n} b{n}")).await;
            ask(&mut other, &format!("mset a{n} 1 b{n} 1")).await;
            assert!(
                format!("{:?}", ask(&mut other, "info stats").await)
                    .contains("tracking_total_keys:0")
            );
        }
        // A burst would not wait for that.
        let bursts = hits("burst: it is sent");
        pipe(&mut other, "set a0 2;set a0 3").await;
        assert_eq!(hits("burst: it is sent"), bursts);
    })
    .await;
}

#[simulated::test]
async fn a_read_behind_a_write_through_the_same_server_stays_cached() {
    on(2, |_| async move {
        let ((mut reader, mut listener), mut other) = (caching("").await, proxy(1).await);
        for n in 0..40 {
            ask(&mut other, &format!("mset a{n} 1 b{n} 1")).await;
            ask(&mut reader, &format!("mget a{n} b{n}")).await;
        }
        assert_eq!(told(&mut listener, 200).await, "");
        ask(&mut other, "set a39 2").await;
        assert_eq!(told(&mut listener, 200).await, "a39");
    })
    .await;
}

#[simulated::test]
async fn a_change_that_arrives_while_a_script_ends_invalidates_what_it_has_read() {
    on(2, |_| async move {
        let (mut reader, mut listener) = caching("").await;
        ask(
            &mut reader,
            "eval redis.call('get','a')redis.call('set','a',1) 0",
        )
        .await;
        assert_eq!(told(&mut listener, 200).await, "a");
    })
    .await;
}

#[simulated::test]
async fn each_mode_tracks_its_own_keys() {
    on(2, |_| async move {
        let mut other = proxy(2).await;
        for (options, lines, expected) in [
            (
                " optin",
                "get a; client caching yes; multi; get b; exec; get c",
                "b",
            ),
            (" optout", "get a; client caching no; get b; get c", "a c"),
            (" bcast prefix b prefix c noloop", "set bb 1; get a", "b c"),
            (" bcast prefix b", "set bb 1", "b bb"),
            ("", "eval return(redis.call('get','b')) 1 a", "b"),
            (
                "",
                "multi; get c; eval_ro return(redis.call('get','b')) 0; exec",
                "b c",
            ),
            (" optin", "eval return(redis.call('get','b')) 1 b", ""),
            (" noloop", "mget a b; eval redis.call('set','a',2) 1 a", "b"),
            (
                " noloop",
                "eval redis.call('set','a',2)redis.call('get','a') 1 a",
                "a",
            ),
        ] {
            let (mut reader, mut listener) = caching(options).await;
            for line in lines.split("; ") {
                ask(&mut reader, line).await;
            }
            ask(&mut other, "mset a 1 b 1 c 1").await;
            assert_eq!(told(&mut listener, 200).await, expected, "{options}");
        }
    })
    .await;
}

#[simulated::test]
async fn a_server_that_cannot_hear_a_group_invalidates_everything() {
    on(2, |cluster| async move {
        let (mut reader, mut listener) = caching("").await;
        ask(&mut reader, "get a").await;
        cluster
            .group(2)
            .into_iter()
            .for_each(|member| cluster.nodes.pause(member));
        assert_eq!(told(&mut listener, 3500).await, "*");
        cluster
            .group(2)
            .into_iter()
            .for_each(|member| cluster.nodes.resume(member));
    })
    .await;
}

#[simulated::test]
async fn a_read_is_tracked_by_what_was_sent_before_it_also_within_a_transaction() {
    on(2, |_| async move {
        for (options, lines) in [
            (" optin", "multi;client caching yes;get k;exec"),
            (
                " optin",
                "client tracking off;multi;client tracking on redirect ID;get k;exec",
            ),
            (
                " optin",
                "client caching yes;client tracking on redirect ID optin;get k",
            ),
            (" optout", "multi;client caching no;exec;get k"),
            (" optout", "client caching no;unknown;get k"),
        ] {
            let (mut reader, mut listener) = caching(options).await;
            let id = number(&ask(&mut reader, "client getredir").await).to_string();
            reader
                .exchange(&commands(&lines.replace("ID", &id)), Duration::from_secs(5))
                .await;
            ask(&mut proxy(2).await, "incr k").await;
            assert_eq!(told(&mut listener, 1000).await, "k", "{lines}");
        }
    })
    .await;
}

#[simulated::test]
async fn an_invalidation_does_not_wait_for_a_read_of_another_key() {
    on(2, |cluster| async move {
        let ([near, far], owners) = (two_keys(&cluster).await, cluster.config().await.shards);
        let [cached, slow] = if owners[0] == Some(1) {
            [near, far]
        } else {
            [far, near]
        };
        let (mut reader, mut listener) = caching("").await;
        ask(&mut reader, &format!("get {cached}")).await;
        cluster
            .group(2)
            .into_iter()
            .for_each(|member| cluster.nodes.pause(member));
        reader
            .send(&commands(&format!("get {slow}")))
            .await
            .expect("it is open");
        ask(&mut proxy(1).await, &format!("set {cached} new")).await;
        assert_eq!(told(&mut listener, 200).await, cached);
        cluster
            .group(2)
            .into_iter()
            .for_each(|member| cluster.nodes.resume(member));
    })
    .await;
}

#[simulated::test]
async fn a_broadcast_does_not_overtake_a_reply_that_may_have_the_old_value() {
    on(2, |cluster| async move {
        let ([near, far], owners) = (two_keys(&cluster).await, cluster.config().await.shards);
        let [cached, slow] = if owners[0] == Some(1) {
            [near, far]
        } else {
            [far, near]
        };
        for reads in [
            format!("get {slow};get {cached}"),
            format!("eval_ro return\tredis.call('get',KEYS[1]) 1 {slow}"),
        ] {
            let (mut reader, mut listener) = caching(" bcast").await;
            let members = cluster.group(2);
            members
                .iter()
                .for_each(|member| cluster.nodes.pause(*member));
            reader.send(&commands(&reads)).await.expect("it is open");
            sleep(Duration::from_millis(50)).await;
            ask(&mut proxy(1).await, &format!("set {cached} new")).await;
            assert_eq!(told(&mut listener, 100).await, "", "{reads}");
            members
                .iter()
                .for_each(|member| cluster.nodes.resume(*member));
            assert!(told(&mut listener, 3000).await.contains(&cached), "{reads}");
        }
    })
    .await;
}

/// Its own group has not joined, and so has a lower level than the cluster.
#[simulated::test]
async fn a_new_server_tracks_before_it_has_heard_from_the_controllers() {
    let options = KvOptions {
        groups: 2,
        ..KvOptions::default()
    };
    let cluster = KvCluster::with_groups(options, &[1]).await;
    cluster.settled().await;
    let turn_on = || async {
        sleep(Duration::from_secs(5)).await;
        let (mut redis, on) = (proxy(2).await, commands("client tracking on"));
        redis.exchange(&on, Duration::from_secs(9)).await.remove(0)
    };
    cluster.kill_group(0);
    cluster.nodes.restart(cluster.key(2, 1));
    assert_eq!(cluster.nodes.run(turn_on()).await.ok(), Some(Reply::ok()));
    cluster.nodes.finish().await;
}
