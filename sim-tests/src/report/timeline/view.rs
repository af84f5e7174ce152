//! Computes what the page draws from a record: lanes, periods and bars instead of points.

use super::describe::describe;
use super::lanes::{self, Lane};
use super::ownership::{self, ShardLane};
use super::rows::pack;
use super::spans::{self, Section};
use super::text::clip;
use super::waits::Waits;
use crate::campaign::record::{Operation, Record};
use crate::report::keys::waits::Activity;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// Longest text of an operation or a fault (characters).
const TEXT: usize = 160;
/// Longest key (characters).
pub const KEY: usize = 80;
/// Rows in a client's lane. Further overlapping operations are drawn over the last row.
const CLIENT_ROWS: usize = 6;
/// Rows for faults, likewise.
const FAULT_ROWS: usize = 16;
/// Approximate width of a letter, as a fraction of the width of the page.
const LETTER: f64 = 6.2 / 1250.0;

/// How much of a long run is kept.
#[derive(Clone, Copy, Debug)]
pub struct Detail {
    /// The run is divided into this number of pieces. Of each frequent kind of point, one per piece
    /// is kept.
    pub pieces: u64,
    /// Number of operations kept.
    pub operations: usize,
}

/// Everything that the page draws. Times are µs of simulated time.
#[derive(Debug, Serialize)]
pub struct View {
    /// End of the time axis.
    pub end: u64,
    /// Time at which all faults ended.
    pub healed: Option<u64>,
    /// Time at which the violation was noticed.
    pub violated: Option<u64>,
    /// The part of the run with which the page opens; `None`: all of it.
    pub opening: Option<(u64, u64)>,
    /// Who waited for whom on the keys concerned. It is drawn first.
    pub waits: Vec<Section>,
    /// The fault sites and the commands of the whole run. They are drawn last.
    pub activity: Vec<Section>,
    /// The servers' lanes.
    pub servers: Vec<Lane>,
    /// The faults as they were carried out.
    pub bands: Vec<Bar>,
    /// Number of rows that the faults take.
    pub band_rows: usize,
    /// The shards' lanes.
    pub shards: Vec<ShardLane>,
    /// The clients' lanes.
    pub clients: Vec<ClientLane>,
    /// Number of operations that are not shown.
    pub hidden: usize,
}

/// The bar of a fault.
#[derive(Debug, Serialize)]
pub struct Bar {
    /// Begin.
    pub from: u64,
    /// End.
    pub to: u64,
    /// The fault's family.
    pub family: String,
    /// Description on the page.
    pub text: String,
    /// Places in [`View::servers`] of the servers that it hits.
    pub servers: Vec<usize>,
    /// Place of the event in the plan.
    pub event: usize,
    /// Row in which it is drawn.
    pub row: usize,
}

/// The lane of one client.
#[derive(Debug, Serialize)]
pub struct ClientLane {
    /// Number of the client.
    pub client: u64,
    /// Number of rows in the lane.
    pub rows: usize,
    /// Its operations.
    pub operations: Vec<Call>,
}

/// The bar of an operation.
#[derive(Debug, Serialize)]
pub struct Call {
    /// Time of the call.
    pub from: u64,
    /// Time of the answer; `None`: it was never answered.
    pub to: Option<u64>,
    /// Row in the lane.
    pub row: usize,
    /// The key.
    pub key: String,
    /// The key's shard.
    pub shard: u64,
    /// The operation, as text.
    pub call: String,
    /// The answer, as text.
    pub answer: String,
    /// The operation is part of the violation.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub bad: bool,
}

/// Computes the view of a record.
pub fn view(record: &Record, all: &Activity, waits: Option<&Waits>, detail: Detail) -> View {
    let called = record.operations.iter().map(|o| o.called_us);
    let points = record.points.iter().map(|p| p.at_us);
    let bands = record.bands.iter().map(|b| b.from_us);
    let violated = record.violation.as_ref().map(|v| v.at_us);
    let last = called.chain(points).chain(bands).chain(violated).max();
    let end = all.now.max(last.unwrap_or(0)).max(1);
    let operations = chosen(record, detail.operations);
    let (bands, band_rows) = bars(record, end);
    View {
        end,
        healed: record.healed_us,
        violated,
        opening: opening(record, waits),
        waits: waits.map_or(Vec::new(), |waits| waits.sections(detail.operations / 4)),
        activity: spans::whole_run(all, detail.operations / 2),
        servers: lanes::lanes(record, end, detail.pieces),
        bands,
        band_rows,
        shards: ownership::lanes(record, end),
        hidden: record.operations.len() - operations.len(),
        clients: clients(&operations, end),
    }
}

/// The violation, from the beginning of the operations or the waits that belong to it.
fn opening(record: &Record, waits: Option<&Waits>) -> Option<(u64, u64)> {
    let at = record.violation.as_ref()?.at_us;
    let bad = || record.operations.iter().filter(|o| o.violating);
    let ends = bad().map(|o| o.returned_us.unwrap_or(o.called_us));
    let operations = bad().map(|o| o.called_us).min().zip(ends.max());
    let around = (at.saturating_sub(1_000_000), at);
    operations
        .or(waits.map(|waits| waits.time))
        .or(Some(around))
}

fn bars(record: &Record, end: u64) -> (Vec<Bar>, usize) {
    let mut bars: Vec<Bar> = Vec::new();
    for band in &record.bands {
        let all = record.servers.iter().enumerate();
        // An operator's orders hit no server in particular. Without this exception they would tint
        // all lanes.
        let orders = band.family == "shards";
        let hit = all.filter(|(_, s)| {
            !orders && (band.servers.is_empty() || band.servers.contains(&(s.group, s.node)))
        });
        bars.push(Bar {
            from: band.from_us,
            to: band.to_us.clamp(band.from_us, end.max(band.from_us)),
            family: band.family.clone(),
            text: clip(&describe(&band.text), TEXT),
            servers: hit.map(|(place, _)| place).collect(),
            event: band.event,
            row: 0,
        });
    }
    bars.sort_by_key(|b| (b.from, b.event));
    // Leave space for the text after the bar, as long as there are rows.
    let spans = bars.iter().map(|b| {
        let text = (b.text.chars().count() as f64 + 4.0) * LETTER * end as f64;
        (b.from, b.to.max(b.from + text as u64))
    });
    let (rows, count) = pack(spans, FAULT_ROWS);
    for (bar, row) in bars.iter_mut().zip(rows) {
        bar.row = row;
    }
    (bars, count)
}

/// The operations to show, in the order of their calls: first those of the violation, then those on
/// its keys, then an even selection of the rest.
fn chosen(record: &Record, most: usize) -> Vec<&Operation> {
    let bad = record.operations.iter().filter(|o| o.violating);
    let keys: BTreeSet<&str> = bad.map(|o| o.key.as_str()).collect();
    let rank = |o: &Operation| match (o.violating, keys.contains(o.key.as_str())) {
        (true, _) => 0,
        (_, true) => 1,
        _ => 2,
    };
    let mut ranked: [Vec<&Operation>; 3] = Default::default();
    for operation in &record.operations {
        ranked[rank(operation)].push(operation);
    }
    let mut chosen: Vec<&Operation> = Vec::new();
    for operations in ranked {
        let room = most.saturating_sub(chosen.len());
        let count = operations.len();
        let every = |i: &usize| count <= room || (i * room) / count != ((i + 1) * room) / count;
        let places = (0..count).filter(every);
        chosen.extend(places.map(|i| operations[i]));
    }
    chosen.sort_by_key(|o| (o.called_us, o.client));
    chosen
}

fn clients(operations: &[&Operation], end: u64) -> Vec<ClientLane> {
    let mut by_client: BTreeMap<u64, Vec<&Operation>> = BTreeMap::new();
    for operation in operations {
        by_client
            .entry(operation.client)
            .or_default()
            .push(operation);
    }
    let lane = |(client, operations): (u64, Vec<&Operation>)| {
        // An unanswered operation never ends. It occupies only a short span.
        let spans = operations.iter().map(|o| {
            let to = o.returned_us.unwrap_or(o.called_us + end / 50);
            (o.called_us, to)
        });
        let (rows, count) = pack(spans, CLIENT_ROWS);
        let calls = operations.iter().zip(rows).map(|(o, row)| Call {
            from: o.called_us,
            to: o.returned_us,
            row,
            key: clip(&o.key, KEY),
            shard: o.shard,
            call: clip(&o.call, TEXT),
            answer: clip(&o.answer, TEXT),
            bad: o.violating,
        });
        ClientLane {
            client,
            rows: count,
            operations: calls.collect(),
        }
    };
    by_client.into_iter().map(lane).collect()
}
