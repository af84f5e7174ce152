use super::super::record::Change;
use super::*;
use bytes::Bytes;
use kv_redis::op::Lifetime;
use std::io;

const AT: i64 = 1_893_456_000_000;

fn read_from(bytes: &[u8], from_line: u64, skips_bad: bool) -> (Vec<Item>, Result<(), Stop>) {
    let source = Source {
        bytes: Box::new(io::Cursor::new(bytes.to_vec())),
        from_line,
        skips_bad,
    };
    let mut items = Vec::new();
    let result = source.read_into(&mut |item| items.push(item));
    (items, result)
}

fn read(bytes: &[u8]) -> Vec<Item> {
    let (items, result) = read_from(bytes, 1, false);
    assert_eq!(result, Ok(()), "{}", bytes.escape_ascii());
    items
}

fn item(line: u64, key: &[u8], change: Change) -> Item {
    let key = Bytes::copy_from_slice(key);
    Item::Record(Record { line, key, change })
}

fn set(line: u64, key: &[u8], value: &[u8], lifetime: Lifetime) -> Item {
    item(
        line,
        key,
        Change::Set(Bytes::copy_from_slice(value), lifetime),
    )
}

#[test]
fn json_lines_are_read_however_they_were_saved() {
    let text = concat!(
        "{\"key\":\"ü🙂\",\"value\":\" a\\r\\n\",\"expires_at_ms\":1893456000000}\n",
        "\n# a comment\n",
        " { \"value_base64\": \"AP8=\", \"key_hex\": \"fF00\", \"ttl_ms\": 1.5e3 } \n",
        "{\"key\":\"\",\"value\":-7,\"expires_at_ms\":null}\n",
    );
    let expected = [
        set(1, "ü🙂".as_bytes(), b" a\r\n", Lifetime::Until(AT)),
        set(4, b"\xff\0", b"\0\xff", Lifetime::Limited(1500)),
        set(5, b"", b"-7", Lifetime::Unlimited),
    ];
    let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect();
    let forms: [Vec<u8>; 6] = [
        text.into(),
        text.trim_end().into(),
        text.replace('\n', "\r").into(),
        marked.clone().into(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ];
    for form in forms {
        assert_eq!(read(&form), expected);
    }
}

#[test]
fn commands_are_read_with_lengths_or_as_typed() {
    let text = b"SELECT 0\n*5\r\n$3\r\nset\r\n$1\r\n\xff\r\n$4\r\na\r\nb\r\n$4\r\nPXAT\r\n\
        $13\r\n1893456000000\r\nSETEX a 2 \"b c\"\n*2\n$3\nDEL\n$1\na\nmset b 1 c 2\n\
        expireat b 1893456000\npersist c";
    let expected = [
        set(2, b"\xff", b"a\r\nb", Lifetime::Until(AT)),
        set(14, b"a", b"b c", Lifetime::Limited(2000)),
        item(15, b"a", Change::Delete),
        set(20, b"b", b"1", Lifetime::Unlimited),
        set(20, b"c", b"2", Lifetime::Unlimited),
        item(21, b"b", Change::Expire(Lifetime::Until(AT))),
        item(22, b"c", Change::Expire(Lifetime::Unlimited)),
    ];
    assert_eq!(read(text), expected);
    assert_eq!(read_from(text, 15, false).0, expected[2..]);
}

#[test]
fn a_bad_line_is_named_and_ends_the_reading_unless_it_is_skipped() {
    let long_key = format!(r#"{{"key":"{}","value":""}}"#, "k".repeat(65_537));
    for (line, says) in [
        (&br#"{"key":"a"}"#[..], "one of value"),
        (br#"{"key":"a","value":null}"#, "one of value"),
        (br#"{"key":"a","key_hex":"61","value":""}"#, "one of key"),
        (br#"{"key":"a","key":"b","value":""}"#, "duplicate field"),
        (br#"{"key":"a","value":"","ttl":5}"#, "unknown field `ttl`"),
        (br#"{"key":"a","value":1.10}"#, "text in quotes"),
        (br#"{"key":"a","value_hex":"abc"}"#, "value_hex"),
        (br#"{"key":"a","value_hex":"+1"}"#, "value_hex"),
        (br#"{"key":"a","value":"","ttl_ms":-1}"#, "not a lifetime"),
        (
            br#"{"key":"a","value":"","expires_at_ms":1893456000}"#,
            "milliseconds since",
        ),
        (br#"{"key":"a","value":"b"} x"#, "column 25"),
        (br#"{"key":"a","val"#, "cut off"),
        (b"{\"key\":\"\xe9\",\"value\":\"\"}", "UTF-8"),
        (b"SET a b", "expected an object"),
        (long_key.as_bytes(), "the limit is 65536"),
    ] {
        let good = br#"{"key":"k","value":"v"}"#;
        let text = [good, line, good].join(&b'\n');
        let good = |line| set(line, b"k", b"v", Lifetime::Unlimited);
        let (items, result) = read_from(&text, 1, false);
        let stop = result.expect_err(says);
        assert!(stop.why.contains(says), "{stop:?}");
        assert_eq!((items, stop.line), (vec![good(1)], Some(2)));
        let skipped = vec![good(1), Item::Left(Left::Line(2, stop.why)), good(3)];
        assert_eq!(read_from(&text, 1, true), (skipped, Ok(())));
    }
}

#[test]
fn what_cannot_be_skipped_ends_the_reading() {
    for (text, says) in [
        (
            &b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\n\xc3\xbc\r\n"[..],
            "does not have 1 bytes",
        ),
        (
            b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2\r\nv\r\nSET a b\r\n",
            "does not have 2 bytes",
        ),
        (b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nva", "ends within"),
        (
            b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$99999999999\r\n",
            "too long",
        ),
        (b"SELECT 16\nSET a b", "0 to 15"),
        (b"[\n{\"key\":\"a\",\"value\":\"b\"}\n]", "jq -c"),
        (b"\xff\xfe{\0\x00\xd8", "UTF-16"),
    ] {
        let (items, result) = read_from(text, 1, true);
        assert_eq!(items, []);
        assert!(
            result.as_ref().is_err_and(|stop| stop.why.contains(says)),
            "{result:?}"
        );
    }
}

#[test]
fn damaged_utf_16_ends_the_reading_at_its_line() {
    let good = "\u{feff}SET a \u{fffd}\r\nSET b c";
    let before = [set(1, b"a", "\u{fffd}".as_bytes(), Lifetime::Unlimited)];
    for unit in [u16::to_le_bytes, u16::to_be_bytes] {
        let file = |more: &[u16]| {
            let units = good.encode_utf16().chain(more.iter().copied());
            Vec::from_iter(units.flat_map(unit))
        };
        let half_a_unit = [file(&[]), vec![0]].concat();
        let lone_surrogates = [&[0xd800, 0x0a][..], &[0xdc00, 0x0a], &[0xd800]].map(file);
        for bytes in lone_surrogates.into_iter().chain([half_a_unit]) {
            let (items, result) = read_from(&bytes, 1, true);
            let stop = result.expect_err("it is damaged");
            assert!(stop.why.contains("UTF-16"), "{stop:?}");
            assert_eq!((&items[..], stop.line), (&before[..], Some(2)));
        }
    }
}

#[test]
fn utf_16_may_arrive_byte_by_byte() {
    let units = "\u{feff}SET a 🙂🙂\nSET b 🙂".encode_utf16();
    let mut bytes: Box<dyn Read + Send> = Box::new(io::empty());
    for byte in units.flat_map(u16::to_le_bytes) {
        bytes = Box::new(bytes.chain(io::Cursor::new([byte])));
    }
    let source = Source {
        bytes,
        from_line: 1,
        skips_bad: false,
    };
    let mut items = Vec::new();
    assert_eq!(source.read_into(&mut |item| items.push(item)), Ok(()));
    assert_eq!(items, read("SET a 🙂🙂\nSET b 🙂".as_bytes()));
}

#[test]
fn a_command_that_cannot_be_repeated_is_a_bad_line() {
    for text in [
        "INCR a",
        "SET a b NX",
        "SET a b c d",
        "HSET h a b",
        "MSET a 1 b",
        "key,value",
    ] {
        let (items, result) = read_from(text.as_bytes(), 1, false);
        assert_eq!((items, result.expect_err(text).line), (vec![], Some(1)));
    }
}
