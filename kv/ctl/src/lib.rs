//! The commands of kvctl that talk to a cluster, their output and exit codes. `up`, which starts
//! processes, is in the program itself; only its plan of servers is here.

pub mod archive;
pub mod args;
mod autopilot;
pub mod backup;
pub mod batch;
pub mod bench;
mod cancel;
pub mod certs;
mod check;
pub mod data;
#[doc(hidden)]
pub mod directories;
pub mod doctor;
mod export;
mod follow;
pub mod groups;
pub mod histogram;
mod import;
mod leases;
mod leave;
mod lifetime;
mod lines;
pub mod login;
pub mod machine;
mod members;
pub mod plan;
mod progress;
pub mod query;
mod reach;
pub mod recover;
mod scan;
mod script;
pub mod status;
mod temporary;
pub mod transfer;
pub mod txn;
mod upgrade;
pub mod users;
mod values;
mod watch;

#[cfg(fuzzing)]
pub use import::imported;
use world::Boxed;

use args::{Command, Common};
use kv_admin::{ask, table, unexpected};
use kv_client::api::Op;
use kv_client::{BuildError, Client, ReadError, WriteError};
use startup::wildcard_hint;
use std::fmt::Display;
use std::io::Write;
use std::time::Duration;
use world::net::Hello;

/// Exit codes besides 0 (done).
pub mod exit {
    /// The answer is no, or the request was refused: an absent key, another value, an unknown
    /// group.
    pub const NO: i32 = 1;
    /// The command line is wrong.
    pub const USAGE: i32 = 2;
    /// Not done in time, and it never will be.
    pub const UNAVAILABLE: i32 = 3;
    /// Not known whether it took effect.
    pub const UNKNOWN: i32 = 4;
    /// The result of a read could not be printed. A change that was made never ends with this.
    pub const OUTPUT: i32 = 5;
}

/// Why a command did not succeed.
#[derive(Debug)]
pub struct Failure {
    /// The message for standard error; empty if the output has said it already.
    pub message: String,
    /// The exit code.
    pub code: i32,
}

impl Failure {
    /// A failure with the exit code [`exit::NO`].
    pub fn no(message: impl Into<String>) -> Failure {
        Failure {
            message: message.into(),
            code: exit::NO,
        }
    }
}

impl From<WriteError> for Failure {
    fn from(error: WriteError) -> Failure {
        let code = match error {
            WriteError::Invalid(_) | WriteError::Full(_) => exit::NO,
            WriteError::Unavailable(_) => exit::UNAVAILABLE,
            WriteError::Unknown(_) => exit::UNKNOWN,
        };
        Failure {
            message: error.to_string(),
            code,
        }
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Failure {
        WriteError::from(error).into()
    }
}

impl From<BuildError> for Failure {
    fn from(error: BuildError) -> Failure {
        Failure {
            message: error.to_string(),
            code: exit::USAGE,
        }
    }
}

impl From<ctrler_client::ClientError> for Failure {
    fn from(error: ctrler_client::ClientError) -> Failure {
        use ctrler_client::ClientError::*;
        let code = match error {
            Invalid(_) | Full(_) => exit::NO,
            Unavailable(_) => exit::UNAVAILABLE,
            Unknown(_) => exit::UNKNOWN,
        };
        Failure {
            message: error.to_string(),
            code,
        }
    }
}

/// Standard output cannot be written. A closed pipe is no error: the reader has seen enough (`|
/// head -1`).
impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Failure {
        if error.kind() == std::io::ErrorKind::BrokenPipe {
            return Failure {
                message: String::new(),
                code: 0,
            };
        }
        Failure {
            message: format!("cannot print the answer: {error}"),
            code: exit::OUTPUT,
        }
    }
}

/// Where a command writes. Results go to `out`; progress and warnings to `err`.
pub struct Io<'a> {
    /// Standard output.
    pub out: &'a mut (dyn Write + Send),
    /// Standard error.
    pub err: &'a mut (dyn Write + Send),
}

impl Io<'_> {
    /// Prints a line about a change that was made. If that fails, the change is made all the same:
    /// the line goes to standard error, with the reason, and the command succeeds.
    pub fn done(&mut self, line: impl Display) {
        if let Err(error) = writeln!(self.out, "{line}").and_then(|()| self.out.flush()) {
            self.note(format_args!(
                "warning: done, but standard output cannot be written ({error}): {line}"
            ));
        }
    }

    /// Prints a result as JSON.
    pub fn json(&mut self, result: &serde_json::Value) -> std::io::Result<()> {
        writeln!(self.out, "{result:#}")?;
        self.out.flush()
    }

    /// Prints progress or a warning to standard error. Failures are ignored.
    pub fn note(&mut self, line: impl Display) {
        let _ = writeln!(self.err, "{line}");
    }
}

/// Time limit for closing the client's sessions. Servers drop those that stay open after an hour.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(300);

/// Runs one command. `before`: the common flags before its name. `ops`: the operations of a
/// `batch`.
pub fn run<'a>(
    before: &'a Common,
    command: &'a Command,
    ops: Vec<Op>,
    io: &'a mut Io<'_>,
) -> Boxed<'a, Result<(), Failure>> {
    Box::pin(dispatch(before, command, ops, io))
}

fn client(common: &Common) -> Result<Client, BuildError> {
    let builder = Client::builder(common.ctrlers.0.clone()).hello(Hello::operator);
    builder.timeout(common.deadline()).build()
}

async fn dispatch(
    before: &Common,
    command: &Command,
    ops: Vec<Op>,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    if let Command::Backup(with) = command
        && let Some(args::backup::BackupCommand::Verify(args)) = &with.own.instead
    {
        return backup::verify(args, io).await;
    }
    let common = command.common(before);
    let client = client(&common)?;
    if let Command::Cas(with) = command {
        data::old_and_new(&with.own)?;
    }
    match command {
        Command::Import(with) if with.own.dry_run => {
            return import::import(None, common.deadline(), &with.own, io).await;
        }
        Command::Export(with) if with.own.backup.is_some() => {
            return export::export(&client, common.deadline(), &with.own, io).await;
        }
        Command::Check(with) => return check::check(common.deadline(), &with.own, io),
        _ => {}
    }
    for hint in command.members().into_iter().filter_map(wildcard_hint) {
        io.note(format_args!("warning: {hint}"));
    }
    let was_admitted = reach::controllers(&client, &common).await?;
    let result = match command {
        Command::Get(with) => data::get(&client, &with.own, io).await,
        Command::Mget(with) => data::mget(&client, &with.own, io).await,
        Command::Batch(with) => batch::batch(&client, &with.own, ops, io).await,
        Command::Txn(with) => txn::txn(&client, &with.own, io).await,
        Command::Watch(with) => watch::watch(&client, &with.own, io).await,
        Command::Put(with) => data::put(&client, &with.own, io).await,
        Command::Append(with) => data::append(&client, &with.own, io).await,
        Command::Delete(with) => data::delete(&client, &with.own, io).await,
        Command::Cas(with) => data::cas(&client, &with.own, io).await,
        Command::Incr(with) => data::incr(&client, &with.own, io).await,
        Command::Ttl(with) => lifetime::ttl(&client, &with.own, io).await,
        Command::Expire(with) => lifetime::expire(&client, &with.own, io).await,
        Command::Persist(with) => lifetime::persist(&client, &with.own, io).await,
        Command::Scan(with) => scan::scan(&client, &with.own, io).await,
        Command::Count(with) => scan::count(&client, &with.own, io).await,
        Command::Export(with) => export::export(&client, common.deadline(), &with.own, io).await,
        Command::Check(_) => unreachable!("it needs no cluster"),
        Command::Import(_) if follow::is_followed(&client).await => Err(Failure::no(
            "the cluster follows a Redis, so imported keys would not expire: first run `kvctl follow cancel`",
        )),
        Command::Import(with) => {
            import::import(Some(&client), common.deadline(), &with.own, io).await
        }
        Command::Follow(with) => follow::run(&client, common.deadline(), &with.own, io).await,
        Command::Join(with) => groups::join(&client, common.deadline(), &with.own, io).await,
        Command::Leave(with) => leave::leave(&client, common.deadline(), &with.own, io).await,
        Command::Move(with) => groups::move_shard(&client, common.deadline(), &with.own, io).await,
        Command::Unpin(with) => groups::unpin(&client, common.deadline(), &with.own, io).await,
        Command::Transfer(with) => {
            transfer::transfer(&client, common.deadline(), &with.own, io).await
        }
        Command::Cancel(with) => cancel::cancel(&client, &common, &with.own, io).await,
        Command::Autopilot(command) => autopilot::run(&client, command, io).await,
        Command::Drain(with) => autopilot::drain(&client, &with.own, io).await,
        Command::Group(args::autopilot::GroupCommand::Add(with)) => {
            autopilot::add_groups(&client, &with.own, io).await
        }
        Command::Leases(command) => leases::run(&client, common.deadline(), command, io).await,
        Command::Member(command) => members::run(&client, common.deadline(), command, io).await,
        Command::User(command) => {
            users::run(client.ctrlers(), common.deadline(), command, io).await
        }
        Command::Upgrade(command) => upgrade::run(&client, common.deadline(), command, io).await,
        Command::Backup(with) => backup::back_up(&client, common.deadline(), &with.own, io).await,
        Command::Restore(with) => {
            let (dir, how) = (&*with.own.dir, &with.own.how);
            backup::restore::restore(&client, common.deadline(), dir, how, io).await
        }
        Command::Query(with) => query::query(&client, common.deadline(), &with.own, io).await,
        Command::Status(with) => status::status(&client, &common, &with.own, io).await,
        Command::Doctor(with) => doctor::doctor(&client, &common, &with.own, io).await,
        Command::Bench(with) => bench::bench(&client, &with.own, io).await,
    };
    client.close(CLOSE_TIMEOUT).await;
    match result {
        Err(failure) => Err(reach::explain(&client, failure, was_admitted).await),
        result => result,
    }
}
