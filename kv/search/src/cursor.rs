//! Cursors of `FT.AGGREGATE`. The rows are computed once, as for any search, and the coordinator
//! keeps those that the client has not read yet.

use crate::arguments::Arguments;
use crate::document::Row;
use crate::{CommandResult, fail, shown};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::time::Duration;

/// The rows of one reply, unless `COUNT` gives their number.
const DEFAULT_COUNT: usize = 1000;
/// The longest time for which a cursor is kept without a read.
const MAX_IDLE: Duration = Duration::from_secs(300);
/// A reply ends with the row that exceeds these bytes, even if `COUNT` allows more.
const BATCH_BYTES: usize = 4 << 20;

/// The arguments of `WITHCURSOR`.
#[derive(Clone, Copy, Debug)]
pub struct CursorOptions {
    count: usize,
    /// The cursor is dropped when it has not been read for this long.
    pub idle: Duration,
}

/// What `FT.CURSOR` asks of a cursor.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum CursorAction {
    /// `READ`, with its `COUNT`. With 0, the last count applies again.
    Read(usize),
    /// `DEL`.
    Delete,
    /// The server that has forwarded a read has got the batch with this [`CursorBatch::left`].
    Confirm(usize),
}

/// The rows of a finished search that are still to be read.
pub struct Cursor {
    total: u64,
    rows: VecDeque<Row>,
    bytes: usize,
    pub options: CursorOptions,
}

/// The rows of one reply.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct CursorBatch {
    pub(crate) total: u64,
    pub(crate) rows: Vec<Row>,
    /// The number of the cursor's further rows.
    pub left: usize,
}

impl CursorOptions {
    pub(crate) fn parse(args: &mut Arguments<'_>) -> CommandResult<CursorOptions> {
        let (mut count, mut idle) = (DEFAULT_COUNT, MAX_IDLE);
        let positive = |args: &mut Arguments<'_>, option| match args.count(option)? {
            0 => fail(format_args!("{option} needs a whole number from 1 on")),
            number => Ok(number),
        };
        loop {
            if args.takes("COUNT") {
                count = positive(args, "COUNT")?;
            } else if args.takes("MAXIDLE") {
                idle = MAX_IDLE.min(Duration::from_millis(positive(args, "MAXIDLE")? as u64));
            } else {
                return Ok(CursorOptions { count, idle });
            }
        }
    }
}

impl CursorAction {
    /// Parses the arguments of `FT.CURSOR`. Returns the action, the index's name and the cursor's
    /// id.
    ///
    /// # Errors
    /// Returns the reply that says what is wrong with them.
    pub fn parse(args: &[Bytes]) -> CommandResult<(CursorAction, &Bytes, u64)> {
        let mut args = Arguments(args);
        let (word, name) = (args.keyword(), args.value("FT.CURSOR")?);
        let id = args.count("a cursor's id")? as u64;
        let action = match word.as_deref() {
            Some("READ") if args.takes("COUNT") => CursorAction::Read(args.count("COUNT")?),
            Some("READ") => CursorAction::Read(0),
            Some("DEL") => CursorAction::Delete,
            other => return fail(format_args!("Unknown subcommand `{}`", other.unwrap_or(""))),
        };
        match args.0.first() {
            Some(further) => fail(format_args!("Unknown argument `{}`", shown(further))),
            None => Ok((action, name, id)),
        }
    }
}

impl Cursor {
    pub(crate) fn new(total: u64, rows: Vec<Row>, options: CursorOptions) -> Cursor {
        Cursor {
            total,
            bytes: rows.iter().map(Row::size).sum(),
            rows: rows.into(),
            options,
        }
    }

    /// Takes the next rows out. A `count` of 0 repeats the last one.
    pub fn read(&mut self, count: usize) -> CursorBatch {
        if count > 0 {
            self.options.count = count;
        }
        let (mut rows, before) = (Vec::new(), self.bytes);
        while rows.len() < self.options.count
            && before - self.bytes < BATCH_BYTES
            && let Some(row) = self.rows.pop_front()
        {
            self.bytes -= row.size();
            rows.push(row);
        }
        CursorBatch {
            total: self.total,
            rows,
            left: self.left(),
        }
    }

    /// The number of the rows that are still to be read.
    pub fn left(&self) -> usize {
        self.rows.len()
    }

    /// The approximate bytes of the cursor in memory.
    pub fn size(&self) -> usize {
        size_of::<Cursor>() + self.bytes + self.rows.capacity() * size_of::<Row>()
    }
}
