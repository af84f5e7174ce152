use super::db::writing;
use super::*;
use crate::memory::Memory;
use crate::testing::{encoded, run};
use crate::{Keyspace, KeyspaceMut, dump, parse};
use kv_thresholds::Threshold;
use world::rng::Rng;

static KEY: Bytes = Bytes::from_static(b"k");

fn head(db: &mut Memory) -> Bytes {
    let Ok(head) = db.get(&KEY);
    head.unwrap_or_default()
}

fn with(
    db: &mut Memory,
    kind: Kind,
    change: impl FnOnce(&mut Collection<'_>) -> CommandResult<()>,
) {
    let Ok(reply) = writing(db, |db| {
        let mut opened = Collection::open(db, &KEY, kind)?;
        change(&mut opened)?;
        opened.save().map(|()| Reply::ok())
    });
    assert_eq!(reply, Reply::ok());
    assert_eq!(paged(&head(db)), db.paged(&KEY));
}

#[test]
fn a_tree_does_what_a_vector_does_and_leaks_no_page() {
    let (db, mut model, mut rng, mut heights) =
        (&mut Memory::default(), Vec::new(), Rng::new(1), [0; 4]);
    for round in 0..1500 {
        let start = rng.below(model.len() as u64 + 1);
        let [removed, added] = [round / 100 % 2 == 1, round / 100 % 2 == 0].map(|many| {
            let most = if many { rng.pick(&[2, 40, 400]) } else { 3 };
            rng.below(most)
        });
        let end = (start + 3 * removed).min(model.len() as u64);
        let item = |n| {
            Bytes::from(format!(
                "{round}.{n}{}",
                "x".repeat(rng.pick(&[0, 0, 9, 240, 250, 260]))
            ))
        };
        let items: Vec<Bytes> = (0..added).map(item).collect();
        model.splice(start as usize..end as usize, items.clone());
        with(db, Kind::List, |list| {
            list.main.splice(start..end, items)?;
            heights[list.main.parts().0 as usize] += 1;
            let (mut reached, near) = (
                0,
                if round % 20 == 0 {
                    0..list.len()
                } else {
                    start..start + added
                },
            );
            assert_eq!(
                list.main.items(near.clone(), false)?,
                model[near.start as usize..near.end as usize]
            );
            if round % 20 == 0 {
                list.main.each_page(&mut |_, page| {
                    reached += page.len() as u64;
                    Ok(())
                })?;
                assert_eq!(reached, list.pages.bytes());
            }
            Ok(())
        });
    }
    assert!(!heights[..3].contains(&0), "{heights:?}");
}

/// Frees all that was cut off. Returns the number of steps.
fn free_all(db: &mut Memory) -> usize {
    let steps = std::iter::repeat_with(|| free_cut(db, &KEY)).take_while(|more| *more == Ok(true));
    steps.count()
}

#[test]
fn a_trim_reads_only_its_ends_and_all_its_pages_are_freed_in_steps() {
    Threshold::BulkItems.lower(2);
    Threshold::ReapedPages.lower(7);
    let (mut rng, mut steps) = (Rng::new(3), 0);
    for round in 0..12 {
        let item = |n| {
            format!(
                "{n}{}",
                "x".repeat(rng.pick(&[0, 9, 9, 9, 200, 300, 20_000]))
            )
        };
        let mut model = Vec::from_iter((0..1500).map(item).map(Bytes::from));
        let db = &mut Memory::default();
        db.is_heavy = true;
        with(db, Kind::List, |list| list.main.splice(0..0, &model));
        for _ in 0..1 + round % 3 {
            let start = rng.below(model.len() as u64 / 2);
            let end = start + 1 + rng.below(model.len() as u64 - start - 1);
            model.drain(start as usize..end as usize);
            db.work = 0;
            with(db, Kind::List, |list| list.main.trim(start..end));
            assert!(db.work < 200_000, "{}", db.work);
        }
        run(db, "copy k copy");
        steps += free_all(db);
        with(db, Kind::List, |list| {
            assert_eq!(list.main.items(0..list.len(), false)?, model);
            Ok(())
        });
        // The copy has only the pages that the tree reaches.
        let copy = Bytes::from("copy");
        let Ok(its_head) = db.get(&copy);
        assert_eq!(
            [db.paged(&copy), paged(&its_head.unwrap())],
            [db.paged(&KEY); 2]
        );
    }
    assert!(steps > 1000, "{steps}");
}

#[test]
fn many_pending_entries_go_together_as_one_by_one() {
    Threshold::BulkItems.lower(2);
    let ids = |step| String::from_iter((0..2100).step_by(step).map(|n| format!(" {n}-1")));
    let entries = String::from_iter((0..2000).map(|n| format!("xadd k {n}-1 f v;")));
    let turns =
        ["a", "b", "a", "c"].map(|by| format!("xreadgroup group g {by} count 90 streams k >;"));
    let mut sound = sample(&format!(
        "{entries}xgroup create k g 0;xgroup create k h 0;{}xreadgroup group h a streams k >",
        turns.concat().repeat(5)
    ));
    let lines = format!(
        "xack k g 5-1 5-1{};xack k g{};xack k g 1-1 x;xgroup delconsumer k g b;xgroup delconsumer k h a;\
         xack k g{};xgroup destroy k g",
        ids(50),
        ids(3),
        ids(1).split_at(5000).0.rsplit_once(' ').unwrap().0,
    );
    let (mut bulk, mut work) = (sound.clone(), [0; 2]);
    bulk.is_heavy = true;
    for line in lines.split(';') {
        let [one, other] = [(&mut sound, 0), (&mut bulk, 1)].map(|(db, place)| {
            db.work = 0;
            let reply = run(db, line);
            work[place] += db.work;
            free_all(db);
            let shown = ["xinfo stream k full count 0", "xpending k g - + 2000 a"];
            (reply, shown.map(|line| run(db, line)))
        });
        assert!(one == other, "{line:.40}: {:?} {:?}", one.0, other.0);
    }
    assert!(4 * work[1] < work[0], "{work:?}");
}

#[test]
fn members_that_differ_only_behind_a_long_prefix_have_their_ranks() {
    let db = &mut Memory::default();
    let member = |n: usize| format!("{}{n:04}{}", "p".repeat(50), "s".repeat(n % 3 * 150));
    for n in (0..2000).map(|n| n * 7 % 2000) {
        run(db, &format!("zadd k -0 {}", member(n)));
    }
    for n in 0..2000 {
        assert_eq!(run(db, &format!("zrank k {}", member(n))), Reply::count(n));
    }
    assert_eq!(run(db, "zcount k 0 0"), Reply::Integer(2000));
}

#[test]
fn a_scan_finds_what_stays_while_the_set_grows() {
    let (db, mut found, mut cursor) = (&mut Memory::default(), Vec::new(), 0);
    (0..1000).for_each(|n| _ = run(db, &format!("sadd k stays{n}")));
    loop {
        with(db, Kind::Set, |set| {
            let pairs;
            (pairs, cursor) = set.main.scan(cursor, 10, table::CURSOR_BITS)?;
            found.extend(
                pairs
                    .into_iter()
                    .filter(|pair| pair.0.starts_with(b"stays")),
            );
            (0..5).try_for_each(|n| {
                set.main
                    .set(format!("{cursor}.{n}").as_bytes(), &[])
                    .map(drop)
            })
        });
        if cursor == 0 {
            break;
        }
    }
    assert_eq!(
        (
            found.len(),
            std::collections::BTreeSet::from_iter(found).len()
        ),
        (1000, 1000)
    );
}

#[test]
fn ten_times_the_elements_take_less_than_twice_the_work() {
    let work = |kind, size: u64, lines: &[&str]| {
        let (db, members) = (
            &mut Memory::default(),
            (0..size).map(|n| Bytes::from(format!("member{n}"))),
        );
        with(db, kind, |new| match kind {
            Kind::List => new.main.splice(0..0, members),
            Kind::Hash => new.main.set_all(members.map(|field| (field, "v"))),
            _ => new.set_scores(&members.zip((0..).map(f64::from)).collect::<Vec<_>>()),
        });
        let spent = |line: &&str| {
            db.work = 0;
            assert!(
                !matches!(run(db, line), Reply::Error(_) | Reply::Null),
                "{line}"
            );
            db.work
        };
        lines.iter().map(spent).collect::<Vec<_>>()
    };
    for (kind, lines) in [
        (
            Kind::List,
            &["lpush k x", "rpop k", "lrange k 9000 9009", "ltrim k 0 9"][..],
        ),
        (Kind::Hash, &["hset k x y", "hget k member77", "del k"]),
        (
            Kind::SortedSet,
            &[
                "zadd k 5 x",
                "zrank k member9000",
                "zcount k 1 +inf",
                "zpopmax k",
            ],
        ),
    ] {
        let [small, large] = [20_000, 200_000].map(|size| work(kind, size, lines));
        assert!(
            small
                .iter()
                .zip(&large)
                .all(|(small, large)| *large <= 2 * small),
            "{lines:?}: {small:?} {large:?}"
        );
    }
}

const SAMPLES: [&str; 5] = [
    "hset k f v g w",
    "rpush k a b",
    "sadd k a",
    "zadd k 1.5 a -2 b",
    "xadd k 1-1 f v;xadd k 1-2 f w;xgroup create k g 0;xreadgroup group g c streams k >;xdel k 1-2",
];

fn sample(lines: &str) -> Memory {
    let mut db = Memory::default();
    lines.split(';').for_each(|line| _ = run(&mut db, line));
    db
}

#[test]
fn heads_and_operations_keep_their_bytes() {
    let hex = |lines| {
        head(&mut sample(lines))
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect::<String>()
    };
    let heads = [
        "00000002141233c155909ff301667612aa19e6ddf2f9016777000000",
        "000000020402610262000000",
        "000000010910e6c632b61e960161000000",
        "000000022220e6c632b61e960161bff800000000000020575a0b1c44d801623fffffffffffffff000214\
         123fffffffffffffff6212bff800000000000061",
        "00000001152800000000000000010000000000000001016601760006760c630167016300286701670000\
         0000000000010000000000000002032a6f01670163000000000000000100000000000000012a6f016701\
         63000000000000000100000000000000022c700167000000000000000100000000000000010001632c70\
         016700000000000000010000000000000002000163000000000000000100000000000000020000000000\
         000001000000000000000202",
    ];
    assert_eq!(SAMPLES.map(hex), heads);
    assert_eq!(
        encoded("HSET k f v"),
        "0118040468736574016b0166017600000000"
    );
}

/// A hash of the replies, the work, the heads and the last pages of some thousand commands.
fn fingerprint(lines: &str) -> u64 {
    let (db, mut rng, mut all) = (&mut Memory::default(), Rng::new(4), 0);
    let mut add = |bytes: &[u8]| all = xxhash_rust::xxh3::xxh3_64_with_seed(bytes, all);
    let lines = Vec::from_iter(lines.split(';'));
    for _ in 0..3000 {
        let tail = "x".repeat(rng.pick(&[0, 0, 40, 200, 300]));
        let line = (rng.pick(&lines).replace('#', &rng.below(500).to_string())).replace('%', &tail);
        add(&world::codec::encode(&run(db, &line)));
        add(&db.work.to_be_bytes());
        add(&head(db));
    }
    for number in 0..10_000 {
        let Ok(page) = db.page(&KEY, number);
        add(&page.unwrap_or_default());
    }
    all
}

/// The work decides which writes of an entry are refused, so members of all builds must agree.
#[test]
fn commands_keep_their_pages_and_their_work() {
    let all = [
        "hset k # % %# v;hset k # v;hdel k %#;hget k #;hrandfield k",
        "zadd k # %#;zadd k 1 %# # #;zrem k %#;zrank k %#;zrange k # +inf byscore limit 0 3;\
         zpopmax k",
        "lpush k #% # %;rpush k #% %#;rpop k 2;lrange k -# -#;linsert k after # %;lrem k -1 #",
        "xadd k * f #%;xadd k maxlen ~ 900 * f %;xdel k 0-#;xrevrange k 0-# - count 2",
    ];
    let released = [
        0x40ae4b7de1e5ed36,
        0x6b61a916385c9fb3,
        0xfe685f8a2582f716,
        0xde126fe153ce91cb,
    ];
    assert_eq!(all.map(fingerprint), released);
}

#[test]
fn a_new_value_of_the_same_length_copies_only_its_leaf() {
    let (db, fields) = (&mut Memory::default(), (0..10_000).map(|n| n.to_string()));
    with(db, Kind::Hash, |hash| {
        hash.main.set_all(fields.map(|field| (field, "old")))
    });
    with(db, Kind::Hash, |hash| {
        // The pages are held, so no copy can have the address of one.
        let pages = |tree: &Tree<'_>| {
            let mut all = Vec::new();
            tree.each_page(&mut |_, page| {
                all.push(page);
                Ok(())
            })
            .map(|()| all)
        };
        let (before, root) = (pages(&hash.main)?, hash.main.parts().2.as_ptr());
        hash.main.set(b"77", b"new")?;
        let both = before.iter().zip(pages(&hash.main)?);
        assert_eq!(
            both.filter(|(old, new)| old.as_ptr() != new.as_ptr())
                .count(),
            1
        );
        let (height, _, same) = hash.main.parts();
        assert_eq!((height, same.as_ptr()), (2, root));
        Ok(())
    });
}

#[test]
fn a_payload_and_its_commands_give_the_same_collection() {
    for lines in SAMPLES {
        let Reply::Bulk(payload) = run(&mut sample(lines), "dump k") else {
            panic!("{lines}");
        };
        let restore = vec![vec![
            "RESTORE".into(),
            KEY.clone(),
            "0".into(),
            payload.clone(),
        ]];
        for requests in [
            restore,
            dump::read_collection(&payload, 1 << 20)
                .unwrap()
                .commands(&KEY),
        ] {
            let db = &mut Memory::default();
            for request in requests {
                let name = String::from_utf8_lossy(&request[0]).to_lowercase();
                let Ok(reply) = parse::op(&name, &request, parse::Clock { unix_ms: 0 })
                    .unwrap()
                    .unwrap()
                    .execute(db);
                assert!(!matches!(reply, Reply::Error(_)), "{request:?}: {reply:?}");
            }
            assert_eq!(run(db, "dump k"), Reply::Bulk(payload.clone()));
        }
    }
}

#[test]
fn pages_that_no_command_has_made_cause_errors_and_no_panic() {
    let (mut sound, mut rng, mut refused) = (Memory::default(), Rng::new(2), 0);
    (0..300).for_each(|n| {
        _ = run(
            &mut sound,
            &format!("zadd k {n} {n:0len$}", len = n % 7 * 50),
        )
    });
    for _ in 0..1500 {
        let (db, number) = (&mut sound.clone(), rng.below(200));
        let Ok(page) = db.page(&KEY, number);
        let mut both = [head(db), page.unwrap_or("x".into())].map(Vec::from);
        for bytes in &mut both {
            let at = rng.below(bytes.len() as u64);
            bytes[at as usize] = rng.next_u64() as u8;
        }
        let [head, page] = both.map(Bytes::from);
        let Ok(()) = db.patch(
            &KEY,
            Patch {
                kind: Kind::SortedSet,
                head,
                pages: [(number, Some(page))].into(),
                ..Patch::default()
            },
        );
        for line in [
            "zrevrange k 0 -1",
            "zadd k 7 x",
            "zremrangebyscore k 100 120",
            "zrandmember k 3",
            "copy k c",
        ] {
            refused += usize::from(run(db, line) == codec::malformed());
        }
    }
    assert!(refused > 100, "{refused}");
}

#[test]
fn chance_and_time_come_from_the_entry() {
    let db = &mut Memory::default();
    for (unix_ms, id) in [(9, "9-0"), (5, "9-1")] {
        db.unix_ms = unix_ms;
        assert_eq!(run(db, "xadd s * f v"), Reply::bulk(id));
    }
    (0..100).for_each(|n| _ = run(db, &format!("sadd k {n}")));
    let pop = parse::op(
        "spop",
        &["spop", "k", "5"].map(Bytes::from),
        parse::Clock { unix_ms: 0 },
    )
    .unwrap()
    .unwrap();
    let popped = |seed| {
        pop.clone()
            .for_client(crate::Protocol::V2, || seed)
            .execute(&mut db.clone())
    };
    assert!(popped(1) == popped(1) && popped(1) != popped(2));
}
