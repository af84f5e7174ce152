//! Cursors of `FT.AGGREGATE`.

use super::counts::on;
use super::search::{CREATE, fill, is_error, try_to};
use super::*;
use kv_thresholds::Threshold;

const OPEN: &str = "ft.aggregate i * load 1 @n sortby 2 @n asc max 1000 withcursor count 40";

/// The numbers in the rows of a reply, and the id of its cursor.
fn batch(reply: Reply) -> (Vec<i64>, i64) {
    let value = |row: &Reply| match row {
        Reply::Array(pair) if let Reply::Bulk(text) = &pair[1] => kv_redis::number::integer(text),
        _ => None,
    };
    match &reply {
        Reply::Array(both) if let [Reply::Array(rows), id] = &both[..] => {
            (rows.iter().filter_map(value).collect(), number(id))
        }
        other => panic!("{other:?}"),
    }
}

#[simulated::test]
async fn any_server_returns_each_row_of_one_moment_once() {
    // Each group sends its rows in many parts.
    Threshold::SearchBytes.lower(256);
    on(2, |_| async move {
        let mut servers = [proxy(1).await, proxy(2).await];
        ask(&mut servers[0], CREATE).await;
        fill(&mut servers[0], 300).await;
        let (mut all, id) = batch(ask(&mut servers[0], OPEN).await);
        assert_eq!(all.len(), 40);
        ask(&mut servers[0], "del d:100;hset d:new n 150").await;
        for turn in 0..4 {
            let line = format!(
                "ft.cursor read i {id}{}",
                if turn == 0 { " count 70" } else { "" }
            );
            let (rows, next) = batch(ask(&mut servers[1 - turn % 2], &line).await);
            assert_eq!(
                (rows.len(), next),
                if turn < 3 { (70, id) } else { (50, 0) }
            );
            all.extend(rows);
        }
        assert_eq!(all, Vec::from_iter(0..300));
        let reply = try_to(&mut servers[1], &format!("ft.cursor read i {id}")).await;
        assert!(is_error(&reply, "Cursor not found"), "{reply:?}");
    })
    .await;
}

#[simulated::test]
async fn a_cursor_ends_when_it_is_deleted_or_idle_and_belongs_to_its_index() {
    on(2, |_| async move {
        let (mut near, mut far) = (proxy(1).await, proxy(2).await);
        ask(
            &mut near,
            &format!("{CREATE};ft.create other prefix 1 o: schema t tag"),
        )
        .await;
        fill(&mut near, 100).await;
        let deleted = batch(ask(&mut near, OPEN).await).1;
        let idle = batch(ask(&mut near, &format!("{OPEN} maxidle 5000")).await).1;
        let reply = try_to(&mut far, &format!("ft.cursor read other {deleted}")).await;
        assert!(is_error(&reply, "Cursor not found"), "{reply:?}");
        assert_eq!(
            ask(&mut far, &format!("ft.cursor del i {deleted}")).await,
            Reply::ok()
        );
        sleep(Duration::from_secs(6)).await;
        for id in [deleted, idle] {
            let reply = try_to(&mut near, &format!("ft.cursor del i {id}")).await;
            assert!(is_error(&reply, "Cursor does not exist"), "{reply:?}");
        }
    })
    .await;
}

#[simulated::test]
async fn a_cursor_whose_server_is_gone_ends_with_an_error() {
    on(2, |cluster| async move {
        // The group with the catalogue stays.
        let stays = super::search::keeper(&cluster).await;
        let (mut near, mut far) = (proxy(3 - stays).await, proxy(stays).await);
        ask(&mut near, CREATE).await;
        fill(&mut near, 100).await;
        let read = format!("ft.cursor read i {}", batch(ask(&mut near, OPEN).await).1);
        assert_eq!(batch(ask(&mut far, &read).await).0.len(), 40);
        cluster.kill_group(3 - stays);
        let reply = try_to(&mut far, &read).await;
        assert!(is_error(&reply, "its server does not answer"), "{reply:?}");
        cluster.start_group(3 - stays);
        sleep(Duration::from_secs(10)).await;
        let reply = try_to(&mut far, &read).await;
        assert!(is_error(&reply, "its server has stopped"), "{reply:?}");
    })
    .await;
}

/// The server executes the read when it goes on, and its rows reach nobody.
#[simulated::test]
async fn a_cursor_that_has_lost_rows_on_their_way_is_over() {
    on(2, |cluster| async move {
        let stays = super::search::keeper(&cluster).await;
        let (mut near, mut far) = (proxy(3 - stays).await, proxy(stays).await);
        ask(&mut near, CREATE).await;
        fill(&mut near, 200).await;
        let read = format!("ft.cursor read i {}", batch(ask(&mut near, OPEN).await).1);
        assert_eq!(batch(ask(&mut far, &read).await).0[0], 40);
        cluster.nodes.pause(cluster.key(3 - stays, 1));
        let reply = try_to(&mut far, &read).await;
        assert!(is_error(&reply, "its server does not answer"), "{reply:?}");
        cluster.nodes.resume(cluster.key(3 - stays, 1));
        sleep(Duration::from_secs(2)).await;
        let reply = try_to(&mut far, &read).await;
        assert!(is_error(&reply, "Cursor not found"), "{reply:?}");
    })
    .await;
}

/// The account has 1 MiB, so the cursors have a quarter of that.
#[simulated::test]
async fn cursors_beyond_the_quota_are_refused_until_one_ends() {
    Threshold::AccountBytes.lower(1 << 20);
    on(1, |_| async move {
        let mut redis = proxy(1).await;
        ask(&mut redis, CREATE).await;
        fill(&mut redis, 500).await;
        let mut ids = Vec::new();
        let refusal = loop {
            match try_to(&mut redis, OPEN).await {
                error @ Reply::Error(_) => break error,
                reply => ids.push(batch(reply).1),
            }
        };
        assert!(
            is_error(&refusal, "delete open cursors") && ids.len() < 10,
            "{refusal:?}"
        );
        ask(&mut redis, &format!("ft.cursor del i {}", ids[0])).await;
        assert!(batch(ask(&mut redis, OPEN).await).1 > 0);
    })
    .await;
}

#[simulated::test]
async fn below_level_6_there_are_none() {
    let cluster = at_level(5, 2).await;
    say(&cluster, RedisPort::Proxy, CREATE).await;
    let refusal = say(&cluster, RedisPort::Proxy, OPEN).await;
    assert!(is_error(&refusal, "upgrade finish"), "{refusal:?}");
    cluster.nodes.finish().await;
}
