//! Forwards writes to the leader, for clients that cannot reach it. A follower's own
//! requests to its leader take the same link.

mod leader_clock;

use bytes::Bytes;
use ctrler_client::config::GroupId;
use kv_wire::api::{CHANNEL, Response};
use leader_clock::LeaderClock;
use raft::protocol::NodeId;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::net::{CallError, Hello, HelloCheck, HelloSource, Limits, Link};
use world::sync::lock;

/// A link to the present leader, which connects at its first use.
pub(super) struct Forwarder {
    group: GroupId,
    limits: Limits,
    hello: HelloSource,
    link: Mutex<Option<(NodeId, Link)>>,
    pub(super) leader_clock: LeaderClock,
}

impl Forwarder {
    pub(super) fn new(group: GroupId, limits: Limits, hello: HelloSource) -> Forwarder {
        Forwarder {
            group,
            limits,
            hello,
            link: Mutex::default(),
            leader_clock: LeaderClock::default(),
        }
    }

    /// The link to the leader, by its number and address.
    pub(super) fn link(&self, leader: NodeId, address: String) -> Link {
        let mut known = lock(&self.link);
        if let Some((node, link)) = &*known
            && (*node, link.target()) == (leader, &address)
        {
            return link.clone();
        }
        let expected = (Some(self.group), leader);
        let check: HelloCheck =
            Arc::new(
                move |peer: &Hello| match (peer.group, peer.node) == expected {
                    true => Ok(()),
                    false => Err("another server is at this address".to_owned()),
                },
            );
        let link = Link::new(address, self.limits.clone(), self.hello.clone(), check);
        *known = Some((leader, link.clone()));
        link
    }

    /// Sends a write to the leader and returns its answer.
    ///
    /// # Errors
    /// `NotLeader` if the write was certainly not sent. `Unknown` if it was sent and no answer came
    /// before the deadline, or before `deposed` resolves: the old leader may be cut off, and the
    /// client gets an answer from its successor sooner.
    pub(super) async fn forward(
        &self,
        leader: NodeId,
        address: String,
        body: Bytes,
        deadline: Duration,
        deposed: impl Future<Output = ()>,
    ) -> Result<Bytes, Response> {
        let link = self.link(leader, address);
        world::mark!("forward: a follower sends a write to the leader");
        let answer = tokio::select! {
            biased;
            answer = link.call(CHANNEL, body, deadline) => answer,
            () = deposed => return Err(Response::Unknown),
        };
        match answer {
            Ok(answer) => Ok(answer),
            Err(CallError::NoAnswer { .. }) => Err(Response::Unknown),
            Err(
                CallError::NotSent { .. } | CallError::Refused { .. } | CallError::TooLarge { .. },
            ) => Err(Response::NotLeader(None)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;
    use world::net::{BoxFuture, Server, Service};
    use world::testing::block_on_test;

    /// A leader that records the channels of its calls, and returns their bodies.
    struct Leader {
        /// Otherwise it never answers.
        answers: bool,
        asked: Arc<Mutex<Vec<u8>>>,
    }

    impl Service for Leader {
        fn welcome(&self, _: &Hello) -> Result<Hello, String> {
            Ok(Hello {
                group: Some(1),
                node: 2,
                ..Hello::client()
            })
        }
        fn mail(&self, _: &Hello, _: u8, _: Bytes) {}
        fn call(&self, _: &Hello, channel: u8, _: Duration, body: Bytes) -> BoxFuture<Bytes> {
            self.asked.lock().expect("no panic holds it").push(channel);
            match self.answers {
                true => Box::pin(async move { body }),
                false => Box::pin(pending()),
            }
        }
    }

    const LISTEN: &str = "127.0.0.1:0";
    const WAIT: Duration = Duration::from_millis(300);

    fn forwarder() -> Forwarder {
        Forwarder::new(1, Limits::default(), Arc::new(Hello::client))
    }

    /// Forwards a write to a [`Leader`]. Returns the answer, and the channels that were used.
    async fn with_leader(
        answers: bool,
        wait: Duration,
        deposed: impl Future<Output = ()>,
    ) -> (Result<Bytes, Response>, Vec<u8>) {
        let server = Server::bind(LISTEN, Limits::default())
            .await
            .expect("bound");
        let (forwarder, address) = (forwarder(), server.local_addr().to_string());
        let asked = Arc::<Mutex<Vec<u8>>>::default();
        let leader = Leader {
            answers,
            asked: asked.clone(),
        };
        let serving = tokio::spawn(server.serve(Arc::new(leader)));
        let write = Bytes::from_static(b"write");
        let answer = forwarder.forward(2, address, write, wait, deposed).await;
        serving.abort();
        let asked = asked.lock().expect("no panic holds it").clone();
        (answer, asked)
    }

    /// A forwarded write arrives as a client's write. If two members took each other for the
    /// leader, they would otherwise send it back and forth forever.
    #[test]
    fn a_write_is_forwarded_once() {
        block_on_test(async {
            let (answer, asked) = with_leader(true, WAIT, pending()).await;
            assert_eq!(answer, Ok(Bytes::from_static(b"write")));
            assert_eq!(asked, [CHANNEL]);
        });
    }

    #[test]
    fn a_write_that_was_sent_is_unknown_and_one_that_was_not_had_no_effect() {
        // The leader does not answer in time.
        block_on_test(async {
            let (answer, asked) = with_leader(false, WAIT, pending()).await;
            assert_eq!((answer, asked.len()), (Err(Response::Unknown), 1));
        });
        // It is deposed long before the deadline.
        block_on_test(async {
            let (day, deposed) = (Duration::from_secs(86_400), world::clock::sleep(WAIT));
            let (answer, asked) = with_leader(false, day, deposed).await;
            assert_eq!((answer, asked.len()), (Err(Response::Unknown), 1));
        });
        // Nothing listens at its address.
        block_on_test(async {
            let (nobody, write) = ("127.0.0.1:2".to_owned(), Bytes::from_static(b"write"));
            let answer = forwarder().forward(2, nobody, write, WAIT, pending()).await;
            assert_eq!(answer, Err(Response::NotLeader(None)));
        });
    }
}
