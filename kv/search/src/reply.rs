//! Builds the reply to `FT.SEARCH` or `FT.AGGREGATE` at the coordinator, after the last search
//! pass. RESP2 gets a flat array and RESP3 gets nested maps, as in Redis.
//!
//! A *hit* is a matching document. Its *columns* are the values that its group's leader has
//! computed for it: for `FT.SEARCH`, the named vector distances and the value of `SORTBY`. Its
//! *loaded* document has the other values that the reply shows.

use crate::CommandResult;
use crate::columns::Source;
use crate::cursor::{Cursor, CursorBatch, CursorOptions};
use crate::document::{Row, Value, print};
use crate::messages::Hit;
use crate::request::{Output, Page, Request};
use crate::scatter_gather::ScatterGather;
use bytes::Bytes;
use kv_redis::{Protocol, Reply};

pub(crate) fn word(text: &str) -> Reply {
    Reply::Simple(text.to_owned())
}

pub(crate) fn map<'a>(pairs: impl IntoIterator<Item = (&'a str, Reply)>) -> Reply {
    let pairs = pairs.into_iter();
    Reply::Map(pairs.map(|(name, value)| (word(name), value)).collect())
}

/// The named parts of one result.
type Parts = Vec<(&'static str, Reply)>;

impl ScatterGather {
    /// Builds the client's reply. Call it after [`ScatterGather::add_pass`] has returned `true`.
    pub fn reply(mut self, protocol: Protocol) -> Reply {
        let request = self.request.clone();
        let Output::Page(page) = &request.output else {
            let rows = self.into_rows();
            return rows.map_or_else(
                |error| error,
                |(total, rows)| of_rows(total, rows, protocol),
            );
        };
        // `FT.SEARCH`. The hits are sorted already, and cut to the *page* that `LIMIT` selects.
        let result = |hit: Hit| {
            // `.0` is the key's version. Nothing is loaded if the reply needs no document.
            let loaded = self.loaded.remove(&hit.key).unwrap_or_default().1;
            let mut parts = vec![("id", Reply::Bulk(hit.key.clone()))];
            parts.extend((page.has_scores).then(|| ("score", Reply::Double(print(hit.score)))));
            if !page.has_no_content() {
                let row = shown(&request, page, hit, loaded);
                parts.push(("extra_attributes", row.reply()));
            }
            parts
        };
        reply(
            self.total,
            self.hits.into_iter().map(result).collect(),
            protocol,
        )
    }

    /// Like [`ScatterGather::reply`] for a search with a cursor, once it has all its rows.
    ///
    /// # Errors
    /// Fails if a step of the pipeline does.
    pub fn into_cursor(self, options: CursorOptions) -> CommandResult<Cursor> {
        let (total, rows) = self.into_rows()?;
        Ok(Cursor::new(total, rows, options))
    }

    /// Executes the rest of the pipeline of `FT.AGGREGATE`. Returns the total, and the rows.
    fn into_rows(mut self) -> CommandResult<(u64, Vec<Row>)> {
        let Output::Rows(pipeline) = &self.request.output else {
            return Ok((self.total, Vec::new()));
        };
        // The nearest neighbours are known only after the merge, so the leaders could not begin the
        // pipeline on them.
        let hits = match self.request.query.nearest {
            Some(_) => pipeline.begin(self.hits.iter(), |_| Ok(()))?,
            None => self.hits,
        };
        // After a `GROUPBY`, the total becomes the number of rows that it has made.
        let rows = pipeline.finish(hits, &mut self.total)?;
        Ok((self.total, rows))
    }
}

impl CursorBatch {
    /// The reply to a read of the cursor with this id.
    pub fn reply(self, id: u64, protocol: Protocol) -> Reply {
        let next = Reply::Integer(if self.left > 0 { id as i64 } else { 0 });
        Reply::Array(vec![of_rows(self.total, self.rows, protocol), next])
    }
}

/// The reply to `FT.AGGREGATE` that has these rows.
fn of_rows(total: u64, rows: Vec<Row>, protocol: Protocol) -> Reply {
    let result = |row: Row| vec![("extra_attributes", row.reply())];
    reply(total, rows.into_iter().map(result).collect(), protocol)
}

fn reply(total: u64, results: Vec<Parts>, protocol: Protocol) -> Reply {
    let (total, none) = (Reply::Integer(total as i64), || Reply::Array(Vec::new()));
    if protocol == Protocol::V2 {
        let parts = results.into_iter().flatten().map(|(_, part)| part);
        return Reply::Array([total].into_iter().chain(parts).collect());
    }
    let result = |parts: Vec<_>| map(parts.into_iter().chain([("values", none())]));
    map([
        ("attributes", none()),
        ("format", word("STRING")),
        (
            "results",
            Reply::Array(results.into_iter().map(result).collect()),
        ),
        ("total_results", total),
        ("warning", none()),
    ])
}

/// Returns the values that a result shows, from the columns of its hit and its `loaded` document.
/// As in Redis, the vector distances and the value of `SORTBY` come first.
fn shown(request: &Request, page: &Page, hit: Hit, loaded: Row) -> Row {
    let mut row = Row::default();
    // `page.shown` is the list of `RETURN`. Without one, the whole document is shown.
    let Some(named) = &page.shown else {
        let first = hit.row.0.into_iter();
        // A column has the form by which it is sorted, which may be case-folded.
        let prefer_loaded = |(name, value): (Bytes, Value)| {
            let value = loaded.get(&name).cloned().unwrap_or(value);
            (name, value)
        };
        let first = Row(first.map(prefer_loaded).collect());
        let rest = (loaded.0.into_iter()).filter(|(name, _)| first.get(name).is_none());
        return Row([first.0.clone(), rest.collect()].concat());
    };
    // `AS` can rename a value. Its name decides its place, and its source where it is found.
    let is_first = |name: &Bytes| request.columns.iter().any(|other| other.name == name);
    let (first, rest): (Vec<_>, _) = named.iter().partition(|column| is_first(&column.name));
    for column in first.into_iter().chain(rest) {
        let computed = request
            .columns
            .iter()
            .find(|other| other.source == column.source);
        let value = match (&column.source, computed) {
            // `RETURN` has named `__key`.
            (Source::Key, _) => Some(Value::Text(hit.key.clone())),
            (_, Some(computed)) => hit.row.get(&computed.name).cloned(),
            _ => loaded.get(&column.name).cloned(),
        };
        // This skips a missing value, and a name that the row has already.
        row.add(&column.name, value);
    }
    row
}
