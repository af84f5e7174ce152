//! `follow`, and its `verify`, `finish` and `cancel`.

mod printer;
mod sockets;

use crate::args::follow::{Finish, Follow, FollowCommand, Verify};
use crate::{Failure, Io, exit};
use kv_admin::follow::{self, End, Options, Stop, Writers};
use kv_admin::table::count;
use kv_client::Client;
use printer::Printer;
use serde_json::json;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::sync::Mutex;
use std::time::Duration;
use world::disk::Disk;
use world::sync::lock;

impl From<Stop> for Failure {
    fn from(stop: Stop) -> Failure {
        let code = match stop {
            Stop::Refused(_) | Stop::Lost => exit::NO,
            Stop::Unavailable(_) | Stop::Anew(_) => exit::UNAVAILABLE,
            Stop::Unknown(_) => exit::UNKNOWN,
        };
        Failure {
            message: stop.to_string(),
            code,
        }
    }
}

/// Whether the cluster is known to follow a Redis. Only an admin is told.
pub(crate) async fn is_followed(client: &Client) -> bool {
    follow::is_paused(&client.with_timeout(Duration::from_secs(1))).await == Ok(true)
}

/// `timeout`: of one request to the Redis.
pub(super) async fn run(
    client: &Client,
    timeout: Duration,
    args: &Follow,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    match &args.instead {
        None => follow(client, timeout, args, io).await,
        Some(FollowCommand::Verify(with)) => verify(client, timeout, &with.own, io).await,
        Some(FollowCommand::Finish(with)) => finish(client, timeout, &with.own, io).await,
        Some(FollowCommand::Cancel(with)) => {
            match (follow::cancel(client).await?, with.own.json) {
                (cancelled, true) => io.done(json!({ "cancelled": cancelled })),
                (true, _) => {
                    io.done("the cluster follows no more; it may lack writes of the Redis")
                }
                (false, _) => io.done("the cluster follows no Redis"),
            }
            Ok(())
        }
    }
}

async fn follow(
    client: &Client,
    timeout: Duration,
    args: &Follow,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let source = sockets::source(&args.source, timeout)?;
    let unusable = |error| {
        Failure::no(format!(
            "the spool: {error}; --spool names another directory"
        ))
    };
    // It has all data of the source.
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&args.spool)
        .map_err(unusable)?;
    let spool = Disk::real(&args.spool).map_err(unusable)?;
    let _lock = spool.lock().map_err(unusable)?;
    let options = Options {
        psync: args.psync_command.clone(),
        skips_bad: args.skip_bad,
        begins_anew: args.anew,
        ..Options::default()
    };
    let (signal, printer) = (
        startup::shutdown(false).map_err(Failure::no)?,
        Mutex::new(Printer::new(io, args.json.json)),
    );
    let tell = |notice| lock(&printer).take(notice);
    let end = tokio::select! {
        biased;
        () = signal => None,
        end = follow::follow(client, &source, &spool, &options, &tell) => Some(end),
    };
    match end {
        Some(Ok(End::Finished)) => io.note("the cluster has cut over"),
        Some(Ok(End::Cancelled)) => io.note("following was cancelled"),
        _ if is_followed(client).await => {
            io.note("note: the cluster waits for a copier. No copied key expires until `follow finish` or `follow cancel`")
        }
        _ => {}
    }
    end.transpose()?;
    Ok(())
}

async fn verify(
    client: &Client,
    timeout: Duration,
    args: &Verify,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let (source, printer) = (
        sockets::source(&args.source, timeout)?,
        Mutex::new(Printer::new(io, args.json.json)),
    );
    let tell = |notice| lock(&printer).take(notice);
    let found = follow::verify(client, &source, args.skip_bad, args.wait, &tell).await?;
    let differing = std::mem::take(&mut lock(&printer).differing);
    if args.json.json {
        let (keys, differences, left_out) = (found.keys, found.differences, found.left_out);
        io.json(&json!({ "keys": keys, "differences": differences, "left_out": left_out, "differing": differing }))?;
    } else {
        let left_out = if found.left_out > 0 {
            format!(", {} left out", found.left_out)
        } else {
            String::new()
        };
        let (keys, differences) = (
            count(found.keys as usize, "key"),
            count(found.differences as usize, "difference"),
        );
        writeln!(io.out, "compared {keys}: {differences}{left_out}")?;
    }
    match found.differences {
        0 => Ok(()),
        _ => Err(Failure::no(
            "the two sides differ: `kvctl follow --anew` copies everything again",
        )),
    }
}

async fn finish(
    client: &Client,
    timeout: Duration,
    args: &Finish,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let (source, printer) = (
        sockets::source(&args.source, timeout)?,
        Mutex::new(Printer::new(io, args.json.json)),
    );
    let writers = if args.block_writes {
        Writers::ToBeBlocked
    } else {
        Writers::AreStopped
    };
    let pause = follow::finish(client, &source, writers, &|notice| {
        lock(&printer).take(notice)
    })
    .await?;
    match (pause.map(|pause| pause.as_millis() as u64), args.json.json) {
        (ms, true) => io.done(json!({ "finished": true, "pause_ms": ms })),
        (Some(ms), _) => io.done(format_args!(
            "cut over in {ms} ms: point the applications at Holdfast now"
        )),
        (None, _) => io.done("the cluster has cut over already"),
    }
    Ok(())
}
