//! What an operator is told about a server that its group refuses. The remedy comes first, then the
//! reason. `kvctl status` begins a new line at each "; ".

use raft_api::phrases::{MEMBER_COMMAND, START_EMPTY, split_at_member_command};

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

/// Whether a reason says what to do. Every peer gives the same one, so it is shown once, and
/// without those that only follow from it.
pub(crate) fn has_remedy(reason: &str) -> bool {
    split_at_member_command(reason).is_some()
}
