//! Payloads of `RESTORE` and `FUNCTION RESTORE`, without version and checksum. What is restored is
//! also used: a payload can describe what no commands would have made.
#![no_main]

use bytes::Bytes;
use fuzz::{Keys, request};
use kv_redis::{Kind, MAX_VALUE, Reply, dump};
use kv_thresholds::Threshold;

fuzz::target!(seeds, read);

/// Version 10, and the checksum that stands for "not computed".
const FOOTER: [u8; 10] = [10, 0, 0, 0, 0, 0, 0, 0, 0, 0];

fn uses(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::String => &[],
        Kind::Hash => &["HGETALL k", "HDEL k f"],
        Kind::List => &["LRANGE k 0 -1", "RPOP k"],
        Kind::Set => &["SMEMBERS k", "SPOP k"],
        Kind::SortedSet => &["ZRANGE k 0 -1 WITHSCORES", "ZPOPMIN k"],
        Kind::Json => &["JSON.GET k $..*", "JSON.DEL k $.*"],
        Kind::Stream => &[
            "XINFO STREAM k FULL",
            "XINFO CONSUMERS k g",
            "XPENDING k g",
            "XREADGROUP GROUP g c STREAMS k 0",
            "XADD k * f v",
            "XREADGROUP GROUP g c STREAMS k >",
            "XAUTOCLAIM k g d 0 0",
            "XINFO GROUPS k",
            "XGROUP DELCONSUMER k g c",
            "XTRIM k MAXLEN 1",
        ],
    }
}

fn read(input: &[u8]) -> bool {
    let payload = Bytes::from([input, &FOOTER].concat());
    let is_other =
        dump::read(&payload, MAX_VALUE).is_ok() | dump::read_libraries(&payload, MAX_VALUE).is_ok();
    let Ok(content) = dump::read_collection(&payload, MAX_VALUE) else {
        return is_other;
    };
    let again = dump::read_collection(&dump::write_collection(&content), 8 * MAX_VALUE);
    assert_eq!(again.as_ref(), Ok(&content));
    let mut keys = Keys::new(Threshold::LightWork.get() as u64);
    let reply = keys.run(&[request("RESTORE k 0"), vec![payload]].concat());
    keys.run(&request("DUMP k"));
    for line in uses(content.kind()) {
        keys.run(&request(line));
    }
    content.commands(&"k".into());
    reply == Some(Reply::ok())
}

/// Commands that make a key.
const MADE: &[&str] = &[
    "SET k value",
    "HSET k f 1 g two",
    "RPUSH k a 2 c",
    "SADD k a 2",
    "ZADD k 1.5 a -inf b",
    "JSON.SET k $ [1,2.5,{},null]",
    "XADD k 1-1 f v\nXADD k 2-0 f 300 g w\nXADD k 3-0 f v\nXGROUP CREATE k g 0\n\
     XREADGROUP GROUP g c COUNT 2 STREAMS k >\nXDEL k 1-1",
];

/// Forms that only Redis writes: LZF, an intset, a ziplist, listpacks, and JSON as CBOR.
const PACKED: &[&[u8]] = &[
    b"\x00\xc3\x05\x14\x00a\xe0\x0a\x00",
    b"\x0b\x0c\x02\0\0\0\x02\0\0\0\x01\0\x02\0",
    b"\x0d\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01f\x03\xf2\xff",
    b"\x11\x0c\x0c\0\0\0\x02\0\x81a\x02\x07\x01\xff",
    b"\x07\x81\x45\xe2\x52\x38\xdf\x91\x2c\x04\x05\x08\xa1\x61a\xd8\x40\x42\x01\xff\0",
    b"\x12\x01\x02\x0c\x0c\0\0\0\x02\0\x81a\x02\x07\x01\xff",
];

fn seeds() -> Vec<Vec<u8>> {
    let dumped = MADE.iter().map(|lines| {
        let mut keys = Keys::new(Threshold::LightWork.get() as u64);
        for line in lines.lines() {
            keys.run(&request(line));
        }
        match keys.run(&request("DUMP k")) {
            Some(Reply::Bulk(payload)) => payload,
            other => panic!("{lines}: {other:?}"),
        }
    });
    let library = dump::write_libraries(["#!lua name=a".into()].into_iter());
    let written = dumped.chain([library]);
    let written = written.map(|payload| payload[..payload.len() - FOOTER.len()].to_vec());
    written
        .chain(PACKED.iter().map(|seed| seed.to_vec()))
        .collect()
}
