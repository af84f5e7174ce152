//! Which postings propose the candidates of a query.

use crate::posting::{Range, TEXT};
use crate::query::{Affix, Node, Query};
use crate::request::Request;
use std::collections::BTreeSet;

/// Postings that are counted of each alternative, one limit after the other, until some have fewer.
const LIMITS: [usize; 3] = [16, 256, 4096];

/// Ranges of postings that have all matches of a query among them.
#[derive(Debug, PartialEq, Eq)]
pub enum Plan {
    /// These.
    Range(Range),
    /// Those of all these plans together.
    Union(Vec<Plan>),
    /// Those of any one of these.
    Choice(Vec<Plan>),
}

/// Counts the postings of a range, up to a limit.
type Count<'a, E> = dyn FnMut(&Range, usize) -> Result<usize, E> + 'a;

impl Request {
    /// `None`: all documents are candidates.
    pub fn plan(&self) -> Option<Plan> {
        plan(&self.query.filter, &self.query)
    }
}

fn plan(node: &Node, query: &Query) -> Option<Plan> {
    let like = |slot, affix: &Affix| {
        let prefix = if affix.open[0] { &[] } else { &affix.text[..] };
        Plan::Range(Range::with_prefix(slot, prefix))
    };
    let word = |word: &[u8]| Plan::Range(Range::of_word(word));
    Some(match node {
        Node::Not(_) | Node::Optional(_) | Node::Missing(_) | Node::Within(..) => return None,
        Node::Weighted(_, node) => plan(node, query)?,
        Node::Or(all) => {
            let each = all.iter().map(|node| plan(node, query));
            Plan::Union(each.collect::<Option<_>>()?)
        }
        Node::And(all) => {
            let each = Vec::from_iter(all.iter().filter_map(|node| plan(node, query)));
            Plan::Choice(Some(each).filter(|each| !each.is_empty())?)
        }
        Node::Word(_, forms, _) => {
            Plan::Union(forms.iter().map(|n| word(&query.words[*n])).collect())
        }
        Node::Phrase(_, words, _) => Plan::Choice(words.iter().map(|own| word(own)).collect()),
        // All postings of all text are many more than the entries.
        Node::Affix(
            _,
            Affix {
                open: [true, _], ..
            },
        ) => return None,
        Node::Affix(_, affix) => like(TEXT, affix),
        Node::Tags(field, exact, affixes) => {
            let slot = *field as u16;
            let exact = exact
                .iter()
                .map(|tag| Plan::Range(Range::between(slot, tag, tag)));
            Plan::Union(
                exact
                    .chain(affixes.iter().map(|own| like(slot, own)))
                    .collect(),
            )
        }
        Node::Range(field, range) => {
            let [first, last] = [range.start(), range.end()].map(|number| number.to_be_bytes());
            Plan::Range(Range::between(*field as u16, &first, &last))
        }
    })
}

impl Plan {
    /// The ranges that seem to have the fewest postings in a shard, with their wide ones if that
    /// `has_wide` documents.
    ///
    /// # Errors
    /// That of `count`.
    pub fn choose<E>(&self, has_wide: bool, count: &mut Count<'_, E>) -> Result<Vec<Range>, E> {
        let mut chosen = Vec::new();
        self.collect(&mut chosen, count, &mut (4 * LIMITS[2]))?;
        let wide = chosen.iter().filter(|_| has_wide).map(Range::wide);
        let wide = BTreeSet::from_iter(wide.map(|Range(from, to)| (from, to)));
        chosen.extend(wide.into_iter().map(|(from, to)| Range(from, to)));
        Ok(chosen)
    }

    /// `left`: how many more postings and ranges may be counted.
    fn collect<E>(
        &self,
        chosen: &mut Vec<Range>,
        count: &mut Count<'_, E>,
        left: &mut usize,
    ) -> Result<(), E> {
        match self {
            Plan::Range(range) => chosen.push(range.clone()),
            Plan::Union(all) => {
                (all.iter()).try_for_each(|own| own.collect(chosen, count, left))?
            }
            Plan::Choice(all) => {
                let mut best = None;
                for mut limit in LIMITS.into_iter().filter(|_| all.len() > 1) {
                    for own in all {
                        if let Some(size) = own.size(limit, count, left)? {
                            (best, limit) = (Some(own), size);
                        }
                    }
                    if best.is_some() {
                        break;
                    }
                }
                best.unwrap_or(&all[0]).collect(chosen, count, left)?;
            }
        }
        Ok(())
    }

    /// Number of its postings, if that is known to be below a limit.
    fn size<E>(
        &self,
        limit: usize,
        count: &mut Count<'_, E>,
        left: &mut usize,
    ) -> Result<Option<usize>, E> {
        let mut sum = 0;
        match self {
            _ if limit == 0 || *left < limit => return Ok(None),
            Plan::Range(range) => {
                sum = count(range, limit)?;
                *left = left.saturating_sub(sum + LIMITS[0]);
            }
            Plan::Union(all) => {
                for own in all {
                    match own.size(limit - sum, count, left)? {
                        Some(size) => sum += size,
                        None => return Ok(None),
                    }
                }
            }
            Plan::Choice(all) => {
                sum = limit;
                for own in all {
                    sum = own.size(sum, count, left)?.unwrap_or(sum);
                }
            }
        }
        Ok((sum < limit).then_some(sum))
    }
}
