//! The two kinds of Redis port. The kind decides which groups a command may reach, and which errors
//! its client gets.

/// Which port a connection came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::redis) enum Kind {
    /// For Redis Cluster clients, which know where keys are and follow `MOVED`.
    Cluster,
    /// For any client. The server forwards each command to the groups that have its keys.
    Proxy,
}
