//! Where a machine and its servers are reached.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::Ipv6Addr;
use world::net::address::check_address;

/// The port of a machine's controller, unless its address names another.
pub const DEFAULT_PORT: u16 = 7000;
/// The distance from the controller's port to the supervisor's.
const SUPERVISOR: u16 = 10;
/// The distance from the controller's port to the member's.
const MEMBER: u16 = 11;

/// One of the two servers of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Program {
    /// A controller, or a spare for one.
    Controller,
    /// A member of a replica group, or a spare for one.
    Member,
}

impl Program {
    /// Both programs, in the order in which they start.
    pub const ALL: [Program; 2] = [Program::Controller, Program::Member];

    /// The name of the program, which is also that of its data directory.
    pub fn name(self) -> &'static str {
        match self {
            Program::Controller => "ctrler",
            Program::Member => "kv",
        }
    }
}

/// The address of a machine. Its text is also the machine's name, as `drain` takes it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Address {
    /// A name or an IP address. One of IPv6 is in brackets.
    pub host: String,
    /// The port of the machine's controller.
    pub port: u16,
}

impl Address {
    /// The highest port that a controller may have.
    pub const MAX_PORT: u16 = u16::MAX - MEMBER;

    /// The address of a host, which may be an IPv6 address without brackets.
    pub fn new(host: &str, port: u16) -> Address {
        let host = match host.parse::<Ipv6Addr>() {
            Ok(ip) => format!("[{ip}]"),
            Err(_) => host.to_ascii_lowercase(),
        };
        Address { host, port }
    }

    /// Parses "HOST" or "HOST:PORT". The error says what was expected.
    pub fn parse(text: &str, default_port: u16) -> Result<Address, String> {
        let address = match world::net::address::port(text).zip(text.rsplit_once(':')) {
            Some((port, (host, _))) if text.parse::<Ipv6Addr>().is_err() => {
                Address::new(host, port)
            }
            _ => Address::new(text, default_port),
        };
        let is_valid = (1..=Address::MAX_PORT).contains(&address.port)
            && check_address(&address.of(Program::Member)).is_ok();
        is_valid.then_some(address).ok_or_else(|| {
            format!("{text:?} is not a machine: expected a name or an IP address, such as db1")
        })
    }

    /// Whether the host is a name, and no IP address.
    pub(crate) fn is_name(&self) -> bool {
        self.supervisor().parse::<std::net::SocketAddr>().is_err()
    }

    /// Where the machine's controller or member is reached, "host:port".
    pub fn of(&self, program: Program) -> String {
        match program {
            Program::Controller => format!("{}:{}", self.host, self.port),
            Program::Member => format!("{}:{}", self.host, self.port + MEMBER),
        }
    }

    /// Where the machine's supervisor is reached, "host:port".
    pub fn supervisor(&self) -> String {
        format!("{}:{}", self.host, self.port + SUPERVISOR)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            DEFAULT_PORT => f.write_str(&self.host),
            port => write!(f, "{}:{port}", self.host),
        }
    }
}

/// Addresses as `--join` takes them.
pub(crate) fn listed<'a>(addresses: impl IntoIterator<Item = &'a Address>) -> String {
    Vec::from_iter(addresses.into_iter().map(Address::to_string)).join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_may_be_written_with_or_without_a_port() {
        let member = |text| Address::parse(text, 7000).map(|it| it.of(Program::Member));
        for (text, expected) in [
            ("DB1", "db1:7011"),
            ("10.0.0.1:7100", "10.0.0.1:7111"),
            ("fd00::1", "[fd00::1]:7011"),
            ("[fd00::1]", "[fd00::1]:7011"),
            ("[fd00::1]:7100", "[fd00::1]:7111"),
        ] {
            assert_eq!(member(text).as_deref(), Ok(expected));
        }
        for wrong in ["", "db1:0", "db1:65535", "db1:x", "http://db1", "db 1"] {
            assert!(member(wrong).is_err(), "{wrong}");
        }
    }
}
