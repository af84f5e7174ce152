//! What an operator is told about a server that its group refuses. The remedy comes first, then the
//! reason. `kvctl status` begins a new line at each "; ".

use raft_api::phrases::{MEMBER_COMMAND, START_EMPTY, split_at_member_command};
use world::net::Hello;

/// For a server that shows up as member `node` with another disk than that member's.
pub(crate) fn emptied(group: u64, node: u64) -> String {
    format!(
        "run `{MEMBER_COMMAND} replace {group} {node}`; the directory of node {node} was emptied, \
         and it does not come back under its old number"
    )
}

/// For a server with an empty directory whose flags name `former`, a member that has left.
/// `successor`: the member that the group has at the server's address.
pub(crate) fn emptied_again(
    group: u64,
    former: u64,
    address: &str,
    successor: Option<u64>,
) -> String {
    match successor {
        Some(node) => format!(
            "{}; its flags name node {former}, whose place node {node} had taken",
            emptied(group, node)
        ),
        None => format!(
            "run `{MEMBER_COMMAND} add {group} {address}`; its directory was emptied, and its \
             flags name node {former}, which is no member any more"
        ),
    }
}

/// For a member whose directory lacks what the member has promised, for this reason.
pub(crate) fn outdated(group: u64, node: u64, reason: &str) -> String {
    format!("{START_EMPTY} and run `{MEMBER_COMMAND} replace {group} {node}`; {reason}")
}

/// For a sole initial member that is called by `peer`, a member of an older group with its number.
/// `file` keeps the server from starting.
pub(crate) fn second_group(group: u64, peer: &Hello, file: &str) -> String {
    let (_, node) = peer.to.unwrap_or_default();
    format!(
        "this server has founded group {group} a second time, and has stopped: node {} at {} \
         belongs to the first one, and expects its member {node} at this address. The directory is \
         kept, because it may hold writes that the first group lacks. To return to the first group, \
         move the directory aside, {START_EMPTY} with --join in place of --id and --peers, and run \
         `{MEMBER_COMMAND} replace {group} {node}` with the first cluster's controllers. To serve \
         this directory instead, stop the first group's servers or keep them from reaching this \
         one, and delete {file}",
        peer.node, peer.address
    )
}

/// Whether a reason says what to do. Every peer gives the same one, so it is shown once, and
/// without those that only follow from it.
pub(crate) fn has_remedy(reason: &str) -> bool {
    split_at_member_command(reason).is_some()
}
