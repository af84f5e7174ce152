//! The metrics of what clients do: operations, connections, and the limits that they hit.

use super::sheet::Sheet;
use crate::subject::Subject;
use raft::measure::{Kind, Limit, Measures, Outcome, Port};
use world::net::{Limited, Usage};

pub(super) fn add(sheet: &mut Sheet, measures: &Measures, ports: &[Port]) {
    let operations = &measures.operations;
    let all = ports
        .iter()
        .flat_map(|port| Kind::ALL.map(|kind| (*port, kind)));
    // Reads and writes are there from the start: `rate` misses the first value of a series.
    let is_shown = |(port, kind): &(Port, Kind)| {
        matches!(kind, Kind::Read | Kind::Write) || operations.times(*port, *kind).count() > 0
    };
    let shown: Vec<(Port, Kind)> = all.filter(is_shown).collect();

    let counts = sheet.counter("holdfast_operations", "Requests that have ended.");
    for (port, kind) in shown.iter().copied() {
        for outcome in Outcome::ALL {
            let labels = [
                ("port", port.name()),
                ("kind", kind.name()),
                ("outcome", outcome.name()),
            ];
            counts.whole(&labels, operations.count(port, kind, outcome));
        }
    }
    let help = "Time from a request to its reply.";
    let times = sheet.histogram("holdfast_operation_duration_seconds", help);
    for (port, kind) in shown {
        let labels = [("port", port.name()), ("kind", kind.name())];
        times.times(&labels, operations.times(port, kind));
    }
    let ended = measures.unblocks.get();
    sheet
        .gauge(
            "holdfast_blocked_clients",
            "Connections that wait for an element.",
        )
        .whole(&[], measures.blocks.get().saturating_sub(ended));
}

pub(super) fn connections(sheet: &mut Sheet, usage: &Usage) {
    let open = sheet.gauge("holdfast_connections", "Open connections, without HTTP.");
    for (peer, count) in usage.connections() {
        open.whole(&[("peer", peer)], count);
    }
    sheet
        .gauge("holdfast_max_clients", "Limit for connections of clients.")
        .whole(&[], usage.most_clients());
    sheet
        .counter("holdfast_connections_accepted", "Connections so far.")
        .whole(&[], usage.accepted());
}

pub(super) fn limits(sheet: &mut Sheet, subject: &Subject, measures: &Measures, usage: &Usage) {
    let help = "Times that something waited for a limit, or was refused by it.";
    let hits = sheet.counter("holdfast_limit_hits", help);
    for limit in Limit::ALL {
        hits.whole(&[("limit", limit.name())], measures.hits(limit));
    }
    let of_connections = [
        ("max_clients", Limited::Rejected),
        ("connection_memory", Limited::Memory),
        ("pipeline_memory", Limited::Pipeline),
        ("pipeline_length", Limited::LongPipeline),
        ("returned_values", Limited::Value),
        ("connection_requests", Limited::Requests),
        ("slow_client", Limited::Slow),
        ("idle_timeout", Limited::Idle),
    ];
    for (name, limited) in of_connections {
        hits.whole(&[("limit", name)], usage.pressure().count(limited));
    }
    hits.whole(&[("limit", "http_connections")], subject.evicted.get());
}
