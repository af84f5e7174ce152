//! Files for `kvctl import`: JSON lines and commands of Redis, in UTF-8 and UTF-16; RDB and
//! append-only files.
#![no_main]

use bytes::{Bytes, BytesMut};
use kv_redis::collection::Content;
use kv_redis::dump::file::Dialect;
use kv_redis::{Protocol, Reply, dump};

fuzz::target!(seeds, read);

fn read(input: &[u8]) -> bool {
    !kv_ctl::imported(input).is_empty()
}

const TEXTS: &[&str] = &[
    r#"{"key":"ü🙂","value":"a\r\n","expires_at_ms":1893456000000,"db":1}"#,
    "# a comment\r\n{\"key_hex\":\"fF00\",\"value_base64\":\"AP8=\",\"ttl_ms\":1.5e3}\r\n",
    r#"{"key_base64":"AA==","value_hex":"00","ttl_ms":"7"}"#,
    r#"{"key":7,"payload_base64":"AQEBYQoAAAAAAAAAAAA="}"#,
    "SELECT 1\nSET a \"b\\x00\" PXAT 1893456000000\nSETEX a 2 'b c'\nPSETEX a 2 b\nMSET a 1 b 2\n",
    "DEL a b\nUNLINK a\nEXPIRE a 1\nPEXPIRE a 1\nEXPIREAT a 1893456000\nPERSIST a\n",
    // A checksum of 0 fits every payload.
    r#"RESTORE a 1893456000000 "\x01\x01\x01a\n\x00\x00\x00\x00\x00\x00\x00\x00\x00" REPLACE ABSTTL"#,
    r#"RESTORE a 5 "\x01\x01\xc3\x05\x14\x00a\xe0\n\x00\n\x00\x00\x00\x00\x00\x00\x00\x00\x00" REPLACE"#,
];

/// The end of an RDB file, with a checksum that fits every one.
const END: &[u8] = b"\xff\0\0\0\0\0\0\0\0";
/// A zipmap, scores as text, a ziplist, a key of a module, and hints before a key.
const ENTRIES: &[&[u8]] = &[
    b"\x09\x01k\x08\x01\x01f\x01\x01v-\xff",
    b"\x03\x01k\x02\x01a\x031.5\x01b\xfe",
    b"\x0a\x01k\x0d..........\0\xf2\xff",
    b"\x07\x01k\x01\x05\x02{}\x03....\0",
    b"\xfb\x01\x01\xf4\x01\x01\x01\xfd....\xf8\x01\xf9\x01\0\x01k\x01v",
];

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds: Vec<_> = TEXTS.iter().map(|text| text.as_bytes().to_vec()).collect();
    for unit in [u16::to_le_bytes, u16::to_be_bytes] {
        let marked = format!("\u{feff}{}", TEXTS[0]);
        seeds.push(marked.encode_utf16().flat_map(unit).collect());
    }
    let list = dump::write_collection(&Content::List(vec!["a".into()]));
    for payload in [dump::write(b"value"), list] {
        let words: [Bytes; 5] = [
            "RESTORE".into(),
            "k".into(),
            "0".into(),
            payload,
            "REPLACE".into(),
        ];
        let mut file = BytesMut::new();
        Reply::Array(words.map(Reply::Bulk).into()).write(Protocol::V2, &mut file);
        seeds.push(file.to_vec());
    }
    let timed = Content::TimedHash(vec![("f".into(), "v".into())], vec![("f".into(), 9)]);
    for dialect in [Dialect::Redis(12), Dialect::Valkey] {
        let mut file = dialect.header();
        dump::file::put_select(&mut file, 1);
        dump::file::put_key(
            &mut file,
            dialect,
            b"k",
            Some(5),
            &dump::write_collection(&timed),
        )
        .expect("a payload");
        seeds.push([&file[..], END].concat());
    }
    for entry in ENTRIES {
        seeds.push([b"REDIS0010\0\x01a\xc0\x07", *entry, END].concat());
    }
    let tail = b"*2\r\n$4\r\nINCR\r\n$1\r\na\r\n";
    seeds.push([b"REDIS0010\xfa\x08aof-base\xc0\x01", END, tail].concat());
    seeds
}
