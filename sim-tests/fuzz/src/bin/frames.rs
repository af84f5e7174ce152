//! Native frames, and the hellos, mail and requests in them. Each piece is one frame.
#![no_main]

use bytes::{Bytes, BytesMut};
use ctrler::report;
use ctrler_client::{api as ctrler_api, level, users};
use fuzz::{Keys, SEPARATOR, mix, pieces, request};
use kv_client::api::{self, Op, Request, check_read, check_write};
use kv_machine::wire::backups;
use kv_machine::wire::moves::{GroupRef, MoveCall, MoveRequest};
use kv_wire::near;
use kv_wire::step::{AtomicWrite, Step};
use raft::protocol::{Body, Entry, Membership, Message};
use raft::replica;
use raft_api::Seq;
use serde::Serialize;
use serde::de::DeserializeOwned;
use world::codec::{decode, encode, encode_versioned};
use world::net::{Frame, HEADER, Head, Hello, Kind, Limits, PROTOCOL};
use world::net::{common_protocol, header, take};

fuzz::target!(seeds, read);

/// Mixes the length and the checksums into a frame.
fn seal(piece: &[u8]) -> Vec<u8> {
    let mut frame = piece.to_vec();
    if let Some(body) = piece.get(HEADER..) {
        mix(&mut frame, 4, (body.len() as u32).to_le_bytes());
        let own = crc32fast::hash(&frame[..20]);
        mix(&mut frame, 20, own.to_le_bytes());
        mix(&mut frame, 24, crc32fast::hash(body).to_le_bytes());
    }
    frame
}

fn read(input: &[u8]) -> bool {
    let (mut buffer, mut accepted) = (BytesMut::new(), true);
    for frame in pieces(input).into_iter().map(seal) {
        for half in frame.chunks(frame.len() / 2 + 1) {
            buffer.extend_from_slice(half);
            loop {
                match take(&mut buffer, Limits::default().max_frame) {
                    Ok(Some(frame)) => accepted &= decodes(&frame),
                    Ok(None) => break,
                    Err(_) => return false,
                }
            }
        }
    }
    accepted && buffer.is_empty()
}

/// Decodes a request, which must come out the same after it is passed on.
fn stable<T: Serialize + DeserializeOwned + PartialEq>(body: &[u8]) -> Option<T> {
    let request = decode(body)?;
    assert!(decode(&encode(&request)).as_ref() == Some(&request));
    Some(request)
}

fn decodes(Frame { head, body }: &Frame) -> bool {
    if head.kind == Kind::Hello {
        return Hello::from_bytes(body).is_ok_and(|hello| {
            assert_eq!(Hello::from_bytes(&hello.to_bytes()).as_ref(), Ok(&hello));
            common_protocol(PROTOCOL, hello.protocol).is_ok()
        });
    }
    match head.channel {
        replica::CHANNEL => replica::decodes(body),
        // Groups and controllers use the same number.
        api::CHANNEL => {
            stable(body).is_some_and(is_allowed) | stable::<ctrler_api::Request>(body).is_some()
        }
        api::GROUP_CHANNEL => stable::<MoveCall>(body).is_some(),
        near::CHANNEL => stable::<near::NearRequest>(body).is_some(),
        level::CHANNEL => level::Request::from_bytes(body).is_some(),
        users::wire::CHANNEL => match users::wire::Request::from_bytes(body) {
            Some(users::wire::Request::Replace { users, .. }) => users.check().is_ok(),
            other => other.is_some(),
        },
        report::CHANNEL => report::Request::from_bytes(body).is_some(),
        backups::CHANNEL => backups::Request::from_bytes(body).is_some(),
        _ => false,
    }
}

/// What a server looks at before it serves a request.
fn is_allowed(request: Request) -> bool {
    match request {
        Request::Write { ops, .. } => check_write(&ops).is_ok(),
        Request::Read { reads, .. } => check_read(&reads).is_ok(),
        _ => true,
    }
}

fn piece(kind: Kind, channel: u8, body: &[u8]) -> Vec<u8> {
    let mut frame = [&header(Head::plain(kind, channel), body), body].concat();
    frame[4..8].fill(0);
    frame[20..HEADER].fill(0);
    frame
}

fn mail() -> [Vec<u8>; 2] {
    let members = Membership {
        voters: [(1, 5), (2, 6)].into(),
        ..Membership::default()
    };
    let bodies = [
        Body::Command("command".into()),
        Body::Members(members.into()),
    ];
    let entries = (1..).zip(bodies).map(|(index, body)| Entry {
        term: 1,
        index,
        body,
    });
    let append = encode(&Message::Append {
        term: 1,
        prev_index: 0,
        prev_term: 0,
        commit: 0,
        entries: entries.collect(),
    });
    let length = (append.len() as u32).to_le_bytes();
    [
        [&[0, 1], &append[..]].concat(),
        [&[1], &length[..], &append].concat(),
    ]
}

fn requests() -> Vec<Request> {
    let (shard, key) = (1, Bytes::from("key"));
    let seq = Seq {
        session: 1,
        seq: 1,
        acked: 0,
    };
    let lines = [
        "SET k v EX 1",
        "GET k",
        "HSET k f v",
        "ZUNION 2 a b",
        "XREAD STREAMS k 0",
    ];
    let ops = lines.map(|line| Keys::parse(&request(line)).expect("a command on keys"));
    let mut all = vec![Request::Get { shard, key }, Request::Status];
    for op in ops {
        let ops = vec![Op::Redis(op.clone())];
        let step = Step::Run(vec![AtomicWrite(ops.clone())]).into();
        all.push(Request::Step { shard, seq, step });
        all.push(match op {
            kv_redis::Op::Read(read) => Request::Read {
                shard,
                reads: vec![read],
                limit: 100,
            },
            kv_redis::Op::Write(_) => Request::Write { shard, seq, ops },
        });
    }
    all
}

fn seeds() -> Vec<Vec<u8>> {
    let group = GroupRef { group: 1, uid: 2 };
    let size = MoveCall {
        from: group,
        to: group,
        num: 3,
        request: MoveRequest::Size { shard: 4 },
    };
    let seq = Seq {
        session: 1,
        seq: 1,
        acked: 0,
    };
    let leave = ctrler_api::Request::Write(seq, ctrler_api::Change::Leave(vec![1]));
    let mut users = users::Users::default();
    let user = users::User::new(None, [users::Grant::new(users::Right::Admin, "")]);
    users.by_name.insert(users::DEFAULT.into(), user);
    let replace = users::wire::Request::Replace { after: 0, users };
    let mut calls = vec![
        (api::GROUP_CHANNEL, size.to_bytes()),
        (ctrler_api::CHANNEL, encode(&leave)),
        (level::CHANNEL, encode_versioned(&level::Request::Raise(3))),
        (users::wire::CHANNEL, encode_versioned(&replace)),
        (report::CHANNEL, encode_versioned(&report::Request::Quota)),
        (
            backups::CHANNEL,
            encode_versioned(&backups::Request::Status),
        ),
    ];
    calls.extend(requests().iter().map(|one| (api::CHANNEL, encode(one))));
    let calls = calls
        .iter()
        .map(|(channel, body)| piece(Kind::Request, *channel, body));
    let mail = mail().map(|body| piece(Kind::Mail, replica::CHANNEL, &body));
    let hello = piece(Kind::Hello, 0, &Hello::operator().to_bytes());
    let both = [&hello[..], &mail[0]].join(SEPARATOR);
    calls.chain(mail).chain([hello, both]).collect()
}
