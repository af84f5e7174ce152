//! ACL: the users of the cluster.

use super::base::action::{Acl, InTransaction, Local};
use super::base::row::{Command, command};
use crate::Reply;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("acl", -2, "", (0, 0, 0), "slow", "6.0.0", "server", "A container for commands about users")
        .container(ACL),
];

#[rustfmt::skip]
const ACL: &[Command] = &[
    command("acl|cat", -2, "noscript loading stale", (0, 0, 0), "slow", "6.0.0", "server", "List the categories, or the commands of one")
        .local(Local::Acl(Acl::Cat)),
    command("acl|deluser", -3, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "6.0.0", "server", "Remove users from the cluster")
        .local(Local::Acl(Acl::DelUser)).between_multi_and_exec(InTransaction::Refused),
    command("acl|dryrun", -4, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "7.0.0", "server", "Tell whether a user may send a command")
        .local(Local::Acl(Acl::DryRun)),
    command("acl|genpass", -2, "noscript loading stale", (0, 0, 0), "slow", "6.0.0", "server", "Make a random password")
        .local(Local::Acl(Acl::GenPass)),
    command("acl|getuser", 3, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "6.0.0", "server", "Describe a user")
        .local(Local::Acl(Acl::GetUser)),
    command("acl|help", 2, "loading stale", (0, 0, 0), "slow", "6.0.0", "server", "List the subcommands")
        .local(Local::Help),
    command("acl|list", 2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "6.0.0", "server", "List the users with their rights")
        .local(Local::Acl(Acl::List)),
    command("acl|log", -2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "6.0.0", "server", "List what this server has lately denied")
        .local(Local::Acl(Acl::Log)),
    command("acl|save", 2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "6.0.0", "server", "Accepted: every change is on disk")
        .answered(|_| Reply::ok()),
    command("acl|setuser", -3, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "6.0.0", "server", "Add a user to the cluster, or change one")
        .local(Local::Acl(Acl::SetUser)).between_multi_and_exec(InTransaction::Refused),
    command("acl|users", 2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "6.0.0", "server", "List the names of the users")
        .local(Local::Acl(Acl::Users)),
    command("acl|whoami", 2, "noscript loading stale", (0, 0, 0), "slow", "6.0.0", "server", "Name the user of this connection")
        .local(Local::Acl(Acl::WhoAmI)),
];
