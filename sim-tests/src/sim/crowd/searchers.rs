//! Clients that search (I62). Scripts move a *token* between documents of several groups, and each
//! search must find it once, and no older than it was last seen. A *scribe* changes documents in
//! every way, and each search must find what it has written.

use super::chance::{one_in, pick};
use super::cursors::Cursor;
use super::scene::Scene;
use super::words::{strings, words};
use crate::history::End;
use crate::sim::faults::between;
use futures_util::future::{join_all, join3};
use kv_redis::Reply;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use tokio::time::sleep;
use world::random::random_u64;

/// The documents among which the token moves. They count its moves in `n`.
const PLACES: &str = "tok:0 tok:1 tok:2 tok:3";
const TOKENS: &str = "FT.CREATE tokens PREFIX 1 tok: SCHEMA t TAG w TEXT n NUMERIC \
    v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2";
/// Moves the token to the next place, or creates it. Returns the number of its moves.
const MOVE: &str = "local from, n = #KEYS, 0
    for at, key in ipairs(KEYS) do
        if redis.call('hget', key, 't') == 'token' then from, n = at, redis.call('hget', key, 'n') end
    end
    local old, new = KEYS[from], KEYS[from % #KEYS + 1]
    if ARGV[1] == 'rename' and n ~= 0 then redis.call('rename', old, new)
    elseif ARGV[1] == 'delete' then redis.call('del', old)
    else redis.call('hset', old, 't', 'none', 'w', 'gone', 'n', 0, 'v', 'BBBB') end
    redis.call('hset', new, 't', 'token', 'w', 'running', 'n', n + 1, 'v', 'AAAA', 'pad', ARGV[2])
    return n + 1";
/// Searches for the token, with `|` between their arguments. Each reply ends with its moves.
const FINDS: [&str; 7] = [
    "FT.SEARCH|tokens|@t:{token}|RETURN|1|n",
    "FT.SEARCH|tokens|runs|RETURN|1|n",
    "FT.SEARCH|tokens|@n:[1 +inf] -gone|SORTBY|n|RETURN|1|n",
    "FT.SEARCH|tokens|-@t:{none}|RETURN|1|n",
    "FT.SEARCH|tokens|*=>[KNN 1 @v $p]|PARAMS|2|p|AAAA|DIALECT|2|RETURN|1|n",
    "FT.AGGREGATE|tokens|@t:{tok*}|LOAD|1|@n",
    "FT.AGGREGATE|tokens|@t:{token}|GROUPBY|1|@n",
];

/// The types of the scribe's indexes, with what their paths begin with. Both cover all its keys.
const NOTES: [(&str, &str); 2] = [("HASH", ""), ("JSON", "$.")];
/// The fields of a note, with their types.
const FIELDS: [(&str, &str); 5] = [
    ("t", "TAG"),
    ("w", "TEXT"),
    ("n", "NUMERIC"),
    ("g", "GEO"),
    ("v", "VECTOR FLAT 6 TYPE FLOAT16 DIM 1 DISTANCE_METRIC L2"),
];
/// The kinds of notes, each with its value for each field. The numbers and vectors rise.
const KINDS: [[&str; 5]; 3] = [
    ["a", "apples", "1", "10,1", "@<"],
    ["b", "berries", "2", "20,2", "@@"],
    ["c", "cherry", "3", "30,3", "@D"],
];
/// The number in the vector of each kind.
const VECTORS: [f32; 3] = [1.0625, 2.125, 4.25];
/// Searches for the notes of one kind, with `|` between their arguments. `#t` stands for the kind's
/// value of the field `t`.
const OF_A_KIND: [&str; 8] = [
    "@t:{#t}",
    "#w",
    "%x#w%",
    "w'#t*?'|DIALECT|2",
    "@g:[#g 9 km]",
    "*|FILTER|n|#n|#n",
    "@v:[VECTOR_RANGE 0.5 $p]|PARAMS|2|p|#v|DIALECT|2",
    "@n>0 -(-@t:{#t})|SORTBY|n|DIALECT|2",
];
/// Searches for the first note, in the order of the kinds and then of the keys.
const FIRST: [&str; 4] = [
    "FT.SEARCH|#i|@n:[1 3]|SORTBY|n|LIMIT|0|1|NOCONTENT",
    "FT.SEARCH|#i|*=>[KNN 1 @v $p]|PARAMS|2|p|@8|DIALECT|2|NOCONTENT",
    "FT.AGGREGATE|#i|@n:[1 3]|LOAD|2|@__key|@w|SORTBY|2|@n|ASC|MAX|1",
    "FT.AGGREGATE|#i|@n:[1 3]|LOAD|1|@__key|APPLY|0-@n|AS|m|SORTBY|2|@m|DESC|LIMIT|0|1",
];

pub(super) async fn run(scene: Arc<Scene>) {
    if scene.doubts.older_level {
        return;
    }
    let tokens = async {
        let moves = AtomicI64::new(insist(&scene, &moving()).await.map(|n| number(&n))?);
        create(&scene, "tokens", TOKENS).await?;
        let finders = join_all((0..2).map(|_| find(&scene, &moves)));
        Some(join3(finders, carry(&scene, &moves), carry(&scene, &moves)).await)
    };
    futures_util::future::join(tokens, write_notes(&scene)).await;
}

async fn ask(scene: &Scene, words: &[String]) -> Result<Reply, End> {
    match scene.ask(0, words).await? {
        Reply::Error(text) if text != "Index already exists" => {
            panic!("I62: {words:.99?} was answered {text}")
        }
        reply => Ok(reply),
    }
}

/// Repeats a command until it is answered, while the crowd is busy.
async fn insist(scene: &Scene, words: &[String]) -> Option<Reply> {
    while scene.is_busy() {
        match ask(scene, words).await {
            Ok(reply) => return Some(reply),
            Err(_) => sleep(between(20, 100)).await,
        }
    }
    None
}

/// Creates an index, and waits for its backfill.
async fn create(scene: &Scene, name: &str, line: &str) -> Option<()> {
    insist(scene, &words(line)).await?;
    let done = [Reply::Simple("indexing".into()), Reply::Integer(0)];
    while !matches!(insist(scene, &words(&format!("FT.INFO {name}"))).await?,
        Reply::Array(all) if all.windows(2).any(|pair| pair == done))
    {}
    Some(())
}

fn number(reply: &Reply) -> i64 {
    match reply {
        Reply::Integer(number) => *number,
        Reply::Bulk(text) => kv_redis::number::integer(text).expect("digits"),
        other => panic!("I62: {other:?} is no number"),
    }
}

async fn pause(scene: &Scene) {
    sleep(between(0, pick(&[1, 1, 8]) * scene.crowd.pause_ms)).await;
}

fn moving() -> Vec<String> {
    let (how, pad) = (pick(&["rename", "delete", "change"]), pick(&[1, 1, 600]));
    let rest = words(&format!("4 {PLACES} {how} {}", "x".repeat(pad)));
    [vec!["EVAL".into(), MOVE.into()], rest].concat()
}

async fn carry(scene: &Scene, moves: &AtomicI64) {
    while let Some(reply) = insist(scene, &moving()).await {
        moves.fetch_max(number(&reply), Relaxed);
        pause(scene).await;
    }
}

/// The moves of the token, if a reply has it once.
fn only_token(reply: &Reply) -> Option<i64> {
    match reply {
        Reply::Array(all) => match &all[..] {
            [Reply::Integer(1), Reply::Array(row)]
            | [Reply::Integer(1), Reply::Bulk(_), Reply::Array(row)] => row.last().map(number),
            _ => None,
        },
        _ => None,
    }
}

async fn find(scene: &Scene, moves: &AtomicI64) {
    while scene.is_busy() {
        let (line, least) = (pick(&FINDS), moves.load(Relaxed));
        if let Ok(reply) = ask(scene, &Vec::from_iter(line.split('|').map(String::from))).await {
            match only_token(&reply) {
                Some(found) if found >= least => moves.fetch_max(found, Relaxed),
                _ => panic!("I62: after move {least} of the token, {line} finds {reply:?}"),
            };
            world::mark!("campaign: a search finds the token");
        }
        pause(scene).await;
    }
}

/// The keys of the scribe that an index has: its place in [`NOTES`], and theirs in [`KINDS`].
type Notes = BTreeMap<String, (usize, usize)>;

/// It stops after a write whose outcome is unknown.
async fn write_notes(scene: &Scene) -> Option<()> {
    let mut notes = Notes::new();
    for round in 0.. {
        // A new definition has a backfill, and one that was dropped a moment ago has none.
        let further = pick(&["", "", " z TAG"]);
        for _ in 0..3 {
            change(scene, &mut notes).await?;
        }
        for (kind, path) in NOTES {
            let fields = FIELDS.map(|(name, of)| format!("{path}{name} AS {name} {of}"));
            let schema = fields.join(" ") + &further.replace('z', &format!("{path}z"));
            let line = format!("FT.CREATE {kind}{round} ON {kind} PREFIX 1 note: SCHEMA {schema}");
            create(scene, &format!("{kind}{round}"), &line).await?;
        }
        while !one_in(12) {
            change(scene, &mut notes).await?;
            let (index, kind, is_first) = (pick(&[0, 1]), pick(&[0, 1, 2]), one_in(3));
            let mut line = match is_first {
                true => pick(&FIRST).to_owned(),
                false => format!("FT.SEARCH|#i|{}|NOCONTENT", pick(&OF_A_KIND)),
            };
            let name = format!("{}{round}", NOTES[index].0);
            line = line.replace("#i", &name);
            for ((name, _), value) in FIELDS.iter().zip(KINDS[kind]) {
                line = line.replace(&format!("#{name}"), value);
            }
            let found = insist(scene, &Vec::from_iter(line.split('|').map(String::from))).await?;
            let right = match is_first {
                true => is_the_first(&found, &notes, index),
                false => is_right(&found, &notes, (index, kind)),
            };
            assert!(right, "I62: {line} finds {found:?} among {notes:?}");
            world::mark!("campaign: a search finds what the scribe has written");
            if one_in(4) {
                read_cursor(scene, &mut notes, index, &name).await?;
            }
            pause(scene).await;
        }
        for (kind, _) in NOTES {
            // Otherwise it stays.
            let _ = ask(scene, &words(&format!("FT.DROPINDEX {kind}{round}"))).await;
        }
    }
    None
}

/// Changes notes between the reads of a cursor, which has to return those of its beginning.
async fn read_cursor(scene: &Scene, notes: &mut Notes, index: usize, name: &str) -> Option<()> {
    let own = notes.iter().filter(|(_, (of, _))| *of == index);
    let (due, mut cursor) = (
        Vec::from_iter(own.map(|(key, _)| key.clone())),
        Cursor::new(name),
    );
    while let Some(has_more) = cursor.read(scene).await {
        let found = &cursor.keys;
        let so_far = if has_more { found.len() } else { usize::MAX };
        let is_right = found.iter().eq(due.iter().take(so_far));
        assert!(is_right, "I62: a cursor returns {found:?} of {due:?}");
        if !has_more {
            break;
        }
        world::mark!("campaign: a cursor is continued");
        change(scene, notes).await?;
    }
    Some(())
}

fn is_right(found: &Reply, notes: &Notes, asked: (usize, usize)) -> bool {
    let keys = notes.iter().filter(|(_, own)| **own == asked);
    let keys = Vec::from_iter(keys.map(|(key, _)| key.as_bytes()));
    let mut names = strings(found);
    names.sort();
    matches!(found, Reply::Array(all) if all[0] == Reply::count(keys.len())) && names == keys
}

fn is_the_first(found: &Reply, notes: &Notes, index: usize) -> bool {
    let own = notes.iter().filter(|(_, (of, _))| *of == index);
    let first = own.min_by_key(|(key, (_, kind))| (*kind, *key));
    let mut keys = strings(found);
    keys.retain(|text| text.starts_with(b"note:"));
    keys == Vec::from_iter(first.map(|(key, _)| key.as_bytes()))
}

/// The fields of a note of some kind, as the arguments of `HSET` and as the members of an object.
fn fields(kind: usize) -> [String; 2] {
    let ([t, w, n, g, v], number) = (KINDS[kind], VECTORS[kind]);
    [
        format!("t {t} w {w} n {n} g {g} v {v}"),
        format!(r#""t":"{t}","w":"{w}","n":{n},"g":"{g}","v":[{number}]"#),
    ]
}

/// Sends one write, and takes in its effect.
async fn change(scene: &Scene, notes: &mut Notes) -> Option<()> {
    let [key, other] = [(); 2].map(|()| format!("note:{}", random_u64() % 6));
    let (kind, own, pad) = (
        pick(&[0, 1, 2]),
        notes.get(&key).copied(),
        "x".repeat(pick(&[1, 900])),
    );
    let ([pairs, members], mut after) = (fields(kind), notes.clone());
    after.remove(&key);
    let (line, awaited) = match (pick(&[0, 0, 0, 1, 2, 3, 4, 5, 6]), own) {
        (_, None) if one_in(2) => {
            after.insert(key.clone(), (0, kind));
            let script = "redis.call('del',KEYS[1])redis.call('hset',KEYS[1],unpack(ARGV))";
            (format!("EVAL {script} 1 {key} {pairs} pad {pad}"), None)
        }
        (_, None) => {
            after.insert(key.clone(), (1, kind));
            let script = "redis.call('del',KEYS[1])redis.call('json.set',KEYS[1],'$',ARGV[1])";
            (
                format!(r#"EVAL {script} 1 {key} {{{members},"pad":"{pad}"}}"#),
                None,
            )
        }
        (1, _) => (format!("SET {key} plain"), None),
        (2, _) => (format!("DEL {key}"), None),
        (3, _) => (format!("PEXPIRE {key} 30"), Some(format!("EXISTS {key}"))),
        (4, Some((0, _))) => {
            let line = format!("HPEXPIRE {key} 30 FIELDS 5 t w n g v");
            (line, Some(format!("HEXISTS {key} t")))
        }
        (way @ (5 | 6), Some(own)) if key != other => {
            after.insert(other.clone(), own);
            after.extend((way == 6).then(|| (key.clone(), own)));
            let (rename, copy) = (
                format!("RENAME {key} {other}"),
                format!("COPY {key} {other} REPLACE"),
            );
            (if way == 5 { rename } else { copy }, None)
        }
        (_, Some((index, _))) => {
            after.insert(key.clone(), (index, kind));
            let (hash, json) = (
                format!("HSET {key} {pairs}"),
                format!("JSON.MERGE {key} $ {{{members}}}"),
            );
            (if index == 0 { hash } else { json }, None)
        }
    };
    match ask(scene, &words(&line)).await {
        Ok(_) => *notes = after,
        Err(End::Refused) => return scene.is_busy().then_some(()),
        Err(_) => return None,
    }
    while let Some(line) = &awaited
        && insist(scene, &words(line)).await? != Reply::Integer(0)
    {
        sleep(between(0, 30)).await;
    }
    Some(())
}

#[test]
fn a_missing_and_a_second_result_are_noticed() {
    let reply = |total, rest: &[Reply]| Reply::Array([&[Reply::Integer(total)], rest].concat());
    let hit = [
        Reply::bulk("k"),
        Reply::Array(vec![Reply::bulk("n"), Reply::bulk("7")]),
    ];
    assert_eq!(only_token(&reply(1, &hit)), Some(7));
    assert_eq!(only_token(&reply(0, &[])), None);
    assert_eq!(
        only_token(&reply(2, &[hit.clone(), hit.clone()].concat())),
        None
    );
    let notes = Notes::from([("k".to_owned(), (0, 0)), ("l".to_owned(), (1, 0))]);
    assert!(is_right(&reply(1, &hit[..1]), &notes, (0, 0)));
    assert!(!is_right(&reply(0, &[]), &notes, (0, 0)));
    assert!(!is_right(&reply(1, &hit[..1]), &notes, (1, 0)));
    let notes = Notes::from([("note:1".to_owned(), (0, 1)), ("note:2".to_owned(), (0, 0))]);
    let is_first = |key| is_the_first(&reply(2, &[Reply::bulk(key)]), &notes, 0);
    assert!(is_first("note:2") && !is_first("note:1"));
}
