//! Commands during the last step of an upgrade.

use super::{at_level, pipe, proxy};
use kv_machine::command::LEVEL;
use kv_redis::Reply;
use std::time::Duration;
use world::clock::{now, sleep};

/// Level 5 corrects `XREADGROUP`, and the groups rise one after the other. So a port sends the
/// corrected command to a group that is still at level 4.
#[simulated::test]
async fn a_command_waits_for_a_group_that_has_yet_to_take_the_level_of_the_cluster() {
    let cluster = at_level(4, 2).await;
    for (group, node) in (0..=2).flat_map(|group| [(group, 1), (group, 2), (group, 3)]) {
        cluster.nodes.stop(cluster.key(group, node)).await;
        cluster.install(group, node, LEVEL);
        cluster.nodes.start(cluster.key(group, node));
    }
    cluster.settled().await;
    sleep(Duration::from_secs(3)).await;
    let at = cluster.clone();
    let work = async move {
        let streams = Vec::from_iter((0..8).map(|number| format!("stream{number}")));
        let mut ports = [proxy(1).await, proxy(2).await];
        for stream in &streams {
            pipe(
                &mut ports[0],
                &format!("xgroup create {stream} g $ mkstream"),
            )
            .await;
        }
        let finishing = tokio::spawn(async move { at.finish_upgrade().await });
        let end = now() + Duration::from_secs(2);
        while now() < end {
            for (stream, port) in streams.iter().flat_map(|stream| [(stream, 0), (stream, 1)]) {
                let read = format!("xadd {stream} * f v;xreadgroup group g c streams {stream} >");
                let replies = pipe(&mut ports[port], &read).await;
                assert!(
                    !matches!(replies[1], Reply::Error(_) | Reply::NullArray),
                    "{replies:?}"
                );
            }
        }
        let finished = finishing.await.expect("it does not panic");
        assert_eq!(finished.expect("all servers are new").to, LEVEL);
    };
    cluster.nodes.run(work).await;
    cluster.nodes.finish().await;
}
