//! The two Redis ports.

/// Which port a connection came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::redis) enum Kind {
    /// Clients that know where keys are, as in Redis Cluster.
    Cluster,
    /// Any client.
    Proxy,
}
