//! The client against scripted controllers: which answers are final, and which leave the outcome
//! unknown.

use crate::common::{group, join};
use bytes::Bytes;
use ctrler_client::api::{CHANNEL, Change, Request, Response};
use ctrler_client::directory::{self, Directory, Location};
use ctrler_client::users::{Users, wire};
use ctrler_client::{Client, ClientError};
use raft::session::{Refusal, Seq};
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::codec::{encode, encode_versioned};
use world::net::{BoxFuture, Hello, Limits, Server, Service};

const SOON: Duration = Duration::from_millis(400);
const LONG: Duration = Duration::from_secs(20);

/// Chooses the answer to a request. `None`: it is never answered.
type Script = Box<dyn FnMut(&Request) -> Option<Response> + Send>;

struct Fake {
    script: Mutex<Script>,
    group: u64,
    /// Where it says that the controllers are.
    controllers: Option<Location>,
}

impl Service for Fake {
    fn welcome(&self, _: &Hello) -> Result<Hello, String> {
        Ok(Hello {
            group: Some(self.group),
            node: 1,
            ..Hello::client()
        })
    }

    fn mail(&self, _: &Hello, _: u8, _: Bytes) {}

    fn call(&self, _: &Hello, channel: u8, _: Duration, body: Bytes) -> BoxFuture<Bytes> {
        if channel == directory::CHANNEL && self.controllers.is_some() {
            let known = directory::Response {
                directory: Some(Directory::of(None, 0, self.controllers.clone())),
                ..Default::default()
            };
            return Box::pin(std::future::ready(encode_versioned(&known)));
        } else if channel != CHANNEL {
            let unknown = Response::Malformed(format!("channel {channel}"));
            return Box::pin(std::future::ready(encode(&unknown)));
        }
        let request: Request = postcard::from_bytes(&body).unwrap();
        let answer = (self.script.lock().unwrap())(&request);
        Box::pin(async move {
            match answer {
                Some(answer) => postcard::to_vec(&answer).unwrap().into(),
                None => std::future::pending().await,
            }
        })
    }
}

/// Starts a scripted server that greets as a member of `group`. Returns its address.
async fn fake(
    group: u64,
    script: impl FnMut(&Request) -> Option<Response> + Send + 'static,
) -> String {
    serve(Fake {
        script: Mutex::new(Box::new(script)),
        group,
        controllers: None,
    })
    .await
}

async fn serve(service: Fake) -> String {
    let server = Server::bind("127.0.0.1:0", Limits::default())
        .await
        .unwrap();
    let address = server.local_addr().to_string();
    tokio::spawn(server.serve(Arc::new(service)));
    address
}

fn client(servers: &[&str]) -> Client {
    Client::new(
        servers.iter().map(|s| s.to_string()).collect(),
        Arc::new(Hello::client),
    )
}

fn run(body: impl Future<Output = ()> + 'static) {
    world::testing::block_on_test(body)
}

/// The requests that a script received, in order.
#[derive(Clone, Default)]
struct Heard(Arc<Mutex<Vec<Request>>>);

impl Heard {
    /// Adds a request. Returns how many of its kind there are.
    fn note(&self, request: &Request) -> usize {
        let mut heard = self.0.lock().unwrap();
        heard.push(request.clone());
        heard
            .iter()
            .filter(|r| std::mem::discriminant(*r) == std::mem::discriminant(request))
            .count()
    }

    fn writes(&self) -> Vec<(Seq, Change)> {
        let heard = self.0.lock().unwrap();
        let write = |r: &Request| match r {
            Request::Write(seq, change) => Some((*seq, change.clone())),
            _ => None,
        };
        heard.iter().filter_map(write).collect()
    }
}

fn seq(session: u64, seq: u64) -> Seq {
    Seq {
        session,
        seq,
        acked: seq - 1,
    }
}

#[test]
fn a_timeout_is_never_a_success() {
    run(async {
        // Sent and never answered.
        let server = fake(0, |request| match request {
            Request::Open => Some(Response::Session(1)),
            _ => None,
        })
        .await;
        let outcome = client(&[&server]).move_shard(1, 1, SOON).await;
        assert!(
            matches!(outcome, Err(ClientError::Unknown(_))),
            "{outcome:?}"
        );

        // The server answers that it does not know the outcome.
        let server = fake(0, |request| match request {
            Request::Open => Some(Response::Session(1)),
            _ => Some(Response::Unknown),
        })
        .await;
        let outcome = client(&[&server]).move_shard(1, 1, SOON).await;
        assert!(
            matches!(outcome, Err(ClientError::Unknown(_))),
            "{outcome:?}"
        );

        // Certainly without effect: no session could be opened, there is no leader, or no server.
        for answer in [None, Some(Response::Busy), Some(Response::NotLeader(None))] {
            let server = fake(0, move |_| answer.clone()).await;
            let outcome = client(&[&server]).move_shard(1, 1, SOON).await;
            assert!(
                matches!(outcome, Err(ClientError::Unavailable(_))),
                "{outcome:?}"
            );
            let outcome = client(&[&server]).query(None, SOON).await;
            assert!(
                matches!(outcome, Err(ClientError::Unavailable(_))),
                "{outcome:?}"
            );
        }
        for servers in [&["127.0.0.1:6999"][..], &[]] {
            let outcome = client(servers).move_shard(1, 1, SOON).await;
            assert!(
                matches!(outcome, Err(ClientError::Unavailable(_))),
                "{outcome:?}"
            );
        }
    });
}

#[test]
fn a_change_in_doubt_is_repeated_under_its_number() {
    run(async {
        let heard = Heard::default();
        let ear = heard.clone();
        let server = fake(0, move |request| match (request, ear.note(request)) {
            (Request::Open, _) => Some(Response::Session(7)),
            (Request::Write(..), 1) => Some(Response::Unknown),
            (Request::Write(..), 2) => None,
            (Request::Write(..), 3) => Some(Response::NotLeader(None)),
            (Request::Write(..), 5) => Some(Response::Invalid("no".into())),
            _ => Some(Response::Done(4)),
        })
        .await;
        let client = client(&[&server]);
        assert_eq!(client.move_shard(1, 1, LONG).await, Ok(4));
        assert_eq!(
            client.leave(vec![1], LONG).await,
            Err(ClientError::Invalid("no".into()))
        );
        assert_eq!(client.leave(vec![2], LONG).await, Ok(4));

        // Four attempts for the first change, and a number for each of the others.
        let first = (seq(7, 1), Change::Move(1, 1));
        let writes = heard.writes();
        assert_eq!(
            writes[..4],
            [first.clone(), first.clone(), first.clone(), first]
        );
        assert_eq!(
            writes[4..],
            [
                (seq(7, 2), Change::Leave(vec![1])),
                (seq(7, 3), Change::Leave(vec![2]))
            ]
        );
    });
}

#[test]
fn after_an_expired_session_only_a_change_in_doubt_is_unknown() {
    run(async {
        // Nothing was in doubt: the change is made in a new session.
        let heard = Heard::default();
        let ear = heard.clone();
        let server = fake(0, move |request| match (request, ear.note(request)) {
            (Request::Open, n) => Some(Response::Session(n as u64)),
            (Request::Write(..), 1) => Some(Response::Refused(Refusal::SessionExpired)),
            _ => Some(Response::Done(1)),
        })
        .await;
        assert_eq!(client(&[&server]).leave(vec![1], LONG).await, Ok(1));
        assert_eq!(
            heard.writes().iter().map(|w| w.0).collect::<Vec<_>>(),
            [seq(1, 1), seq(2, 1)]
        );

        // An attempt was in doubt: it may have been executed before the session expired.
        let heard = Heard::default();
        let ear = heard.clone();
        let server = fake(0, move |request| match (request, ear.note(request)) {
            (Request::Open, n) => Some(Response::Session(n as u64)),
            (Request::Write(..), 1) => Some(Response::Unknown),
            (Request::Write(..), 2) => Some(Response::Refused(Refusal::SessionExpired)),
            _ => Some(Response::Done(1)),
        })
        .await;
        let client = client(&[&server]);
        let outcome = client.leave(vec![1], LONG).await;
        assert!(
            matches!(outcome, Err(ClientError::Unknown(_))),
            "{outcome:?}"
        );

        // The next change opens a new session.
        assert_eq!(client.leave(vec![2], LONG).await, Ok(1));
        let (last, change) = heard.writes().pop().unwrap();
        assert_eq!((last, change), (seq(2, 1), Change::Leave(vec![2])));
    });
}

#[test]
fn a_dropped_change_does_not_harm_the_next() {
    run(async {
        let heard = Heard::default();
        let ear = heard.clone();
        let server = fake(0, move |request| match (request, ear.note(request)) {
            (Request::Open, _) => Some(Response::Session(7)),
            // The first attempt of the first change is lost.
            (Request::Write(..), 1) => None,
            (Request::Write(seq, _), _) => Some(Response::Done(seq.seq)),
            _ => None,
        })
        .await;
        let client = client(&[&server]);
        let dropped = tokio::time::timeout(SOON, client.join([(1, group(1))].into(), LONG));
        assert!(dropped.await.is_err(), "it waits for the lost answer");
        // Dropped before its turn: never sent.
        let never = tokio::time::timeout(Duration::from_millis(20), client.leave(vec![9], LONG));
        assert!(never.await.is_err());
        assert_eq!(client.leave(vec![2], LONG).await, Ok(2));
        let join = (seq(7, 1), join(&[1]));
        assert_eq!(
            heard.writes(),
            [join.clone(), join, (seq(7, 2), Change::Leave(vec![2]))]
        );
    });
}

#[test]
fn hints_are_followed_and_remembered() {
    run(async {
        let leads = Heard::default();
        let ear = leads.clone();
        let leader = fake(0, move |request| {
            ear.note(request);
            Some(Response::Cluster {
                cluster: 1,
                shards: 2,
                latest: 3,
            })
        })
        .await;
        let follows = Heard::default();
        let (ear, hint) = (follows.clone(), leader.clone());
        let follower = fake(0, move |request| {
            ear.note(request);
            Some(Response::NotLeader(Some((2, hint.clone()))))
        })
        .await;

        // Only the hint names the leader.
        let client = client(&[&follower]);
        for _ in 0..5 {
            assert_eq!(client.cluster(LONG).await, Ok((1, 2, 3)));
        }
        // The client also asks both who the controllers are.
        let asked = |heard: &Heard| {
            let heard = heard.0.lock().unwrap();
            heard.iter().filter(|r| **r == Request::Cluster).count()
        };
        assert_eq!((asked(&follows), asked(&leads)), (1, 5));
    });
}

#[test]
fn a_server_of_another_group_or_cluster_is_refused() {
    run(async {
        let server = fake(3, |_| Some(Response::Busy)).await;
        match client(&[&server]).query(None, SOON).await {
            Err(ClientError::Unavailable(reason)) => {
                assert!(
                    reason.contains("group 3") && reason.contains("expected a controller"),
                    "{reason}"
                );
            }
            other => panic!("{other:?}"),
        }
        let pages = client(&[&server, "127.0.0.1:9"]).status(SOON).await;
        assert_eq!(pages.len(), 2);
        assert!(pages.iter().all(|(_, page)| page.is_err()));
    });
}

/// Gives every call the same answer.
struct Parrot(Bytes);

impl Service for Parrot {
    fn welcome(&self, _: &Hello) -> Result<Hello, String> {
        Ok(Hello {
            group: Some(0),
            node: 1,
            ..Hello::client()
        })
    }

    fn mail(&self, _: &Hello, _: u8, _: Bytes) {}

    fn call(&self, _: &Hello, _: u8, _: Duration, _: Bytes) -> BoxFuture<Bytes> {
        Box::pin(std::future::ready(self.0.clone()))
    }
}

async fn parrot(answer: Bytes) -> String {
    let server = Server::bind("127.0.0.1:0", Limits::default()).await;
    let server = server.unwrap();
    let address = server.local_addr().to_string();
    tokio::spawn(server.serve(Arc::new(Parrot(answer))));
    address
}

#[test]
fn an_unreadable_reply_never_means_that_the_cluster_has_no_users() {
    run(async {
        let mut users = Users::default();
        users.change = 7;
        let other = parrot(encode(&Response::Malformed("channel 5".into()))).await;
        let known = parrot(wire::Response::Users(users.clone()).to_bytes()).await;
        for order in [[&other[..], &known], [&known, &other]] {
            assert_eq!(client(&order).users(LONG).await, Ok(users.clone()));
        }
        let unread = client(&[&other]).users(SOON).await;
        assert!(
            matches!(unread, Err(ClientError::Unavailable(_))),
            "{unread:?}"
        );
    });
}

/// The first attempt may have been executed, so the refusal of the second proves nothing.
#[test]
fn a_refusal_after_an_attempt_in_doubt_is_an_unknown_outcome() {
    use ctrler_client::leader::Refusal;
    run(async {
        let doubtful = parrot(Refusal::Unknown.to_bytes()).await;
        let refusing = parrot(Refusal::Invalid("no".into()).to_bytes()).await;
        let order =
            async |servers: &[&str]| client(servers).call_leader::<()>(9, &(), true, LONG).await;
        assert_eq!(
            order(&[&refusing]).await,
            Err(ClientError::Invalid("no".into()))
        );
        let both = order(&[&doubtful, &refusing]).await;
        assert!(matches!(both, Err(ClientError::Unknown(_))), "{both:?}");
    });
}

/// A controller that leads, or answers first, may be the last to hear of a change, or be removed.
#[test]
fn all_controllers_are_asked_who_they_are() {
    run(async {
        let mut servers = Vec::new();
        for (index, address) in [(5, "old:1"), (7, "new:1"), (6, "between:1")] {
            let mut location = Location::default();
            location.at.index = index;
            location.voters.insert(1, address.to_owned());
            let controller = Fake {
                script: Mutex::new(Box::new(|_| Some(Response::Record(None)))),
                group: 0,
                controllers: Some(location),
            };
            servers.push(serve(controller).await);
        }
        let client = client(&Vec::from_iter(servers.iter().map(String::as_str)));
        assert_eq!(client.record(1, LONG).await, Ok(None));
        let asked = async {
            while client.controllers() != ["new:1"] {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(LONG, asked).await.expect("it asks");
    });
}
