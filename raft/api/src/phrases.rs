//! The phrases in a replica's texts by which other processes decide something.
//!
//! These texts travel as they are, also between releases, so a phrase never changes.

/// Begins `ReplicaStatus::writes_limited` of a follower that has no space for further writes.
pub const NOT_STORED: &str = "not stored";
/// Begins `ReplicaStatus::writes_limited` of a leader that refuses writes of any length.
pub const REFUSED: &str = "refused:";
/// Follows the number of bytes, if a full disk is the reason for a refusal.
pub const ARE_FREE: &str = "are free";

/// Begins the command, in backticks, that helps a server that its group does not take.
pub const MEMBER_COMMAND: &str = "kvctl member";
/// Comes before that command, if the server's directory has to be emptied first.
pub const START_EMPTY: &str = "start it empty";

/// What a text has before and behind [`MEMBER_COMMAND`]. `None`: it names no such command.
pub fn split_at_member_command(text: &str) -> Option<(&str, &str)> {
    text.split_once(&format!("`{MEMBER_COMMAND} "))
}
