//! The bytes of commands, rows and messages. Logs and state files contain them, and other builds
//! send them. So lines are added here, and never changed.

use super::harness::{append, cas, delete, put};
use kv_machine::absence;
use kv_machine::chunk::{Chunk, CopiedRow};
use kv_machine::command::{Ack, Command, Enter, Skip};
use kv_machine::keys;
use kv_machine::state::{
    Counters, Cursor, Layout, Meta, MoreCounters, Row, ShardRange, ShardRow, Tombstone,
};
use kv_machine::value::{Head, PIECE_BYTES, Stored};
use kv_machine::wire::moves::{GroupRef, MoveCall, MoveReply, MoveRequest};
use kv_wire::api::{MAX_VALUE, Outcome, Request, Response};
use raft::session::{Refusal, Seq};

pub(super) fn hex<T: serde::Serialize>(value: &T) -> String {
    postcard::to_vec(value)
        .expect("plain data")
        .iter()
        .map(|b| format!("{b:02x}"))
        .collect()
}

/// The bytes in logs.
#[test]
fn golden_commands() {
    let seq = Seq {
        session: 3,
        seq: 300,
        acked: 299,
    };
    let ops = vec![
        put("k", "v"),
        append("k", "v"),
        delete("k"),
        cas("k", None, Some("v")),
    ];
    let cursor = Cursor { key: "kx".into() };
    let row = CopiedRow {
        key: "kx".into(),
        value: "v".into(),
    };
    let chunk = Chunk {
        rows: vec![row],
        changes: 300,
        next: Some(Cursor { key: "ky".into() }),
    };
    let owners = vec![
        ShardRange {
            shards: 10,
            owner: Some(1),
        },
        ShardRange {
            shards: 2,
            owner: None,
        },
    ];
    let run = |shards, owner| ShardRange { shards, owner };
    let commands = [
        (Command::Bootstrap { id: 258 }, "008202"),
        (
            Command::Dated {
                unix_ms: 300,
                command: Box::new(Command::Expire { shard: 9 }),
            },
            "0dac020c09",
        ),
        (Command::Level { level: 2 }, "0102"),
        (Command::Open { shard: 9 }, "0209"),
        (
            Command::Close {
                shard: 9,
                session: 3,
            },
            "030903",
        ),
        (
            Command::Write { shard: 9, seq, ops },
            "040903ac02ab020400016b017601016b017602016b03016b00010176",
        ),
        (
            Command::Enter(Enter {
                num: 4,
                owners,
                uids: vec![(1, 258)],
            }),
            "0504020a01010200010182 02",
        ),
        (Command::Freeze { shard: 9, num: 4 }, "060904"),
        (
            Command::Install {
                shard: 9,
                num: 4,
                from: cursor,
                chunk,
            },
            "0709 04 026b78 01 026b78 0176 ac02 01 026b79",
        ),
        (Command::Release { shard: 9, num: 4 }, "080904"),
        (
            Command::Sweep {
                shard: 9,
                incarnation: 4,
            },
            "090904",
        ),
        (
            Command::Skip(Skip {
                from: 4,
                to: 300,
                owners: vec![run(2, None)],
                holders: vec![run(1, Some(1)), run(1, None)],
            }),
            "0a 04 ac02 01 0200 02 01 01 01 01 00",
        ),
    ];
    for (command, golden) in commands {
        assert_eq!(hex(&command), golden.replace(' ', ""), "{command:?}");
        assert_eq!(Command::from_bytes(&command.to_bytes()), Some(command));
    }
    assert_eq!(hex(&Ack::Done), "00");
    assert_eq!(hex(&Ack::Refused("x".into())), "010178");
}

/// The bytes in state files.
#[test]
fn golden_rows() {
    fn check<T: Row + PartialEq + std::fmt::Debug>(row: T, golden: &str) {
        let bytes = row.to_row();
        let found: String = bytes.iter().map(|b| format!("{b:02x}")).collect();
        assert_eq!(found, golden, "{row:?}");
        assert_eq!(T::from_row(&bytes).expect("its own bytes"), row);
    }
    check(
        Meta {
            uid: Some(258),
            level: 1,
            config: 300,
        },
        "0001820201ac02",
    );
    check(
        Counters {
            keys: 2,
            bytes: 300,
            more: MoreCounters::default(),
        },
        "0002ac02",
    );
    check(
        Counters {
            keys: 2,
            bytes: 300,
            more: MoreCounters {
                expiring: Some(1),
                created: 7,
            },
        },
        "0102ac02010107",
    );
    check(300u64, "00ac02");
    check(
        ShardRow {
            flushed: Some(9),
            ..ShardRow::serving(4)
        },
        "01020400000000000009",
    );
    check(
        ShardRow {
            clock: -2,
            copy_passes: kv_machine::state::CopyPasses {
                attempt: 1,
                pass: 2,
                began_ms: 300,
                received: 7,
            },
            ..ShardRow::serving(4)
        },
        "02020400000000000000030102ac0207",
    );
    check(
        Tombstone {
            bytes: 300,
            swept: "kx".into(),
        },
        "00ac02026b78",
    );
    check(
        Layout {
            owners: vec![Some(1), Some(1), None],
            holders: vec![Some(1), Some(1), Some(2)],
        },
        "000202010101000202010101 0102".replace(' ', "").as_str(),
    );
    let mut row = ShardRow::arriving(4, 2);
    row.cursor = Cursor { key: "kx".into() };
    row.changes = 300;
    check(
        row,
        "00010400000102 00 026b78 ac02".replace(' ', "").as_str(),
    );
    assert!(Meta::from_row(&[9]).is_err());
}

/// The rows of keys, in state files and in chunks between groups.
#[test]
fn golden_rows_of_keys() {
    let golden: [(Option<u64>, Stored, &[u8]); 5] = [
        (
            None,
            Stored::Whole("hi".into()),
            &[1, 1, 0, 0, 0, 0, 0, 0, 0, 1, 44, b'h', b'i'],
        ),
        (
            None,
            Stored::Whole("".into()),
            &[1, 1, 0, 0, 0, 0, 0, 0, 0, 1, 44],
        ),
        (
            None,
            Stored::Pieces(PIECE_BYTES + 1),
            &[1, 1, 1, 0, 0, 0, 0, 0, 0, 1, 44, 0, 0, 64, 1],
        ),
        (
            Some(258),
            Stored::Whole("hi".into()),
            &[
                1, 1, 2, 0, 0, 0, 0, 0, 0, 1, 44, 0, 0, 0, 0, 0, 0, 1, 2, b'h', b'i',
            ],
        ),
        (
            Some(258),
            Stored::Pieces(PIECE_BYTES + 1),
            &[
                1, 1, 3, 0, 0, 0, 0, 0, 0, 1, 44, 0, 0, 0, 0, 0, 0, 1, 2, 0, 0, 64, 1,
            ],
        ),
    ];
    for (deadline, value, golden) in golden {
        let head = Head {
            change: 300,
            noticed: None,
            deadline,
            unix_ms: None,
            value,
        };
        assert_eq!(head.to_row(), golden, "{head:?}");
        assert_eq!(Head::from_row(&golden.to_vec().into()), Ok(head));
    }
    let regrouped = Head {
        change: 300,
        noticed: Some(9),
        deadline: None,
        unix_ms: None,
        value: Stored::Collection(kv_redis::Kind::Stream, 2, "hi".into()),
    };
    let golden = b"\x01\x06\x10\0\0\0\0\0\0\x01\x2c\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x02hi";
    assert_eq!(regrouped.to_row(), &golden[..]);
    assert_eq!(Head::from_row(&golden[..].into()), Ok(regrouped));
    let dated = Head {
        change: 300,
        noticed: None,
        deadline: Some(258),
        unix_ms: Some(7),
        value: Stored::Whole("hi".into()),
    };
    let golden = b"\x01\x01\x06\0\0\0\0\0\0\x01\x2c\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\0\x07hi";
    assert_eq!(dated.to_row()[..], golden[..]);
    assert_eq!(Head::from_row(&dated.to_row()), Ok(dated));
    assert_eq!(
        keys::deletions(9, 4, absence::bucket(b"k"))[13..],
        *b"t\0\x1d"
    );
    // The slot (7629), the lower half of the hash, and the key.
    let data = keys::data(9, 4, b"k");
    assert_eq!(data[13..], *b"k\x1d\xcd\x4f\xda\x88\x1dk");
    let deadline = keys::deadline(9, 4, 258, &data);
    assert_eq!(
        deadline[13..],
        *b"e\0\0\0\0\0\0\x01\x02\x1d\xcd\x4f\xda\x88\x1dk"
    );
    assert_eq!(keys::piece(9, 4, b"k", 258)[13..], *b"pk\0\0\x01\x02");
    assert_eq!(PIECE_BYTES, 16_384, "part of the format");
}

/// A row that a newer build may have written, or that is damaged, is not read as something else.
#[test]
fn a_row_of_a_key_that_is_not_known_is_refused() {
    let good = [1, 1, 0, 0, 0, 0, 0, 0, 0, 1, 44, b'h', b'i'];
    let with = |at: usize, byte: u8| {
        let mut row = good;
        row[at] = byte;
        row.to_vec()
    };
    let long = |len: u32| [&[1, 1, 1][..], &[0; 8], &len.to_be_bytes()].concat();
    let unknown = [
        ("version", with(0, 2)),
        ("kind", with(1, 2)),
        ("a deadline that is cut", with(2, 2)),
        ("flags", with(2, 128)),
        ("cut", good[..10].to_vec()),
        ("nothing", Vec::new()),
        ("too short for pieces", long(PIECE_BYTES as u32)),
        ("longer than a value", long(MAX_VALUE as u32 + 1)),
        ("a length that is cut", long(70_000)[..14].to_vec()),
        (
            "too long for a row",
            [&good[..], &[0; PIECE_BYTES]].concat(),
        ),
    ];
    for (name, row) in unknown {
        let refused = Head::from_row(&row.into()).expect_err(name);
        assert!(
            refused.contains("or of a newer version"),
            "{name}: {refused}"
        );
    }
}

/// The bytes between groups, and between clients and servers.
#[test]
fn golden_messages() {
    let (from, to) = (GroupRef { group: 2, uid: 5 }, GroupRef { group: 1, uid: 6 });
    let ask = |request| MoveCall {
        from,
        to,
        num: 4,
        request,
    };
    assert_eq!(
        hex(&ask(MoveRequest::Pull {
            shard: 9,
            from: Cursor::default()
        })),
        "0205010604 000900".replace(' ', "")
    );
    assert_eq!(
        hex(&ask(MoveRequest::Installed { shards: vec![9] })),
        "0205010604010109"
    );
    assert_eq!(
        hex(&ask(MoveRequest::Arrived { shards: vec![9] })),
        "0205010604020109"
    );
    assert_eq!(hex(&ask(MoveRequest::Size { shard: 9 })), "02050106040309");
    let (shard, from, level) = (9, Cursor::default(), 3);
    assert_eq!(
        hex(&ask(MoveRequest::PullAt { shard, from, level })),
        "020501060404090003"
    );
    let answers = [
        (
            MoveReply::Rows(Chunk {
                rows: vec![],
                changes: 3,
                next: None,
            }),
            "00000300",
        ),
        (MoveReply::NotYet, "01"),
        (MoveReply::Gone, "02"),
        (MoveReply::Installed(vec![9]), "030109"),
        (MoveReply::Noted, "04"),
        (MoveReply::NotLeader(Some("a:1".into())), "050103613a31"),
        (MoveReply::Refused("x".into()), "060178"),
        (MoveReply::Busy, "07"),
        (MoveReply::Malformed, "08"),
        (MoveReply::Size(300), "09ac02"),
    ];
    for (answer, golden) in answers {
        assert_eq!(hex(&answer), golden, "{answer:?}");
        assert_eq!(MoveReply::from_bytes(&answer.to_bytes()), answer);
    }
    assert_eq!(MoveReply::from_bytes(&[200]), MoveReply::Malformed);
    let requests = [
        (
            Request::Get {
                shard: 9,
                key: "k".into(),
            },
            "0009016b",
        ),
        (Request::Open { shard: 9 }, "0109"),
        (
            Request::Close {
                shard: 9,
                session: 3,
            },
            "020903",
        ),
        (
            Request::Write {
                shard: 9,
                seq: Seq {
                    session: 3,
                    seq: 2,
                    acked: 1,
                },
                ops: vec![put("k", "v")],
            },
            "03090302010100016b0176",
        ),
        (Request::Identify, "04"),
        (Request::Status, "05"),
    ];
    for (request, golden) in requests {
        assert_eq!(hex(&request), golden, "{request:?}");
    }
    let responses = [
        (Response::Value(Some("v".into())), "00010176"),
        (Response::Session(3), "0103"),
        (Response::Closed, "02"),
        (
            Response::Written(vec![Outcome::Swapped, Outcome::Aborted]),
            "03020205",
        ),
        (
            Response::WrongGroup {
                config: 4,
                owner: Some(2),
            },
            "04040102",
        ),
        (Response::Refused(Refusal::Gap(2)), "050202"),
        (Response::Invalid("x".into()), "060178"),
        (Response::NotLeader(None), "0700"),
        (Response::Busy, "08"),
        (Response::Unknown, "09"),
    ];
    for (response, golden) in responses {
        assert_eq!(hex(&response), golden, "{response:?}");
    }
}
