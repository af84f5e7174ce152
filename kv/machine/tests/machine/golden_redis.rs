//! Bytes of Redis commands in the log and between servers. These lines are added to, and never
//! changed.

use super::redis::op;
use kv_redis::{Read, Reply};
use kv_wire::api::{Op, Outcome};

const GOLDEN: &[(&str, &str)] = &[
    ("set k v", "040100016b0176000000"),
    ("set k v nx px 300", "040100016b01760102d80400"),
    ("set k v xx keepttl get", "040100016b0176020102"),
    ("set k v ifeq w", "040100016b01760301770000"),
    ("set k v ifne w", "040100016b01760401770000"),
    ("setnx k v", "040100016b0176010001"),
    ("mset k v l w", "04010102016b0176016c0177"),
    ("msetnx k v", "04010201016b0176"),
    ("append k v", "040103016b0176"),
    ("setrange k 300 v", "040104016bac020176"),
    ("incrby k -2", "040105016b03"),
    ("incrbyfloat k 1.5", "040106016b03312e35"),
    ("getdel k", "040107016b"),
    ("getex k persist", "040108016b00"),
    ("del k l", "04010902016b016c"),
    ("delifeq k v", "04010a016b0176"),
    ("renamenx k l", "04010b016b016c01"),
    ("copy k l replace", "04010c016b016c01"),
    ("pexpire k 300 gt", "04010d016bd80400000100"),
    ("persist k", "04010e016b"),
    ("setbit k 7 1", "040110016b0701"),
    ("bitop xor k l m", "04011102016b02016c016d"),
    (
        "bitfield k set u8 0 255 overflow sat incrby i5 #1 -1 get u4 0",
        "040112016b0301000800fe030002010505010100000400",
    ),
    ("pfadd k a b", "040113016b0201610162"),
    ("pfmerge k l", "040114016b01016c"),
    ("get k", "040000016b"),
    ("mget k l", "04000102016b016c"),
    ("strlen k", "040002016b"),
    ("getrange k 0 -1", "040003016b0001"),
    ("exists k", "04000401016b"),
    ("type k", "040005016b"),
    ("ttl k", "040006016b01"),
    ("pexpiretime k", "040007016b00"),
    ("getv k", "040008016b"),
    ("dump k", "040009016b"),
    ("getbit k 7", "04000a016b07"),
    ("bitcount k 0 -1 bit", "04000b016b0100010101"),
    ("bitpos k 1 2", "04000c016b0101040000"),
    ("bitfield_ro k get u8 0", "04000d016b01000800"),
    ("pfcount k", "04000e01016b"),
    (
        "lcs k l idx minmatchlen 3 withmatchlen",
        "04000f016b016c00010301",
    ),
    ("set k v pxat 300", "040100016b01760003d80400"),
    ("pexpireat k 300 gt", "040115016bd80400000100"),
];

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn golden_redis_commands() {
    let found: Vec<(&str, String)> = GOLDEN
        .iter()
        .map(|(line, _)| {
            let bytes = postcard::to_vec(&op(line)).expect("plain data");
            assert_eq!(postcard::from_bytes(&bytes), Ok(op(line)), "{line}");
            (*line, hex(&bytes))
        })
        .collect();
    let expected = GOLDEN.iter().map(|(line, hex)| (*line, (*hex).to_owned()));
    assert_eq!(found, expected.collect::<Vec<_>>());
}

#[test]
fn golden_replies() {
    let others = [
        Op::Redis(kv_redis::Op::Read(Read::Versions(vec!["k".into()]))),
        Op::Expect {
            key: "k".into(),
            version: Some(300),
        },
    ];
    assert_eq!(
        hex(&postcard::to_vec(&others).unwrap()),
        "04001401016b05016b01ac02"
    );
    let outcomes = [
        Outcome::Reply(Reply::Array(vec![
            Reply::ok(),
            Reply::Error("ERR no".into()),
            Reply::Integer(-1),
            Reply::bulk("v"),
            Reply::Null,
            Reply::Moment {
                remaining_ms: 300,
                seconds: true,
            },
        ])),
        Outcome::Unchanged,
        Outcome::Changed,
        Outcome::Forgotten,
    ];
    assert_eq!(
        hex(&postcard::to_vec(&outcomes).unwrap()),
        "06060600024f4b0106455252206e6f0201030176040cd80401070809"
    );
}

#[test]
fn golden_commands_of_level_3() {
    let ops = [
        kv_redis::Op::Write(kv_redis::Write::Flush),
        kv_redis::Op::Read(Read::Watch(vec!["k".into()])),
        kv_redis::Op::Read(Read::Sizes),
    ];
    assert_eq!(hex(&postcard::to_vec(&ops).unwrap()), "0116001501016b0016");
}
