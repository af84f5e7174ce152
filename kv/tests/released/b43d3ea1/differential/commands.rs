//! Random commands on keys, for comparisons of whatever carries them out.

use bytes::Bytes;
use world::rng::Rng;

fn any(rng: &mut Rng, choices: &[&'static str]) -> Bytes {
    Bytes::from_static(rng.pick(choices).as_bytes())
}

fn key(rng: &mut Rng) -> Bytes {
    any(rng, &["a", "b", "c", "d", "", "\0x"])
}

fn integer(rng: &mut Rng) -> Bytes {
    match rng.below(12) {
        0 => any(
            rng,
            &[
                "9223372036854775807",
                "-9223372036854775808",
                "9223372036854775808",
                "x",
                "",
                " 1",
                "+1",
                "01",
            ],
        ),
        1 => rng.below(1000).to_string().into(),
        n if n < 5 => format!("-{}", 1 + rng.below(20)).into(),
        _ => rng.below(20).to_string().into(),
    }
}

fn value(rng: &mut Rng) -> Bytes {
    match rng.below(8) {
        0 => integer(rng),
        1 => any(
            rng,
            &[
                "3.0e3", "0.1", "-1.5", "1e2", "5.0", "10.50", "abc", ".", "1e400", "inf",
            ],
        ),
        2 => Bytes::new(),
        3 => std::iter::once(b'b')
            .chain((0..rng.below(70)).map(|_| rng.next_u64() as u8))
            .collect(),
        4 => vec![rng.pick(&[0u8, 0xff]); rng.below(20) as usize].into(),
        _ => any(
            rng,
            &["foo", "foobar", "barfoo", "hello world", "f\r\no", "\u{fc}"],
        ),
    }
}

/// A random command on a few keys. Most are valid.
pub fn command(rng: &mut Rng) -> Vec<Bytes> {
    const NAMES: &[&str] = &[
        "get",
        "set",
        "setnx",
        "getset",
        "getdel",
        "getex",
        "append",
        "strlen",
        "getrange",
        "substr",
        "setrange",
        "incr",
        "decr",
        "incrby",
        "decrby",
        "incrbyfloat",
        "mget",
        "mset",
        "msetnx",
        "lcs",
        "del",
        "unlink",
        "exists",
        "touch",
        "type",
        "rename",
        "renamenx",
        "copy",
        "expire",
        "pexpire",
        "expireat",
        "ttl",
        "persist",
        "setbit",
        "getbit",
        "bitcount",
        "bitpos",
        "bitop",
        "bitfield",
        "bitfield_ro",
        "pfadd",
        "pfcount",
        "pfmerge",
        "setex",
        "psetex",
    ];
    let name = rng.pick(NAMES);
    let mut args: Vec<Bytes> = vec![name.into()];
    let some = 1 + rng.below(3);
    match name {
        "set" => {
            args.extend([key(rng), value(rng)]);
            for _ in 0..rng.below(3) {
                match rng.below(7) {
                    0 => args.push("nx".into()),
                    1 => args.push("XX".into()),
                    2 => args.push("get".into()),
                    3 => args.push("keepttl".into()),
                    4 => args.extend(["ex".into(), "1000".into()]),
                    5 => args.extend(
                        ["px".into(), integer(rng)]
                            .map(|a| if a == "1" { "100000".into() } else { a }),
                    ),
                    _ => args.push("foo".into()),
                }
            }
            // Short lifetimes would end at other moments there.
            args = args.into_iter().collect();
            if args.iter().any(|a| a == "px") {
                args.retain(|a| a != "px");
            }
        }
        "getex" => {
            args.push(key(rng));
            match rng.below(4) {
                0 => args.push("persist".into()),
                1 => args.extend(["ex".into(), "1000".into()]),
                2 => args.push("ex".into()),
                _ => {}
            }
        }
        "append" | "setnx" | "getset" => args.extend([key(rng), value(rng)]),
        "getrange" | "substr" => args.extend([key(rng), integer(rng), integer(rng)]),
        "setrange" => args.extend([key(rng), integer(rng), value(rng)]),
        "incrby" | "decrby" => args.extend([key(rng), integer(rng)]),
        "incrbyfloat" => args.extend([key(rng), value(rng)]),
        "mget" | "del" | "unlink" | "exists" | "touch" => args.extend((0..some).map(|_| key(rng))),
        "mset" | "msetnx" => {
            for _ in 0..some {
                args.extend([key(rng), value(rng)]);
            }
            if rng.one_in(10) {
                args.pop();
            }
        }
        "lcs" => {
            args.extend([key(rng), key(rng)]);
            for _ in 0..rng.below(4) {
                match rng.below(4) {
                    0 => args.push("len".into()),
                    1 => args.push("idx".into()),
                    2 => args.push("withmatchlen".into()),
                    _ => args.extend(["minmatchlen".into(), integer(rng)]),
                }
            }
        }
        "rename" | "renamenx" => args.extend([key(rng), key(rng)]),
        "copy" => {
            args.extend([key(rng), key(rng)]);
            if rng.one_in(2) {
                args.push("replace".into());
            }
        }
        "expire" | "pexpire" | "expireat" => {
            args.push(key(rng));
            args.push(match (name, rng.below(6)) {
                (_, 0) => any(
                    rng,
                    &["x", "9223372036854775807", "-9223372036854775808", "-1"],
                ),
                ("pexpire", _) => (1_000_000 + rng.below(1 << 40)).to_string().into(),
                ("expireat", _) => "5".into(),
                _ => (1000 + rng.below(1 << 30)).to_string().into(),
            });
            for _ in 0..rng.below(3) {
                args.push(any(rng, &["nx", "xx", "gt", "lt", "Foo"]));
            }
        }
        "setbit" => args.extend([key(rng), integer(rng), any(rng, &["0", "1", "1", "2"])]),
        "getbit" => args.extend([key(rng), integer(rng)]),
        "bitcount" => {
            args.push(key(rng));
            if rng.one_in(2) {
                args.extend([integer(rng), integer(rng)]);
                if rng.one_in(2) {
                    args.push(any(rng, &["bit", "BYTE", "x"]));
                }
            }
        }
        "bitpos" => {
            args.extend([key(rng), any(rng, &["0", "1", "2"])]);
            for _ in 0..rng.below(3) {
                args.push(integer(rng));
            }
            if args.len() == 5 && rng.one_in(2) {
                args.push(any(rng, &["bit", "BYTE", "x"]));
            }
        }
        "bitop" => {
            args.push(any(rng, &["and", "or", "xor", "not", "NOT", "x"]));
            args.extend((0..1 + some).map(|_| key(rng)));
        }
        "bitfield" | "bitfield_ro" => {
            args.push(key(rng));
            for _ in 0..some {
                let kind = any(
                    rng,
                    &[
                        "i8", "u8", "u1", "i64", "u63", "i5", "u4", "u64", "i65", "x", "i3",
                    ],
                );
                let offset = any(rng, &["0", "3", "#1", "#2", "17", "100", "-1", "#x"]);
                match rng.below(5) {
                    0 => {
                        let value = integer(rng);
                        // Redis takes the least number for a large one when it saturates.
                        let least = value == "-9223372036854775808";
                        let value = if least {
                            "-9223372036854775000".into()
                        } else {
                            value
                        };
                        args.extend(["set".into(), kind, offset, value]);
                    }
                    1 => args.extend(["incrby".into(), kind, offset, integer(rng)]),
                    2 => args.extend(["overflow".into(), any(rng, &["wrap", "SAT", "fail", "x"])]),
                    _ => args.extend(["get".into(), kind, offset]),
                }
            }
        }
        // Their bytes are not compared: counting changes them there.
        "pfadd" => {
            args.push(any(rng, &["h1", "h2", "h3"]));
            args.extend((0..rng.below(4)).map(|_| value(rng)));
        }
        "pfcount" | "pfmerge" => args.extend((0..some).map(|_| any(rng, &["h1", "h2", "h3"]))),
        "setex" | "psetex" => {
            let time = any(rng, &["1000000", "2000000", "0", "-1", "x"]);
            args.extend([key(rng), time, value(rng)]);
        }
        _ => args.push(key(rng)),
    }
    match rng.below(100) {
        0 => drop(args.pop().filter(|_| args.len() > 1)),
        1 => args.push(any(rng, &["foo", "1", "-3", ""])),
        _ => {}
    }
    args
}
