//! The flags of both programs for being watched.

use super::listener::MAX_CONNECTIONS;
use raft::replica::Options;
use std::time::Duration;

/// Default of `--slow-request`.
const SLOW_REQUEST: Duration = Duration::from_millis(500);

#[allow(missing_docs, reason = "clap would print the comment")]
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct Flags {
    /// Address to listen on for HTTP: a page for people, /livez, /readyz and /metrics
    #[arg(long, env = "KV_HTTP", value_name = "[HOST]:PORT", value_parser = startup::parse_listen)]
    pub http: Option<String>,
    /// Log requests that take this long, with their stages; 0: none [default: 500ms]
    #[arg(long, env = "KV_SLOW_REQUEST", value_name = "TIME", value_parser = startup::parse_duration)]
    pub slow_request: Option<Duration>,
    /// Neither time nor count single operations, to find out what that costs
    #[arg(long, env = "KV_UNMEASURED", hide = true)]
    pub unmeasured: bool,
}

impl Flags {
    /// Enters them into the options of the server's replica.
    pub(crate) fn tune(&self, options: &mut Options) {
        let slow = self.slow_request.unwrap_or(SLOW_REQUEST);
        options.slow_request = Some(slow).filter(|slow| !slow.is_zero());
        options.measure = !self.unmeasured;
        // Connections of HTTP must not take the files that the disk needs.
        if self.http.is_some()
            && let Some(files) = world::files::allow_open_files()
            && let Ok(limits) =
                (options.limits.clone()).within(files.saturating_sub(MAX_CONNECTIONS as u64))
        {
            options.limits = limits;
        }
    }
}
