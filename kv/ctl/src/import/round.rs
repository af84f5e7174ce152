//! Writes one round: all shards side by side, and the batches of each one after the other.

use super::record::{Change, Record, content};
use super::runs;
use crate::login::lacks_right;
use futures_util::{StreamExt, stream};
use kv_client::api::{MAX_BATCH, Op, Outcome};
use kv_client::{Client, WriteError, slot};
use kv_redis::Reply;
use kv_redis::parse::Clock;
use kv_redis::table::{self, Action};
use std::collections::{BTreeMap, VecDeque};
use std::sync::OnceLock;

/// Bytes of keys and values in one batch. A longer value is written alone.
const BATCH_BYTES: usize = 1 << 20;
/// Bytes of one part of a large collection: little work for a group.
const PART_BYTES: usize = 4 << 10;
/// Shards with a batch under way. The others wait.
const SHARDS: usize = 128;

/// What became of the records of a round.
pub(super) struct Round {
    pub written: Vec<Record>,
    /// Those that were skipped for a lack of rights, each with the refusal, by rising lines.
    pub denied: Vec<(Record, String)>,
    pub failed: Option<Failed>,
}

/// The part of a round that is not known to be written.
pub(super) struct Failed {
    /// The first error.
    pub error: WriteError,
    /// The lines of records that were not written, in rising order.
    pub not_written: Vec<u64>,
    /// Those of records that were sent, and not answered.
    pub unknown: Vec<u64>,
}

/// One that is about no record.
impl From<WriteError> for Failed {
    fn from(error: WriteError) -> Failed {
        Failed {
            error,
            not_written: Vec::new(),
            unknown: Vec::new(),
        }
    }
}

/// The same for one shard.
#[derive(Default)]
struct Lane {
    written: Vec<Record>,
    denied: Vec<(Record, String)>,
    not_written: Vec<Record>,
    unknown: Vec<Record>,
}

/// Without a client, all records count as written. `skips_denied`: a key that the user may not
/// write is no failure.
pub(super) async fn write(
    client: Option<&Client>,
    records: Vec<Record>,
    skips_denied: bool,
) -> Round {
    let first_error = OnceLock::new();
    let mut all = Lane::default();
    match client.filter(|_| !records.is_empty()) {
        None => all.written = records,
        Some(client) => match client.config().await {
            Err(error) => {
                first_error.get_or_init(|| error.into());
                all.not_written = records;
            }
            Ok(config) => {
                let mut by_shard = BTreeMap::<_, Vec<Record>>::new();
                for record in records {
                    let shard = slot::shard(&record.key, config.shards.len() as u32);
                    by_shard.entry(shard).or_default().push(record);
                }
                let lanes = by_shard.into_values();
                let lanes: Vec<_> = lanes
                    .map(|of| lane(client, of, skips_denied, &first_error))
                    .collect();
                let mut lanes = stream::iter(lanes).buffer_unordered(SHARDS);
                while let Some(lane) = lanes.next().await {
                    all.written.extend(lane.written);
                    all.denied.extend(lane.denied);
                    all.not_written.extend(lane.not_written);
                    all.unknown.extend(lane.unknown);
                }
            }
        },
    }
    let lines = |records: &[Record]| {
        let mut lines: Vec<u64> = records.iter().map(|record| record.line).collect();
        lines.sort_unstable();
        lines
    };
    all.denied.sort_by_key(|(record, _)| record.line);
    Round {
        denied: all.denied,
        failed: first_error.into_inner().map(|error| Failed {
            error,
            not_written: lines(&all.not_written),
            unknown: lines(&all.unknown),
        }),
        written: all.written,
    }
}

/// Writes the records of one shard in their order, until a write of any shard has failed.
async fn lane(
    client: &Client,
    records: Vec<Record>,
    skips_denied: bool,
    first_error: &OnceLock<WriteError>,
) -> Lane {
    let mut lane = Lane::default();
    let mut batches = VecDeque::from(runs(records, MAX_BATCH, BATCH_BYTES, Record::bytes));
    while first_error.get().is_none()
        && let Some(mut batch) = batches.pop_front()
    {
        let error = match send(client, &batch).await {
            // The values that it replaces are too long together.
            Ok(outcomes) if outcomes.iter().any(Outcome::fails) && batch.len() > 1 => {
                halve(batch, &mut batches);
                continue;
            }
            // One such key makes the server refuse all of the batch.
            Err(WriteError::Invalid(why)) if skips_denied && lacks_right(&why) => {
                match batch.len() {
                    1 => lane.denied.push((without_value(batch.remove(0)), why)),
                    _ => halve(batch, &mut batches),
                }
                continue;
            }
            // Compressed collections can be far larger than their payloads.
            Err(WriteError::Invalid(why))
                if !lacks_right(&why) && batch.len() > 1 && batch.iter().any(is_collection) =>
            {
                halve(batch, &mut batches);
                continue;
            }
            Ok(outcomes) => {
                for (record, outcome) in batch.into_iter().zip(outcomes) {
                    match refusal(outcome) {
                        None => lane.written.push(without_value(record)),
                        Some(why) => {
                            first_error.get_or_init(|| WriteError::Invalid(why));
                            lane.not_written.push(record);
                        }
                    }
                }
                continue;
            }
            Err(error) => error,
        };
        match error {
            WriteError::Unknown(_) => lane.unknown = batch,
            _ => lane.not_written.extend(batch),
        }
        first_error.get_or_init(|| error);
    }
    lane.not_written.extend(batches.into_iter().flatten());
    lane
}

fn is_collection(record: &Record) -> bool {
    matches!(record.change, Change::Restore(..))
}

/// Writes a batch. A collection beyond the limits of a transaction is built in parts.
async fn send(client: &Client, batch: &[Record]) -> Result<Vec<Outcome>, WriteError> {
    let whole = || client.batch(batch.iter().map(Record::op).collect());
    let [
        record @ Record {
            change: Change::Restore(payload, lifetime),
            ..
        },
    ] = batch
    else {
        return whole().await;
    };
    let is_too_large = |one: &Outcome| matches!(one, Outcome::TooLarge(_));
    match whole().await {
        Ok(outcomes) if outcomes.iter().any(is_too_large) => {}
        Err(WriteError::Invalid(why)) if !lacks_right(&why) => {}
        written => return written,
    }
    let plain = |change| {
        Record {
            change,
            ..record.clone()
        }
        .op()
    };
    let mut ops = Vec::new();
    for request in content(payload)
        .map_err(WriteError::Invalid)?
        .commands(&record.key)
    {
        let Ok(Action::Parse(parser)) = table::resolve(&request).map(|row| row.action) else {
            return Err(WriteError::Invalid(
                "an entry of a stream has no fields".into(),
            ));
        };
        let refused = |why| WriteError::Invalid(format!("an element is refused: {why:?}"));
        let op = parser.parse(&request, Clock { unix_ms: 0 });
        ops.push(Op::Redis(op.map_err(refused)?));
    }
    ops.push(plain(Change::Expire(*lifetime)));
    let deleted = client.batch(vec![plain(Change::Delete)]).await?;
    let partly =
        |why: String| WriteError::Unknown(format!("a collection is written in part: {why}"));
    for part in runs(ops, MAX_BATCH / 4, PART_BYTES, Op::bytes) {
        let outcomes = client
            .write_across(part)
            .await
            .map_err(|error| partly(error.to_string()))?;
        if let Some(why) = outcomes
            .into_iter()
            .filter(|outcome| *outcome != Outcome::Aborted)
            .find_map(refusal)
        {
            return Err(partly(why));
        }
    }
    Ok(deleted)
}

/// Puts a batch back at the front, as two.
fn halve(mut batch: Vec<Record>, batches: &mut VecDeque<Vec<Record>>) {
    batches.push_front(batch.split_off(batch.len() / 2));
    batches.push_front(batch);
}

fn refusal(outcome: Outcome) -> Option<String> {
    match outcome {
        Outcome::TooLarge(why) | Outcome::Reply(Reply::Error(why)) => Some(why),
        other => other
            .fails()
            .then(|| format!("the server answered {other:?}")),
    }
}

/// Frees the memory of a value that is not needed any more.
fn without_value(mut record: Record) -> Record {
    if let Change::Set(value, _) | Change::Restore(value, _) = &mut record.change {
        *value = bytes::Bytes::new();
    }
    record
}
