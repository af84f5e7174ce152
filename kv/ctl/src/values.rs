//! Values of kvctl's arguments: their text forms, and what the errors say was expected.

use ctrler_client::config::GroupId;
use kv_client::api::MAX_VALUE;
use startup::{Addresses, parse_address, parse_duration, parse_id, parse_size};
use std::str::FromStr;
use std::time::Duration;

/// Longest time that a flag accepts, seconds.
const MAX_TIME: u64 = 86_400;
/// Longest time that a key may be given, days: a hundred years.
const MAX_DAYS: u64 = 36_500;

/// Parses a time of 1 ms to [`MAX_TIME`]: in seconds (10, 0.5), or with units (500ms, 2s, 1h30m).
pub fn parse_time(text: &str) -> Result<Duration, String> {
    time(text, MAX_TIME).ok_or_else(|| {
        format!("expected seconds, or a time such as 500ms, 2s or 1m, from 1ms to {MAX_TIME}s")
    })
}

/// Parses the time that a key lives: like [`parse_time`], up to [`MAX_DAYS`], also in days (7d).
pub fn parse_lifetime(text: &str) -> Result<Duration, String> {
    time(text, MAX_DAYS * 86_400).ok_or_else(|| {
        format!(
            "expected seconds, or a time such as 500ms, 30s, 12h or 7d, from 1ms to {MAX_DAYS}d"
        )
    })
}

/// A time of 1 ms to `max` seconds.
fn time(text: &str, max: u64) -> Option<Duration> {
    let range = Duration::from_millis(1)..=Duration::from_secs(max);
    parse_duration(text).ok().filter(|t| range.contains(t))
}

/// A parser for a time of 1 to `max` whole seconds, with or without units.
pub fn whole_seconds(max: u64) -> impl Fn(&str) -> Result<u64, String> + Clone {
    move |text: &str| match time(text, max) {
        Some(time) if time.subsec_nanos() == 0 => Ok(time.as_secs()),
        _ => Err(format!(
            "expected whole seconds from 1 to {max}, or a time such as 90s or 1h30m"
        )),
    }
}

/// Parses the length of a value: bytes, or a size with a unit.
pub fn parse_value_size(text: &str) -> Result<usize, String> {
    match parse_size(text).map(usize::try_from) {
        Ok(Ok(bytes)) if bytes <= MAX_VALUE => Ok(bytes),
        _ => Err(format!(
            "expected a number of bytes up to {MAX_VALUE}, or a size such as 16K or 1M"
        )),
    }
}

/// ":PORT" is a server on this machine.
fn with_host(address: &str) -> String {
    match address.trim().strip_prefix(':') {
        Some(port) if port.parse::<u16>().is_ok() => format!("127.0.0.1:{port}"),
        _ => address.trim().to_owned(),
    }
}

/// Parses the address of a server: "HOST:PORT" or ":PORT".
pub fn parse_server(text: &str) -> Result<String, String> {
    parse_address(&with_host(text))
}

/// Parses a list of such addresses, with commas.
pub fn parse_servers(text: &str) -> Result<Addresses, String> {
    let addresses: Vec<String> = text.split(',').map(with_host).collect();
    addresses.join(",").parse()
}

/// Parses a share, from 0 to 1.
pub fn parse_share(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(share) if (0.0..=1.0).contains(&share) => Ok(share),
        _ => Err("expected a number from 0 to 1".into()),
    }
}

/// A group to join, parsed from "GID=HOST:PORT,HOST:PORT,…".
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSpec {
    /// Number of the group.
    pub group: GroupId,
    /// Addresses of its members.
    pub servers: Vec<String>,
}

impl FromStr for GroupSpec {
    type Err = String;

    fn from_str(text: &str) -> Result<GroupSpec, String> {
        let (group, servers) = text.split_once('=').ok_or_else(|| {
            format!("{text:?} is not a group: expected GID=HOST:PORT,HOST:PORT,…")
        })?;
        Ok(GroupSpec {
            group: parse_id(group.trim())?,
            servers: parse_servers(servers)?.0,
        })
    }
}
