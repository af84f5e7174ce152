//! The way to a Redis that is followed: its addresses, its login and TLS.

use crate::Failure;
use crate::args::RedisAccess;
use crate::args::follow::Followed;
use crate::data::usage;
use crate::import::redis::{Login, first_line, read};
use kv_admin::follow::{self, Dial, Source, Stream};
use redis::ConnectionAddr;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use std::error::Error;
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
            Ok(Box::new(tls.connect(name, socket).await?) as _)
        })
    }
}

#[allow(
    deprecated,
    reason = "the servers use ring too, which builds with a C compiler alone"
)]
fn connector(access: &RedisAccess) -> Result<TlsConnector, Box<dyn Error>> {
    let certificates = |path| CertificateDer::pem_file_iter(path)?.collect::<Result<Vec<_>, _>>();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(match &access.redis_ca {
        Some(path) => certificates(path)?,
        None => rustls_native_certs::load_native_certs().certs,
    });
    let config =
        ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots);
    let config = match (&access.redis_cert, &access.redis_key) {
        (Some(cert), Some(key)) => {
            config.with_client_auth_cert(certificates(cert)?, PrivateKeyDer::from_pem_file(key)?)?
        }
        _ => config.with_no_client_auth(),
    };
    Ok(Arc::new(config).into())
}

/// `timeout`: of one request to it.
pub(super) fn source(args: &Followed, timeout: Duration) -> Result<Source, Failure> {
    let first = Login::new(&args.redis[0], &args.access, timeout)?;
    let has_tls = |login: &Login| matches!(login.address(), ConnectionAddr::TcpTls { .. });
    let mut addresses = Vec::new();
    for url in &args.redis {
        let login = Login::new(url, &args.access, timeout)?;
        if login.database() != 0 {
            return Err(usage(
                "a copier copies all databases: expected a URL without one",
            ));
        } else if has_tls(&login) != has_tls(&first) {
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
    let tls = has_tls(&first).then(|| connector(&args.access)).transpose();
    let tls = tls.map_err(|error| usage(&format!("the certificates for the Redis: {error}")))?;
    let sentinel_password = args
        .sentinel_password_file
        .as_deref()
        .map(read)
        .transpose()?;
    let [user, password] = first.credentials();
    Ok(Source {
        dial: Arc::new(Sockets(tls)),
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
