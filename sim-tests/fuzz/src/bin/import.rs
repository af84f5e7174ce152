//! Files for `kvctl import`: JSON lines and commands of Redis, in UTF-8 and UTF-16.
#![no_main]

use bytes::{Bytes, BytesMut};
use kv_redis::collection::Content;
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
    seeds
}
