//! Reads what keys are for an index: by their entries if those are current, and else by themselves.

use super::{Index, Indexes, ShardIndexes};
use crate::features::keys::view::View;
use crate::features::quota::Space;
use crate::features::shards::Shards;
use crate::features::transactions::Transactions;
use crate::formats::index::{IndexRows, Label, Phase};
use crate::formats::index_query::{
    Batch, Census, DocumentState, IndexQuery, Overview, StoredDocument,
};
use crate::formats::keys::Place;
use crate::formats::query::Answer;
use crate::formats::state::ShardRow;
use crate::formats::target::Target;
use crate::formats::value::{self, Head};
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::{Deadline, Kind, Now, Reply, collection};
use kv_search::messages::{MAX_ANSWER, Status};
use kv_search::{Definition, Document, IndexId, WantedFields};
use kv_thresholds::Threshold;
use kv_wire::slot;
use raft::store::{Rows, StoreError};

/// What a query sees of the other features.
#[derive(Clone, Copy)]
pub(crate) struct State<'a> {
    pub(crate) shards: &'a Shards,
    pub(crate) space: &'a Space,
    pub(crate) txns: &'a Transactions,
    pub(crate) rows: &'a Rows,
    /// The log time of the group.
    pub(crate) now_ms: u64,
}

/// One index of a served shard.
pub(super) struct Reader<'a> {
    pub(super) state: State<'a>,
    pub(super) shard_indexes: &'a ShardIndexes,
    pub(super) index: &'a Index,
    pub(super) index_rows: IndexRows,
    target: Target,
}

impl State<'_> {
    pub(super) fn target(self, shard: ShardId) -> Target {
        let here = &self.shards[shard];
        self.shards.target(shard, here, here.time(self.now_ms), 0)
    }

    pub(super) fn head(self, target: &Target, key: &[u8]) -> Result<Option<Head>, StoreError> {
        let row = self.rows.get(&target.data(key))?;
        row.map(|row| value::head(self.rows, &row)).transpose()
    }

    /// What a key holds that is of the kind of an index.
    pub(super) fn document(
        self,
        target: Target,
        definition: &Definition,
        wanted: &WantedFields,
        key: &Bytes,
    ) -> Result<Document, StoreError> {
        let named = match wanted {
            WantedFields::Indexed(further) => {
                Some(Vec::from_iter(definition.paths().chain(further)))
            }
            WantedFields::All => None,
        };
        let mut view = View::of(self.rows, target).without_limit_of_work();
        let read = collection::read_document(&mut view, key, definition.kind, named.as_deref());
        let pair = |pair| match pair {
            (Reply::Bulk(field), Reply::Bulk(value)) => Some((field, value)),
            _ => None,
        };
        // Pages that make no sense hold nothing.
        Ok(
            match read.or_else(|failure| failure.limit().map(|_| Reply::Null))? {
                Reply::Bulk(text) => Document::Json(text),
                Reply::Map(pairs) => Document::Hash(pairs.into_iter().filter_map(pair).collect()),
                _ => Document::Hash(Vec::new()),
            },
        )
    }
}

impl Reader<'_> {
    /// What a candidate is. `row` is that of its entry, if that has been read.
    pub(super) fn find(
        &self,
        key: &Bytes,
        row: Option<&Bytes>,
    ) -> Result<DocumentState, StoreError> {
        if self.shard_indexes.due.contains(key) {
            world::mark!("search: it meets a due key");
            return self.fetch(key, None, usize::MAX);
        }
        let label = match row {
            Some(row) => Some(Label::from_row(row)?),
            None => self.index_rows.label(self.state.rows, key)?,
        };
        let now = self.target.now;
        Ok(match label {
            None => DocumentState::Nothing,
            Some((label, _)) if label.expires().is_some_and(|at| at.remaining(now) == 0) => {
                world::mark!("search: a candidate has expired");
                DocumentState::Nothing
            }
            Some((label, _)) if self.says_too_much(label) => self.fetch(key, None, usize::MAX)?,
            Some((label, first)) => DocumentState::Document(StoredDocument {
                version: label.version,
                deadline: self.in_group(label.expires()),
                until: label.until.filter(|_| !now.is_paused()),
                entry: Some(self.index_rows.entry(self.state.rows, key, label, first)?),
                content: None,
            }),
        })
    }

    /// What the row of an entry has, whether or not that is current.
    pub(super) fn stored(&self, key: &[u8], row: &Bytes) -> Result<DocumentState, StoreError> {
        let (label, first) = Label::from_row(row)?;
        let entry = self.index_rows.entry(self.state.rows, key, label, first)?;
        Ok(stored(&self.state.shards[self.target.shard], label, entry))
    }

    fn says_too_much(&self, label: Label) -> bool {
        label.until.is_some_and(|at| at <= self.target.now.unix_ms)
    }

    fn in_group(&self, deadline: Option<Deadline>) -> Option<Deadline> {
        let at = self.state.shards[self.target.shard].log_deadline(deadline?);
        let unix_ms = at.unix_ms.filter(|_| !self.target.now.is_paused());
        Some(Deadline { unix_ms, ..at })
    }

    /// Begins with the key's own row. Without `wanted`, a current entry is enough. A document of
    /// more than `most` bytes is not read.
    pub(super) fn fetch(
        &self,
        key: &Bytes,
        wanted: Option<&WantedFields>,
        most: usize,
    ) -> Result<DocumentState, StoreError> {
        let (state, target, definition) = (self.state, self.target, &*self.index.definition);
        if state.txns.is_half_changed(target.shard, key) {
            world::mark!("search: a document is half written");
            return Ok(DocumentState::Unread(None));
        }
        let is_document =
            |head: &Head| head.value.kind() == definition.kind && head.lives(target.now);
        let Some(head) = state.head(&target, key)?.filter(is_document) else {
            return Ok(DocumentState::Nothing);
        };
        let size = head.size(key) as usize;
        if size > most {
            return Ok(DocumentState::Unread(Some(head.change)));
        } else if size > MAX_ANSWER
            && definition.kind == Kind::Hash
            && wanted == Some(&WantedFields::All)
        {
            return Ok(DocumentState::TooLarge);
        }
        let is_current =
            |(label, _): &(Label, _)| label.version == head.change && !self.says_too_much(*label);
        let label = self.index_rows.label(state.rows, key)?.filter(is_current);
        let entry = label
            .map(|(label, first)| self.index_rows.entry(state.rows, key, label, first))
            .transpose()?;
        let indexed = WantedFields::Indexed(Vec::new());
        let wanted = wanted.or(entry.is_none().then_some(&indexed));
        let content = wanted.map(|wanted| state.document(target, definition, wanted, key));
        let until = head.value.field_ttls().map(|of| of.first);
        Ok(DocumentState::Document(StoredDocument {
            version: head.change,
            deadline: self.in_group(head.expires()),
            until: until.filter(|_| !target.now.is_paused()),
            entry,
            content: content.transpose()?,
        }))
    }
}

impl Indexes {
    /// `None`: the shard is not served, or does not keep the index up.
    pub(super) fn reader<'a>(
        &'a self,
        state: State<'a>,
        shard: ShardId,
        id: IndexId,
    ) -> Option<Reader<'a>> {
        let shard_indexes = self.copies.get(&shard)?;
        Some(Reader {
            state,
            shard_indexes,
            index: shard_indexes
                .indexes
                .get(&id)
                .filter(|index| !index.is_dropped())?,
            index_rows: self.rows_of(shard, id),
            target: state.target(shard),
        })
    }

    pub(crate) fn answer(
        &self,
        state: State<'_>,
        query: &IndexQuery,
    ) -> Result<Answer, StoreError> {
        Ok(match query {
            IndexQuery::Overview(id, encoded) => {
                Answer::Overview(self.overview(state, *id, encoded).into())
            }
            IndexQuery::Scan(id, plan, from) => {
                Answer::Batch(self.scan(state, *id, plan.as_deref(), from.clone())?.into())
            }
            IndexQuery::Entries(id, from) => {
                Answer::Batch(self.scan_stored(state, *id, from.clone())?.into())
            }
            IndexQuery::Due(id) => Answer::Batch(self.due_keys(*id).into()),
            IndexQuery::Find(id, keys) => {
                let bytes = Threshold::SearchBytes.get();
                Answer::Batch(self.fetch_all(state, *id, keys, None, bytes)?.into())
            }
            IndexQuery::Fetch(id, keys, wanted, bytes) => Answer::Batch(
                self.fetch_all(state, *id, keys, Some(wanted), *bytes)?
                    .into(),
            ),
            IndexQuery::Count(id, words) => Answer::Batch(self.count(state, *id, words)?.into()),
            IndexQuery::Chores(after) => {
                Answer::IndexChores(self.chores(state, after.as_ref())?.into())
            }
            IndexQuery::Census => Answer::Census(self.census(state)),
        })
    }

    /// Without `wanted`, it reads what [`Reader::find`] does.
    fn fetch_all(
        &self,
        state: State<'_>,
        id: IndexId,
        keys: &[Bytes],
        wanted: Option<&WantedFields>,
        mut room: usize,
    ) -> Result<Batch, StoreError> {
        let mut batch = Batch::default();
        let fetch = |key: &Bytes, most| {
            let reader = self.reader(state, slot::shard(key, state.shards.total().max(1)), id);
            let reader = reader.filter(|reader| reader.index.definition.covers(key));
            let key_state = reader.map(|reader| match wanted {
                Some(_) => reader.fetch(key, wanted, most),
                None => reader.find(key, None),
            });
            key_state.unwrap_or(Ok(DocumentState::Nothing))
        };
        let share = room / keys.len().max(1);
        let prefetch = |_: &_| (state.rows).prefetch_each(keys.iter().map(|key| fetch(key, share)));
        for key in keys {
            let key_state = match fetch(key, usize::MAX) {
                Err(error) if error.is_cold() && !batch.states.is_empty() => break,
                key_state => key_state.inspect_err(prefetch)?,
            };
            room = room.saturating_sub(key_state.size());
            batch.states.push((key.clone(), key_state));
            if room == 0 {
                break;
            }
        }
        Ok(batch)
    }

    fn census(&self, state: State<'_>) -> Census {
        let mut all = Census {
            total: state.shards.total(),
            free: state.space.free(state.rows),
            ..Census::default()
        };
        for (shard, shard_indexes) in self.copies.iter() {
            for (id, index) in &shard_indexes.indexes {
                let sums = all.sums.entry(*id).or_default();
                sums.add(status(state, *shard, Some(index)));
                all.definitions.insert(*id, index.definition.clone());
            }
        }
        all
    }

    fn overview(&self, state: State<'_>, id: IndexId, encoded: &Bytes) -> Overview {
        let known = self.definitions.get(&id);
        let mut all = Overview {
            is_taken: known.is_some_and(|(_, stored, _)| stored != encoded),
            changes: self.changes,
            now: Now {
                log_ms: state.now_ms,
                unix_ms: state.shards.unix_ms(),
            },
            ..Overview::default()
        };
        for (shard, shard_indexes) in self.copies.iter() {
            all.shards.push(*shard);
            let index = shard_indexes.indexes.get(&id);
            all.is_lacking |= index.is_none();
            all.status.add(status(state, *shard, index));
        }
        all.status.due = self.due as u64;
        if !all.status.is_complete() {
            all.status.obstacle = state.space.lacks_space(state.rows, 0);
        }
        if let Some((definition, ..)) = known {
            all.locked = state
                .txns
                .last_keys_under(state.shards, &definition.prefixes);
        }
        all
    }
}

/// An entry as the index cache gets it. Its deadlines are given even while they are paused.
pub(super) fn stored(shard: &ShardRow, label: Label, entry: Bytes) -> DocumentState {
    DocumentState::Document(StoredDocument {
        version: label.version,
        deadline: label.expires().map(|at| shard.log_deadline(at)),
        until: label.until,
        entry: Some(entry),
        content: None,
    })
}

fn status(state: State<'_>, shard: ShardId, index: Option<&Index>) -> Status {
    let none = Status {
        shards: 1,
        ..Status::default()
    };
    let Some(tally) = index
        .filter(|index| !index.is_dropped())
        .map(|index| &index.tally)
    else {
        return none;
    };
    let (first, last) = slot::slots(shard, state.shards.total());
    let progress = match tally.phase {
        Phase::Backfill(cursor) => {
            let slot = Place::from_cursor(cursor).map_or(0, |place| place.slot.into());
            f64::from(slot.max(first) - first) / f64::from(last + 1 - first)
        }
        _ => 1.0,
    };
    Status {
        complete: (tally.phase == Phase::Complete).into(),
        progress,
        documents: tally.sums.documents,
        failures: tally.sums.failures,
        last_failure: tally.last_failure.clone(),
        postings: tally.sums.postings,
        bytes: tally.sums.bytes,
        ..none
    }
}
