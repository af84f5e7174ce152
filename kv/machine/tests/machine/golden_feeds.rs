//! The bytes of transactions and feeds. Lines are added here, and never changed.

use super::golden::hex;
use kv_machine::command::Command;
use kv_redis::channels::{Classes, Filter, Kind, Message, Note};
use kv_wire::feed::{Call, Entry, Event, FeedReply, FeedRequest, Pause, Position, Setting, Topic};
use kv_wire::step::{Step, StepReply};
use kv_wire::txn::{
    Audience, Change, Claim, KeyState, Notice, Part, RemainingTtl, ShardRead, TxnId,
};
use std::sync::Arc;

const ID: TxnId = TxnId {
    primary: 1,
    version: 2,
    secret: 3,
};

fn message() -> Message {
    Message {
        channel: "c".into(),
        payload: "m".into(),
        sharded: true,
    }
}

#[track_caller]
pub(super) fn has(value: impl serde::Serialize, bytes: &str) {
    assert_eq!(hex(&value), bytes.replace(' ', ""));
}

#[test]
fn golden_transactions() {
    let claim = Claim {
        keys: [("k".into(), true)].into(),
        stores: Some(9),
        dated: false,
    };
    let expires = Some(RemainingTtl {
        ms: 4,
        unix_ms: Some(5),
    });
    let part = Arc::new(Part {
        changes: vec![
            ("k".into(), Change::Delete),
            ("k".into(), Change::Set("v".into(), expires)),
        ]
        .into(),
        notes: vec![
            Note::Published(message()),
            Note::Happened(Classes::STRING, "e".into(), "k".into()),
        ],
    });
    has(Step::Begin(3, claim.clone()), "02 03 01016b01 0109 00");
    has(Step::Lock(ID, claim), "03 010203 01016b01 0109 00");
    has(
        Step::Commit(ID, [(7, Arc::default())].into()),
        "04 010203 01 07 0000",
    );
    has(Step::Yield, "05");
    has(
        [
            Notice::Renew,
            Notice::Abort,
            Notice::Release,
            Notice::Forget,
        ],
        "00 01 02 04",
    );
    let finish = Command::Notice {
        shard: 7,
        id: ID,
        notice: Notice::Finish(part),
    };
    has(
        finish,
        "15 07 010203 03 02 016b00 016b01017601040105 02 000163016d01 01020165016b",
    );
    let audience = Audience {
        watched: true,
        subscribers: [2, 3],
    };
    let found = vec![KeyState {
        version: 8,
        len: 1,
        expires,
        value: Some("v".into()),
        audience,
        kind: kv_redis::Kind::String,
    }];
    let shard_read = ShardRead {
        version: 9,
        unix_ms: 6,
        key_states: found,
        classes: Classes::EXPIRED,
    };
    has(
        StepReply::Granted(ID, shard_read),
        "02 010203 0906 01 0801 01040105 010176 010203 00 40",
    );
}

#[test]
fn golden_feeds() {
    let (key, version, transaction) = (|| "k".into(), 9, Some(ID.into()));
    let at = Position {
        since: 4,
        ordinal: 5,
    };
    let request = FeedRequest {
        call: Call::Join(Topic::Key(key())),
        shards: vec![(7, Some(at))],
    };
    has(
        [
            Command::Feed(request.into()),
            Command::Trim,
            Command::EndFeeds,
        ],
        "16 0000016b 0107010405 17 18",
    );
    has(
        [Topic::Prefix(key()), Topic::Messages(3)].map(Call::Pull),
        "0101016b 010203",
    );
    let mark = Some(kv_wire::feed::Mark {
        list: 6,
        entries: 7,
    });
    has(Call::Follow(Topic::Prefix(key()), mark), "0c 01016b 010607");
    has(
        FeedReply::Followed(mark, vec![(1, vec![(key(), 6)])]),
        "0a 010607 01 01 01016b06",
    );
    let counts = vec![(
        Filter {
            kind: Kind::Sharded,
            name: key(),
        },
        6,
    )];
    has(
        Call::Listen {
            server: 3,
            number: 4,
            counts,
        },
        "02 0304 01 02016b06",
    );
    has(
        [Call::Count(Kind::Channel, None), Call::Setting],
        "030100 04",
    );
    let classes = Classes::parse(b"KEx").expect("known letters");
    has(Call::Set(Setting { stamp: 1, classes }), "05 01 c030");
    has(
        [
            FeedReply::At(at),
            FeedReply::Entries(vec![(key(), 6)]),
            FeedReply::Compacted,
            FeedReply::Done,
        ],
        "000405 0101016b06 02 03",
    );
    has(
        Event::Put {
            key: key(),
            value: Some("v".into()),
            version,
            transaction,
        },
        "00 016b 010176 09 010102",
    );
    has(
        Event::Delete {
            key: key(),
            version,
            transaction,
        },
        "01 016b 09 010102",
    );
    has(
        Event::Expire {
            key: key(),
            version,
        },
        "02 016b 09",
    );
    has(
        Entry::Changed(Event::Flush {
            slots: 1..=2,
            version,
        }),
        "00 03 0102 09",
    );
    has(
        [Entry::Published(message(), key()), Entry::Listening(4)],
        "01 0163016d01 016b 0204",
    );
    has(kv_redis::Op::from(message()), "01 17 0f 00 0163016d01");
}

#[test]
fn golden_pause() {
    let (stamp, is_over) = (5, true);
    let pause = Pause { stamp, is_over };
    has([Call::Pause, Call::SetPause(pause)], "0a 0b0501");
    has(FeedReply::Pause(pause), "09 0501");
}
