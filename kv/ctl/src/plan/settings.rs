//! The flags of `up` that it passes on to its servers. They hold for one run, and are not recorded.

use clap::Args;
use raft::replica::LEAST_MEMORY;
use startup::{parse_duration, parse_redis_timeout, parse_total_memory, within};

/// Default of `--http-offset`.
const HTTP: u16 = 3000;

/// Flags of the servers, as they were typed.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "For each server")]
pub struct Settings {
    /// Memory that one server may use, from 128M [default: the container's limit, or the machine's
    /// memory]
    #[arg(long, env = "KV_MEMORY", value_name = "SIZE", value_parser = checked(parse_memory))]
    memory: Option<String>,
    /// Connections of clients that a member serves at once [default: 10000]
    #[arg(long, env = "KV_MAX_CLIENTS", value_name = "N", value_parser = checked(within(1..=1_000_000_usize)))]
    max_clients: Option<String>,
    /// Close connections of Redis clients that are idle for this time [default: 0, never]
    #[arg(long, env = "KV_IDLE_TIMEOUT", value_name = "TIME", value_parser = checked(parse_duration))]
    idle_timeout: Option<String>,
    /// How long a command on a Redis port waits for other servers [default: 4s]
    #[arg(long, env = "KV_REDIS_TIMEOUT", value_name = "TIME", value_parser = checked(parse_redis_timeout))]
    redis_timeout: Option<String>,
    /// Whom TLS keeps out [default: require]
    #[arg(long, value_name = "MODE", requires = "secure", value_parser = ["prefer", "require", "mutual"])]
    tls_mode: Option<String>,
    /// Log requests that take this long, with their stages; 0: none [default: 500ms]
    #[arg(long, env = "KV_SLOW_REQUEST", value_name = "TIME", value_parser = checked(parse_duration))]
    slow_request: Option<String>,
    /// Distance from a server's port to its HTTP port; 0: no HTTP [default: 3000]
    #[arg(long, env = "KV_UP_HTTP_OFFSET", value_name = "N", value_parser = within(0..=u16::MAX))]
    http_offset: Option<u16>,
}

/// A server with less than the least would end at every start.
fn parse_memory(text: &str) -> Result<u64, String> {
    match parse_total_memory(text)? {
        memory @ LEAST_MEMORY.. => Ok(memory),
        _ => Err(format!(
            "a server needs at least {} MiB",
            LEAST_MEMORY >> 20
        )),
    }
}

/// Keeps a text that the server's own parser accepts. So a wrong one is refused before any server
/// starts.
fn checked<T>(
    parse: impl Fn(&str) -> Result<T, String> + Clone,
) -> impl Fn(&str) -> Result<String, String> + Clone {
    move |text: &str| parse(text).map(|_| text.to_owned())
}

impl Settings {
    /// The distance from a server's port to its HTTP port, if it is to have one.
    pub fn http_offset(&self) -> Option<u16> {
        Some(self.http_offset.unwrap_or(HTTP)).filter(|offset| *offset > 0)
    }

    /// The arguments for a server of this group; 0 is that of the controllers.
    pub fn args(&self, group: u64) -> Vec<String> {
        let mut flags = vec![
            ("memory", &self.memory),
            ("slow-request", &self.slow_request),
            ("tls-mode", &self.tls_mode),
        ];
        if group != 0 {
            flags.extend([
                ("max-clients", &self.max_clients),
                ("idle-timeout", &self.idle_timeout),
                ("redis-timeout", &self.redis_timeout),
            ]);
        }
        let given = |(flag, value): (&str, &Option<String>)| {
            value.as_ref().map(|value| format!("--{flag}={value}"))
        };
        flags.into_iter().filter_map(given).collect()
    }
}
