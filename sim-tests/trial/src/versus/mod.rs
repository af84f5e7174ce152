//! Holdfast beside Redis with one copy and with three, under the same client.

mod chart;
mod load;
mod systems;

use load::Load;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use systems::Systems;

/// The flags of the comparison.
#[derive(clap::Args)]
pub struct Args {
    /// The directory of kvctl
    programs: PathBuf,
    /// A server that has WAITAOF: Redis from 7.2 on, or Valkey
    #[arg(long, default_value = "redis-server")]
    redis: PathBuf,
    /// Draws the rates of some loads into this SVG file
    #[arg(long)]
    chart: Option<PathBuf>,
    /// Turns of each system under each load. The tables have the medians
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=99))]
    rounds: u32,
    /// Seconds of a turn
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// The first of 4 000 ports
    #[arg(long, default_value_t = 4000, value_parser = clap::value_parser!(u16).range(1024..=60_000))]
    port: u16,
}

const SYSTEMS: [&str; 4] = [
    "Holdfast, three copies",
    "Redis, one copy",
    "Redis, two replicas, not awaited",
    "the same with WAITAOF 1 1",
];

const LIMITER: &str = "local n = redis.call('incr', KEYS[1]) if n == 1 then redis.call('expire', KEYS[1], 600) end return n";
const SET: &[&[&str]] = &[&["SET", "key-#", load::VALUE]];
const GET: &[&[&str]] = &[&["GET", "key-#"]];
const HSET: &[&[&str]] = &[&["HSET", "hash", "field-#", "abc"]];
const MULTI: &[&[&str]] = &[
    &["MULTI"],
    &["INCR", "{#}a"],
    &["SET", "{#}b", "abc"],
    &["EXEC"],
];
const SCRIPT: &[&[&str]] = &[&["EVAL", LIMITER, "1", "limit-#"]];

const LOADS: [Load; 9] = [
    Load::new("SET", SET, 1, 1),
    Load::new("SET", SET, 64, 1),
    Load::new("SET", SET, 64, 16),
    Load::new("GET", GET, 1, 1),
    Load::new("GET", GET, 64, 1),
    Load::new("GET", GET, 64, 16),
    Load::new("HSET", HSET, 64, 1),
    Load::new("MULTI", MULTI, 64, 1),
    Load::new("EVAL", SCRIPT, 64, 1),
];

/// What a load has shown.
struct Row {
    load: Load,
    /// Operations per second of each system. Reads have nothing to wait for.
    rates: [Option<f64>; SYSTEMS.len()],
    /// Microseconds for an operation, of the leader's threads by their names.
    threads: BTreeMap<String, f64>,
}

fn median(mut all: Vec<f64>) -> Option<f64> {
    all.sort_by(f64::total_cmp);
    all.get(all.len() / 2).copied()
}

async fn measure(systems: &Systems, load: Load, args: &Args) -> Result<Row, String> {
    let (mut rates, time) = (
        SYSTEMS.map(|_| Vec::new()),
        Duration::from_secs(args.seconds),
    );
    let (mut threads, mut operations) = (BTreeMap::<String, f64>::new(), 0.0);
    for _ in 0..args.rounds {
        let group = systems.group()?;
        // A script costs most where it has to be sent on.
        let own = if load.name == "EVAL" {
            group.follower
        } else {
            group.leader
        };
        let before = group.thread_times()?;
        let (count, took) = load.run(own, false, time).await?;
        for (name, time) in group.thread_times()? {
            let spent = time.saturating_sub(before.get(&name).copied().unwrap_or_default());
            *threads.entry(name).or_default() += spent.as_secs_f64() * 1e6;
        }
        operations += count;
        rates[0].push(count / took.as_secs_f64());
        let others = [
            (systems.single, false),
            (systems.replicated, false),
            (systems.replicated, true),
        ];
        for (rates, (port, waits)) in rates[1..].iter_mut().zip(others) {
            if !waits || load.name != "GET" {
                let (count, took) = load.run(port, waits, time).await?;
                rates.push(count / took.as_secs_f64());
            }
        }
    }
    threads.values_mut().for_each(|spent| *spent /= operations);
    let rates = rates.map(median);
    Ok(Row {
        load,
        rates,
        threads,
    })
}

fn print_table(head: &[&str], rows: &[Row], cells: impl Fn(&Row) -> Vec<String>) {
    println!(
        "\n| command | connections × in flight | {} |",
        head.join(" | ")
    );
    println!("|---|---|{}", "---|".repeat(head.len()));
    for row in rows {
        let Load {
            name,
            connections,
            depth,
            ..
        } = row.load;
        println!(
            "| `{name}` | {connections} × {depth} | {} |",
            cells(row).join(" | ")
        );
    }
}

/// Starts all systems, loads them in turns, and prints the tables.
pub async fn run(args: Args) -> Result<(), String> {
    let systems = Systems::start(&args.programs, &args.redis, args.port).await?;
    for port in [systems.group()?.leader, systems.single, systems.replicated] {
        load::fill(port).await?;
    }
    let mut rows = Vec::new();
    for load in LOADS {
        eprintln!("{}, {} × {}", load.name, load.connections, load.depth);
        rows.push(measure(&systems, load, &args).await?);
    }
    println!(
        "Operations per second, and their share of one Redis {}:",
        systems.version()?
    );
    print_table(&SYSTEMS, &rows, |row| {
        let shown = |rate: Option<f64>| match rate.zip(row.rates[1]) {
            Some((rate, single)) => format!("{} ({:.2})", chart::rounded(rate), rate / single),
            None => String::new(),
        };
        row.rates.map(shown).into()
    });
    println!("\nMicroseconds of the leader's threads for an operation:");
    let names = Vec::from_iter(rows[0].threads.keys().map(String::as_str));
    print_table(&names, &rows, |row| {
        let shown = |name: &&str| format!("{:.1}", row.threads.get(*name).unwrap_or(&0.0));
        names.iter().map(shown).collect()
    });
    match &args.chart {
        Some(path) => std::fs::write(path, chart::draw(&rows))
            .map_err(|error| format!("{}: {error}", path.display())),
        None => Ok(()),
    }
}
