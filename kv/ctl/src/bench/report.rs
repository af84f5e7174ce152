//! The result of `bench`, as text and as JSON.

use super::Counts;
use crate::Io;
use crate::args::Bench;
use crate::histogram::Histogram;
use crate::table::count;
use serde_json::{Value, json};
use std::time::Duration;

/// "0.123 ms".
pub(super) fn ms(took: Duration) -> String {
    format!("{:.3} ms", took.as_secs_f64() * 1e3)
}

/// Prints the figures as text.
pub(super) fn print(
    args: &Bench,
    counts: &Counts,
    sync: Option<&Histogram>,
    io: &mut Io<'_>,
) -> std::io::Result<()> {
    let Bench {
        clients,
        depth,
        value,
        keys,
        secs,
        connections,
        ..
    } = args;
    writeln!(
        io.out,
        "{clients} clients, depth {depth}, {} per server, {keys} keys, values of {value} bytes, {secs} s",
        count(*connections as usize, "connection")
    )?;
    let rows = [
        ("reads", Some(&counts.reads)),
        ("writes", Some(&counts.writes)),
        ("disk sync", sync),
    ];
    for (name, histogram) in rows {
        let Some(h) = histogram.filter(|h| h.count() > 0) else {
            continue;
        };
        let rate = match name {
            "disk sync" => format!("{:>10}", ""),
            _ => format!("{:>8.0}/s", h.count() as f64 / *secs as f64),
        };
        let quantiles = [("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999)];
        let texts = quantiles.map(|(name, q)| format!("{name} {}", ms(h.quantile(q))));
        writeln!(
            io.out,
            "{name:<10}{rate}  {}  max {}",
            texts.join("  "),
            ms(h.max())
        )?;
    }
    if counts.writes.count() > 0 {
        writeln!(
            io.out,
            "longest time without an acknowledged write: {}",
            ms(counts.stall)
        )?;
    }
    Ok(())
}

/// The figures as JSON; times are milliseconds.
pub(super) fn to_json(args: &Bench, counts: &Counts, sync: Option<&Histogram>) -> Value {
    let of = |h: &Histogram| {
        let at = |q: f64| h.quantile(q).as_secs_f64() * 1e3;
        json!({
            "count": h.count(),
            "per_second": h.count() as f64 / args.secs as f64,
            "p50_ms": at(0.5),
            "p99_ms": at(0.99),
            "p999_ms": at(0.999),
            "max_ms": h.max().as_secs_f64() * 1e3,
        })
    };
    json!({
        "clients": args.clients,
        "depth": args.depth,
        "connections": args.connections,
        "value": args.value,
        "keys": args.keys,
        "secs": args.secs,
        "reads": of(&counts.reads),
        "writes": of(&counts.writes),
        "max_write_stall_ms": counts.stall.as_secs_f64() * 1e3,
        "errors": counts.errors,
        "disk_sync": sync.map(of),
    })
}
