//! The *index cache*: a leader's packed copy of an index's entries, in memory.
//!
//! The cache has what it takes to count and rank matches: postings with their frequencies, the
//! lengths of texts, numbers to sort by, and 8-bit codes of vectors. A [`Selection`] evaluates a
//! query on that, and names the few documents whose entries have to be read and judged. So a search
//! has the same result with and without the cache.
//!
//! Documents are in immutable *segments*. A change marks the old document as dead, and adds the new
//! one to a new segment. Small segments are merged. A clone of the cache shares the segments, and
//! is a snapshot.

mod codes;
pub(crate) mod counted;
mod evaluation;
mod segment;
mod selection;

pub use selection::{Candidates, Selection};

use crate::definition::Type;
use crate::messages::Counts;
use crate::{Definition, Entry};
use bytes::Bytes;
use fixedbitset::FixedBitSet;
use kv_redis::Deadline;
use kv_thresholds::Threshold;
use segment::Segment;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The fewest segments that are merged at a time.
const MERGED: usize = 4;

/// What the index has stored for a key.
#[derive(Clone, Copy)]
pub struct Stored<'a> {
    pub key: &'a [u8],
    /// Empty if the key is no document of the index.
    pub entry: Entry<'a>,
    pub deadline: Option<Deadline>,
    /// The Unix time, in milliseconds, at which the first field of the hash expires.
    pub until: Option<u64>,
}

/// A segment, and those of its documents that are alive.
#[derive(Clone)]
struct Part {
    segment: Arc<Segment>,
    live: Arc<FixedBitSet>,
    count: usize,
}

/// The cached documents of one index in one group.
#[derive(Clone)]
pub struct Cache {
    definition: Arc<Definition>,
    parts: Vec<Part>,
    /// Merges make no segment of more bytes than this.
    segment_bytes: usize,
}

impl Part {
    fn new(segment: Segment) -> Part {
        let count = segment.len();
        let mut live = FixedBitSet::with_capacity(count);
        live.insert_range(..);
        Part {
            segment: segment.into(),
            live: live.into(),
            count,
        }
    }

    /// Marks the document with this key as dead. Returns whether it was alive.
    fn remove(&mut self, key: &[u8]) -> bool {
        let found = (self.segment.find(key)).filter(|number| self.live.contains(*number));
        if let Some(number) = found {
            Arc::make_mut(&mut self.live).remove(number);
            self.count -= 1;
        }
        found.is_some()
    }
}

/// The range of item `number`, among items that follow each other and have these ends.
fn span(ends: &[u32], number: usize) -> Range<usize> {
    number.checked_sub(1).map_or(0, |last| ends[last] as usize)..ends[number] as usize
}

/// Removes a key from the one part in which it is alive. Returns whether there was one.
fn remove(parts: &mut [Part], key: &[u8]) -> bool {
    parts.iter_mut().any(|part| part.remove(key))
}

impl Cache {
    /// Creates an empty cache. A merge needs about twice `segment_bytes` while it runs.
    pub fn new(definition: Arc<Definition>, segment_bytes: usize) -> Cache {
        Cache {
            definition,
            parts: Vec::new(),
            segment_bytes,
        }
    }

    pub fn documents(&self) -> usize {
        self.parts.iter().map(|part| part.count).sum()
    }

    /// The approximate bytes of the cache in memory.
    pub fn size(&self) -> usize {
        self.parts.iter().map(|part| part.segment.size()).sum()
    }

    /// The statistics for scoring these words, of all documents but those of some keys.
    pub fn counts(mut self, words: &[Bytes], except: &[Bytes]) -> Counts {
        for key in except {
            remove(&mut self.parts, key);
        }
        let mut sum = Counts::default();
        for Part {
            segment,
            live,
            count,
        } in &self.parts
        {
            let columns = self.definition.fields.iter().zip(&segment.fields);
            let texts = columns.filter(|(field, _)| matches!(field.field_type, Type::Text(_)));
            let with_word = |word: &Bytes| {
                let mut having = FixedBitSet::with_capacity(segment.len());
                for (_, column) in texts.clone() {
                    let postings = column
                        .terms
                        .find(word)
                        .into_iter()
                        .flat_map(|term| column.postings(term));
                    postings.for_each(|(document, _)| having.insert(document));
                }
                having.intersection_count(live) as u64
            };
            sum.add(&Counts {
                documents: *count as u64,
                words: live
                    .ones()
                    .map(|number| u64::from(segment.words[number]))
                    .sum(),
                with_word: words.iter().map(with_word).collect(),
            });
        }
        sum
    }

    /// Takes in new states of keys. Of several states of one key, the last one holds.
    pub fn update<'a>(&mut self, changes: impl Iterator<Item = Stored<'a>>) {
        let mut latest = BTreeMap::new();
        latest.extend(changes.map(|stored| (stored.key, stored)));
        for key in latest.keys() {
            remove(&mut self.parts, key);
        }
        let documents = latest.into_values().filter(|of| !of.entry.0.is_empty());
        for chunk in Vec::from_iter(documents).chunks(Threshold::SegmentDocuments.get()) {
            let segment = Segment::of_entries(&self.definition, chunk);
            self.parts.push(Part::new(segment));
        }
        self.merge();
    }

    /// Rewrites the segments of which a third is dead, and merges the smallest ones. A merge at
    /// least doubles the segment of each document, so a document is copied only a few times.
    fn merge(&mut self) {
        self.parts.retain(|part| part.count > 0);
        for part in &mut self.parts {
            if 3 * part.count < 2 * part.segment.len() {
                *part = Part::new(Segment::of_parts(std::slice::from_ref(part)));
            }
        }
        self.parts.sort_by_key(|part| part.count);
        let (mut documents, mut bytes, mut merged) = (0, 0, 0);
        for (number, part) in self.parts.iter().enumerate() {
            (documents, bytes) = (documents + part.count, bytes + part.segment.size());
            if documents > Threshold::SegmentDocuments.get() || bytes > self.segment_bytes {
                break;
            } else if 2 * part.count <= documents {
                merged = number + 1;
            }
        }
        if merged >= MERGED {
            let part = Part::new(Segment::of_parts(&self.parts[..merged]));
            self.parts.splice(..merged, [part]);
        }
    }
}
