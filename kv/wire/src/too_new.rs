//! The error text for a request that needs a newer server, or a higher feature level. The engine,
//! the state machine and scripts all use it, so that users see the same advice everywhere.

/// The beginning of every [`refusal`].
pub const TOO_NEW: &str = "the cluster does not have this feature yet";

/// The error that a caller gets when a server answers `Malformed` with `reason`.
pub fn refusal(reason: &str) -> String {
    format!("{TOO_NEW} ({reason}): upgrade all servers, then run `kvctl upgrade finish`")
}
