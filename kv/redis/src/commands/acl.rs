//! ACL: shows the users. Only `kvctl user` changes them.

use super::base::action::{Acl, Local};
use super::base::row::{Command, command};
use crate::Reply;
use bytes::Bytes;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("acl", -2, "", (0, 0, 0), "slow", "6.0.0", "server", "A container for commands about users")
        .container(ACL),
];

#[rustfmt::skip]
const ACL: &[Command] = &[
    command("acl|deluser", -3, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "6.0.0", "server", "Refused: kvctl user removes users")
        .answered(refuse),
    command("acl|getuser", 3, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "6.0.0", "server", "Describe a user")
        .local(Local::Acl(Acl::GetUser)),
    command("acl|help", 2, "loading stale", (0, 0, 0), "slow", "6.0.0", "server", "List the subcommands")
        .local(Local::Help),
    command("acl|list", 2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "6.0.0", "server", "List the users with their rights")
        .local(Local::Acl(Acl::List)),
    command("acl|setuser", -3, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "6.0.0", "server", "Refused: kvctl user changes users")
        .answered(refuse),
    command("acl|users", 2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "6.0.0", "server", "List the names of the users")
        .local(Local::Acl(Acl::Users)),
    command("acl|whoami", 2, "noscript loading stale", (0, 0, 0), "slow", "6.0.0", "server", "Name the user of this connection")
        .local(Local::Acl(Acl::WhoAmI)),
];

fn refuse(_: &[Bytes]) -> Reply {
    Reply::error("users are changed for the whole cluster, with `kvctl user`")
}
