//! Servers that need more memory or a faster disk for their data.

use super::words::{add_group, subject};
use super::{Check, Finding};
use crate::survey::Survey;
use crate::table::{size, time};
use ctrler::report::Storage;
use std::time::Duration;

/// Fewer reads of the disk in a minute are no burden, whatever they are for and however slow.
const MANY_READS: u64 = 600;
/// Memory is short if one of so many reads is for an index or a filter.
const READS_PER_INDEX_READ: u64 = 4;
/// A disk is slow if its reads take this long on average.
const SLOW_READ: Duration = Duration::from_millis(10);
/// A disk is too slow for the writes if they are held back for so long in a minute.
const LONG_HELD: Duration = Duration::from_secs(6);

pub(super) fn check(survey: &Survey) -> Vec<Finding> {
    let faster = (
        "Replace the members by ones with faster disks (`kvctl member replace`), or add a group:",
        add_group(survey),
    );
    let memory = about(survey, lacking_memory, |who, memory| {
        let problem = format!(
            "{who} too little memory for the indexes of the data files, so a command reads the disk \
             several times. They would fit with {}.",
            size(memory)
        );
        let remedy = "Add a group, or give the servers more memory and raise this flag:";
        let flag = format!("--memory {}M", memory.div_ceil(64 << 20).saturating_mul(64));
        Finding::new(Check::Storage, &problem, (remedy, flag))
    });
    let reads = about(survey, slow_read, |who, mean| {
        let problem = format!(
            "{who} a slow disk: a read of data that are not in memory takes about {}.",
            time(mean)
        );
        Finding::new(Check::Storage, &problem, faster)
    });
    let writes = about(survey, long_held, |who, held| {
        let problem = format!(
            "{who} held writes back for up to {} of the last minute, because the disk cannot keep \
             up with flushes and merges.",
            time(held)
        );
        Finding::new(Check::Storage, &problem, faster)
    });
    [memory, reads, writes].into_iter().flatten().collect()
}

/// One finding about all servers that have a figure. `describe` gets their names with "has" or
/// "have", and the largest figure.
fn about<T: Ord>(
    survey: &Survey,
    figure: fn(&Storage) -> Option<T>,
    describe: impl FnOnce(String, T) -> Finding,
) -> Option<Finding> {
    let having = survey.servers().filter_map(|(group, server)| {
        Some(((group, server), figure(server.report()?.storage.as_ref()?)?))
    });
    let (servers, figures): (Vec<_>, Vec<_>) = having.unzip();
    let largest = figures.into_iter().max()?;
    Some(describe(subject(&servers, ["has", "have"]), largest).about(servers))
}

fn lacking_memory(of: &Storage) -> Option<u64> {
    let reads_indexes = of.reads >= MANY_READS && of.index_reads >= of.reads / READS_PER_INDEX_READ;
    (reads_indexes && of.index_bytes > of.index_limit).then(|| of.memory_for_indexes())
}

fn slow_read(of: &Storage) -> Option<Duration> {
    let mean = Duration::from_micros(of.read_micros / of.reads.max(1));
    (of.reads >= MANY_READS && mean >= SLOW_READ).then_some(mean)
}

fn long_held(of: &Storage) -> Option<Duration> {
    Some(Duration::from_millis(of.held_ms)).filter(|held| *held >= LONG_HELD)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::survey::made_up::healthy;

    /// The findings if one server has these figures, and otherwise reads much from a fast disk.
    fn found(change: impl FnOnce(&mut Storage)) -> Vec<Finding> {
        let mut storage = Storage {
            reads: 1000,
            index_reads: 249,
            read_micros: 9_999_999,
            held_ms: 5_999,
            index_bytes: 100 << 20,
            index_limit: 32 << 20,
        };
        change(&mut storage);
        let mut survey = healthy(2, 10);
        survey.report_mut(2, 1).storage = Some(storage);
        super::super::diagnose(&survey, Default::default())
    }

    #[test]
    fn memory_is_short_only_if_the_indexes_do_not_fit_and_are_read_often() {
        assert_eq!(found(|_| ()), []);
        assert_eq!(
            found(|of| (of.index_reads, of.index_limit) = (900, 1 << 30)),
            []
        );
        assert_eq!(found(|of| (of.reads, of.index_reads) = (599, 599)), []);
        let [finding] = &found(|of| of.index_reads = 250)[..] else {
            panic!("expected one finding");
        };
        assert!(
            finding.problem.contains("fit with 400.0 MiB"),
            "{finding:?}"
        );
        assert_eq!(
            (finding.group, &*finding.command),
            (Some(2), "--memory 448M")
        );
    }

    #[test]
    fn a_disk_is_slow_for_reads_or_for_writes() {
        let all = found(|of| (of.read_micros, of.held_ms) = (10_000_000, 6_000));
        let [reads, writes] = &all[..] else {
            panic!("expected two findings");
        };
        assert!(reads.problem.contains("takes about 10 ms"), "{reads:?}");
        assert!(
            writes.problem.contains("back for up to 6.0 s"),
            "{writes:?}"
        );
    }
}
