//! Where the servers of `holdfast start` listen.

use super::flags::{EVERYWHERE, Start};
use kv_supervisor::{Address, DEFAULT_PORT, Program};
use world::net::Listener;

/// The distance from the controller's port to the default of `--http-port`.
const HTTP: u16 = 3000;
/// The controller's ports that a machine which runs alone tries when the default is taken. They
/// avoid those of `kvctl up`, and end below the ports of outgoing connections.
const OTHER_PORTS: std::ops::Range<u16> = 7100..8000;
const STEP: usize = 20;

/// The ports of a machine.
pub struct Ports {
    /// The host on which the machine listens for clients.
    pub public: String,
    /// The host on which it listens for servers, and the port of its controller.
    pub native: Address,
    /// The port for Redis clients.
    pub redis: u16,
    /// The HTTP port of the member. That of the controller is the next.
    pub http: u16,
    /// A machine that runs alone holds its supervisor's port, although it answers nobody there. So
    /// two that start at the same moment choose different ports.
    _claim: Option<Listener>,
}

/// The host of `--bind`, or its default. A cluster whose machines are all on loopback stays there.
pub fn public_host(flags: &Start) -> String {
    let is_loopback = |address: &Address| startup::names_loopback(&address.supervisor());
    let given = flags.own_address().filter(is_loopback).map(|own| own.host);
    let is_local = flags.list().iter().all(is_loopback);
    let default = if is_local { "localhost" } else { EVERYWHERE };
    let host = flags.bind.clone().or(given).unwrap_or(default.to_owned());
    match host == EVERYWHERE {
        true => startup::all_interfaces_host().to_owned(),
        false => host,
    }
}

impl Ports {
    /// Chooses the ports, and checks that they are free. `recorded`: the controller's last port.
    pub async fn choose(flags: &Start, recorded: Option<u16>) -> Result<Ports, String> {
        let redis = format!("{}:{}", public_host(flags), flags.port);
        is_free(&redis, "--port").await?;
        let of_address = flags.own_address().map(|own| own.port);
        let given = match flags.join {
            Some(_) => flags.peer_port.or(of_address).or(Some(DEFAULT_PORT)),
            None => flags.peer_port,
        };
        let mut found = Ports::at(flags, given.or(recorded).unwrap_or(DEFAULT_PORT)).await;
        for port in OTHER_PORTS.step_by(STEP).filter(|_| given.is_none()) {
            if found.is_err() {
                found = Ports::at(flags, port).await.or(found);
            }
        }
        found
    }

    async fn at(flags: &Start, port: u16) -> Result<Ports, String> {
        let (public, is_alone) = (public_host(flags), flags.join.is_none());
        let native = Address::new(if is_alone { "127.0.0.1" } else { &public }, port);
        let http = flags
            .http_port
            .or(port.checked_add(HTTP + 1).map(|next| next - 1));
        let ports = Ports {
            _claim: is_alone.then_some(is_free(&native.supervisor(), "--peer-port").await?),
            public,
            native,
            redis: flags.port,
            http: http.ok_or("--peer-port is so high that it needs --http-port")?,
        };
        for program in Program::ALL {
            is_free(&ports.native.of(program), "--peer-port").await?;
            is_free(&ports.http(program), "--http-port").await?;
        }
        let own = [port, port + 10, port + 11, ports.http, ports.http + 1];
        match own.contains(&flags.port) {
            true => Err(format!(
                "--port {} is one of the ports of --peer-port and --http-port",
                flags.port
            )),
            false => Ok(ports),
        }
    }

    /// Where a server listens for HTTP, "host:port".
    pub fn http(&self, program: Program) -> String {
        let port = self.http + u16::from(program == Program::Controller);
        format!("{}:{port}", self.public)
    }
}

async fn is_free(address: &str, flag: &str) -> Result<Listener, String> {
    let bound = Listener::bind(address).await;
    bound.map_err(|error| match error.kind() {
        std::io::ErrorKind::AddrInUse => format!("{error}: stop what uses it, or pass {flag}"),
        _ => error.to_string(),
    })
}
