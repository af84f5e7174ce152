//! The arguments of `archive`.

use super::backup::{Rate, Restoring, parse_hold};
use super::{Common, Json, With};
use crate::values::{parse_lifetime, parse_time};
use clap::{Args, Subcommand};
use kv_admin::archive::moment;
use std::path::PathBuf;
use std::time::Duration;

/// Shortest time between two cuts. Writes wait for each.
const LEAST_EVERY: Duration = Duration::from_millis(200);

/// The commands under `archive`.
#[derive(Subcommand, Clone, Debug)]
pub enum ArchiveCommand {
    /// Store what has changed every ten seconds, until Ctrl-C
    ///
    /// It goes on where the archive ends, and outlasts failures of the cluster and of the store. If
    /// a second archiver is started and can store cuts, the first exits with 1.
    #[command(after_help = "Examples:\n  openssl rand -hex 32 > archive.key\n  \
                      kvctl archive run s3://bucket/prod --key-file archive.key\n  \
                      kvctl archive run /mnt/archive --plain --keep 30d")]
    Run(With<Run>),
    /// Print which moments can be restored, and where the number of keys fell
    ///
    /// Needs no cluster.
    List(With<List>),
    /// Read all of an archive and check it; exit with 1 and name the object if it is damaged
    ///
    /// Also checks that the cuts lead from each full copy to the next. Needs no cluster.
    Verify(With<Verify>),
    /// Write one moment into a directory, as an ordinary backup
    ///
    /// Needs no cluster.
    Extract(With<Extract>),
    /// Fill an empty cluster as of one moment, or bring some keys back
    ///
    /// It extracts those keys into TMPDIR first, so nothing is written unless all are intact.
    #[command(
        after_help = "Examples:\n  kvctl archive restore s3://bucket/prod --at 2027-01-05T09:14:00Z\n  \
                      kvctl archive restore /mnt/archive --at '10m ago' --prefix '' --keep-existing"
    )]
    Restore(With<Restore>),
    /// Remove the cuts that are older than the retention, also from a store that is full
    ///
    /// Ages count from the newest cut. Needs no cluster, and does not change the retention.
    Prune(With<Prune>),
    /// Tell the cluster that it is no longer archived; the archive stays as it is
    ///
    /// An archiver that runs exits, and `doctor` and the alert no longer expect new cuts.
    Stop(With<Json>),
}

impl ArchiveCommand {
    /// The common flags; those after its name override those `before` it.
    pub fn common(&self, before: &Common) -> Common {
        match self {
            ArchiveCommand::Run(with) => with.common.over(before),
            ArchiveCommand::List(with) => with.common.over(before),
            ArchiveCommand::Verify(with) => with.common.over(before),
            ArchiveCommand::Extract(with) => with.common.over(before),
            ArchiveCommand::Restore(with) => with.common.over(before),
            ArchiveCommand::Prune(with) => with.common.over(before),
            ArchiveCommand::Stop(with) => with.common.over(before),
        }
    }

    /// The archive that it names.
    pub fn place(&self) -> Option<&Place> {
        match self {
            ArchiveCommand::Run(with) => Some(&with.own.place),
            ArchiveCommand::List(with) => Some(&with.own.place),
            ArchiveCommand::Verify(with) => Some(&with.own.place),
            ArchiveCommand::Extract(with) => Some(&with.own.place),
            ArchiveCommand::Restore(with) => Some(&with.own.place),
            ArchiveCommand::Prune(with) => Some(&with.own.place),
            ArchiveCommand::Stop(_) => None,
        }
    }
}

/// Where an archive lies, and its key.
#[derive(Args, Clone, Debug)]
pub struct Place {
    /// A directory, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX
    #[arg(env = "KV_ARCHIVE", value_name = "ARCHIVE", required = true)]
    pub url: String,
    /// File with the key of the archive; KV_ARCHIVE_KEY may have the key instead
    #[arg(long, env = "KV_ARCHIVE_KEY_FILE", value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// The archive is not encrypted
    #[arg(long, env = "KV_ARCHIVE_PLAIN", value_parser = clap::builder::FalseyValueParser::new())]
    pub plain: bool,
}

impl Place {
    /// Whether it is no directory.
    pub fn is_remote(&self) -> bool {
        is_remote(&self.url)
    }
}

/// Whether the place of an archive is meant as a URL. A mistyped one must not become a directory.
pub fn is_remote(place: &str) -> bool {
    let scheme = place.split_once(':').map(|(it, _)| it.to_lowercase());
    place.contains("://") || matches!(scheme.as_deref(), Some("s3" | "gs" | "az"))
}

/// `archive run`
#[derive(Args, Clone, Debug)]
pub struct Run {
    /// The archive.
    #[command(flatten)]
    pub place: Place,
    /// Time between two cuts
    #[arg(long, env = "KV_ARCHIVE_EVERY", default_value = "10s", value_name = "TIME", value_parser = parse_every)]
    pub every: Duration,
    /// For how long each moment can be restored; the archive stores it [default: as stored, or 7d]
    #[arg(long, env = "KV_ARCHIVE_KEEP", value_name = "TIME", value_parser = parse_keep)]
    pub keep: Option<Duration>,
    /// Let writes go on after this time, up to 2s; then there is no cut in this interval
    #[arg(long, env = "KV_ARCHIVE_MAX_HOLD", default_value = "200ms", value_name = "TIME", value_parser = parse_hold)]
    pub max_hold: Duration,
    /// Begin with a full copy, as after `verify` has found damage
    #[arg(long)]
    pub full: bool,
    /// The limit for full copies.
    #[command(flatten)]
    pub rate: Rate,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `archive list`
#[derive(Args, Clone, Debug)]
pub struct List {
    /// The archive.
    #[command(flatten)]
    pub place: Place,
    /// Print every cut from this time on, as in 2027-01-05T09:00Z or '1h ago'
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    pub from: Option<u64>,
    /// Print every cut up to this time
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    pub to: Option<u64>,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `archive verify`
#[derive(Args, Clone, Debug)]
pub struct Verify {
    /// The archive.
    #[command(flatten)]
    pub place: Place,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `archive prune`
#[derive(Args, Clone, Debug)]
pub struct Prune {
    /// The archive.
    #[command(flatten)]
    pub place: Place,
    /// Keep the moments of this time [default: the retention that the archive has stored]
    #[arg(long, value_name = "TIME", value_parser = parse_keep)]
    pub keep: Option<Duration>,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// The moment to restore.
#[derive(Args, Clone, Copy, Debug)]
pub struct At {
    /// The last cut up to then: 2027-01-05T09:14:00Z, with Z or an offset; '10m ago'; or latest
    #[arg(long, value_name = "TIME", value_parser = parse_at)]
    at: u64,
}

impl At {
    /// Milliseconds since 1970. `None`: the latest.
    pub(crate) fn ms(self) -> Option<u64> {
        (self.at < u64::MAX).then_some(self.at)
    }
}

/// `archive extract`
#[derive(Args, Clone, Debug)]
pub struct Extract {
    /// The archive.
    #[command(flatten)]
    pub place: Place,
    /// An empty directory, which is created if absent
    pub dir: PathBuf,
    /// The moment.
    #[command(flatten)]
    pub at: At,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `archive restore`
#[derive(Args, Clone, Debug)]
pub struct Restore {
    /// The archive.
    #[command(flatten)]
    pub place: Place,
    /// The moment.
    #[command(flatten)]
    pub at: At,
    /// Which keys, and how fast.
    #[command(flatten)]
    pub how: Restoring,
}

fn parse_every(text: &str) -> Result<Duration, String> {
    // Members give up the state of a cut after a day.
    let allowed = LEAST_EVERY..=Duration::from_secs(12 * 3600);
    let time = parse_time(text).ok().filter(|time| allowed.contains(time));
    time.ok_or_else(|| "expected a time such as 10s, from 200ms to 12h".to_owned())
}

/// `--keep 7` must not mean seconds: it would delete the archive.
fn parse_keep(text: &str) -> Result<Duration, String> {
    match text.trim().parse::<f64>() {
        Ok(_) => Err("expected a time with its unit, such as 7d or 12h".to_owned()),
        Err(_) => parse_lifetime(text),
    }
}

fn parse_moment(text: &str) -> Result<u64, String> {
    let ago = text.trim().strip_suffix("ago").map(str::trim_end);
    let ago = ago.and_then(|time| parse_keep(time).ok());
    let now = world::clock::unix_ms().max(0) as u64;
    let before = ago.map(|time| now.saturating_sub(time.as_millis() as u64));
    before.or_else(|| moment::parse(text)).ok_or_else(|| {
        "expected a time with its zone, such as 2027-01-05T09:14:00Z or 2027-01-05T10:14+01:00, \
         or one such as '10m ago'"
            .to_owned()
    })
}

fn parse_at(text: &str) -> Result<u64, String> {
    match text {
        "latest" => Ok(u64::MAX),
        _ => parse_moment(text).map_err(|why| why + ", or latest"),
    }
}

#[test]
fn a_mistyped_url_is_no_directory() {
    let places = ["s3://b/p", "s3:/b/p", "GS:b", "ftp://b", "./s3:/b", "at:9"];
    assert_eq!(
        places.map(is_remote),
        [true, true, true, true, false, false]
    );
}
