//! Addresses that stand for all interfaces: good to listen on, and useless to others.

use std::net::{Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};
use world::net::address::{check_address, port};

/// Parses an address to listen on: "HOST:PORT", or ":PORT" for all interfaces.
pub fn parse_listen(text: &str) -> Result<String, String> {
    let everywhere = format!("0.0.0.0{text}");
    if !text.starts_with(':') || check_address(&everywhere).is_err() {
        return check_address(text).map(|()| text.to_string());
    }
    Ok(format!("{}{text}", all_interfaces_host()))
}

/// The host that stands for all interfaces, in every family that this machine has.
pub fn all_interfaces_host() -> &'static str {
    if has_dual_stack() { "[::]" } else { "0.0.0.0" }
}

/// Whether an address is written as one that only this machine reaches. What a name resolves to
/// does not count: Debian gives a machine's own name a loopback address.
pub fn names_loopback(address: &str) -> bool {
    match address.parse::<SocketAddr>() {
        Ok(address) => address.ip().to_canonical().is_loopback(),
        Err(_) => (address.rsplit_once(':'))
            .is_some_and(|(host, _)| host.eq_ignore_ascii_case("localhost")),
    }
}

/// Where a server listens that others reach at `own`.
pub(crate) fn for_address(own: &str) -> String {
    match names_loopback(own) {
        true => own.to_owned(),
        false => all_interfaces(own),
    }
}

/// All interfaces, at the port of `own` and in every family in which others may reach `own`.
fn all_interfaces(own: &str) -> String {
    let six = match own.parse::<SocketAddr>() {
        Ok(address) => address.is_ipv6(),
        // A name may lead to either family, and may not be known yet.
        Err(_) if has_dual_stack() => true,
        Err(_) => own
            .to_socket_addrs()
            .is_ok_and(|mut all| all.all(|address| address.is_ipv6())),
    };
    let host = if six { "[::]" } else { "0.0.0.0" };
    // Parsing has checked that there is a port.
    format!("{host}:{}", port(own).unwrap_or_default())
}

/// Whether a listener on `[::]` takes connections over IPv4 as well.
fn has_dual_stack() -> bool {
    TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0))
        .is_ok_and(|probe| rustix::net::sockopt::ipv6_v6only(&probe) == Ok(false))
}

/// Where a program on this machine reaches a server that listens on `listen`, in the order to try.
pub(crate) fn from_this_machine(listen: &str) -> Vec<String> {
    match listen.rsplit_once(':') {
        Some(("0.0.0.0", port)) => vec![format!("127.0.0.1:{port}")],
        // Containers often have sockets of IPv6 and no address ::1.
        Some(("[::]", port)) => vec![format!("[::1]:{port}"), format!("127.0.0.1:{port}")],
        _ if names_loopback(listen) => vec![listen.to_string()],
        _ => own_addresses(listen).unwrap_or_else(|| vec![listen.to_string()]),
    }
}

/// The addresses of a name that this machine has, if any. The others lead to other servers.
fn own_addresses(name: &str) -> Option<Vec<String>> {
    let is_own = |address: &SocketAddr| TcpListener::bind((address.ip(), 0)).is_ok();
    let own = name.to_socket_addrs().ok()?.filter(is_own);
    let own = Vec::from_iter(own.map(|address| address.to_string()));
    (!own.is_empty()).then_some(own)
}

/// A hint for `0.0.0.0` or `[::]` as an address at which others are to reach a server. That works
/// only within one machine. `None` for all other addresses.
pub fn wildcard_hint(address: &str) -> Option<String> {
    let ip = address.parse::<SocketAddr>().ok()?.ip();
    ip.is_unspecified().then(|| {
        format!(
            "{address} is an address to listen on, and other machines cannot connect to it: use the \
             server's host name or its own IP address (127.0.0.1 if all run on one machine)"
        )
    })
}

/// Logs the [`wildcard_hint`] of each of a flag's addresses.
pub fn warn_of_wildcards<'a>(flag: &str, addresses: impl IntoIterator<Item = &'a String>) {
    for hint in addresses.into_iter().filter_map(|a| wildcard_hint(a)) {
        tracing::warn!("{flag}: {hint}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_alone_means_all_interfaces() {
        let all = parse_listen(":6379").expect("a port");
        assert!(all == "[::]:6379" || all == "0.0.0.0:6379", "{all}");
        assert_eq!(parse_listen("a:1"), Ok("a:1".into()));
        for wrong in [":", ":0", ":70000", "::1", ":a:1", "6379"] {
            let error = parse_listen(wrong).expect_err(wrong);
            assert!(error.contains(&format!("{wrong:?}")), "{error}");
        }
    }

    #[test]
    fn only_wildcards_get_a_hint() {
        for address in ["0.0.0.0:1", "[::]:1", "[0:0::0]:1"] {
            assert!(wildcard_hint(address).is_some(), "{address}");
        }
        for address in ["127.0.0.1:1", "[::1]:1", "db:1"] {
            assert_eq!(wildcard_hint(address), None);
        }
    }
}
