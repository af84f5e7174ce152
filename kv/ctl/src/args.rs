//! The commands of kvctl, their arguments and their help texts.

pub mod archive;
pub mod autopilot;
pub mod backup;
mod bench;
mod data;
mod doctor;
pub mod follow;
mod groups;
mod inout;
mod members;
mod users;

pub use super::values::GroupSpec;
pub use bench::Bench;
pub use data::{
    Batch, Cas, Count, Expire, Get, Incr, Json, Key, KeyValue, Mget, Put, Scan, Txn, Watch,
};
pub use doctor::Doctor;
pub use groups::{Join, Leave, Move, Query, Status, Transfer, Unpin};
pub use inout::{Check, Export, Format, Import, Loader, RedisAccess, RedisSource, Url};
pub use members::{MemberCommand, Wait};
pub use users::{NewPassword, UserCommand};

use super::values::{parse_servers, parse_time};
use autopilot::{AutopilotCommand, Cancel, Drain, GroupCommand};
use backup::{Backup, Restore};
use clap::{Args, Subcommand};
use follow::{Follow, FollowCommand};
use startup::Addresses;
use std::ffi::OsString;
use std::time::Duration;

/// Where `kvctl up` puts its controllers.
pub const DEFAULT_CTRLERS: &str = "127.0.0.1:7000,127.0.0.1:7001,127.0.0.1:7002";

/// The flags that every command accepts before its name.
#[derive(Args, Clone, Debug)]
pub struct Common {
    /// Controllers of the cluster; the default is those of `kvctl up`
    #[arg(long, env = "KV_CTRLERS", default_value = DEFAULT_CTRLERS, value_name = "HOST:PORT,…")]
    #[arg(value_parser = parse_servers)]
    pub ctrlers: Addresses,
    /// Time limit of one operation with its retries, in seconds or as in 500ms, 2s, 1m
    #[arg(long, env = "KV_TIMEOUT", default_value = "10", value_name = "TIME", value_parser = parse_time)]
    pub timeout: Duration,
    /// Print the result as JSON
    // Global, so that its value reaches the command's own flag of this name.
    #[arg(long, global = true)]
    json: bool,
}

/// The same flags after the command's name. Clap's global flags cannot do this: `up` has a
/// `--ctrlers` of its own, which is a number.
#[derive(Args, Clone, Debug)]
pub struct Override {
    /// Controllers of the cluster [default: KV_CTRLERS, or those of `kvctl up`]
    #[arg(long, value_name = "HOST:PORT,…", value_parser = parse_servers)]
    ctrlers: Option<Addresses>,
    /// Time limit of one operation with its retries, in seconds or as in 500ms, 2s, 1m [default:
    /// KV_TIMEOUT, or 10]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    timeout: Option<Duration>,
}

/// A command's own arguments and the flags that every command accepts.
#[derive(Args, Clone, Debug)]
pub struct With<A: Args> {
    /// The command's own arguments.
    #[command(flatten)]
    pub own: A,
    #[command(flatten)]
    common: Override,
}

impl Override {
    fn over(&self, before: &Common) -> Common {
        Common {
            ctrlers: (self.ctrlers.clone()).unwrap_or_else(|| before.ctrlers.clone()),
            timeout: self.timeout.unwrap_or(before.timeout),
            json: before.json,
        }
    }
}

impl Common {
    /// Time limit of one operation with its retries.
    pub fn deadline(&self) -> Duration {
        self.timeout
    }
}

/// The commands that talk to a cluster.
#[derive(Subcommand, Clone, Debug)]
pub enum Command {
    /// Print the value of a key; exit with 1 if the key is absent
    #[command(
        after_help = "Examples:\n  kvctl get greeting\n  kvctl get --raw picture > picture.png"
    )]
    Get(With<Get>),
    /// Print several keys and their values; exit with 1 if a key is absent
    ///
    /// Each line has a key, a tab and the value. Bytes that are not plain text are escaped. The
    /// keys are read at one moment, unless they exceed the limits of a transaction.
    Mget(With<Mget>),
    /// Set a key
    #[command(
        after_help = "Examples:\n  kvctl put greeting hello\n  kvctl put picture - < picture.png\n  \
                      kvctl put --ttl 30s session 7b1f"
    )]
    Put(With<Put>),
    /// Append to the value of a key and print the new length; an absent key counts as empty
    Append(With<KeyValue>),
    /// Delete a key; exit with 1 if it was absent
    Delete(With<Key>),
    /// Set a key if its value is OLD; otherwise print the current value and exit with 1
    #[command(
        after_help = "Examples:\n  kvctl cas leader alice bob\n  kvctl cas --absent lock mine"
    )]
    Cas(With<Cas>),
    /// Add to the number that a key holds and print the sum; an absent key counts as 0
    Incr(With<Incr>),
    /// Print the time that a key has left, or `unlimited`; exit with 1 if the key is absent
    Ttl(With<Key>),
    /// Delete a key after a time; exit with 1 if it is absent
    ///
    /// The time replaces the one that the key had. A later `put` or `cas` removes it.
    #[command(after_help = "Example:\n  kvctl expire session 30m")]
    Expire(With<Expire>),
    /// Keep a key until it is deleted, whatever time it had left; exit with 1 if it is absent
    Persist(With<Key>),
    /// Print the keys that begin with PREFIX, one per line
    ///
    /// Bytes that are not plain text are escaped. The order has no meaning. Keys that exist
    /// throughout are printed once; those that are created or deleted meanwhile may be missing.
    #[command(
        visible_alias = "keys",
        after_help = "Examples:\n  kvctl scan user:\n  kvctl scan --limit 10 --json"
    )]
    Scan(With<Scan>),
    /// Print the number of keys that begin with PREFIX
    ///
    /// Looks at every key, like `scan`. `status` shows the number of keys of each shard at once.
    Count(With<Count>),
    /// Apply several writes atomically, read from standard input
    #[command(
        after_help = "Each line is one write:\n  put KEY VALUE\n  append KEY VALUE\n  delete KEY\n  cas KEY OLD NEW\n\
        Write keys and values with spaces as a JSON array: [\"put\",\"a key\",\"a value\"]. In the plain form \
        quotes are stored. Empty lines and comments, which begin with #, are skipped.\n\nIf a cas finds another value, \
        nothing is changed and the exit code is 1.\n\n\
        Example:\n  printf 'put {bob}a 1\\nput {bob}b 2\\n' | kvctl batch"
    )]
    Batch(With<Batch>),
    /// Read and write keys atomically if conditions hold, read from standard input
    #[command(
        after_help = "First come the conditions, one per line:\n  if KEY = VALUE\n  if KEY != VALUE\n  if KEY exists\n  \
        if KEY absent\n  if KEY version N\nThen what is done if all hold, and after a line `else` what is done otherwise:\n  \
        put KEY VALUE\n  delete KEY\n  get KEY\nLines are written as for `batch`. If a condition does not hold, the exit code is 1.\n\n\
        Example:\n  printf 'if alice = 10\\nif bob absent\\nput alice 7\\nput bob 3\\nelse\\nget alice\\n' | kvctl txn"
    )]
    Txn(With<Txn>),
    /// Print the changes of the keys that begin with PREFIX, until it is interrupted
    ///
    /// Each line has put, delete, expire or flush, the version, the key and the value, with tabs
    /// between them. With --json it also has a cursor. If changes are not kept any more, the exit
    /// code is 1.
    #[command(
        after_help = "Examples:\n  kvctl watch config/\n  kvctl watch config/ --json --from CURSOR"
    )]
    Watch(With<Watch>),
    /// Write keys with their values and deadlines, as JSON lines, commands of Redis or an RDB file
    ///
    /// An RDB file is of one moment. Otherwise each key is read at its own: keys that exist
    /// throughout are written once, and those that are created or deleted meanwhile may be missing.
    #[command(
        after_help = "Examples:\n  kvctl export keys.jsonl\n  kvctl export --prefix user: | jq -r .value\n  \
                      kvctl export --format resp | redis-cli --pipe\n  kvctl export dump.rdb --for valkey"
    )]
    Export(With<Export>),
    /// Set keys from a file, or from a running Redis or Valkey
    ///
    /// Keys that exist are replaced, and the last line for a key wins. At a bad line the import
    /// stops, and says what is written. To repeat it is safe.
    #[command(
        after_help = "A line of JSON has key and value, and may have expires_at_ms or ttl_ms. Bytes that are not \
                      UTF-8 go into key_hex, value_hex, key_base64 or value_base64.\n\n\
                      Examples:\n  kvctl import keys.jsonl\n  echo '{\"key\":\"a\",\"value\":\"b\"}' | kvctl import\n  \
                      kvctl import dump.rdb\n  kvctl import appendonlydir\n  \
                      kvctl import --redis redis://10.0.0.9:6379 --dry-run"
    )]
    Import(With<Import>),
    /// Say what of a Redis or Valkey would not work here; exit with 1 if there is anything
    ///
    /// Only reads there, and needs no cluster. Given a redis.conf, prints the matching settings.
    #[command(
        after_help = "Examples:\n  kvctl check redis://10.0.0.9:6379\n  kvctl check /etc/redis/redis.conf"
    )]
    Check(With<Check>),
    /// Make an empty cluster a replica of a running Redis or Valkey, until `follow finish`
    ///
    /// Prints its lag. If it is stopped or killed, the same command goes on where it was.
    #[command(
        args_conflicts_with_subcommands = true,
        subcommand_negates_reqs = true,
        disable_help_subcommand = true,
        after_help = "Examples:\n  kvctl follow redis://10.0.0.9:6379\n  kvctl follow verify redis://10.0.0.9:6379\n  \
                      kvctl follow finish redis://10.0.0.9:6379 --block-writes"
    )]
    Follow(Box<With<Follow>>),
    /// Add replica groups, each with the addresses of all its members
    ///
    /// If a group has joined already, other addresses of the same servers replace the known ones.
    #[command(after_help = "Example:\n  kvctl join 3=10.0.0.1:7031,10.0.0.2:7031,10.0.0.3:7031")]
    Join(With<Join>),
    /// Remove replica groups and wait until they have handed over their data
    ///
    /// Shut the groups down only after that. For groups that have left already, the command only
    /// waits. It exits with 1 if a group joins again, or if --wait ends first.
    Leave(With<Leave>),
    /// Move a shard to a group and pin it there until `unpin`
    Move(With<Move>),
    /// Let a shard that `move` pinned follow joins and leaves again; it may move at once
    Unpin(With<Unpin>),
    /// Cancel moves that cannot finish, so that their shards stay with their old groups
    ///
    /// That is possible while the old group still serves the shard. The new one need not answer.
    #[command(after_help = "Examples:\n  kvctl cancel 7\n  kvctl cancel --to 3")]
    Cancel(With<Cancel>),
    /// Let the cluster repair, grow and balance itself
    #[command(subcommand)]
    Autopilot(AutopilotCommand),
    /// Let the autopilot replace all members on a machine, and wait until it can be switched off
    #[command(after_help = "Examples:\n  kvctl drain 10.0.0.3\n  kvctl drain node-7 --for 30m")]
    Drain(With<Drain>),
    /// Add groups that are made of spares
    #[command(subcommand)]
    Group(GroupCommand),
    /// Hand leadership of a group over to another member
    ///
    /// Clients wait for some milliseconds. A server that is stopped with SIGTERM hands over by
    /// itself.
    #[command(
        after_help = "Examples:\n  kvctl transfer 1\n  kvctl transfer 0 --to 2\n  kvctl transfer --balance"
    )]
    Transfer(With<Transfer>),
    /// Let leaders answer reads without a round trip, if the servers' clocks can be trusted
    #[command(subcommand)]
    Leases(LeasesCommand),
    /// Show and change the members of a group, or the controllers
    #[command(subcommand)]
    Member(MemberCommand),
    /// Show and change the users and their rights
    #[command(subcommand)]
    User(UserCommand),
    /// Finish an upgrade to a new release
    #[command(subcommand)]
    Upgrade(UpgradeCommand),
    /// Write all keys as of one moment into a directory, while the cluster goes on
    ///
    /// Writes wait for some milliseconds at the beginning. A backup that was interrupted is
    /// continued by the same command.
    #[command(
        args_conflicts_with_subcommands = true,
        subcommand_negates_reqs = true,
        disable_help_subcommand = true,
        after_help = "Examples:\n  kvctl backup monday\n  kvctl backup --rotate 7 /var/backups/holdfast\n  \
                      kvctl backup verify monday"
    )]
    Backup(With<Backup>),
    /// Fill an empty cluster from a backup, or bring some keys back
    ///
    /// The cluster may have any number of groups and shards. The backup is verified first. A
    /// restore that was interrupted is completed by the same command.
    #[command(
        after_help = "Examples:\n  kvctl restore monday\n  kvctl restore --prefix user:7: monday"
    )]
    Restore(With<Restore>),
    /// Print which group owns which shard
    Query(With<Query>),
    /// Print all servers, groups and shards; exit with 1 if a shard is not served
    #[command(
        after_help = "Examples:\n  kvctl status --watch\n  kvctl status --json | jq .not_served"
    )]
    Status(With<Status>),
    /// Say what is wrong with the cluster and which command mends it; exit with 1 if anything is
    ///
    /// Looks at leaders, members, disks, moves, the links between members, sync times, clocks,
    /// certificates, builds, shared machines and the age of the last backup. Changes nothing.
    #[command(
        after_help = "Examples:\n  kvctl doctor\n  kvctl doctor --ignore host,tls --max-backup-age 26h\n  \
                      kvctl doctor --json | jq -r '.findings[].problem'"
    )]
    Doctor(With<Doctor>),
    /// Measure throughput and latency of reads and writes
    Bench(With<Bench>),
}

impl Command {
    /// The common flags of this command; those after its name override those before it (`before`).
    pub fn common(&self, before: &Common) -> Common {
        let own = match self {
            Command::Get(with) => &with.common,
            Command::Mget(with) => &with.common,
            Command::Batch(with) => &with.common,
            Command::Txn(with) => &with.common,
            Command::Watch(with) => &with.common,
            Command::Put(with) => &with.common,
            Command::Append(with) => &with.common,
            Command::Delete(with) | Command::Ttl(with) | Command::Persist(with) => &with.common,
            Command::Incr(with) => &with.common,
            Command::Expire(with) => &with.common,
            Command::Scan(with) => &with.common,
            Command::Count(with) => &with.common,
            Command::Export(with) => &with.common,
            Command::Import(with) => &with.common,
            Command::Check(with) => &with.common,
            Command::Follow(with) => match &with.own.instead {
                None => &with.common,
                Some(FollowCommand::Verify(with)) => &with.common,
                Some(FollowCommand::Finish(with)) => &with.common,
                Some(FollowCommand::Cancel(with)) => &with.common,
            },
            Command::Cas(with) => &with.common,
            Command::Join(with) => &with.common,
            Command::Leave(with) => &with.common,
            Command::Move(with) => &with.common,
            Command::Unpin(with) => &with.common,
            Command::Transfer(with) => &with.common,
            Command::Cancel(with) => &with.common,
            Command::Autopilot(command) => command.common(),
            Command::Leases(
                LeasesCommand::Status(with) | LeasesCommand::On(with) | LeasesCommand::Off(with),
            ) => &with.common,
            Command::Drain(with) => &with.common,
            Command::Group(GroupCommand::Add(with)) => &with.common,
            Command::Member(MemberCommand::List(with)) => &with.common,
            Command::Member(MemberCommand::Add(with)) => &with.common,
            Command::Member(MemberCommand::Promote(with) | MemberCommand::Remove(with)) => {
                &with.common
            }
            Command::Member(MemberCommand::Replace(with)) => &with.common,
            Command::User(command) => command.common(),
            Command::Upgrade(UpgradeCommand::Finish(with)) => &with.common,
            Command::Backup(with) => &with.common,
            Command::Restore(with) => &with.common,
            Command::Query(with) => &with.common,
            Command::Status(with) => &with.common,
            Command::Doctor(with) => &with.common,
            Command::Bench(with) => &with.common,
        };
        own.over(before)
    }

    /// The addresses that this command gives to members, for others to reach them.
    pub(super) fn members(&self) -> Vec<&str> {
        match self {
            Command::Join(with) => {
                let servers = with.own.groups.iter().flat_map(|group| &group.servers);
                servers.map(String::as_str).collect()
            }
            Command::Member(MemberCommand::Add(with)) => vec![&with.own.address],
            Command::Member(MemberCommand::Replace(with)) => {
                with.own.with.as_deref().into_iter().collect()
            }
            _ => Vec::new(),
        }
    }

    /// True if these arguments ask for help where a value was expected. Clap would print the help
    /// for `kvctl put k --help`, change nothing, and report success.
    pub fn is_help_for_value<S: AsRef<std::ffi::OsStr>>(args: &[S]) -> bool {
        let is = |arg: &S, names: &[&str]| names.iter().any(|name| arg.as_ref() == *name);
        let command = args.iter().position(|a| is(a, &["put", "append", "cas"]));
        let help = args.iter().position(|a| is(a, &["-h", "--help"]));
        matches!((command, help), (Some(command), Some(help)) if help > command + 1)
    }

    /// The arguments for which `-` means standard input.
    pub fn values(&mut self) -> Vec<&mut OsString> {
        match self {
            Command::Put(with) => vec![&mut with.own.pair.value],
            Command::Append(with) => vec![&mut with.own.value],
            Command::Cas(with) => with.own.values.iter_mut().collect(),
            _ => Vec::new(),
        }
    }
}

/// What leader leases assume, in one sentence.
pub(crate) fn clock_assumption() -> String {
    format!(
        "With leases, a read can be stale unless the monotonic clock of every server runs within {} % \
         of true time and never jumps, also while its machine is paused; the time of day does not \
         matter.",
        raft::replica::MAX_CLOCK_DRIFT_PPM / 10_000
    )
}

/// `leases`
#[derive(Subcommand, Clone, Debug)]
pub enum LeasesCommand {
    /// Print whether leader leases are on
    Status(With<Json>),
    /// Turn leader leases on, which makes reads depend on the servers' clocks
    ///
    /// A leader then answers reads without asking its followers, and a failover takes about 200 ms
    /// longer.
    #[command(after_help = clock_assumption())]
    On(With<Json>),
    /// Turn them off, and wait until no server can read by a lease
    ///
    /// Names the servers that do not confirm that in time, and exits with 4. To repeat it is safe.
    Off(With<Json>),
}

/// `upgrade`
#[derive(Subcommand, Clone, Debug)]
pub enum UpgradeCommand {
    /// Raise the feature level of the cluster, once all servers run the new release
    ///
    /// After that no server can go back to an older release. The command is refused, with the names
    /// of the servers, while one is older or does not answer. It waits until all groups have
    /// followed. To repeat it is safe.
    Finish(With<Json>),
}
