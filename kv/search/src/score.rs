//! The score of one term in a document: BM25 and TF-IDF, as Redis computes them.

use crate::messages::Counts;

/// The parameter for how quickly repetitions of a term stop adding to the score.
const K1: f64 = 1.2;
/// The parameter for how much the length of a document lowers its score.
const B: f64 = 0.75;

/// The option `SCORER`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Scorer {
    /// `BM25STD`, the default.
    Standard,
    /// `BM25`, which ignores the length of a document.
    Legacy,
    /// `TFIDF`, relative to the most frequent term of a document.
    TfIdf,
    /// `TFIDF.DOCNORM`, relative to the length of a document.
    TfIdfByLength,
}

/// Scores one term of a query.
#[derive(Clone, Copy)]
pub(crate) struct TermScorer {
    scorer: Scorer,
    /// The term's inverse document frequency.
    rarity: f64,
    /// The number of all documents.
    documents: f64,
    /// The number of the words in all documents.
    words: f64,
}

impl TermScorer {
    /// For the word at this position of [`Query::words`](crate::query::Query::words).
    pub(crate) fn of_word(scorer: Scorer, counts: &Counts, word: usize) -> TermScorer {
        let with_term = counts.with_word.get(word).copied().unwrap_or(0);
        TermScorer::new(scorer, counts, with_term)
    }

    /// The words that a pattern matches have not been counted. They are scored as one common word,
    /// which half of all documents contain.
    pub(crate) fn of_pattern(scorer: Scorer, counts: &Counts) -> TermScorer {
        TermScorer::new(scorer, counts, counts.documents / 2)
    }

    fn new(scorer: Scorer, counts: &Counts, with_term: u64) -> TermScorer {
        let (documents, with_term) = (counts.documents.max(1) as f64, with_term.max(1) as f64);
        let without = documents.max(with_term) - with_term;
        TermScorer {
            scorer,
            rarity: match scorer {
                Scorer::Standard => (1.0 + (without + 0.5) / (with_term + 0.5)).ln(),
                _ => ((1.0 + (documents + 1.0) / with_term) as u64)
                    .ilog2()
                    .into(),
            },
            documents,
            words: counts.words.max(1) as f64,
        }
    }

    /// `occurs` is the term's weighted frequency in a document of so many `words`.
    pub(crate) fn score(self, occurs: f64, words: u64) -> f64 {
        match self.scorer {
            Scorer::Standard => {
                let length = words as f64 * self.documents / self.words;
                self.rarity * occurs * (K1 + 1.0) / (occurs + K1 * (1.0 - B + B * length))
            }
            Scorer::Legacy => {
                let average = self.words / self.documents;
                self.rarity * occurs / (occurs + K1 * (0.5 + 0.5 * average))
            }
            Scorer::TfIdf | Scorer::TfIdfByLength => self.rarity * occurs,
        }
    }
}
