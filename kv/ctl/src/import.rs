//! `import`: keys from a file, or from a running Redis.
//!
//! A thread reads the source into a bounded [`queue`]. The command takes all that has gathered as
//! one *round*, writes it to all shards at once, and begins the next round when that is
//! acknowledged. So the last line for a key wins, and a failure leaves only one round in doubt.

mod aof;
mod commands;
mod file;
mod functions;
mod input;
mod json;
mod meter;
mod open;
mod queue;
mod rdb;
mod record;
pub(crate) mod redis;
mod report;
mod round;
mod unpack;

use super::args::Import;
use super::data::bytes;
use super::{Failure, Io};
pub(super) use functions::check_library;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use kv_admin::foreign::libraries::{Edit, Libraries};
use kv_client::Client;
use meter::Meter;
#[cfg(fuzzing)]
pub use open::imported;
pub(super) use queue::Stop;
use queue::{Item, Left, Sender};
pub(super) use record::{MAX_CONTENT, MAX_PAYLOAD};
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
    let signal = startup::interruption().map_err(Failure::no)?;
    let mut signal = pin!(signal);
    let (prefix, progress) = (bytes(&args.prefix), Meter::new());
    let mut queue = match &args.source.redis {
        Some(url) => {
            let source = redis::Source::new(url, args, timeout)?;
            queue::fill(move |queue: &Sender| source.read(queue))?
        }
        None => {
            let source = open::Source::new(args, progress.clone())?;
            queue::fill(move |queue: &Sender| source.read(&mut |item| queue.send(item)))?
        }
    };
    let mut report = Report::new(args);
    let mut libraries = Libraries::default();
    let is_wanted = |key: &[u8]| kv_redis::database::name(key).starts_with(prefix);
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
                    match is_wanted(&record.key) {
                        true => records.push(record),
                        false => report.outside_prefix += 1,
                    }
                }
                Item::Left(Left::Key { key, .. }) if !is_wanted(&key) => report.outside_prefix += 1,
                Item::Left(left) => progress.suspend(|| report.leave_out(left, io)),
                Item::Library(_) if !prefix.is_empty() => report.other_libraries += 1,
                Item::NoLibraries(_) if !prefix.is_empty() => {}
                Item::NoLibraries(why) => progress.suspend(|| report.refuse_library(&why, io)),
                Item::Warning(why) => progress.suspend(|| io.note(format_args!("warning: {why}"))),
                Item::Library(source) => {
                    if let Err(why) = libraries.edit(&Edit::Load(source)) {
                        progress.suspend(|| report.refuse_library(&why, io));
                    }
                }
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
        progress.show_keys(report.written);
        match end {
            Some(End::Done) => {
                break match functions::write(client, &libraries).await {
                    Ok(count) => {
                        report.libraries = count;
                        End::Done
                    }
                    Err(error) => End::Cluster(error.into()),
                };
            }
            Some(end) => break end,
            None => {}
        }
    };
    progress.clear();
    report.finish(end, io)
}

/// A count of keys on standard error, if that is a terminal.
pub(super) fn progress() -> ProgressBar {
    let style = ProgressStyle::with_template("{spinner} {human_pos} keys in {elapsed}");
    ProgressBar::new_spinner()
        .with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()))
        .with_finish(ProgressFinish::AndClear)
}

/// The failure of a copy that has ended, and has left something out.
pub(super) fn incomplete(what: &str) -> Failure {
    Failure::no(format!("the copy lacks {what}; --skip-bad accepts that"))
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
