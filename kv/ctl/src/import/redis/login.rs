//! Where the source is, and how to log in there. No error repeats the URL or the password.

use super::secure::Secure;
use super::tls;
use crate::Failure;
use crate::args::{RedisAccess, Url};
use crate::data::usage;
use redis::{
    Client, ConnectionAddr, ConnectionInfo, ConnectionLike, IntoConnectionInfo, ProtocolVersion,
    RedisResult,
};
use rustls::ClientConfig;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The variable with the password. `REDISCLI_AUTH` is not read: it often has that of this cluster,
/// which must not go to another server.
const VARIABLE: &str = "KV_REDIS_PASSWORD";

pub(crate) struct Login {
    info: ConnectionInfo,
    pub tls: Option<Arc<ClientConfig>>,
    timeout: Duration,
}

impl Login {
    pub fn new(url: &Url, args: &RedisAccess, timeout: Duration) -> Result<Login, Failure> {
        let info = parse(&url.0).ok_or_else(|| {
            usage(
                "expected redis://USER@HOST:PORT/DB, rediss://… or unix:///PATH. Put a \
                 password into KV_REDIS_PASSWORD or --redis-password-file",
            )
        })?;
        let mut settings = info
            .redis_settings()
            .clone()
            .set_protocol(ProtocolVersion::RESP2);
        let password = match &args.redis_password_file {
            Some(path) => Some(first_line(&read(path)?)),
            None if settings.password().is_some() => None,
            None => std::env::var(VARIABLE).ok().filter(|text| !text.is_empty()),
        };
        if let Some(password) = password {
            settings = settings.set_password(password);
        }
        if settings.username().is_some() && settings.password().is_none() {
            return Err(usage(
                "the URL names a user: expected a password in KV_REDIS_PASSWORD or \
                 --redis-password-file",
            ));
        }
        let has_tls = matches!(info.addr(), ConnectionAddr::TcpTls { .. });
        if !has_tls && (args.redis_ca.is_some() || args.redis_cert.is_some()) {
            return Err(usage(
                "--redis-ca and --redis-cert need a URL with rediss://",
            ));
        }
        let tls = has_tls.then(|| tls::config(args)).transpose();
        let tls =
            tls.map_err(|error| usage(&format!("the certificates for the Redis: {error}")))?;
        let info = info.set_redis_settings(settings);
        Ok(Login { info, tls, timeout })
    }

    pub fn address(&self) -> ConnectionAddr {
        self.info.addr().clone()
    }

    /// The user and the password.
    pub fn credentials(&self) -> [Option<String>; 2] {
        let settings = self.info.redis_settings();
        [settings.username(), settings.password()].map(|word| word.map(Into::into))
    }

    pub fn database(&self) -> i64 {
        self.info.redis_settings().db()
    }

    pub fn connect(&self, address: ConnectionAddr) -> RedisResult<Box<dyn ConnectionLike>> {
        if let (ConnectionAddr::TcpTls { host, port, .. }, Some(tls)) = (&address, &self.tls) {
            let login = self.info.redis_settings();
            return Ok(Box::new(Secure::connect(
                (host, *port),
                tls.clone(),
                login,
                self.timeout,
            )?));
        }
        let client = Client::open(self.info.clone().set_addr(address))?;
        let connection = client.get_connection_with_timeout(self.timeout)?;
        connection.set_read_timeout(Some(self.timeout))?;
        connection.set_write_timeout(Some(self.timeout))?;
        Ok(Box::new(connection))
    }

    /// A server's words without the password: one that does not know `AUTH` repeats it.
    pub fn hide_password(&self, text: &str) -> String {
        let text = text.split(", with args beginning").next().unwrap_or(text);
        match self.info.redis_settings().password() {
            Some(password) if !password.is_empty() => text.replace(password, "…"),
            _ => text.to_owned(),
        }
    }
}

fn parse(url: &str) -> Option<ConnectionInfo> {
    let (scheme, rest) = url
        .trim()
        .split_once("://")
        .unwrap_or(("redis", url.trim()));
    // With one of these in a password, a part of it would be taken for the host, and printed.
    let login = rest.rsplit_once('@').map_or("", |(login, _)| login);
    if login.contains(['/', '?', '#']) && !scheme.ends_with("unix") {
        return None;
    }
    let host = if rest.starts_with(':') && login.is_empty() {
        "127.0.0.1"
    } else {
        ""
    };
    format!("{scheme}://{host}{rest}")
        .into_connection_info()
        .ok()
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    std::fs::read(path).map_err(|e| usage(&format!("cannot read {}: {e}", path.display())))
}

pub(crate) fn first_line(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let line = text.trim_start_matches('\u{feff}').lines().next();
    line.unwrap_or_default().to_owned()
}
