//! Arguments of `member`: the commands that show and change who belongs to a group.

use super::{Json, With};
use crate::values::parse_server;
use clap::{Args, Subcommand};
use ctrler_client::config::GroupId;
use startup::{parse_id, within};

/// `member`
#[derive(Subcommand, Clone, Debug)]
pub enum MemberCommand {
    /// Print the members of a group and how far they are
    List(With<OfGroup>),
    /// Add a server to a group
    ///
    /// The server runs with --join and an empty directory. It first receives the data, and then
    /// gets a vote. If this command is stopped, the group continues without it. If the server is a
    /// member already, this becomes its address.
    #[command(
        after_help = "Example:\n  kv --group 1 --join 10.0.0.4:7000 --ctrlers … --data /var/kv &\n  \
                      kvctl member add 1 10.0.0.4:7000"
    )]
    Add(With<Add>),
    /// Give a learner a vote, once it has the data
    Promote(With<OfMember>),
    /// Remove a member for good
    ///
    /// The server can be stopped after that, and its directory deleted. To come back it needs an
    /// empty directory, and gets a new number.
    Remove(With<OfMember>),
    /// Replace a member by a server with an empty directory
    ///
    /// The old member may be gone. It keeps its place until the new one has the data, so no
    /// majority is lost. If this command is stopped, the group continues without it.
    #[command(
        after_help = "Examples:\n  kvctl member replace 1 3      # its directory was lost; it runs with the \
                      same flags\n  kvctl member replace 0 2 --with 10.0.0.9:7000"
    )]
    Replace(With<Replace>),
}

/// `member list`
#[derive(Args, Clone, Debug)]
pub struct OfGroup {
    /// Number of the group; 0: the controllers
    #[arg(value_parser = within(0..=GroupId::MAX))]
    pub group: GroupId,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// `member promote`, `member remove`
#[derive(Args, Clone, Debug)]
pub struct OfMember {
    /// Number of the group; 0: the controllers
    #[arg(value_parser = within(0..=GroupId::MAX))]
    pub group: GroupId,
    /// Number of the member
    #[arg(value_parser = parse_id)]
    pub node: u64,
    /// How to wait, and the output format.
    #[command(flatten)]
    pub wait: Wait,
}

/// `member add`
#[derive(Args, Clone, Debug)]
pub struct Add {
    /// Number of the group; 0: the controllers
    #[arg(value_parser = within(0..=GroupId::MAX))]
    pub group: GroupId,
    /// Where the server is reached
    #[arg(value_name = "HOST:PORT", value_parser = parse_server)]
    pub address: String,
    /// It only receives the data, until `member promote`
    #[arg(long)]
    pub learner: bool,
    /// How to wait, and the output format.
    #[command(flatten)]
    pub wait: Wait,
}

/// `member replace`
#[derive(Args, Clone, Debug)]
pub struct Replace {
    /// Number of the group; 0: the controllers
    #[arg(value_parser = within(0..=GroupId::MAX))]
    pub group: GroupId,
    /// Number of the member that leaves
    #[arg(value_parser = parse_id)]
    pub node: u64,
    /// Where the new server is reached [default: where the old one was]
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_server)]
    pub with: Option<String>,
    /// How to wait, and the output format.
    #[command(flatten)]
    pub wait: Wait,
}

/// How a command waits for the end of a change.
#[derive(Args, Clone, Copy, Debug)]
pub struct Wait {
    /// Return as soon as the group has accepted the change
    #[arg(long)]
    pub no_wait: bool,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}
