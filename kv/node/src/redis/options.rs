//! The settings of the Redis ports.

use std::time::Duration;

/// Which ports a server has for clients of Redis.
#[derive(Clone, Debug, Default)]
pub struct RedisOptions {
    /// Address to listen on for clients that know where keys are ("host:port").
    pub cluster: Option<String>,
    /// Address to listen on for any client.
    pub proxy: Option<String>,
    /// A unix socket at which the proxy port takes connections too.
    pub socket: Option<std::path::PathBuf>,
    /// The permissions of that socket; by default 0o660.
    pub socket_mode: Option<u32>,
    /// Where clients reach the cluster port, when that is not the server's own host and port.
    pub announce: Option<String>,
    /// Where clients reach the proxy port, when that is not the server's own host and port.
    pub proxy_announce: Option<String>,
    /// Address to listen on for clients of Redis Sentinel.
    pub sentinel: Option<String>,
    /// Where they reach that, like `announce`.
    pub sentinel_announce: Option<String>,
    /// What clients call the cluster when they ask for its master; by default `mymaster`.
    pub sentinel_names: Vec<String>,
    /// How long a command waits for other servers before it gets an error; by default 4 s.
    pub timeout: Option<Duration>,
    /// Time after which an idle connection is closed; by default, and with zero, it never is.
    pub idle_timeout: Option<Duration>,
    /// Threads that serve nothing but connections; by default there are none.
    pub io_threads: usize,
    /// Bytes that the whole server may use, of which scripts and transactions get their shares. By
    /// default there is enough for their full sizes.
    pub memory: Option<u64>,
}
