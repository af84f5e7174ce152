//! Tests of whole searches over documents in memory. They cover everything from the parser to the
//! reply, but no stored rows and no network.

mod cache;
mod moments;
mod pipelines;
mod readings;
mod scores;

use crate::messages::{Counts, Hit, PassResult, ResultVersion};
use crate::*;
use bytes::Bytes;
use kv_redis::{Now, Protocol};
use std::convert::Infallible;
use std::sync::Arc;

/// Splits a line into arguments at its spaces. Within an argument, `·` stands for a space.
fn args(line: &str) -> Vec<Bytes> {
    (line.split(' ').map(|word| word.replace('·', " ").into())).collect()
}

fn index(line: &str) -> Arc<Definition> {
    let first = Definition::parse(&args(line)).expect("valid");
    first.upgraded().unwrap_or(first).into()
}

/// Prints a reply on one line, with brackets around arrays and maps.
fn printed(reply: &Reply) -> String {
    let list = |items: Vec<&Reply>| {
        format!(
            "({})",
            Vec::from_iter(items.into_iter().map(printed)).join(" ")
        )
    };
    match reply {
        Reply::Array(items) => list(items.iter().collect()),
        Reply::Map(items) => list(
            items
                .iter()
                .flat_map(|(name, value)| [name, value])
                .collect(),
        ),
        Reply::Bulk(text) => String::from_utf8_lossy(text).into(),
        Reply::Simple(text) | Reply::Error(text) | Reply::Double(text) => text.clone(),
        Reply::Integer(number) => number.to_string(),
        _ => "nil".into(),
    }
}

const SCHEMA: &str = "ON JSON SCHEMA $.w AS w TEXT WEIGHT 2 $.u AS u TEXT NOSTEM INDEXEMPTY \
    $.t AS t TAG INDEXMISSING $.n AS n NUMERIC $.v AS v VECTOR HNSW 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2";
const DOCUMENTS: [(&str, &str); 5] = [
    (
        "a",
        r#"{"w":"She runs\nthe Über-dogs","t":["Red","x y"],"n":-0.0,"v":[12]}"#,
    ),
    (
        "b",
        r#"{"w":"dog, dog and cat","u":"running","t":"red-ish","n":[2.5,9],"v":[[99],[13]]}"#,
    ),
    ("c", r#"{"w":["a\\.b cat","dog"],"u":"","n":7,"v":[48]}"#),
    ("d", r#"{"w":"run","t":true,"n":null}"#),
    ("e", r#"{"w":"dog","n":"no number"}"#),
];

/// Searches [`DOCUMENTS`], split over two groups, and prints the reply. It also checks that the
/// postings propose every match.
fn search(command: Command, line: &str) -> String {
    search_in(SCHEMA, &DOCUMENTS, command, line)
}

/// Like [`search`], with another schema and other keys and JSON documents.
fn search_in(
    schema: &str,
    documents: &[(&'static str, &'static str)],
    command: Command,
    line: &str,
) -> String {
    let (definition, args) = (index(schema), args(line));
    let request = match Request::parse(definition.clone(), command, &args) {
        Ok(request) => Arc::new(request),
        Err(error) => return printed(&error),
    };
    let stored = |(key, text): &(&'static str, &'static str)| {
        (key.as_bytes(), Document::Json((*text).into()))
    };
    let documents = Vec::from_iter(documents.iter().map(stored));
    let entry = |document| definition.entry(document).unwrap_or_default();
    let mut counts = Counts::default();
    for entry in documents.iter().map(|(_, document)| entry(document)) {
        let has = |word: &Bytes| Entry(&entry).has_word(word).into();
        let (words, with_word) = (
            Entry(&entry).words(),
            request.scored_words().iter().map(has).collect(),
        );
        counts.add(&Counts {
            documents: 1,
            words,
            with_word,
        });
    }
    let pass_result = |(written, in_group): (u64, &[(&[u8], Document)])| {
        let (mut matches, mut loaded) =
            (Matches::new(request.clone(), Now::default(), 1), Vec::new());
        for (key, document) in in_group {
            let entry = definition.entry(document).unwrap_or_default();
            if let Ok(Verdict::Hit(hit)) =
                request.judge(key, 1, Entry(&entry), Some(document), &counts)
            {
                assert!(
                    is_proposed(&request, &Entry(&entry).postings(key)),
                    "{line}"
                );
                loaded.push((hit.key.clone(), 1, request.load(document).expect("short")));
                matches.put(key, Some((hit, None)));
            }
        }
        let (version, summary) = (
            ResultVersion {
                written,
                expired: 0,
            },
            Some(matches.summary(usize::MAX)?),
        );
        Ok(PassResult {
            version,
            summary,
            is_settled: true,
            loaded,
        })
    };
    let mut search = ScatterGather::new(request.clone(), command, &args, counts.clone(), 0);
    let answers: Vec<_> = match (0..)
        .zip(documents.chunks(documents.len().div_ceil(2)))
        .map(pass_result)
        .collect()
    {
        Ok(answers) => answers,
        Err(error) => return printed(&error),
    };
    // Both passes cover all shards (`true`). The second confirms the first, and ends the search.
    assert!(!search.add_pass(answers.clone(), true) && search.add_pass(answers, true));
    printed(&search.reply(Protocol::V2))
}

/// Whether the plan of a request leads to one of these postings.
fn is_proposed(request: &Request, postings: &[Vec<u8>]) -> bool {
    let within = |range: &posting::Range| {
        let in_range = postings
            .iter()
            .filter(|key| (&range.0..&range.1).contains(key));
        in_range.count()
    };
    request.plan().is_none_or(|plan| {
        // `true` includes the wide postings, of which one stands for all terms of a large field.
        let Ok(ranges) = plan.choose(true, &mut |range, _| Ok::<_, Infallible>(within(range)));
        ranges.iter().any(|range| within(range) > 0)
    })
}

#[test]
fn queries_match_as_in_redis() {
    for (query, keys) in [
        ("*", "a b c d"),
        ("", ""),
        ("the", ""),
        ("running", "a b d"),
        ("@u:run", ""),
        ("@w|u:runs", "a d"),
        ("ÜBER·dog", "a"),
        ("\"runs·über\"", "a"),
        ("\"cat·dog\"", ""),
        ("@w:(\"a\\.b\")", "c"),
        ("@u:\"\"", "c"),
        ("do*·-cat", "a"),
        ("*un*", "a b d"),
        ("cat·~run", "b c"),
        ("'cat·dog'", ""),
        ("@w:'runs·über'", "a"),
        ("%dug%", "b c"),
        ("%%UBAR%%·@w:%%%running%%%", ""),
        ("%%UBAR%%", "a"),
        ("w'D?g*'", "a b c"),
        ("w'?ber'", "a"),
        ("w'*n*g'", "b"),
        ("@t:{w'r?d*h'|'x·y'}", "a b"),
        ("-@t:{'x·y'}", "b c d"),
        ("@n:[.5·3]", "b"),
        ("* FILTER n (2.5 7 FILTER n -inf +inf", "c"),
        ("@t:{RED}", "a"),
        ("@t:{red\\-ish|x·y}", "a b"),
        ("@t:{\"red-ish\"·|·true}", "b d"),
        ("@t:{red*}", "a b"),
        ("@t:{$tag}", "a"),
        ("ismissing(@t)", "c"),
        ("@n:[0·0]", "a"),
        ("@n:[(7·+inf]", "b"),
        ("@n:[-inf·(2.5]", "a"),
        ("@n>=7·@n!=9", "c"),
        ("@t:{red}·@n:[9]|cat", "b c"),
        ("@v:[VECTOR_RANGE·1·$v]", "a b"),
        ("-@n:[0]=>[KNN·1·@v·$v]", "b"),
    ] {
        let line = format!("{query} NOCONTENT DIALECT 2 PARAMS 4 tag X·Y v AAAA");
        let matched = search(Command::Search, &line);
        let mut matched = Vec::from_iter(matched.trim_matches(['(', ')']).split(' ').skip(1));
        matched.sort_unstable();
        assert_eq!(matched.join(" "), keys, "{query}");
    }
}

#[test]
fn dialect_1_has_different_precedence() {
    for (query, first, second) in [
        ("@n:[7·7]·@w:cat|@t:{red}", "(1 c)", "(2 c a)"),
        ("-cat·dog", "(2 a d)", "(1 a)"),
        ("@u:running·cat", "(0)", "(1 b)"),
    ] {
        let reply = |dialect| {
            search(
                Command::Search,
                &format!("{query} NOCONTENT DIALECT {dialect}"),
            )
        };
        assert_eq!([reply(1), reply(2)], [first, second], "{query}");
    }
}

#[test]
fn pages_are_sorted_and_show_what_is_asked() {
    for (line, reply) in [
        ("dog NOCONTENT VERBATIM", "(2 b c)"),
        (
            "(dog)=>{$weight:0}|(run)=>{$weight:9} NOCONTENT LIMIT 0 2",
            "(4 d a)",
        ),
        (
            "* SORTBY n DESC LIMIT 1 9 RETURN 4 $.t AS tag n",
            "(4 b (n [2.5,9] tag red-ish) a (n -0 tag [\"Red\",\"x y\"]) d (n nil tag 1))",
        ),
        (
            "@n:[7·7] RETURN 1 $.w[*] DIALECT 3",
            "(1 c ($.w[*] [\"a\\\\.b cat\",\"dog\"]))",
        ),
        ("@t:{true}", r#"(1 d ($ {"w":"run","t":true,"n":null}))"#),
        (
            "*=>[KNN·2·@v·$v·AS·d] SORTBY d DESC NOCONTENT PARAMS 2 v AAAA DIALECT 2",
            "(2 b a)",
        ),
        ("* LIMIT 0 0", "(4)"),
    ] {
        assert_eq!(search(Command::Search, line), reply, "{line}");
    }
}

#[test]
fn pipelines_merge_the_partial_results_of_the_groups() {
    for (line, reply) in [
        (
            "* GROUPBY 0 REDUCE COUNT 0 REDUCE AVG 1 @n AS a REDUCE MAX 1 n AS m",
            "(1 (__generated_aliascount 4 a 3.1666666666666665 m 7))",
        ),
        (
            "* FILTER @n>0&&!(@t=='red-ish'&&exists(@t)) LOAD 1 @__key",
            "(4 (__key c n 7))",
        ),
        ("* SORTBY 2 @n DESC MAX 2", "(4 (n 7) (n 2.5))"),
        (
            "* GROUPBY 1 @u REDUCE COUNT 0 AS k FILTER @k>1",
            "(3 (u nil k 2))",
        ),
    ] {
        assert_eq!(search(Command::Aggregate, line), reply, "{line}");
    }
}

#[test]
fn errors_name_the_unsupported_feature_or_the_exceeded_limit() {
    let (deep, long) = ("(".repeat(MAX_DEPTH + 1), "a|".repeat(MAX_TERMS + 1));
    for (line, words) in [
        ("%%dog%", "Syntax error"),
        ("dog HIGHLIGHT", "HIGHLIGHT is not supported"),
        ("dog LANGUAGE german", "german"),
        ("dog=>{$slop:1}", "$slop"),
        ("@z:{a} DIALECT 2", "Unknown field `z`"),
        ("@t:{a", "Syntax error"),
        (
            "*=>[KNN·1·@v·$v] PARAMS 2 v AA DIALECT 2",
            "2 bytes, and needs 4",
        ),
        ("* LIMIT 1 1000000", "maximum"),
        (&deep, "nests"),
        (&long, "terms"),
    ] {
        let error = search(Command::Search, line);
        assert!(
            error.starts_with("ERR") && error.contains(words),
            "{line:.20}: {error}"
        );
    }
    for (line, words) in [
        ("* WITHCURSOR COUNT 0", "COUNT"),
        ("* FILTER matched_terms()", "matched_terms"),
        ("* GROUPBY 0 REDUCE QUANTILE 2 @n 0.5", "QUANTILE"),
    ] {
        assert!(search(Command::Aggregate, line).contains(words), "{line}");
    }
    for (line, words) in [
        ("SCHEMA p GEOSHAPE", "GEOSHAPE"),
        ("ON JSON SCHEMA $name AS name TAG", "Invalid JSONPath"),
        ("TEMPORARY 1 SCHEMA t TAG", "TEMPORARY"),
        ("SCHEMA t TAG t TEXT", "Duplicate"),
    ] {
        assert!(Definition::parse(&args(line)).is_err_and(|error| printed(&error).contains(words)));
    }
}

/// Rows and logs contain these bytes. Changing them needs a new version of definitions.
#[test]
fn definitions_entries_and_postings_keep_their_bytes() {
    let definition = Definition::parse(&args(SCHEMA)).expect("valid");
    let mut stored = Vec::new();
    let language = r#"{"w":"Straße İSTANBUL ǅ generously skies e\\-mail snake_case 3.14 中文"}"#;
    for (key, text) in DOCUMENTS[..4].iter().chain(&[("l", language)]) {
        let entry = definition
            .entry(&Document::Json((*text).into()))
            .expect("sound");
        stored.extend(
            [
                entry.to_vec(),
                Entry(&entry).postings(key.as_bytes()).concat(),
            ]
            .concat(),
        );
    }
    let letters = String::from_iter((char::MIN..=char::MAX).filter(|letter| !letter.is_ascii()));
    let folded = text::folded(letters.as_bytes());
    let hashes = [&definition.to_bytes()[..], &stored, &folded].map(Definition::id);
    assert_eq!(
        hashes,
        [
            9127244638132384822,
            385192712769555306,
            11791604658378689067
        ]
    );
}

#[test]
fn a_document_with_too_many_words_has_few_postings_and_is_still_proposed() {
    let definition = index("SCHEMA w TEXT t TAG");
    let words = Vec::from_iter((0..50_000).map(|n| format!("w{n}"))).join(" ");
    let document = Document::Hash(vec![("w".into(), words.into()), ("t".into(), "a".into())]);
    let postings = Entry(&definition.entry(&document).expect("sound")).postings(b"k");
    assert_eq!(
        Vec::from_iter(postings.iter().map(|key| posting::is_wide(key))),
        [false, true]
    );
    let request = Request::parse(definition, Command::Search, &args("w777")).expect("valid");
    assert!(is_proposed(&request, &postings));
}

#[test]
fn an_unknown_scorer_is_refused_if_the_reply_depends_on_it() {
    let reply = |options| search(Command::Search, &format!("cat NOCONTENT {options}"));
    assert_eq!(reply("SCORER bm25std"), reply("VERBATIM"));
    assert_eq!(reply("SCORER DISMAX"), "ERR SCORER DISMAX is not supported");
    assert_eq!(reply("SCORER DISMAX SORTBY n"), reply("SORTBY n"));
}

#[test]
fn a_long_text_is_sorted_by_all_of_it() {
    let definition = index("ON JSON SCHEMA $.t AS t TAG SORTABLE");
    let request = Request::parse(definition.clone(), Command::Search, &args("* SORTBY t"));
    let request = request.expect("valid");
    let rank = |end: &str| {
        let document = Document::Json(format!(r#"{{"t":"{}{end}"}}"#, "p".repeat(300)).into());
        let (entry, counts) = (
            definition.entry(&document).expect("valid"),
            Counts::default(),
        );
        let judge = |document| request.judge(b"k", 1, Entry(&entry), document, &counts);
        assert!(matches!(judge(None), Ok(Verdict::NeedsDocument)));
        match judge(Some(&document)) {
            Ok(Verdict::Hit(hit)) => request.rank(&hit),
            _ => panic!("it matches"),
        }
    };
    assert!(rank("a") < rank("z"));
}

#[test]
fn places_are_found_within_a_circle() {
    let schema = "ON JSON SCHEMA $.at AS at GEO";
    let places = [
        ("paris", r#"{"at":"2.3522,48.8566"}"#),
        ("both", r#"{"at":["-0.1278, 51.5074","179.99 0"]}"#),
        ("nowhere", r#"{"at":"2,91"}"#),
    ];
    for (query, reply) in [
        ("@at:[2.35·48.85·1·km]", "(1 paris)"),
        ("@at:[2.35·48.85·700·m]", "(0)"),
        ("@at:[2.35·48.85·215·MI]", "(2 both paris)"),
        ("@at:[-179.99·0·3·km]", "(1 both)"),
        (
            "@at:[$e·$n·$r·$u] PARAMS 8 e 0 n 51 r 100 u km DIALECT 2",
            "(1 both)",
        ),
        ("* GEOFILTER at 2 49 50 km", "(1 paris)"),
        ("*", "(2 both paris)"),
        ("@at:[2·49·1·yards]", "ERR Invalid GeoFilter unit"),
    ] {
        let found = search_in(
            schema,
            &places,
            Command::Search,
            &format!("{query} NOCONTENT"),
        );
        assert_eq!(found, reply, "{query}");
    }
    let level = |schema| Definition::parse(&args(schema)).expect("valid").level();
    assert_eq!([schema, SCHEMA].map(level), [6, 5]);
}

#[test]
fn vectors_of_16_bits_are_compared_with_their_values() {
    let schema = "ON JSON SCHEMA $.v AS v VECTOR FLAT 6 TYPE FLOAT16 DIM 1 DISTANCE_METRIC L2";
    let vectors = [("a", r#"{"v":[2]}"#), ("b", r#"{"v":[3]}"#)];
    // The bytes of "@B" are 3.125.
    let line = "*=>[KNN·1·@v·$v·AS·d] RETURN 1 d PARAMS 2 v @B DIALECT 2";
    assert_eq!(
        search_in(schema, &vectors, Command::Search, line),
        "(1 b (d 0.015625))"
    );
    assert_eq!(index(schema).level(), 6);
}

#[test]
fn words_and_tags_are_compared_in_lower_case() {
    let documents = [
        ("a", r#"{"w":"Weiß","t":"Weiß"}"#),
        ("b", r#"{"w":"WEISS","t":"WEISS"}"#),
    ];
    let found = |query: &str| {
        let line = format!("{query} NOCONTENT DIALECT 2");
        search_in(SCHEMA, &documents, Command::Search, &line)
    };
    for query in ["@t:{WEIẞ}", "weiß", "\"Weiß\"", "*iß", "w'wei?'"] {
        assert_eq!(found(query), "(1 a)", "{query}");
    }
    for query in ["@t:{weiss}", "Weiss", "@t:{*ss}"] {
        assert_eq!(found(query), "(1 b)", "{query}");
    }
}
