//! Clients that search (I62). Scripts move a *token* between documents of several groups, and each
//! search must find it once, and no older than it was last seen. A *scribe* changes documents in
//! every way, and each search must find what it has written.

use super::chance::{one_in, pick};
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

/// The indexes of the scribe, with the name of their field. Both cover all its keys.
const NOTES: [(&str, &str); 2] = [("HASH", "t"), ("JSON", "$.t")];
const TAGS: [&str; 3] = ["a", "b", "c"];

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

/// The keys of the scribe that an index has: its place in [`NOTES`], and their tag.
type Notes = BTreeMap<String, (usize, &'static str)>;

/// It stops after a write whose outcome is unknown.
async fn write_notes(scene: &Scene) -> Option<()> {
    let mut notes = Notes::new();
    for round in 0.. {
        // A new definition has a backfill, and one that was dropped a moment ago has none.
        let further = pick(&["", "", " z TAG"]);
        for _ in 0..3 {
            change(scene, &mut notes).await?;
        }
        for (kind, field) in NOTES {
            let schema = format!(
                "{field} AS t TAG{}",
                further.replace('z', &field.replace('t', "z"))
            );
            let line = format!("FT.CREATE {kind}{round} ON {kind} PREFIX 1 note: SCHEMA {schema}");
            create(scene, &format!("{kind}{round}"), &line).await?;
        }
        while !one_in(12) {
            change(scene, &mut notes).await?;
            let (index, tag) = (pick(&[0, 1]), pick(&TAGS));
            let line = format!("FT.SEARCH {}{round} @t:{{{tag}}} NOCONTENT", NOTES[index].0);
            let found = insist(scene, &words(&line)).await?;
            let right = is_right(&found, &notes, (index, tag));
            assert!(right, "I62: {line} finds {found:?} among {notes:?}");
            world::mark!("campaign: a search finds what the scribe has written");
            pause(scene).await;
        }
        for (kind, _) in NOTES {
            // Otherwise it stays.
            let _ = ask(scene, &words(&format!("FT.DROPINDEX {kind}{round}"))).await;
        }
    }
    None
}

fn is_right(found: &Reply, notes: &Notes, asked: (usize, &str)) -> bool {
    let keys = notes.iter().filter(|(_, own)| **own == asked);
    let keys = Vec::from_iter(keys.map(|(key, _)| key.as_bytes()));
    let mut names = strings(found);
    names.sort();
    matches!(found, Reply::Array(all) if all[0] == Reply::count(keys.len())) && names == keys
}

/// Sends one write, and takes in its effect.
async fn change(scene: &Scene, notes: &mut Notes) -> Option<()> {
    let [key, other] = [(); 2].map(|()| format!("note:{}", random_u64() % 6));
    let (tag, own, pad) = (
        pick(&TAGS),
        notes.get(&key).copied(),
        "x".repeat(pick(&[1, 900])),
    );
    let mut after = notes.clone();
    after.remove(&key);
    let (line, awaited) = match (pick(&[0, 0, 0, 1, 2, 3, 4, 5, 6]), own) {
        (_, None) if one_in(2) => {
            after.insert(key.clone(), (0, tag));
            let script = "redis.call('del',KEYS[1])redis.call('hset',KEYS[1],unpack(ARGV))";
            (format!("EVAL {script} 1 {key} t {tag} pad {pad}"), None)
        }
        (_, None) => {
            after.insert(key.clone(), (1, tag));
            let script = "redis.call('del',KEYS[1])redis.call('json.set',KEYS[1],'$',ARGV[1])";
            (
                format!(r#"EVAL {script} 1 {key} {{"t":"{tag}","pad":"{pad}"}}"#),
                None,
            )
        }
        (1, _) => (format!("SET {key} plain"), None),
        (2, _) => (format!("DEL {key}"), None),
        (3, _) => (format!("PEXPIRE {key} 30"), Some(format!("EXISTS {key}"))),
        (4, Some((0, _))) => {
            let line = format!("HPEXPIRE {key} 30 FIELDS 1 t");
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
            after.insert(key.clone(), (index, tag));
            let (hash, json) = (
                format!("HSET {key} t {tag}"),
                format!("JSON.SET {key} $.t \"{tag}\""),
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
    let notes = Notes::from([("k".to_owned(), (0, "a")), ("l".to_owned(), (1, "a"))]);
    assert!(is_right(&reply(1, &hit[..1]), &notes, (0, "a")));
    assert!(!is_right(&reply(0, &[]), &notes, (0, "a")));
    assert!(!is_right(&reply(1, &hit[..1]), &notes, (1, "a")));
}
