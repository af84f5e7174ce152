//! A search through the index cache has the same result as one that judges every entry, and judges
//! few of them.

use super::*;
use crate::cache::{Cache, Selection, Stored};
use kv_redis::Deadline;
use kv_thresholds::Threshold;
use std::collections::BTreeMap;
use world::rng::Rng;

const WORDS: [&str; 8] = [
    "run", "running", "runs", "dog", "dogs", "cat", "catalog", "x",
];

/// The entries of an index with their deadlines, by their keys.
type Entries = BTreeMap<Bytes, (Document, Bytes, Option<Deadline>)>;

fn schema(element: &str, metric: &str, dimensions: usize) -> Arc<Definition> {
    index(&format!(
        "ON JSON SCHEMA $.w AS w TEXT WEIGHT 1.7 $.u AS u TEXT NOSTEM $.t AS t TAG INDEXMISSING \
         $.n AS n NUMERIC SORTABLE $.g AS g GEO \
         $.v AS v VECTOR FLAT 6 TYPE {element} DIM {dimensions} DISTANCE_METRIC {metric}"
    ))
}

fn vector(rng: &mut Rng, dimensions: usize, is_odd: bool) -> Vec<f64> {
    let scale = match is_odd {
        true => rng.pick(&[1.0, 1.0, 1.0, 0.0, 1e-25, 1e-3, 1e5, 1e25]),
        false => 1.0,
    };
    let steps = if is_odd { 3 } else { 1000 };
    let number = |_| scale * (rng.below(2 * steps + 1) as f64 / steps as f64 - 1.0);
    (0..dimensions).map(number).collect()
}

fn document(rng: &mut Rng) -> Document {
    let mut text = || {
        let words = Vec::from_iter((0..rng.below(6)).map(|_| rng.pick(&WORDS)));
        format!(
            "\"{}{}\"",
            words.join(" "),
            " dog".repeat(300 * usize::from(rng.below(40) == 0))
        )
    };
    let (w, u) = (text(), text());
    let vectors = Vec::from_iter((0..=rng.below(4) / 3).map(|_| vector(rng, 3, true)));
    let fields = [
        format!("\"w\":{w}"),
        format!("\"u\":{u}"),
        format!("\"t\":[\"{}\",\"{}\"]", rng.pick(&WORDS), rng.pick(&WORDS)),
        format!(
            "\"n\":[{},{}]",
            rng.below(20) as f64 / 2.0 - 3.0,
            rng.below(9)
        ),
        format!("\"g\":\"{},{}\"", rng.below(5), rng.below(5)),
        format!("\"v\":{vectors:?}"),
    ];
    let present = Vec::from_iter(fields.into_iter().filter(|_| rng.below(6) > 0));
    Document::Json(format!("{{{}}}", present.join(",")).into())
}

fn query(rng: &mut Rng, depth: usize) -> String {
    let (a, b, n) = (rng.pick(&WORDS), rng.pick(&WORDS), rng.below(8));
    let inner = |rng: &mut Rng| query(rng, depth - 1);
    match rng.below(if depth == 0 { 12 } else { 24 }) {
        0 | 1 => a.to_owned(),
        2 => format!("@{}:{a}", rng.pick(&["w", "u"])),
        3 => format!("\"{a}·{b}\""),
        4 => format!("\"{a}\""),
        5 => rng.pick(&["cat*", "*og", "%dug%", "w'r?n*'"]).to_string(),
        6 => format!("@t:{{{a}|{b}*}}"),
        7 => format!("@n:[({}·{n}]", n as f64 - 2.5),
        8 => format!("@g:[2·2·{}·km]", 1 + 60 * n),
        9 => "ismissing(@t)".to_owned(),
        10 => format!("@v:[VECTOR_RANGE·{}·$p]", n as f64 / 3.0),
        11 => "*".to_owned(),
        12..16 => format!("({})·({})", inner(rng), inner(rng)),
        16..20 => format!("({})|({})|({})", inner(rng), inner(rng), inner(rng)),
        20 | 21 => format!("-({})", inner(rng)),
        22 => format!("~({})", inner(rng)),
        _ => format!("({})=>{{$weight:0.{n}}}", inner(rng)),
    }
}

fn request(definition: &Arc<Definition>, line: &str, probe: &[f64], is_wide: bool) -> Arc<Request> {
    let (command, line) = match line.strip_prefix("AGGREGATE ") {
        Some(rest) => (Command::Aggregate, rest),
        None => (Command::Search, line),
    };
    let mut args = args(&format!("{line} DIALECT 2 PARAMS 2 p"));
    let encoded = |number: &f64| match is_wide {
        true => number.to_le_bytes().to_vec(),
        false => (*number as f32).to_le_bytes().to_vec(),
    };
    args.push(probe.iter().flat_map(encoded).collect());
    Request::parse(definition.clone(), command, &args)
        .expect(line)
        .into()
}

fn store(cache: &mut Cache, entries: &Entries, keys: &[Bytes]) {
    cache.update(keys.iter().map(|key| Stored {
        key,
        entry: Entry(entries.get(key).map_or(&[], |stored| &stored.1)),
        deadline: entries.get(key).and_then(|stored| stored.2),
        until: None,
    }));
}

/// Judges keys as a scan does, and then loads what the best hits lack. Returns the documents read.
fn judge(matches: &mut Matches, entries: &Entries, keys: &[Bytes], counts: &Counts) -> usize {
    let (request, mut read) = (matches.request.clone(), 0);
    let mut put = |matches: &mut Matches, key: &Bytes, is_whole: bool| {
        let hit = entries.get(key).and_then(|(document, entry, deadline)| {
            [None, Some(document)]
                .into_iter()
                .skip(is_whole.into())
                .find_map(|document| {
                    read += usize::from(document.is_some());
                    match request
                        .judge(key, 1, Entry(entry), document, counts)
                        .expect("short")
                    {
                        Verdict::Hit(hit) => Some(Some((hit, *deadline))),
                        Verdict::Miss => Some(None),
                        Verdict::NeedsDocument => None,
                    }
                })?
        });
        matches.put(key, hit);
    };
    keys.iter().for_each(|key| put(matches, key, false));
    for key in Vec::from_iter(matches.partial().map(|(key, _)| key.clone())) {
        put(matches, &key, true);
    }
    read
}

/// Returns the matches as a selection begins them, and its candidates.
fn select(
    cache: &Cache,
    due: &[Bytes],
    request: &Arc<Request>,
    counts: &Counts,
) -> (Matches, Vec<Bytes>) {
    let mut matches = Matches::new(request.clone(), Now::default(), 1);
    let mut selection = Selection::new(cache.clone(), due.into(), &matches, counts.clone().into());
    while !selection.advance() {}
    let mut candidates = selection.finish(&mut matches).expect("they are few");
    let each = std::iter::repeat_with(|| candidates.take(7)).take_while(|keys| !keys.is_empty());
    (matches, each.flatten().collect())
}

fn scan(entries: &Entries, request: &Arc<Request>, counts: &Counts) -> Matches {
    let mut matches = Matches::new(request.clone(), Now::default(), 2);
    judge(
        &mut matches,
        entries,
        &Vec::from_iter(entries.keys().cloned()),
        counts,
    );
    matches
}

/// Shows the bits of all numbers, and lets NaN equal itself.
fn result(matches: &Matches) -> String {
    format!("{:?}", matches.summary(usize::MAX))
}

/// Writes, deletes or spoils some documents, and returns their keys.
fn change(rng: &mut Rng, definition: &Definition, entries: &mut Entries, count: u64) -> Vec<Bytes> {
    let keys = Vec::from_iter((0..count).map(|_| Bytes::from(format!("k{}", rng.below(90)))));
    for key in &keys {
        let (document, log_ms) = (document(rng), rng.pick(&[5, 5000, 1 << 40]));
        let entry = definition.entry(&document).expect("sound");
        let deadline = (rng.below(8) == 0).then_some(Deadline {
            log_ms,
            unix_ms: None,
        });
        match rng.below(8) {
            0 => entries.remove(key),
            1 => entries.insert(key.clone(), (document, Bytes::new(), None)),
            _ => entries.insert(key.clone(), (document, entry, deadline)),
        };
    }
    keys
}

#[test]
fn a_selection_gives_the_result_of_a_scan_through_writes_and_expiry() {
    Threshold::SegmentDocuments.lower(24);
    Threshold::SpareHits.lower(2);
    let (mut compared, mut spared) = (0, 0);
    for seed in 0..36 {
        let (rng, is_wide) = (&mut Rng::new(seed), seed % 2 == 0);
        let metric = ["L2", "IP", "COSINE"][seed as usize % 3];
        let definition = schema(if is_wide { "FLOAT64" } else { "FLOAT32" }, metric, 3);
        let (mut entries, mut cache) = (Entries::new(), Cache::new(definition.clone(), 1 << 20));
        for count in [150].into_iter().chain([1, 5, 2].repeat(20)) {
            let stored = change(rng, &definition, &mut entries, count);
            store(&mut cache, &entries, &stored);
            let due = change(rng, &definition, &mut entries, 2);
            let (filter, limit) = (
                query(rng, 2),
                format!("LIMIT {} {}", rng.below(2), rng.below(4)),
            );
            let order = rng.pick(&["ASC", "DESC"]);
            let line = match rng.below(10) {
                0 | 1 => format!("{filter} {limit}"),
                2 => format!("{filter} {limit} SCORER BM25"),
                3 => format!(
                    "{filter} SORTBY {} {order} {limit}",
                    rng.pick(&["n", "n", "t"])
                ),
                4 | 5 => format!("({filter})=>[KNN·{}·@v·$p]", rng.below(5)),
                6 => format!(
                    "({filter})|@v:[VECTOR_RANGE·1·$p]=>{{$yield_distance_as:d}} SORTBY d {order} {limit}"
                ),
                7 => format!("AGGREGATE {filter} LOAD 2 @n $.u SORTBY 2 @n {order} {limit}"),
                8 => format!("AGGREGATE {filter} ADDSCORES SORTBY 2 @__score {order} {limit}"),
                _ => format!("AGGREGATE {filter} LOAD * {limit}"),
            };
            let request = request(&definition, &line, &vector(rng, 3, true), is_wide);
            let with_word = request
                .scored_words()
                .iter()
                .map(|word| 7 * word.len() as u64);
            let counts = Counts {
                documents: 70,
                words: 400,
                with_word: with_word.collect(),
            };
            let (mut matches, candidates) = select(&cache, &due, &request, &counts);
            judge(&mut matches, &entries, &candidates, &counts);
            let mut whole = scan(&entries, &request, &counts);
            assert_eq!(result(&matches), result(&whole), "{seed}: {line}");
            spared += usize::from(
                matches.summary(usize::MAX).expect("fine").total > candidates.len() as u64,
            );

            let later = change(rng, &definition, &mut entries, 3);
            let (before, now) = (
                result(&matches),
                Now {
                    log_ms: 9,
                    unix_ms: 0,
                },
            );
            for both in [&mut matches, &mut whole] {
                judge(both, &entries, &later, &counts);
                both.remove_expired(now);
            }
            if !matches.needs_rescan(now) && !whole.needs_rescan(now) {
                assert_eq!(result(&matches), result(&whole), "{seed}: {line}");
                compared += usize::from(before != result(&matches));
            }
            store(&mut cache, &entries, &[due, later].concat());
        }
        let documents = entries.values().filter(|stored| !stored.1.is_empty());
        let (words, mut counts) = (WORDS.map(Bytes::from), Counts::default());
        for entry in documents.map(|stored| Entry(&stored.1)) {
            counts.add(&Counts {
                documents: 1,
                words: entry.words(),
                with_word: words
                    .iter()
                    .map(|word| entry.has_word(word).into())
                    .collect(),
            });
        }
        assert_eq!(cache.counts(&words, &[]), counts);
    }
    assert!(compared > 500 && spared > 500, "{compared}, {spared}");
}

#[test]
fn of_thousands_of_matches_only_a_few_are_judged_and_loaded() {
    let (rng, definition) = (&mut Rng::new(1), schema("FLOAT32", "COSINE", 64));
    let (mut entries, mut cache) = (Entries::new(), Cache::new(definition.clone(), 1 << 20));
    for n in 0..2000 {
        let (key, v) = (Bytes::from(n.to_string()), vector(rng, 64, false));
        let words = "dog ".repeat(1 + n % 3) + &"cat ".repeat(n % 50);
        let document = Document::Json(format!(r#"{{"w":"{words}","n":{n},"v":{v:?}}}"#).into());
        let entry = definition.entry(&document).expect("sound");
        entries.insert(key.clone(), (document, entry, None));
        store(&mut cache, &entries, &[key]);
    }
    assert!(cache.size() < 2000 * 200, "{}", cache.size());
    for (line, most_judged, most_loaded) in [
        ("* LIMIT 0 0", 0, 0),
        ("dog|cats", 28, 0),
        ("* SORTBY n DESC", 28, 0),
        ("*=>[KNN·10·@v·$p]", 50, 0),
        ("AGGREGATE dog LOAD * SORTBY 2 @n DESC", 28, 28),
        ("AGGREGATE *=>[KNN·10·@v·$p] LOAD 1 @w", 50, 28),
    ] {
        let (request, counts) = (
            request(&definition, line, &vector(rng, 64, false), false),
            Counts::default(),
        );
        let (mut matches, candidates) = select(&cache, &[], &request, &counts);
        let loaded = judge(&mut matches, &entries, &candidates, &counts);
        assert!(
            candidates.len() <= most_judged && loaded <= most_loaded,
            "{line}: {} and {loaded}",
            candidates.len()
        );
        assert_eq!(result(&matches), result(&scan(&entries, &request, &counts)));
    }
}
