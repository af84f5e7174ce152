//! The command line of the kill matrix.

use super::bench::{Alone, Bench, Switch};
use super::judge::{self, Effort};
use super::table::{Row, Table};
use crate::mutants::{self, Mutant};
use clap::Parser;
use sim_tests::campaign::draw;
use sim_tests::{packages, runner};
use std::collections::BTreeSet;
use std::io::Write;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use world::sync::lock;

/// Puts known bugs back, one at a time, and reports which test notices each
#[derive(Parser)]
struct Arguments {
    /// Ids or prefixes of ids; default: all but those of the blind trials, which `Z` selects
    ids: Vec<String>,
    /// Only those that need an exact interleaving
    #[arg(long)]
    stars: bool,
    /// Only the K-th of N equal parts of those that are selected
    #[arg(long, value_name = "K/N", value_parser = parse_slice)]
    slice: Option<(usize, usize)>,
    /// List them and run nothing
    #[arg(long)]
    list: bool,
    /// Only check that they compile
    #[arg(long, conflicts_with = "list")]
    check: bool,
    /// CPU seconds of tests for each
    #[arg(long, default_value_t = 120)]
    limit: u64,
    /// Run the campaign only: what do drawn faults notice without a test written for the bug?
    #[arg(long, conflicts_with = "named_only")]
    campaign_only: bool,
    /// Of the campaign, run only the seeds with these focuses, such as `repairs,brakes` or `crowd`
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = parse_focus)]
    focus: Vec<String>,
    /// Run only the tests that each mutant names
    #[arg(long)]
    named_only: bool,
    /// Directory for the minimised plan and the timeline of each campaign seed that notices a
    /// mutant
    #[arg(long, value_name = "DIR")]
    pages: Option<PathBuf>,
    /// Seconds of real time for minimising such a plan
    #[arg(long, value_name = "T", default_value_t = 120)]
    minimise: u64,
    /// Mutants judged in parallel; default: one per core
    #[arg(long, value_name = "J")]
    jobs: Option<NonZeroUsize>,
    /// Skip the named tests on the unchanged tree (a test that kills is verified there in any case)
    #[arg(long)]
    no_baseline: bool,
}

fn parse_focus(name: &str) -> Result<String, String> {
    let all = BTreeSet::from_iter((1..=200).map(|seed| draw::plan(seed).options.focus));
    (all.get(name).cloned()).ok_or_else(|| format!("expected one of {all:?}"))
}

/// The program `kill-matrix`. Exit code 0: all were killed; 1: some survived; 2: an error.
pub fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match run(&arguments) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(why) => {
            eprintln!("kill-matrix: {why}");
            ExitCode::from(2)
        }
    }
}

fn run(arguments: &Arguments) -> Result<bool, String> {
    let mutants = selected(arguments)?;
    let root = packages::root();
    if arguments.list {
        list(root, &mutants)?;
        return Ok(true);
    }
    let (target, release) = runner::own_target_directory()?;
    let place = target.join("mutants");
    let switch = Switch::new(root, &place.join("switched"), release)?;
    let (chosen, alone): (Vec<&Mutant>, Vec<&Mutant>) = mutants.iter().partition(|m| switch.has(m));
    if arguments.check {
        switch.check()?;
        let tree = Alone::new(root, &place)?;
        for mutant in &alone {
            let named = |why| format!("{}: {why}", mutant.id);
            tree.check(mutant).map_err(named)?;
        }
        println!("{} mutants compile", mutants.len());
        return Ok(true);
    }
    eprintln!(
        "{} mutants behind one switch, {} built alone",
        chosen.len(),
        alone.len()
    );
    let record = Record::new(arguments, root, &place);
    if !chosen.is_empty() {
        let cores = std::thread::available_parallelism().unwrap_or(NonZeroUsize::MIN);
        let jobs = arguments.jobs.unwrap_or(cores).get();
        record.judge_all(&switch, &chosen, jobs)?;
    }
    if !alone.is_empty() {
        // The copy of the tree holds one mutant at a time.
        record.judge_all(&Alone::new(root, &place)?, &alone, 1)?;
    }
    record.verdict(mutants.len())
}

/// Prints a line for each mutant.
fn list(root: &Path, mutants: &[&Mutant]) -> Result<(), String> {
    let switch = super::bench::switched(root)?;
    for m in mutants {
        let star = if m.star { "★" } else { " " };
        let open = if m.tests.is_empty() {
            " OPEN: no test is named for it"
        } else {
            ""
        };
        let alone = if switch.numbers.contains_key(m.id) {
            ""
        } else {
            " (built alone)"
        };
        let line = format!("{} {star} {} ({}){open}{alone}", m.id, m.what, m.seen);
        // A closed pipe (`| head`) is no error.
        if writeln!(std::io::stdout(), "{line}").is_err() {
            break;
        }
    }
    Ok(())
}

/// The results so far.
struct Judged {
    table: Table,
    survivors: Vec<&'static str>,
    errors: Vec<&'static str>,
}

/// One run of this program: how it judges, and what it found.
struct Record<'a> {
    arguments: &'a Arguments,
    effort: Effort,
    /// The directory of the table.
    place: PathBuf,
    date: String,
    commit: String,
    judged: Mutex<Judged>,
}

impl Record<'_> {
    fn new<'a>(arguments: &'a Arguments, root: &Path, place: &Path) -> Record<'a> {
        Record {
            arguments,
            effort: Effort {
                limit: Duration::from_secs(arguments.limit),
                campaign_only: arguments.campaign_only,
                focuses: arguments.focus.clone().leak(),
                named_only: arguments.named_only,
                minimise: Duration::from_secs(arguments.minimise),
            },
            place: place.into(),
            date: said("date", &["+%F"]),
            commit: commit(root),
            judged: Mutex::new(Judged {
                table: Table::read(place),
                survivors: Vec::new(),
                errors: Vec::new(),
            }),
        }
    }

    /// Judges mutants, `jobs` at a time.
    fn judge_all(
        &self,
        bench: &impl Bench,
        mutants: &[&Mutant],
        jobs: usize,
    ) -> Result<(), String> {
        if !self.arguments.no_baseline {
            judge::baseline(bench, mutants, self.effort)?;
        }
        let next = AtomicUsize::new(0);
        let work = || {
            while let Some(mutant) = mutants.get(next.fetch_add(1, Ordering::Relaxed)) {
                self.judge(bench, mutant)?;
            }
            Ok(())
        };
        std::thread::scope(|scope| {
            let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
            let ended = workers.into_iter().map(|worker| match worker.join() {
                Ok(ended) => ended,
                Err(_) => Err("a worker panicked".into()),
            });
            ended.collect()
        })
    }

    /// Judges one mutant and updates the table. Errors: the table cannot be written.
    fn judge(&self, bench: &impl Bench, mutant: &Mutant) -> Result<(), String> {
        let ended = judge::kill(bench, mutant, self.effort, self.arguments.pages.as_deref());
        let mut judged = lock(&self.judged);
        let (kill, cpu_seconds) = match ended {
            Ok(ended) => ended,
            Err(why) => {
                println!("{}: ERROR: {why}", mutant.id);
                judged.errors.push(mutant.id);
                return Ok(());
            }
        };
        match &kill {
            Some(kill) => println!(
                "{}: killed by {} under seed {} after {cpu_seconds:.1} CPU s: {}",
                mutant.id, kill.test, kill.seed, kill.complaint
            ),
            None => {
                println!(
                    "{}: SURVIVED {cpu_seconds:.1} CPU s: {}",
                    mutant.id, mutant.what
                );
                judged.survivors.push(mutant.id);
            }
        }
        let rows = match self.arguments.campaign_only {
            true => &mut judged.table.campaign,
            false => &mut judged.table.all,
        };
        let row = Row {
            kill,
            cpu_seconds,
            date: self.date.clone(),
            commit: self.commit.clone(),
        };
        rows.insert(mutant.id.to_string(), row);
        judged.table.write(&self.place)
    }

    /// Prints the totals. True: all `count` mutants were killed. Errors: one could not be judged.
    fn verdict(&self, count: usize) -> Result<bool, String> {
        let judged = lock(&self.judged);
        let (survivors, errors) = (&judged.survivors, &judged.errors);
        let killed = count - survivors.len() - errors.len();
        println!("{killed} of {count} killed; survived: {survivors:?}; errors: {errors:?}");
        println!("the table is in {}", self.place.display());
        match errors.is_empty() {
            true => Ok(survivors.is_empty()),
            false => Err("some mutants could not be judged".into()),
        }
    }
}

/// The mutants that the arguments select. Errors: an id matches none.
fn selected(arguments: &Arguments) -> Result<Vec<&'static Mutant>, String> {
    for id in &arguments.ids {
        if !mutants::all().any(|m| m.id.starts_with(id.as_str())) {
            return Err(format!("there is no mutant {id}: see --list"));
        }
    }
    let chosen = |m: &&Mutant| {
        // X10 is a mutant, and no prefix of X100.
        let names = |id: &String| match mutants::all().any(|other| other.id == id) {
            true => m.id == id,
            false => m.id.starts_with(id),
        };
        // A blind one names no test, and may take the campaign ten minutes, or survive it.
        let is_usual = !m.id.starts_with('Z') || arguments.list || arguments.check;
        let named = arguments.ids.is_empty() && is_usual || arguments.ids.iter().any(names);
        named && (m.star || !arguments.stars)
    };
    let (part, parts) = arguments.slice.unwrap_or((1, 1));
    let all = mutants::all().filter(chosen);
    Ok(all.skip(part - 1).step_by(parts).collect())
}

fn parse_slice(text: &str) -> Result<(usize, usize), String> {
    let numbers = |(part, parts): (&str, &str)| part.parse().ok().zip(parts.parse().ok());
    let slice = text.split_once('/').and_then(numbers);
    let slice = slice.filter(|(part, parts)| (1..=*parts).contains(part));
    slice.ok_or_else(|| "expected K/N with K from 1 to N, such as 3/16".into())
}

/// The commit in short form, with `+` when the production code differs from it.
fn commit(root: &Path) -> String {
    let root = root.display().to_string();
    let git = |arguments: &[&str]| said("git", &[&["-C", root.as_str()], arguments].concat());
    let commit = git(&["rev-parse", "--short=10", "HEAD"]);
    let changed = git(&["status", "--porcelain", "--", "raft", "ctrler", "kv"]);
    match changed.is_empty() {
        true => commit,
        false => format!("{commit}+"),
    }
}

/// The output of a command; "?" when it fails.
fn said(command: &str, arguments: &[&str]) -> String {
    match Command::new(command).args(arguments).output() {
        Ok(output) if output.status.success() => {
            String::from_utf8_lossy(&output.stdout).trim().into()
        }
        _ => "?".into(),
    }
}
