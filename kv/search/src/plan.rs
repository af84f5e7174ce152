//! The query planner, which selects the ranges of the inverted index that a search scans.
//!
//! A leader derives one [`Plan`] from the query, and `kv-machine` [chooses](Plan::choose) among its
//! alternatives for each shard. Posting lists are never intersected. For an AND, only the operand
//! with the fewest postings is scanned, and the whole query is checked on each candidate's entry.
//!
//! Postings are sorted by *slot*, and then by term. A slot here is not a hash slot: it is the
//! number of a field, or [`TEXT`] for all text fields together. A document with too many terms in a
//! slot is *wide*. It has one posting for the whole slot, and is a candidate of every search there.

use crate::posting::{Range, TEXT};
use crate::query::{Node, Query};
use crate::request::Request;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// The limits up to which the postings of each alternative are counted. They are tried in turn
/// until some alternative stays below one, so a rare term is found without counting the common
/// ones.
const LIMITS: [usize; 3] = [16, 256, 4096];

/// Ranges of postings whose documents include all matches of a query.
#[derive(Debug, PartialEq, Eq)]
pub enum Plan {
    /// A single range.
    Range(Range),
    /// All of these plans have to be scanned.
    Union(Vec<Plan>),
    /// Scanning any one of these plans is enough.
    Choice(Vec<Plan>),
}

/// A callback that counts the postings in a range, up to a limit.
type Count<'a, E> = dyn FnMut(&Range, usize) -> Result<usize, E> + 'a;

impl Request {
    /// Returns the plan for the query, or `None` if postings cannot narrow it, so that all entries
    /// have to be scanned.
    pub fn plan(&self) -> Option<Plan> {
        plan(&self.query.filter, &self.query)
    }
}

fn plan(node: &Node, query: &Query) -> Option<Plan> {
    let like = |slot, prefix: &[u8]| Plan::Range(Range::with_prefix(slot, prefix));
    // The bounds are integers that sort like the terms.
    let between = |field: usize, range: &RangeInclusive<u64>| {
        let [first, last] = [range.start(), range.end()].map(|number| number.to_be_bytes());
        Plan::Range(Range::between(field as u16, &first, &last))
    };
    let word = |word: &[u8]| Plan::Range(Range::of_word(word));
    Some(match node {
        // No posting tells the matches of `-x`, `~x`, `ismissing(@f)` or a `VECTOR_RANGE`.
        Node::Not(_) | Node::Optional(_) | Node::Missing(_) | Node::Within(..) => return None,
        Node::Weighted(_, node) => plan(node, query)?,
        Node::Or(children) => {
            let each = children.iter().map(|node| plan(node, query));
            Plan::Union(each.collect::<Option<_>>()?)
        }
        Node::And(children) => {
            let each = Vec::from_iter(children.iter().filter_map(|node| plan(node, query)));
            Plan::Choice(Some(each).filter(|each| !each.is_empty())?)
        }
        // The forms are the word and its stems. Its fields do not matter, as they share a slot.
        Node::Word(_, forms, _) => {
            Plan::Union(forms.iter().map(|n| word(&query.words[*n])).collect())
        }
        // A match has every word of the phrase, and the parser makes no phrase without words.
        Node::Phrase(_, words, _) => Plan::Choice(words.iter().map(|text| word(text)).collect()),
        // A pattern without a prefix would need all postings of all text, which are many more than
        // the entries.
        Node::Like(_, pattern) => like(TEXT, &Some(pattern.prefix()).filter(|p| !p.is_empty())?),
        Node::Tags(field, exact, patterns) => {
            let slot = *field as u16;
            let exact = exact
                .iter()
                .map(|tag| Plan::Range(Range::between(slot, tag, tag)));
            Plan::Union(
                exact
                    .chain(patterns.iter().map(|one| like(slot, &one.prefix())))
                    .collect(),
            )
        }
        Node::Range(field, range) => between(*field, range),
        Node::Near(field, circle) => {
            Plan::Union(circle.cover().map(|cell| between(*field, &cell)).collect())
        }
    })
}

impl Plan {
    /// Returns the ranges that seem to have the fewest postings in a shard. If the shard `has_wide`
    /// documents, which have no postings for single terms, their postings in the chosen slots are
    /// added. Otherwise the search would miss them.
    ///
    /// # Errors
    /// Passes on an error of `count`.
    pub fn choose<E>(&self, has_wide: bool, count: &mut Count<'_, E>) -> Result<Vec<Range>, E> {
        let mut chosen = Vec::new();
        // The budget is in postings: about four counts up to the highest limit.
        self.collect(&mut chosen, count, &mut (4 * LIMITS[2]))?;
        let wide = chosen.iter().filter(|_| has_wide).map(Range::wide);
        let wide = BTreeSet::from_iter(wide.map(|Range(from, to)| (from, to)));
        chosen.extend(wide.into_iter().map(|(from, to)| Range(from, to)));
        Ok(chosen)
    }

    /// Adds the cheapest ranges of this plan to `chosen`. `budget` limits the work of counting.
    /// When it is used up, a choice that has no winner yet takes its first alternative.
    fn collect<E>(
        &self,
        chosen: &mut Vec<Range>,
        count: &mut Count<'_, E>,
        budget: &mut usize,
    ) -> Result<(), E> {
        match self {
            Plan::Range(range) => chosen.push(range.clone()),
            Plan::Union(plans) => {
                (plans.iter()).try_for_each(|plan| plan.collect(chosen, count, budget))?
            }
            Plan::Choice(plans) => {
                let mut best = None;
                for mut limit in LIMITS.into_iter().filter(|_| plans.len() > 1) {
                    for plan in plans {
                        if let Some(size) = plan.size(limit, count, budget)? {
                            (best, limit) = (Some(plan), size);
                        }
                    }
                    if best.is_some() {
                        break;
                    }
                }
                best.unwrap_or(&plans[0]).collect(chosen, count, budget)?;
            }
        }
        Ok(())
    }

    /// Returns the number of the plan's postings, or `None` if it reaches `limit` or the `budget`
    /// does not suffice to count them.
    fn size<E>(
        &self,
        limit: usize,
        count: &mut Count<'_, E>,
        budget: &mut usize,
    ) -> Result<Option<usize>, E> {
        let mut sum = 0;
        match self {
            _ if limit == 0 || *budget < limit => return Ok(None),
            Plan::Range(range) => {
                sum = count(range, limit)?;
                // Each count also has a fixed cost, so that empty ranges use the budget up too.
                *budget = budget.saturating_sub(sum + LIMITS[0]);
            }
            Plan::Union(plans) => {
                for plan in plans {
                    match plan.size(limit - sum, count, budget)? {
                        Some(size) => sum += size,
                        None => return Ok(None),
                    }
                }
            }
            Plan::Choice(plans) => {
                // Only one alternative is scanned, so here `sum` is the least of their sizes.
                sum = limit;
                for plan in plans {
                    sum = plan.size(sum, count, budget)?.unwrap_or(sum);
                }
            }
        }
        Ok((sum < limit).then_some(sum))
    }
}
