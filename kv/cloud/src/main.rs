//! `kvctl archive` for a cloud. `kvctl` becomes this program, with the same arguments.

mod bucket;
mod connect;
mod errors;

use bucket::Bucket;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use kv_admin::archive::Store;
use kv_ctl::args::Common;
use kv_ctl::args::archive::ArchiveCommand;
use kv_ctl::login::LoginFlags;
use kv_ctl::{Failure, Io, exit};
use std::io::Write;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The part of kvctl that knows S3, Google Cloud Storage and Azure; kvctl runs it by itself
#[derive(Parser)]
#[command(name = "kvctl-cloud", version)]
struct Cli {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    login: LoginFlags,
    #[command(subcommand)]
    command: Task,
}

#[derive(Subcommand)]
enum Task {
    /// The same as `kvctl archive`
    #[command(subcommand)]
    Archive(ArchiveCommand),
}

fn main() {
    let matches = startup::without_empty_variables(Cli::command()).get_matches();
    let mut cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let mut failed = None;
    let code = startup::run(async {
        let directed = kv_ctl::machine::direct(&matches, &mut cli.common, &mut cli.login);
        failed = async { directed.map(|()| work(cli))?.await }.await.err();
        Ok::<(), String>(())
    });
    if let Some(failure) = failed
        .as_ref()
        .filter(|failure| !failure.message.is_empty())
    {
        let _ = writeln!(std::io::stderr(), "error: {}", failure.message);
    }
    std::process::exit(failed.map_or(code, |failure| failure.code));
}

async fn work(cli: Cli) -> Result<(), Failure> {
    let Task::Archive(command) = cli.command;
    cli.login.install()?;
    let place = command.place().filter(|place| place.is_remote());
    let bucket = place.map(|place| Bucket::open(&place.url)).transpose();
    let bucket = bucket.map_err(|message| Failure {
        message,
        code: exit::USAGE,
    })?;
    let (out, err) = (&mut std::io::stdout(), &mut std::io::stderr());
    let store = bucket.as_ref().map(|bucket| bucket as &dyn Store);
    kv_ctl::archive::run(&cli.common, &command, store, &mut Io { out, err }).await
}
