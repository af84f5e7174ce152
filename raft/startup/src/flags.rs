//! The values of flags that servers share: ids, addresses, numbers. Errors say what was expected.

use crate::listen::{for_address, wildcard_hint};
use crate::units::parse_size;
use clap::error::ErrorKind;
use clap::{Command, Parser};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use world::net::LEAST_MEMORY;
use world::net::address::check_address;

/// Largest `--connection-memory` in MiB. No part of the budget then reaches 4 GiB.
const MAX_MEMORY_MIB: usize = 8191;

/// Most members of one group.
const MAX_PEERS: usize = 15;

/// The items of a list with commas between them, and perhaps one at its end.
pub fn items(text: &str) -> impl Iterator<Item = &str> {
    let text = text.trim_end();
    let text = text.strip_suffix(',').unwrap_or(text);
    text.split(',').map(str::trim)
}

/// The value of `--peers`: addresses by node id, written as "1=HOST:PORT,2=HOST:PORT,…".
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peers(pub BTreeMap<u64, String>);

impl FromStr for Peers {
    type Err = String;

    fn from_str(text: &str) -> Result<Peers, String> {
        let mut peers = BTreeMap::new();
        for part in items(text) {
            let (id, address) = part.split_once('=').ok_or_else(|| {
                format!("{part:?} is not a peer: expected ID=HOST:PORT,ID=HOST:PORT,… such as 1=10.0.0.1:7000")
            })?;
            let (id, address) = (parse_id(id.trim_end())?, address.trim_start());
            check_address(address)?;
            if peers.values().any(|known| known == address) {
                let hint = wildcard_hint(address).map_or(String::new(), |h| format!("; {h}"));
                return Err(format!(
                    "{address} is given twice: expected one address per peer{hint}"
                ));
            }
            if peers.insert(id, address.to_string()).is_some() {
                return Err(format!("peer {id} is given twice: expected each id once"));
            }
        }
        match peers.len() {
            1..=MAX_PEERS => Ok(Peers(peers)),
            n => Err(format!("{n} peers: expected 1 to {MAX_PEERS}")),
        }
    }
}

/// The number and the peers of a server, from its flags. One that waits to join a group has the
/// number 0 and only its own address.
pub fn place(
    id: Option<u64>,
    peers: Option<Peers>,
    join: Option<String>,
) -> Result<(u64, Peers), String> {
    match (id, peers, join) {
        (None, None, Some(address)) => Ok((0, Peers([(0, address)].into()))),
        (Some(id), Some(peers), None) => Ok((id, peers)),
        _ => Err("expected either --id and --peers, or --join".to_owned()),
    }
}

impl Peers {
    /// The address of node `id`, which must be among the peers.
    pub fn own(&self, id: u64) -> Result<&str, String> {
        self.0.get(&id).map(String::as_str).ok_or_else(|| {
            let ids: Vec<String> = self.0.keys().map(u64::to_string).collect();
            format!(
                "--id {id} is not among --peers: expected one of {}",
                ids.join(", ")
            )
        })
    }

    /// The address on which node `id` listens: `given`, or its own entry if that names loopback, or
    /// else all interfaces at the port of that. Those include IPv6 unless it is an IPv4 address.
    pub fn listen(&self, id: u64, given: Option<&str>) -> Result<String, String> {
        let own = self.own(id)?;
        Ok(given.map_or_else(|| for_address(own), str::to_string))
    }
}

/// The value of a flag with several addresses: "HOST:PORT,HOST:PORT,…".
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses(pub Vec<String>);

impl FromStr for Addresses {
    type Err = String;

    fn from_str(text: &str) -> Result<Addresses, String> {
        let mut addresses: Vec<String> = Vec::new();
        for address in items(text) {
            check_address(address)?;
            if addresses.iter().any(|known| known == address) {
                return Err(format!(
                    "{address} is given twice: expected each address once"
                ));
            }
            addresses.push(address.to_string());
        }
        Ok(Addresses(addresses))
    }
}

/// Makes a command and its subcommands ignore environment variables that are empty. So a settings
/// file can leave values blank.
pub fn without_empty_variables(command: Command) -> Command {
    let names: Vec<String> = command
        .get_subcommands()
        .map(|c| c.get_name().to_string())
        .collect();
    let command = names.into_iter().fold(command, |command, name| {
        command.mut_subcommand(name, without_empty_variables)
    });
    command.mut_args(|arg| match arg.get_env().and_then(std::env::var_os) {
        Some(value) if value.is_empty() => arg.env(None::<&str>),
        _ => arg,
    })
}

/// Parses a server's flags, with those in the file that `--config` names. Exits the process with a
/// message when they are wrong.
pub fn parse<P: Parser>(args: impl IntoIterator<Item = OsString>) -> P {
    let mut args: Vec<OsString> = args.into_iter().collect();
    let command = without_empty_variables(P::command());
    match crate::config::flags(P::command(), command.clone(), &args) {
        Ok(flags) => args.extend(flags),
        Err(why) => clap::Error::raw(ErrorKind::InvalidValue, format!("{why}\n")).exit(),
    }
    let matches = command.get_matches_from(args);
    P::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
}

/// Parses the id of a node or a group: a whole number from 1.
pub fn parse_id(text: &str) -> Result<u64, String> {
    match text.parse() {
        Ok(id) if id != 0 => Ok(id),
        _ => Err(format!("{text:?} is not an id: expected a number from 1")),
    }
}

/// A parser for whole numbers in `range`. Its error names the range.
pub fn within<T>(range: RangeInclusive<T>) -> impl Fn(&str) -> Result<T, String> + Clone
where
    T: FromStr + PartialOrd + Display + Clone,
{
    move |text: &str| match text.parse() {
        Ok(number) if range.contains(&number) => Ok(number),
        _ => Err(format!(
            "expected a whole number from {} to {}",
            range.start(),
            range.end()
        )),
    }
}

/// Parses an address of the form "HOST:PORT".
pub fn parse_address(text: &str) -> Result<String, String> {
    check_address(text).map(|()| text.to_string())
}

/// Parses the value of `--connection-memory` into MiB: a number of MiB, or a size with a unit.
pub fn parse_memory(text: &str) -> Result<usize, String> {
    let least = LEAST_MEMORY >> 20;
    let with_unit = || usize::try_from(parse_size(text).ok()? >> 20).ok();
    let mib = text.parse().ok().or_else(with_unit);
    mib.filter(|mib| (least..=MAX_MEMORY_MIB).contains(mib))
        .ok_or_else(|| {
            format!("expected from {least} to {MAX_MEMORY_MIB} MiB, such as 128, 128M or 1G")
        })
}

/// Parses the value of `--memory` into bytes. A number alone is MiB, as in `--connection-memory`,
/// unless it is as large as only a number of bytes can be.
pub fn parse_total_memory(text: &str) -> Result<u64, String> {
    match text.trim().parse::<u64>() {
        Ok(mib @ ..0x10_0000) => Ok(mib << 20),
        _ => parse_size(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_listens_on_loopback_or_on_all_interfaces_of_its_own_entrys_family() {
        let peers: Peers = "1=[fd00::1]:7001,2=10.0.0.2:7002,5=[::1]:7005,6=localhost:7006"
            .parse()
            .expect("well formed");
        let listen = |id, given| peers.listen(id, given);
        assert_eq!(listen(1, None), Ok("[::]:7001".into()));
        assert_eq!(listen(2, None), Ok("0.0.0.0:7002".into()));
        assert_eq!(listen(1, Some("[::1]:7000")), Ok("[::1]:7000".into()));
        assert!(listen(4, None).is_err());
        assert_eq!(listen(5, None), Ok("[::1]:7005".into()));
        assert_eq!(listen(6, None), Ok("localhost:7006".into()));
    }

    #[test]
    fn the_memory_of_a_server_may_lack_its_unit() {
        for text in ["256", "256M", "268435456"] {
            assert_eq!(parse_total_memory(text), Ok(256 << 20));
        }
    }

    #[test]
    fn a_list_may_end_with_a_comma() {
        assert_eq!("1=a:1,2=b:1, ".parse::<Peers>(), "1=a:1,2=b:1".parse());
        assert_eq!("a:1,".parse(), Ok(Addresses(vec!["a:1".into()])));
        for wrong in [",", "a:1,,", ",a:1", "a:1,,b:1"] {
            assert!(wrong.parse::<Addresses>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_memory_of_connections_has_a_range() {
        assert_eq!(parse_memory("64"), Ok(64));
        assert_eq!(parse_memory("128M"), Ok(128));
        assert_eq!(parse_memory("1G"), Ok(1024));
        for wrong in ["63", "8192", "8G", "64K", "", "-1"] {
            let error = parse_memory(wrong).expect_err(wrong);
            assert!(error.contains("from 64 to 8191"), "{error}");
        }
    }
}
