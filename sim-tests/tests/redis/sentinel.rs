//! What the clients of a Sentinel are told.

use super::counts::on;
use super::*;

const WHERE: &str = "sentinel get-master-addr-by-name mymaster";

/// The proxy port of a server: its host and its port.
fn place(cluster: &KvCluster, group: u64, node: u64) -> [String; 2] {
    let address = cluster.address(group, node);
    let (host, _) = address.rsplit_once(':').expect("an address");
    let proxy = redis_address(RedisPort::Proxy, group, node);
    [host, proxy.rsplit_once(':').expect("an address").1].map(str::to_owned)
}

async fn open(group: u64, node: u64) -> Connection {
    let address = redis_address(RedisPort::Proxy, group, node);
    Connection::open(&address).await.expect("the server runs")
}

#[madsim::test]
async fn a_server_names_itself_until_it_is_cut_off_from_its_group() {
    on(2, |cluster| async move {
        let named =
            |group, node| Reply::Array(place(&cluster, group, node).map(Reply::bulk).into());
        let mut redis = open(1, 2).await;
        // The first look-ups take the time to connect.
        for _ in 0..3 {
            assert_eq!(ask(&mut redis, WHERE).await, named(1, 2));
            sleep(Duration::from_secs(1)).await;
        }
        let others = ask(&mut redis, "sentinel sentinels mymaster").await;
        assert!(
            matches!(&others, Reply::Array(all) if all.len() == 5),
            "{others:?}"
        );
        let unknown = ask(&mut redis, "sentinel get-master-addr-by-name other").await;
        assert!(
            matches!(unknown, Reply::Null | Reply::NullArray),
            "{unknown:?}"
        );
        for node in [1, 3] {
            cluster.nodes.pause(cluster.key(1, node));
        }
        let mut last = Reply::Null;
        for _ in 0..5 {
            sleep(Duration::from_millis(500)).await;
            let asked = world::clock::now();
            last = ask(&mut redis, WHERE).await;
            assert!(asked.elapsed() < Duration::from_millis(100));
        }
        assert_eq!(last, named(2, 1));
        for node in [1, 3] {
            cluster.nodes.resume(cluster.key(1, node));
        }
    })
    .await;
}
