//! LATENCY: the server's spikes, and the histograms of the port's commands.

use super::stats::Stats;
use bytes::Bytes;
use kv_redis::Reply;
use kv_redis::table::{self, Command};
use raft::measure::{Spike, SpikeHistory, Spikes};
use world::clock::unix_ms;

/// Height of a graph, in lines of text.
const GRAPH_LINES: u64 = 8;
/// Most spikes in a graph. Each takes one column.
const GRAPH_COLUMNS: usize = 80;

fn of(spikes: &Spikes, event: &[u8]) -> Option<SpikeHistory> {
    spikes.all().remove(std::str::from_utf8(event).ok()?)
}

fn pair(spike: &Spike) -> [Reply; 2] {
    [
        Reply::Integer(spike.unix_s),
        Reply::Integer(spike.ms as i64),
    ]
}

pub(super) fn latest(spikes: &Spikes) -> Reply {
    let row = |(event, history): (&str, SpikeHistory)| {
        let [at, ms] = pair(history.spikes.back()?);
        let max = Reply::Integer(history.max_ms as i64);
        Some(Reply::Array(vec![Reply::bulk(event), at, ms, max]))
    };
    Reply::Array(spikes.all().into_iter().filter_map(row).collect())
}

pub(super) fn history(spikes: &Spikes, event: &[u8]) -> Reply {
    let history = of(spikes, event).unwrap_or_default();
    let rows = history
        .spikes
        .iter()
        .map(|spike| Reply::Array(pair(spike).into()));
    Reply::Array(rows.collect())
}

/// Forgets these events, or all.
pub(super) fn reset(spikes: &Spikes, events: &[Bytes]) -> Reply {
    let named = |event: &str| events.is_empty() || events.iter().any(|name| name == event);
    Reply::count(spikes.forget(named))
}

/// A column for each of the latest spikes of an event.
pub(super) fn graph(spikes: &Spikes, event: &[u8]) -> Reply {
    let name = event[..event.len().min(128)].escape_ascii();
    let Some(mut history) = of(spikes, event) else {
        return Reply::error(format_args!("No samples available for event '{name}'"));
    };
    let shown = (history.spikes).split_off(history.spikes.len().saturating_sub(GRAPH_COLUMNS));
    let times = || shown.iter().map(|spike| spike.ms);
    let (low, high) = (times().min().unwrap_or(0), times().max().unwrap_or(0));
    let mut text = format!(
        "{name} - high {high} ms, low {low} ms (all time high {} ms)\n{}\n",
        history.max_ms,
        "-".repeat(GRAPH_COLUMNS)
    );
    for line in (0..GRAPH_LINES).rev() {
        let mark = |ms| {
            if ms * GRAPH_LINES > high * line {
                '#'
            } else {
                ' '
            }
        };
        text += times().map(mark).collect::<String>().trim_end();
        text += "\n";
    }
    let ago = |spike: Option<&Spike>| spike.map_or(0, |spike| unix_ms() / 1000 - spike.unix_s);
    text += &format!(
        "from {} s ago to {} s ago\n",
        ago(shown.front()),
        ago(shown.back())
    );
    Reply::Text(text)
}

pub(super) fn doctor(spikes: &Spikes) -> Reply {
    let (events, threshold) = (spikes.all(), spikes.threshold_ms());
    let mut text = match (events.is_empty(), threshold) {
        (true, 0) => "Latency monitoring is disabled. Enable it with CONFIG SET \
                      latency-monitor-threshold MILLISECONDS.\n"
            .to_owned(),
        (true, _) => format!("Nothing has taken {threshold} ms or more.\n"),
        (false, _) => String::new(),
    };
    for (number, (event, history)) in (1..).zip(events) {
        let count = history.spikes.len() as u64;
        let mean = history.spikes.iter().map(|spike| spike.ms).sum::<u64>() / count.max(1);
        text += &format!(
            "{number}. {event}: {count} latency spikes (average {mean}ms). Worst all time event \
             {}ms.\n   {}\n",
            history.max_ms,
            advice(event)
        );
    }
    Reply::Text(text)
}

fn advice(event: &str) -> &'static str {
    match event {
        "log-sync" => "The disk was slow to sync the log. Writes wait for that.",
        "flush" => "Changed rows were written to the state files. That alone delays nothing.",
        "flush-stall" => "Commands waited for a flush: the disk does not keep up with the writes.",
        _ => "SLOWLOG GET names the commands, and `kvctl doctor` looks for the cause.",
    }
}

/// LATENCY HISTOGRAM, of these commands with their subcommands, or of all.
pub(super) fn histogram(stats: &Stats, names: &[Bytes]) -> Reply {
    let is_named = |command: &Command| {
        let parent = command.name.split('|').next().unwrap_or_default();
        let means = |name: &Bytes| {
            name.eq_ignore_ascii_case(command.name.as_bytes())
                || name.eq_ignore_ascii_case(parent.as_bytes())
        };
        names.is_empty() || names.iter().any(means)
    };
    let mut rows = Vec::new();
    for command in table::rows().filter(|command| is_named(command)) {
        let times = stats.of(command).times.read();
        let (mut buckets, mut calls) = (Vec::new(), 0);
        let mut last = 0;
        for (end, count) in times.buckets() {
            // The last bucket has no end, and is shown as the next power of two.
            last = end.map_or(2 * last, |end| end.as_micros() as i64);
            calls += count as i64;
            if count > 0 {
                buckets.push((Reply::Integer(last), Reply::Integer(calls)));
            }
        }
        if calls > 0 {
            let row = vec![
                (Reply::bulk("calls"), Reply::Integer(calls)),
                (Reply::bulk("histogram_usec"), Reply::Map(buckets)),
            ];
            rows.push((Reply::bulk(command.name), Reply::Map(row)));
        }
    }
    Reply::Map(rows)
}
