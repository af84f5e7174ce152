//! The words for a request that is newer than a group or a server.

/// The beginning of every [`refusal`].
pub const TOO_NEW: &str = "the cluster does not have this feature yet";

/// What a caller is told when a server answers `Malformed` with this reason.
pub fn refusal(reason: &str) -> String {
    format!("{TOO_NEW} ({reason}): upgrade all servers, then run `kvctl upgrade finish`")
}
