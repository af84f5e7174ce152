//! The command line of `holdfast` and `kvctl`: the commands that operate a cluster, `start`, which
//! runs a machine, and `up`, which runs a whole cluster.

mod archive;
mod child;
mod extra_ports;
mod manuals;
mod output;
mod secure;
mod start;
mod up;
mod upgrade;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use kv_ctl::args::archive::ArchiveCommand;
use kv_ctl::args::{Command, Common};
use kv_ctl::batch::read_batch;
use kv_ctl::certs::CertsCommand;
use kv_ctl::data::read_stdin;
use kv_ctl::login::LoginFlags;
use kv_ctl::machine::{self, program_name};
use kv_ctl::plan::Up;
use kv_ctl::recover::Recover;
use kv_ctl::{Failure, Io};
use startup::without_empty_variables;
use std::ffi::OsString;
use std::io::Write;
use std::process::exit;

/// The command line of Holdfast, a sharded key/value store
#[derive(Parser)]
#[command(
    name = "kvctl",
    version,
    after_help = "Keys and values are any bytes. The value `-` is read from standard input. Arguments after `--` \
                  are never flags: kvctl get -- -key. Empty variables count as unset.\n\n\
                  Exit codes:\n  \
                  0  done\n  \
                  1  the answer is no, or the request was refused\n  \
                  2  the command line is wrong\n  \
                  3  not done in time, and it never will be\n  \
                  4  not known whether it was done\n  \
                  5  the result of a read could not be printed"
)]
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
    Start(Box<start::Start>),
    #[command(flatten)]
    Ctl(Command),
    /// Back the cluster up continuously, and restore it to any ten seconds of the last week
    #[command(subcommand)]
    Archive(ArchiveCommand),
    /// Run a whole cluster on this machine until Ctrl-C
    Up(Up),
    /// Make and renew certificates for TLS, with a private authority
    #[command(subcommand)]
    Certs(CertsCommand),
    /// Continue a group that has lost the majority of its members for good
    ///
    /// What only the lost members had is lost, and that may include acknowledged writes. Needed
    /// only if a majority of the members of one group, or of the controllers, never comes back.
    #[command(
        after_help = "Examples:\n  kvctl recover --data /var/kv --dry-run\n  kvctl recover --data /var/kv --unsafe"
    )]
    Recover(Recover),
    /// Print a shell script that completes commands and flags
    #[command(
        after_help = "Examples:\n  source <(kvctl completions bash)\n  kvctl completions fish > ~/.config/fish/completions/kvctl.fish"
    )]
    Completions {
        /// Name of the shell
        shell: clap_complete::Shell,
    },
    /// Write the manual pages of holdfast, kvctl, kv and ctrler
    #[command(after_help = "Example:\n  kvctl manuals ~/.local/share/man/man1")]
    Manuals {
        /// Directory for the pages; created if absent
        dir: std::path::PathBuf,
    },
}

/// Runs this process as a server if `start` or `up` started it as one, and returns its exit code.
/// So they need no other program file.
fn serve() -> Option<i32> {
    let mut args = std::env::args_os();
    let _program = args.next();
    let server = args.next()?;
    let program = match server.to_str()? {
        "serve-ctrler" => "ctrler",
        "serve-kv" => "kv",
        _ => return None,
    };
    // The name in lists of processes and sockets. Threads that start later inherit it.
    if cfg!(target_os = "linux") {
        let _ = std::fs::write("/proc/self/comm", program);
    }
    let flags = [OsString::from(program)].into_iter().chain(args);
    Some(match program {
        "ctrler" => crate::controller::main(flags),
        _ => crate::command::main(flags),
    })
}

/// Names of these commands in other stores.
const SYNONYMS: &[(&str, &str)] = &[
    ("set", "put"),
    ("write", "put"),
    ("insert", "put"),
    ("del", "delete"),
    ("rm", "delete"),
    ("remove", "delete"),
    ("unset", "delete"),
    ("read", "get"),
    ("cat", "get"),
    ("swap", "cas"),
    ("transaction", "txn"),
    ("multi", "batch"),
    ("setex", "put"),
    ("incrby", "incr"),
    ("increment", "incr"),
    ("decr", "incr"),
    ("pexpire", "expire"),
    ("pttl", "ttl"),
    ("ls", "scan"),
    ("list", "scan"),
    ("dbsize", "count"),
    ("serve", "start"),
    ("server", "start"),
    ("info", "status"),
    ("config", "query"),
    ("benchmark", "bench"),
];

/// Suggests the command that was meant. Clap would suggest the one with the most similar spelling.
fn suggest(mut error: clap::Error) -> clap::Error {
    let meant = match error.get(ContextKind::InvalidSubcommand) {
        Some(ContextValue::String(name)) => SYNONYMS.iter().find(|(other, _)| other == name),
        _ => None,
    };
    if let Some((_, name)) = meant {
        error.remove(ContextKind::SuggestedCommand);
        let names = vec![name.to_string()];
        error.insert(
            ContextKind::SuggestedSubcommand,
            ContextValue::Strings(names),
        );
    }
    error
}

/// All commands and flags. Those commands that have no result do not offer `--json`.
fn command(name: &'static str) -> clap::Command {
    let json = Arg::new("json").long("json").action(ArgAction::SetTrue);
    let hide = |command: clap::Command| command.arg(json.clone().hide(true));
    let command = Cli::command().name(name).mut_subcommand("up", hide);
    let command = command.mut_subcommand("start", hide);
    let command = command.mut_subcommand("manuals", hide);
    command.mut_subcommand("completions", hide)
}

/// Parses the command line. If it is wrong, prints why and exits.
fn parse(args: &[OsString]) -> ArgMatches {
    match without_empty_variables(command(program_name())).try_get_matches_from(args) {
        Err(error) if error.kind() == ErrorKind::InvalidSubcommand => suggest(error).exit(),
        Err(error)
            if error.kind() == ErrorKind::DisplayHelp && Command::is_help_for_value(args) =>
        {
            let _ = writeln!(
                std::io::stderr(),
                "{error}\nerror: expected a value and found a request for help, so nothing was done. To use the \
                 flag as a value, put it after `--`: kvctl put KEY -- --help"
            );
            exit(2);
        }
        matches => matches.unwrap_or_else(|error| error.exit()),
    }
}

/// Runs the program with the arguments of this process, and returns its exit code.
pub fn main() -> i32 {
    if let Some(code) = serve() {
        return code;
    }
    world::signal::prepare();
    let args = Vec::from_iter(std::env::args_os());
    let mut failed = None;
    let code = startup::run(async {
        let done = match &args[..] {
            // `start` has a settings file, and none of the flags that the other commands share.
            [_, command, flags @ ..] if command == "start" => {
                world::signal::prepare_service();
                let name = OsString::from(format!("{} start", program_name()));
                start::start(startup::parse([&[name], flags].concat())).await
            }
            _ => work(&parse(&args)).await,
        };
        failed = done.err();
        Ok::<(), String>(())
    });
    match failed {
        Some(Failure { message, code }) => {
            if !message.is_empty() {
                // If standard error is closed, the exit code has to do.
                startup::fail(message);
            }
            code
        }
        None => code,
    }
}

async fn work(matches: &ArgMatches) -> Result<(), Failure> {
    let mut cli = Cli::from_arg_matches(matches).unwrap_or_else(|error| error.exit());
    let (mut out, mut err) = (std::io::stdout(), std::io::stderr());
    let mut io = Io {
        out: &mut out,
        err: &mut err,
    };
    match cli.command {
        Task::Start(_) => Err(Failure {
            message: "expected `start` before all flags".to_owned(),
            code: kv_ctl::exit::USAGE,
        }),
        Task::Ctl(mut command) => {
            machine::direct(matches, &mut cli.common, &mut cli.login)?;
            cli.login.install()?;
            read_stdin(&mut command.values(), &mut std::io::stdin())?;
            if let Command::Txn(with) = &mut command {
                with.own.script = kv_ctl::txn::read(&mut std::io::stdin(), &mut io)?;
            }
            let batch = match command {
                Command::Batch(_) => read_batch(&mut std::io::stdin(), &mut io)?,
                _ => Vec::new(),
            };
            kv_ctl::run(&cli.common, &command, batch, &mut io).await
        }
        Task::Archive(command) if command.place().is_some_and(|place| place.is_remote()) => {
            Err(archive::hand_over())
        }
        Task::Archive(command) => {
            machine::direct(matches, &mut cli.common, &mut cli.login)?;
            cli.login.install()?;
            kv_ctl::archive::run(&cli.common, &command, None, &mut io).await
        }
        Task::Up(up) => up::up(&up).await,
        Task::Certs(command) => kv_ctl::certs::run(&command, &mut io),
        Task::Recover(flags) => kv_ctl::recover::recover(&flags, &mut io).await,
        Task::Completions { shell } => {
            let mut script = Vec::new();
            let name = program_name();
            clap_complete::generate(shell, &mut command(name), name, &mut script);
            Ok(std::io::stdout().write_all(&script)?)
        }
        Task::Manuals { dir } => manuals::write(&dir, ["holdfast", "kvctl"].map(command)),
    }
}
