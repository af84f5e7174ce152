//! Forms of queries that are easy to read differently than Redis does.

use super::*;

const WORDS: &str = "ON JSON SCHEMA $.f AS f TEXT $.g AS g TEXT $.t AS t TAG";
const WORDED: [(&str, &str); 4] = [
    ("a", r#"{"f":"red fox","g":"info 100","t":"x y"}"#),
    ("b", r#"{"f":"red","g":"fox 3.14","t":"x-y"}"#),
    ("c", r#"{"f":"blue of sky","g":"x\\-y","t":"z"}"#),
    ("d", r#"{"f":"green","g":"red","t":"z"}"#),
];

/// The sorted keys of [`WORDED`] that a query matches, or its error.
fn matched(query: &str, dialect: usize) -> String {
    let line = format!(r"{query} NOCONTENT DIALECT {dialect} PARAMS 4 y y escaped x\-y");
    let reply = search_in(WORDS, &WORDED, Command::Search, &line);
    if reply.starts_with("ERR") {
        return reply;
    }
    let mut keys = Vec::from_iter(reply.trim_matches(['(', ')']).split(' ').skip(1));
    keys.sort_unstable();
    keys.join(" ")
}

#[test]
fn operands_extend_as_far_as_in_redis() {
    for (query, dialect, keys) in [
        ("@f:red·fox", 1, "a"),
        ("@f:(red)·fox", 1, "a b"),
        ("@f:red·fo*", 1, "a b"),
        ("@f:red·the·fox", 1, "a b"),
        ("@f:red·fox·100", 1, "a"),
        ("@f:red·100", 1, ""),
        ("@f:red·%fix%", 2, "a"),
        ("@f:red·w'f?x'", 2, "a"),
        ("-red·%fix%", 2, "c d"),
        ("fox|blue·@t:{z}", 2, "a b c"),
        ("fox|blue|green·@t:{z}", 2, "c d"),
        ("@f:fox|blue|green·@t:{z}", 2, "a c d"),
    ] {
        assert_eq!(matched(query, dialect), keys, "{query}");
    }
    let best = |query| search_in(WORDS, &WORDED, Command::Search, query);
    assert_eq!(best("~none·~green NOCONTENT LIMIT 0 1"), "(4 d)");
}

#[test]
fn words_phrases_and_tags_are_read_as_in_redis() {
    for (query, dialect, keys) in [
        ("red·-Info", 1, "b d"),
        ("red''fox", 1, "a b"),
        (r#""blue·sky·of""#, 1, "c"),
        (r#""blue·of·sky""#, 2, ""),
        (r#""3.14""#, 1, ""),
        (r#""3.14""#, 2, "b"),
        (r#""red-fox""#, 1, "a"),
        (r#""$100""#, 2, ""),
        ("$escaped", 2, "c"),
        ("$escaped*", 2, "c"),
        ("@t:{$escaped}", 2, "b"),
        ("@t:{x·$y}", 2, "a"),
        (r#"@t:{"x"·'y'}"#, 2, "a"),
        ("@t:{'x·y'|'z'}", 1, "a c d"),
        (
            "(fox)|(@none:{z})|(@none:[1·2])|(@none:[1·2·3·km])",
            1,
            "a b",
        ),
        ("fox·@none:{z}", 1, "ERR Unknown field `none`"),
        ("(@none:[1·2])·fox", 1, "ERR Unknown field `none`"),
        ("-@none:{z}", 1, ""),
        ("fox·@none:red", 1, ""),
    ] {
        assert_eq!(matched(query, dialect), keys, "{query}");
    }
    let line = r"*=>[KNN·1·@v·$v·AS·a\-b] RETURN 1 a\-b PARAMS 2 v AAAA DIALECT 2";
    assert!(search(Command::Search, line).contains(r"(a\-b "));
}

#[test]
fn forms_that_could_be_misread_are_refused() {
    for (line, words) in [
        ("@w:*", "`*`"),
        ("@w:(*)", "`*`"),
        ("dog-*", "`*`"),
        ("dog.*", "`*`"),
        ("@n<>1 DIALECT 2", "Syntax error"),
        ("@n>·=1 DIALECT 2", "Syntax error"),
        ("@t:{%red%}", "fuzzy tag"),
        ("@t:{w'r*'}", "DIALECT 2"),
        ("@t:{'a','b'} DIALECT 2", "Syntax error"),
        ("* RETURN 1 $.n.length()", "function"),
    ] {
        let error = search(Command::Search, line);
        assert!(
            error.starts_with("ERR") && error.contains(words),
            "{line}: {error}"
        );
    }
}

#[test]
fn an_index_of_level_5_keeps_a_path_that_is_refused_today() {
    let mut definition = Definition::parse(&args("ON JSON SCHEMA $.t AS t TAG")).expect("valid");
    definition.fields[0].path = r"$['a\nb']".into();
    let entry = definition.entry(&Document::Json(r#"{"a\\nb":"x"}"#.into()));
    assert_eq!(Entry(&entry.expect("sound")).terms(), 1);
}

#[test]
fn numbers_are_printed_as_in_redis() {
    let printed = [637387878524969984.0, 3e26, 1.5e-7, -0.0, f64::NAN].map(document::print);
    assert_eq!(
        printed,
        ["637387878524969984", "3e+26", "1.5e-07", "-0", "nan"]
    );
}

#[test]
fn a_search_has_one_order() {
    let reply = search(Command::Search, "* SORTBY n SORTBY t");
    assert_eq!(reply, "ERR Multiple SORTBY steps are not allowed");
}
