//! The types of release df87bec say what the current ones say.
#![allow(deprecated, reason = "the subject of these tests")]

use bytes::Bytes;
use kv::api::{Op, Outcome, Request, Response};
use kv::client::ClientError;
use kv_client::WriteError;
use kv_client::api as current;
use raft_api::Seq;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Debug;

/// Asserts that the bytes of `old` are the `Current` with the same names and values.
fn same<Current: DeserializeOwned + Debug>(old: impl Serialize + Debug) {
    let bytes = postcard::to_stdvec(&old).expect("plain data");
    let current: Current = postcard::from_bytes(&bytes).expect("a message");
    assert_eq!(
        format!("{current:?}"),
        format!("{old:?}").replace("birth", "uid")
    );
}

#[test]
fn messages_have_the_bytes_of_the_current_ones() {
    let (shard, key) = (3, || Bytes::from("k"));
    let seq = Seq {
        session: 4,
        seq: 6,
        acked: 5,
    };
    let ops = vec![
        Op::Append {
            key: key(),
            value: "v".into(),
        },
        Op::CompareAndSet {
            key: key(),
            expected: None,
            value: Some("w".into()),
        },
    ];
    let requests = [
        Request::Get { shard, key: key() },
        Request::Write { shard, seq, ops },
        Request::Status,
    ];
    requests.into_iter().for_each(same::<current::Request>);
    let responses = [
        Response::Written(vec![Outcome::Swapped, Outcome::Aborted]),
        Response::Identity {
            group: 1,
            birth: Some(2),
            servers: vec!["a:1".into()],
        },
        Response::Malformed("why".into()),
    ];
    responses.into_iter().for_each(same::<current::Response>);
}

#[test]
fn only_an_unknown_outcome_is_reported_as_one() {
    let why = || "why".to_owned();
    for (current, old) in [
        (WriteError::Invalid(why()), ClientError::Invalid(why())),
        (WriteError::Full(why()), ClientError::Unavailable(why())),
        (
            WriteError::Unavailable(why()),
            ClientError::Unavailable(why()),
        ),
        (WriteError::Unknown(why()), ClientError::Unknown(why())),
    ] {
        assert_eq!(ClientError::from(current), old);
    }
}
