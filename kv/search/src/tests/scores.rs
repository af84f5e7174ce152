//! The scorers that divide by the distances between the query's words.

use super::*;

/// The keys that a search finds, with their scores, the best first. In the index of four documents,
/// a word of one has the rarity 2, and a word of more has 1.
fn scores(query: &str, scorer: &str) -> String {
    let documents = [
        ("a", r#"{"w":"red fox","u":"ant ant ant ant"}"#),
        ("b", r#"{"w":"red and big old wet fox"}"#),
        ("c", r#"{"w":["red","fox"],"u":"hills one two hill"}"#),
        ("d", r#"{"w":"red","u":"fox"}"#),
    ];
    let schema = "ON JSON SCHEMA $.w AS w TEXT $.u AS u TEXT";
    let line = format!("{query} NOCONTENT WITHSCORES DIALECT 2 SCORER {scorer}");
    search_in(schema, &documents, Command::Search, &line)
}

#[test]
fn tf_idf_is_relative_to_the_most_frequent_word_or_to_the_length() {
    assert_eq!(scores("fox", "TFIDF"), "(4 b 1 c 1 d 1 a 0.25)");
    assert_eq!(scores("big", "tfidf.docnorm"), "(1 b 0.4)");
}

#[test]
fn a_score_is_divided_by_the_distance_between_the_words() {
    // Stop words have no position, fields follow each other, and values are far apart.
    assert_eq!(scores("red·fox", "TFIDF"), "(4 d 2 a 0.5 b 0.5 c 0.02)");
    // The stem is a term of its own, at the position of `hills`.
    assert_eq!(scores("hill", "TFIDF"), format!("(1 c {})", 4.0 / 3.0));
    assert_eq!(scores("hills·one", "TFIDF"), "(1 c 8)");
}

#[test]
fn bm25_is_divided_by_it_too() {
    let score = |query| {
        let reply = scores(query, "BM25");
        let score = reply.trim_end_matches(')').rsplit(' ').next();
        score.expect("a score").parse::<f64>().expect("a number")
    };
    assert_eq!(score("big·old"), 2.0 * score("big·wet"));
}
