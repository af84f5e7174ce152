//! `import`: keys from a file, or from a running Redis.
//!
//! A thread reads the source into a bounded [`queue`]. The command takes all that has gathered as
//! one *round*, writes it to all shards at once, and begins the next round when that is
//! acknowledged. So the last line for a key wins, and a failure leaves only one round in doubt.

mod commands;
mod file;
mod input;
mod json;
mod queue;
mod record;
mod redis;
mod report;
mod round;

use super::args::Import;
use super::data::bytes;
use super::{Failure, Io};
#[cfg(fuzzing)]
pub use file::imported;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use kv_client::Client;
use queue::{Item, Sender};
pub(super) use record::MAX_PAYLOAD;
use report::{End, Report};
use std::pin::pin;
use std::time::Duration;

/// `client`: `None` for a dry run. `timeout`: of one request to a Redis.
pub(super) async fn import(
    client: Option<&Client>,
    timeout: Duration,
    args: &Import,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let signal = startup::shutdown(false).map_err(Failure::no)?;
    let mut signal = pin!(signal);
    let prefix = bytes(&args.prefix);
    let mut queue = match &args.source.redis {
        Some(url) => {
            let source = redis::Source::new(url, &args.source, prefix, timeout)?;
            queue::fill(move |queue: &Sender| source.read(queue))?
        }
        None => {
            let source = file::Source::new(args)?;
            queue::fill(move |queue: &Sender| source.read(queue))?
        }
    };
    let mut report = Report::new(args);
    let progress = progress();
    let end = loop {
        // Only between rounds, so that what is written is known.
        let items = tokio::select! {
            biased;
            () = &mut signal => break End::Interrupted,
            items = queue.take() => items,
        };
        let (mut records, mut end) = (Vec::new(), None);
        for item in items {
            match item {
                Item::Record(record) => {
                    report.reached(record.line);
                    match kv_redis::database::name(&record.key).starts_with(prefix) {
                        true => records.push(record),
                        false => report.outside_prefix += 1,
                    }
                }
                Item::Left(left) => progress.suspend(|| report.leave_out(left, io)),
                Item::End(result) => end = Some(result.map_or_else(End::Source, |()| End::Done)),
            }
        }
        let round = round::write(client, records, args.skip_bad).await;
        report.add(&round.written);
        for (record, why) in round.denied {
            progress.suspend(|| report.deny(record, &why, io));
        }
        if let Some(failed) = round.failed {
            break End::Cluster(failed);
        }
        progress.set_position(report.written);
        if let Some(end) = end {
            break end;
        }
    };
    drop(progress);
    report.finish(end, io)
}

/// A count of keys on standard error, if that is a terminal.
pub(super) fn progress() -> ProgressBar {
    let style = ProgressStyle::with_template("{spinner} {human_pos} keys in {elapsed}");
    ProgressBar::new_spinner()
        .with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()))
        .with_finish(ProgressFinish::AndClear)
}

/// "1 key", "2 keys".
pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Cuts a list into runs of at most `count` items and `bytes` bytes. A larger item is alone.
pub(super) fn runs<T>(
    items: Vec<T>,
    count: usize,
    bytes: usize,
    size: impl Fn(&T) -> usize,
) -> Vec<Vec<T>> {
    let (mut runs, mut held) = (Vec::<Vec<T>>::new(), 0);
    for item in items {
        held += size(&item);
        match runs.last_mut() {
            Some(run) if run.len() < count && held <= bytes => run.push(item),
            _ => {
                held = size(&item);
                runs.push(vec![item]);
            }
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_keep_the_order_and_both_limits() {
        let cut = runs(vec![1, 1, 1, 1, 9, 20, 5, 5], 3, 10, |size| *size);
        assert_eq!(cut, [vec![1, 1, 1], vec![1, 9], vec![20], vec![5, 5]]);
    }
}
