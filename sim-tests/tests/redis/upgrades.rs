//! Commands during the last step of an upgrade.

use super::{at_level, install_newest, pipe, proxy};
use kv_redis::Reply;
use kv_redis::level::NEWEST;
use sim_tests::sim::nodes::eventually;
use std::time::Duration;
use world::clock::sleep;

/// Level 5 corrects `XREADGROUP`, and group 2 hears of the new level a second after group 1. So a
/// port sends the corrected command to a group that is still at level 4.
#[simulated::test]
async fn a_command_waits_for_a_group_that_has_yet_to_take_the_level_of_the_cluster() {
    let cluster = at_level(4, 2).await;
    install_newest(&cluster).await;
    let at = cluster.clone();
    let work = async move {
        let streams = Vec::from_iter((0..8).map(|number| format!("stream{number}")));
        let mut port = proxy(1).await;
        for stream in &streams {
            let fill = format!("xgroup create {stream} g $ mkstream;xadd {stream} * f v");
            pipe(&mut port, &fill).await;
        }
        for member in at.group(2) {
            for controller in at.group(0) {
                at.nodes.cut(member, controller);
            }
        }
        let reads = async {
            let has_risen = || async { at.level(1, 1).await == Some(NEWEST) };
            eventually("group 1 rises", Duration::from_secs(5), has_risen).await;
            assert_eq!(at.level(2, 1).await, Some(4));
            let read_all = async {
                for stream in &streams {
                    let read = format!("xreadgroup group g c streams {stream} >");
                    let replies = pipe(&mut port, &read).await;
                    let is_empty = matches!(replies[0], Reply::Error(_) | Reply::NullArray);
                    assert!(!is_empty, "{replies:?}");
                }
            };
            let heal = async {
                sleep(Duration::from_secs(1)).await;
                at.nodes.heal();
            };
            tokio::join!(read_all, heal);
        };
        let (finished, ()) = tokio::join!(at.finish_upgrade(), reads);
        assert_eq!(finished.expect("all servers are new").to, NEWEST);
    };
    cluster.nodes.run(work).await;
    cluster.nodes.finish().await;
}
