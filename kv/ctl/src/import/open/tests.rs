use super::super::record::{Change, Record};
use super::*;
use bytes::{Bytes, BytesMut};
use kv_redis::collection::Content;
use kv_redis::dump::file::HEADER;
use kv_redis::op::Lifetime;
use kv_redis::{Protocol, Reply, database, dump};
use std::io::Write;

const LIBRARY: &str = "#!lua name=shop\nredis.register_function('f', function() end)";

fn record(number: u8, name: &'static str, change: Change) -> Item {
    Item::Record(Record {
        line: 0,
        key: database::key(number, &name.into()),
        change,
    })
}

fn set(value: impl Into<Bytes>) -> Change {
    Change::Set(value.into(), Lifetime::Unlimited)
}

fn list(elements: &[&'static str]) -> Bytes {
    dump::write_collection(&Content::List(
        elements.iter().map(|one| Bytes::from(*one)).collect(),
    ))
}

/// A string `a` that expires at 5 s, a library, and in database 3 a list `l`.
fn snapshot(is_base: bool) -> Vec<u8> {
    let dialect = Dialect::Redis(10);
    let mut out = dialect.header();
    out.extend(if is_base {
        &b"\xfa\x08aof-base\xc0\x01"[..]
    } else {
        b""
    });
    dump::file::put_key(&mut out, dialect, b"a", Some(5000), &dump::write(b"1"))
        .expect("a payload");
    dump::file::put_library(&mut out, LIBRARY.as_bytes());
    dump::file::put_select(&mut out, 3);
    dump::file::put_key(&mut out, dialect, b"l", None, &list(&["x"])).expect("a payload");
    let sum = dump::add_to_checksum(0, &out);
    dump::file::put_end(&mut out, sum);
    out
}

/// Commands that semicolons separate, in RESP.
fn commands(lines: &str) -> Vec<u8> {
    let mut out = BytesMut::from("#TS:1700000000\r\n");
    for line in lines.split("; ") {
        Reply::Array(line.split(' ').map(Reply::bulk).collect()).write(Protocol::V2, &mut out);
    }
    out.into()
}

fn read(input: &[u8]) -> Vec<Item> {
    let (items, result) = items(input, false);
    assert_eq!(result, Ok(()));
    items
}

fn refusal(input: &[u8]) -> String {
    items(input, false).1.expect_err("it is refused").why
}

#[test]
fn an_rdb_file_is_read_with_and_without_compression() {
    let (plain, mut gzip) = (
        snapshot(false),
        flate2::write::GzEncoder::new(Vec::new(), Default::default()),
    );
    gzip.write_all(&plain).expect("memory");
    let zstd = zstd::encode_all(&plain[..], 1).expect("memory");
    for input in [plain, gzip.finish().expect("memory"), zstd] {
        let string = record(0, "a", Change::Set("1".into(), Lifetime::Until(5000)));
        let list = record(3, "l", Change::Restore(list(&["x"]), Lifetime::Unlimited));
        assert_eq!(read(&input), [string, Item::Library(LIBRARY.into()), list]);
    }
}

#[test]
fn every_cut_and_every_changed_byte_of_an_rdb_file_is_named_with_an_offset() {
    let whole = snapshot(false);
    for at in HEADER..whole.len() {
        assert!(
            refusal(&whole[..at]).contains(&format!("only {at} bytes")),
            "{at}"
        );
        let mut changed = whole.clone();
        changed[at] ^= 0x10;
        assert!(refusal(&changed).starts_with("byte"), "{at}");
    }
}

#[test]
fn the_base_of_an_append_only_file_is_refused_without_its_commands() {
    let (all, result) = items(&snapshot(true), false);
    assert!(result.is_err_and(|stop| stop.why.contains("one part of")));
    assert!(!all.iter().any(|item| matches!(item, Item::Record(_))));
}

#[test]
fn an_append_only_file_is_replayed_as_if_no_time_had_passed() {
    let tail = commands(
        "incr a; persist a; select 3; multi; rpush l y; set b 1 pxat 7000; exec; swapdb 3 4; function delete shop",
    );
    assert_eq!(
        read(&[snapshot(true), tail].concat()),
        [
            record(0, "a", set("2")),
            record(4, "b", Change::Set("1".into(), Lifetime::Until(7000))),
            record(
                4,
                "l",
                Change::Restore(list(&["x", "y"]), Lifetime::Unlimited)
            ),
        ]
    );
}

#[test]
fn keys_keep_their_values_and_deadlines_on_their_way_between_memory_and_disk() {
    let rounds = (0..50).map(|n| {
        format!(
            "incr n; rpush l {n}; lpop l; set k{} {n}; del k{}",
            n % 20,
            n % 20
        )
    });
    let lines = format!(
        "set old 1; flushall; set n 0 pxat 9; rpush l x; {}",
        Vec::from_iter(rounds).join("; ")
    );
    let mut all = read(&commands(&lines));
    assert_eq!(
        all.pop(),
        Some(record(0, "n", Change::Set("50".into(), Lifetime::Until(9))))
    );
    assert_eq!(
        all.pop(),
        Some(record(
            0,
            "l",
            Change::Restore(list(&["49"]), Lifetime::Unlimited)
        ))
    );
    assert_eq!(all, []);
}

#[test]
fn the_options_that_only_a_file_has_are_dropped_from_a_stream_command() {
    let logged = "xadd s 1-1 a b; xadd s idmp limit 1 maxlen = 1 limit 9 2-1 limit 3; xtrim s minid = 1-0 limit 9";
    let mut all = read(&commands(logged));
    assert!(matches!(all.remove(0), Item::Left(Left::Other(why)) if why.contains("IDMP")));
    assert_eq!(
        all,
        read(&commands("xadd s 1-1 a b; xadd s maxlen 1 2-1 limit 3"))
    );
}

#[test]
fn a_torn_end_is_dropped_with_its_transaction_and_named() {
    let (kept, whole) = (
        commands("set a 1").len(),
        commands("set a 1; multi; incr a; incr a; exec"),
    );
    for len in kept + 1..whole.len() {
        let all = read(&whole[..len]);
        assert!(
            matches!(&all[0], Item::Left(Left::Other(why)) if why.contains(&format!("byte {kept} on")))
        );
        assert_eq!(all[1..], [record(0, "a", set("1"))]);
    }
}

#[test]
fn a_command_that_cannot_be_replayed_stops_the_import_before_any_write() {
    for line in [
        "bf.add b 1",
        "eval x 0",
        "lpush a 1",
        "sort l by w* store d",
    ] {
        let input = commands(&format!("set a 1; {line}"));
        let (all, result) = items(&input, false);
        assert!(
            all.is_empty() && result.is_err_and(|stop| stop.why.starts_with("byte 43: ")),
            "{line}"
        );
        let (all, result) = items(&input, true);
        match line.starts_with("bf.") {
            true => assert!(matches!(
                &all[..],
                [Item::Left(Left::Key { .. }), Item::Record(_)]
            )),
            false => assert!(all.is_empty() && result.is_err(), "{line}"),
        }
    }
    assert!(
        refusal(&[commands("set a 1"), b"\0\0\r\n".into()].concat())
            .starts_with("byte 43: the file is damaged")
    );
    assert!(items(&commands("select 16"), true).1.is_err());
}
