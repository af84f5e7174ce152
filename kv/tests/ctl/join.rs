//! Joins whose answer is lost, against a controller that the test scripts.

use bytes::Bytes;
use ctrler_client::config::{Group, GroupId, Record};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::net::{BoxFuture, Hello, Limits, Server, Service};

/// A controller that can lose the answers to the joins of its first session.
struct Forgetful {
    records: Mutex<Records>,
    /// The groups of the latest join of each session.
    asked: Mutex<BTreeMap<u64, Vec<GroupId>>>,
    lose: Lose,
}

type Records = BTreeMap<GroupId, Record>;

#[derive(Clone, Copy, PartialEq)]
enum Lose {
    Nothing,
    /// The answers of the first session, whose join succeeds.
    Answers,
    /// The same, but its join succeeds only when the next one arrives.
    AnswersOfLateJoins,
}

fn member(id: GroupId, servers: &[&str]) -> (GroupId, Record) {
    let group = Group {
        servers: servers.iter().map(|s| s.to_string()).collect(),
        uid: u128::from(id),
    };
    let record = Record {
        group,
        settled: 0,
        holds: false,
        left: None,
    };
    (id, record)
}

impl Forgetful {
    fn join(&self, session: u64, groups: BTreeMap<GroupId, Group>) -> ctrler_client::api::Response {
        use ctrler_client::api::Response;
        let (mut records, mut asked) = (self.records.lock().unwrap(), self.asked.lock().unwrap());
        let ids: Vec<GroupId> = groups.keys().copied().collect();
        let new = ids.iter().map(|id| member(*id, &["a:1"]));
        let is_first = asked.insert(session, ids.clone()).is_none();
        match (session, self.lose) {
            (1, Lose::Answers) if is_first => records.extend(new.clone()),
            (2, Lose::AnswersOfLateJoins) => records.extend(new.clone()),
            _ => {}
        }
        if session == 1 && self.lose != Lose::Nothing {
            return Response::Unknown;
        }
        if let Some(group) = ids.iter().find(|group| records.contains_key(group)) {
            return Response::Invalid(format!("group {group} is a member already"));
        }
        if groups.values().any(|group| group.servers.is_empty()) {
            return Response::Invalid("a group without servers".into());
        }
        records.extend(new);
        Response::Done(1)
    }
}

impl Service for Forgetful {
    fn welcome(&self, _: &Hello) -> Result<Hello, String> {
        Ok(Hello {
            group: Some(0),
            node: 1,
            ..Hello::client()
        })
    }

    fn mail(&self, _: &Hello, _: u8, _: Bytes) {}

    fn call(&self, _: &Hello, _: u8, _: Duration, body: Bytes) -> BoxFuture<Bytes> {
        use ctrler_client::api::{Change, Request, Response};
        let answer = match postcard::from_bytes(&body).expect("a request") {
            Request::Open => Response::Session(self.asked.lock().unwrap().len() as u64 + 1),
            Request::Write(seq, Change::Join(groups)) => self.join(seq.session, groups),
            Request::Records => Response::Records(self.records.lock().unwrap().clone()),
            // Older controllers do not know it.
            Request::Members => Response::Malformed("an unknown request".into()),
            other => panic!("{other:?}"),
        };
        let answer = postcard::to_vec(&answer).expect("an answer");
        Box::pin(async move { answer.into() })
    }
}

/// Joins groups 1 and 2, of which `known` have joined already. Returns the outcome, and the groups
/// that each session asked for.
async fn join_surely(
    known: &[GroupId],
    lose: Lose,
    servers: &[&str],
) -> (Result<(), String>, Vec<Vec<GroupId>>) {
    let server = Server::bind("127.0.0.1:0", Limits::default()).await;
    let server = server.expect("a port");
    let address = server.local_addr().to_string();
    let service = Arc::new(Forgetful {
        records: Mutex::new(known.iter().map(|id| member(*id, servers)).collect()),
        asked: Mutex::default(),
        lose,
    });
    tokio::spawn(server.serve(service.clone()));
    let client = ctrler_client::Client::new(vec![address], Arc::new(Hello::client));
    let groups = [1, 2].map(|id| (id, member(id, servers).1.group));
    let question = Duration::from_millis(300);
    let outcome = kv_ctl::groups::join_surely(&client, groups.into(), question, |_| {}).await;
    let asked = service.asked.lock().unwrap().values().cloned().collect();
    (outcome.map_err(|failure| failure.message), asked)
}

#[test]
fn a_join_whose_answer_was_lost_is_not_refused() {
    world::testing::block_on_test(async {
        let both = vec![1, 2];
        // Nothing is lost.
        let (outcome, asked) = join_surely(&[], Lose::Nothing, &["a:1"]).await;
        assert_eq!((outcome, asked), (Ok(()), vec![both.clone()]));

        // The join succeeded, so nothing is left to ask for.
        let (outcome, asked) = join_surely(&[], Lose::Answers, &["a:1"]).await;
        assert_eq!((outcome, asked), (Ok(()), vec![both.clone()]));

        // It succeeds after the records were read, and the controllers refuse the next one.
        let (outcome, asked) = join_surely(&[], Lose::AnswersOfLateJoins, &["a:1"]).await;
        assert_eq!((outcome, asked), (Ok(()), vec![both.clone(), both.clone()]));

        // Somebody else has joined one of the groups: only the other one is left.
        let (outcome, asked) = join_surely(&[1], Lose::Nothing, &["a:1"]).await;
        assert_eq!((outcome, asked), (Ok(()), vec![vec![2]]));

        // A refusal for another reason is final.
        let (outcome, asked) = join_surely(&[], Lose::Nothing, &[]).await;
        assert!(outcome.is_err_and(|why| why.contains("without servers")));
        assert_eq!(asked, vec![both]);
    });
}
