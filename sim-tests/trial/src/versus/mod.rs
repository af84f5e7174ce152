//! The benchmark: every family of commands through every interface, beside Redis under the same
//! client. kv/docs/benchmarks.md describes the method.

mod chart;
mod loads;
mod native;
mod replies;
mod resp;
mod results;
mod systems;
mod tables;
mod template;
mod turn;

use loads::{Data, Load};
use resp::Target;
use results::{Column, Row, TIMED, Through};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use systems::Systems;
use template::Template;
use turn::Turn;

/// The flags of the comparison.
#[derive(clap::Args)]
pub struct Args {
    /// The directory of kvctl
    programs: PathBuf,
    /// A server that has WAITAOF: Redis from 7.2 on, or Valkey
    #[arg(long, default_value = "redis-server")]
    redis: PathBuf,
    /// Runs only the loads of these names, or else those whose names contain them [default: all]
    #[arg(long, num_args = 1.., value_name = "NAME")]
    only: Vec<String>,
    /// The interfaces of Holdfast
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "leader,follower,cluster,rust"
    )]
    through: Vec<Through>,
    /// The clusters, by their numbers of groups
    #[arg(long, value_delimiter = ',', default_value = "1,2", value_parser = clap::value_parser!(u16).range(1..=2))]
    groups: Vec<u16>,
    /// Draws the whole table into this SVG file
    #[arg(long)]
    chart: Option<PathBuf>,
    /// Turns of each system under each load. The tables have the medians
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=99))]
    rounds: u32,
    /// Seconds of a turn, from 0.1 to 3600
    #[arg(long, default_value = "1", value_parser = parse_seconds)]
    seconds: Duration,
    /// The first of 4 000 ports
    #[arg(long, default_value_t = 4000, value_parser = clap::value_parser!(u16).range(1024..=60_000))]
    port: u16,
}

fn parse_seconds(text: &str) -> Result<Duration, String> {
    match text.parse::<f64>() {
        Ok(seconds) if (0.1..=3600.0).contains(&seconds) => Ok(Duration::from_secs_f64(seconds)),
        _ => Err("expected a number from 0.1 to 3600".into()),
    }
}

/// Those of the chosen columns that can take a load. Redis is left out if Holdfast has none.
fn columns(systems: &Systems, template: &Template, chosen: &[Through]) -> BTreeSet<Column> {
    let takes = |through: &&Through| match through {
        Through::Leader | Through::Follower => true,
        Through::Cluster => template.is_routable,
        Through::Rust => native::has(template),
    };
    let mut columns = BTreeSet::new();
    for through in chosen.iter().filter(takes) {
        let column = |groups: &u16| Column::Holdfast(*groups, *through);
        columns.extend(systems.clusters.keys().map(column));
    }
    let mut commands = template.commands();
    if !columns.is_empty() && !commands.any(|words| systems.redis_lacks(words[0])) {
        columns.insert(Column::Redis);
        columns.extend(template.writes.then_some(Column::Awaited));
    }
    columns
}

/// Replaces the data of the cluster with this number of groups, or else of Redis.
async fn fill(systems: &Systems, groups: Option<u16>, data: Data) -> Result<(), String> {
    let port = match groups {
        Some(groups) => systems.clusters[&groups].group().await?.leader,
        None => systems.redis,
    };
    resp::fill(port, data).await
}

/// Runs one turn of a row's load.
async fn take_turn(
    systems: &Systems,
    row: &mut Row,
    column: Column,
    time: Duration,
) -> Result<Turn, String> {
    let load = row.load;
    let (cluster, through) = match column {
        Column::Redis => return resp::run(load, Target::port(systems.redis), time).await,
        Column::Awaited => return resp::run(load, Target::awaiting(systems.redis), time).await,
        Column::Holdfast(groups, through) => (&systems.clusters[&groups], through),
    };
    let group = cluster.group().await?;
    let target = match through {
        Through::Leader => Target::port(group.leader),
        Through::Follower => Target::port(group.follower),
        Through::Cluster => group.masters()?,
        Through::Rust => return Ok(native::run(load, &cluster.client, time).await),
    };
    let before = (column == TIMED).then(|| group.thread_times());
    let turn = resp::run(load, target, time).await?;
    if let Some(before) = before {
        for (name, time) in group.thread_times() {
            let spent = time.saturating_sub(before.get(&name).copied().unwrap_or_default());
            *row.threads.entry(name).or_default() += spent.as_secs_f64();
        }
    }
    Ok(turn)
}

/// Measures a load. The columns take turns, since a machine's speed drifts. `is_filled` says that
/// the systems have the load's data already.
async fn measure(
    systems: &Systems,
    load: &'static Load,
    mut columns: BTreeSet<Column>,
    is_filled: bool,
    args: &Args,
) -> Row {
    let mut row = Row::new(load);
    let unfilled = columns.iter().filter(|_| !is_filled);
    for groups in BTreeSet::from_iter(unfilled.map(|column| column.groups())) {
        // A change of leader can fail the first attempt.
        if fill(systems, groups, load.data).await.is_err()
            && let Err(why) = fill(systems, groups, load.data).await
        {
            for column in columns.extract_if(.., |column| column.groups() == groups) {
                row.cells.entry(column).or_default().add(Err(why.clone()));
            }
        }
    }
    for _ in 0..args.rounds {
        for column in &columns {
            let turn = take_turn(systems, &mut row, *column, args.seconds).await;
            row.cells.entry(*column).or_default().add(turn);
        }
    }
    row
}

fn print(rows: &[Row], redis_version: &str) {
    println!(
        "The rate of Redis {redis_version} with two replicas that are not awaited, and the other \
         rates as shares of it:\n\n{}",
        tables::shares(rows)
    );
    if let Some(worst) = tables::worst(rows) {
        let list = tables::worst_of_columns(rows);
        println!("{worst} The lowest share of each column is:\n\n{list}");
    }
    if rows.iter().any(Row::has_errors) {
        println!("The first error of each cell:\n\n{}", tables::errors(rows));
    }
    if results::columns(rows).contains(&TIMED) {
        println!(
            "One group through its leader, with the time of the leader's threads for an \
             operation:\n\n{}",
            tables::threads(rows)
        );
    }
}

/// Starts all systems, loads them in turns, and prints the tables.
pub async fn run(args: Args) -> Result<(), String> {
    let loads = loads::chosen(&args.only)?;
    let groups = BTreeSet::from_iter(args.groups.iter().copied());
    let systems = Systems::start(&args.programs, &args.redis, args.port, &groups).await?;
    let redis_version = systems.redis_version()?;
    let (mut rows, mut intact) = (Vec::new(), None);
    for (number, load) in (1..).zip(&loads) {
        let template = Template::new(load.commands, load.data);
        let columns = columns(&systems, &template, &args.through);
        if columns.is_empty() {
            continue;
        }
        eprint!("{number}/{} {}:", loads.len(), load.name);
        let row = measure(&systems, load, columns, intact == Some(load.data), &args).await;
        let cells = row.cells.keys().map(|column| tables::cell(&row, *column));
        eprintln!(" {}", Vec::from_iter(cells).join(" | "));
        intact = (!template.writes && !row.has_errors()).then_some(load.data);
        rows.push(row);
    }
    if rows.is_empty() {
        return Err("none of these interfaces can take any of these loads".into());
    }
    results::sort(&mut rows);
    print(&rows, &redis_version);
    match &args.chart {
        Some(path) => std::fs::write(path, chart::draw(&rows))
            .map_err(|error| format!("{}: {error}", path.display())),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: Args,
    }

    fn parse(flags: &str) -> Option<Args> {
        let words = ["trial", "dist"].into_iter().chain(flags.split(' '));
        Some(Line::try_parse_from(words).ok()?.args)
    }

    #[test]
    fn flags_take_lists_and_fractions() {
        let args = parse("--seconds 0.5 --only SET ZADD").unwrap();
        assert_eq!(args.seconds, Duration::from_millis(500));
        assert_eq!((args.through.len(), args.groups), (4, vec![1, 2]));
        assert_eq!(args.only, ["SET", "ZADD"]);
        let args = parse("--through leader,rust").unwrap();
        assert_eq!(args.through, [Through::Leader, Through::Rust]);
        for wrong in ["--seconds 0", "--seconds NaN", "--groups 3"] {
            assert!(parse(wrong).is_none(), "{wrong}");
        }
    }
}
