//! The way to a Redis that is followed: its addresses, its login and TLS.

use crate::Failure;
use crate::args::follow::Followed;
use crate::data::usage;
use crate::import::redis::{Login, explained, first_line, read};
use kv_admin::follow::{self, Dial, Source, Stream};
use redis::ConnectionAddr;
use rustls::pki_types::ServerName;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use world::Boxed;

struct Sockets(Option<TlsConnector>);

impl Dial for Sockets {
    fn dial<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            if address.starts_with('/') {
                return Ok(Box::new(UnixStream::connect(address).await?) as Box<dyn Stream>);
            }
            let socket = world::net::socket::prepare(TcpStream::connect(address).await?)?;
            let Some(tls) = &self.0 else {
                return Ok(Box::new(socket) as _);
            };
            let host = address
                .rsplit_once(':')
                .map_or(address, |(host, _)| host)
                .trim_matches(['[', ']']);
            let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
            Ok(Box::new(tls.connect(name, socket).await.map_err(explained)?) as _)
        })
    }
}

/// `timeout`: of one request to it.
pub(super) fn source(args: &Followed, timeout: Duration) -> Result<Source, Failure> {
    let first = Login::new(&args.redis[0], &args.access, timeout)?;
    let mut addresses = Vec::new();
    for url in &args.redis {
        let login = Login::new(url, &args.access, timeout)?;
        if login.database() != 0 {
            return Err(usage(
                "a copier copies all databases: expected a URL without one",
            ));
        } else if login.tls.is_some() != first.tls.is_some() {
            return Err(usage("expected rediss:// in all URLs, or in none"));
        }
        addresses.push(match login.address() {
            ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. }
                if host.contains(':') =>
            {
                format!("[{host}]:{port}")
            }
            other => other.to_string(),
        });
    }
    let pair = |pair: &[String]| (pair[0].clone().into(), pair[1].clone().into());
    let sentinel_password = args
        .sentinel_password_file
        .as_deref()
        .map(read)
        .transpose()?;
    let [user, password] = first.credentials();
    Ok(Source {
        dial: Arc::new(Sockets(first.tls.map(Into::into))),
        renamed: follow::Renamed(args.rename_command.chunks(2).map(pair).collect()),
        addresses,
        login: follow::Login {
            user,
            password,
            sentinel_password: sentinel_password.as_deref().map(first_line),
        },
        master_name: args.master_name.clone(),
        timeout,
    })
}
