//! An engine inside a server: it calls that server directly while it leads.

use super::LONG;
use super::servers::{CLUSTER, State, Twist, World, start};
use bytes::Bytes;
use futures_util::future::join_all;
use kv_client::api::{CHANNEL, Request, Response};
use kv_client::{Op, Outcome};
use kv_engine::local::LocalServer;
use kv_engine::{Cluster, Failure, Settings};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use world::codec::{decode, encode};
use world::net::{BoxFuture, Hello, Service};
use world::testing::block_on_test;

/// Member 1 of group 1.
struct Inside {
    member: Arc<dyn Service>,
    state: Arc<Mutex<State>>,
    calls: AtomicUsize,
    /// Member 2 takes over during the next call.
    is_deposed: AtomicBool,
}

impl LocalServer for Inside {
    fn leads(&self, cluster: u128, group: u64) -> Option<String> {
        let state = self.state.lock().expect("no panic holds it");
        ((cluster, group, state.leader) == (CLUSTER, 1, 1)).then(|| state.members[&1].clone())
    }

    fn call(self: Arc<Self>, request: Request, deadline: Duration) -> BoxFuture<Response> {
        self.calls.fetch_add(1, Relaxed);
        let answer = self
            .member
            .call(&Hello::client(), CHANNEL, deadline, encode(&request));
        if self.is_deposed.swap(false, Relaxed) {
            self.state.lock().expect("no panic holds it").leader = 2;
        }
        Box::pin(async move { decode(&answer.await).expect("a response") })
    }
}

fn inside(world: &World) -> (Arc<Inside>, Cluster) {
    let server = Arc::new(Inside {
        member: world.member(1, 1),
        state: world.groups[&1].clone(),
        calls: AtomicUsize::new(0),
        is_deposed: AtomicBool::new(false),
    });
    let weak: Weak<Inside> = Arc::downgrade(&server);
    let cluster = Cluster::new(Settings {
        timeout: LONG,
        server: Some(weak),
        ..Settings::new(world.ctrlers.clone())
    });
    (server, cluster)
}

/// Returns the new length of the key `k`.
async fn append(cluster: &Cluster, value: &'static [u8]) -> Result<u64, Failure> {
    let (key, value) = ("k".into(), value.into());
    match cluster.write_in(0, vec![Op::Append { key, value }]).await?[..] {
        [Outcome::Written { len }] => Ok(len),
        ref other => panic!("{other:?}"),
    }
}

#[test]
fn a_leader_serves_its_own_client_without_the_network_and_in_order() {
    block_on_test(async {
        let world = start(LONG).await;
        // The client knows no address at which the group could be reached.
        let mut config = world.config().clone();
        config.groups.get_mut(&1).expect("group 1").servers.clear();
        *world.config() = config;
        let (server, client) = inside(&world);
        client.config().await.expect("a configuration");

        let appends = [b"a", b"b", b"c", b"d"].map(|part| append(&client, part));
        assert_eq!(join_all(appends).await, [Ok(1), Ok(2), Ok(3), Ok(4)]);
        assert_eq!(client.get(b"k").await, Ok(Some(Bytes::from("abcd"))));
        assert_eq!(
            server.calls.load(Relaxed),
            6,
            "a session, four writes and a read"
        );
    });
}

#[test]
fn a_write_counts_once_when_its_own_server_is_deposed() {
    for twist in [Twist::ExecuteBut(Response::Unknown), Twist::LoseAnswer] {
        block_on_test(async move {
            let world = start(LONG).await;
            let (server, client) = inside(&world);
            assert_eq!(append(&client, b"a").await, Ok(1));

            world.twist([twist]);
            server.is_deposed.store(true, Relaxed);
            assert_eq!(append(&client, b"b").await, Ok(2));
            assert_eq!(append(&client, b"c").await, Ok(3));
            assert_eq!(server.calls.load(Relaxed), 3, "the others went to member 2");

            world.group(1).leader = 1;
            assert_eq!(append(&client, b"d").await, Ok(4));
            assert_eq!(server.calls.load(Relaxed), 4);
            assert_eq!(world.row("k"), "abcd");
            assert_eq!(world.group(1).opened, 1, "one session");
        });
    }
}
