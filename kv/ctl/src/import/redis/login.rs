//! Where the source is, and how to log in there. No error repeats the URL or the password.

use super::tls;
use crate::Failure;
use crate::args::{RedisAccess, Url};
use crate::data::usage;
use kv_admin::follow::{Dial, Stream};
use percent_encoding::percent_decode_str;
use rustls::pki_types::ServerName;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::UnixStream;
use tokio_rustls::TlsConnector;
use world::Boxed;

/// The variable with the password. `REDISCLI_AUTH` is not read: it often has that of this cluster,
/// which must not go to another server.
const VARIABLE: &str = "KV_REDIS_PASSWORD";

#[derive(Default)]
pub(crate) struct Login {
    /// `HOST:PORT`, or the path of a socket.
    pub address: String,
    pub user: Option<String>,
    pub password: Option<String>,
    /// The database that the URL names.
    pub database: Option<i64>,
    pub tls: Option<TlsConnector>,
    /// Of one request.
    pub timeout: Duration,
    /// Its files are read again for each connection, so that they can be renewed.
    files: Option<RedisAccess>,
    /// The file with the password of the Sentinels, which is read again too.
    pub sentinel_password_file: Option<PathBuf>,
}

impl Login {
    pub fn new(url: &Url, args: &RedisAccess, timeout: Duration) -> Result<Login, Failure> {
        let (mut login, has_tls) = parse(&url.0).ok_or_else(|| {
            usage(
                "expected redis://USER@HOST:PORT/DB, rediss://… or unix:///PATH. Put a \
                 password into KV_REDIS_PASSWORD or --redis-password-file",
            )
        })?;
        let password = match &args.redis_password_file {
            Some(path) => Some(first_line(&read(path)?)),
            None if login.password.is_some() => None,
            None => std::env::var(VARIABLE).ok().filter(|text| !text.is_empty()),
        };
        login.password = password.or(login.password);
        if login.user.is_some() && login.password.is_none() {
            return Err(usage(
                "the URL names a user: expected a password in KV_REDIS_PASSWORD or \
                 --redis-password-file",
            ));
        }
        if !has_tls && (args.redis_ca.is_some() || args.redis_cert.is_some()) {
            return Err(usage(
                "--redis-ca and --redis-cert need a URL with rediss://",
            ));
        }
        let tls = has_tls.then(|| tls::config(args)).transpose();
        let tls =
            tls.map_err(|error| usage(&format!("the certificates for the Redis: {error:#}")))?;
        (login.tls, login.timeout) = (tls.map(Into::into), timeout);
        login.files = Some(args.clone());
        Ok(login)
    }
}

impl Dial for Login {
    fn dial<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            if address.starts_with('/') {
                return Ok(Box::new(UnixStream::connect(address).await?) as Box<dyn Stream>);
            }
            let socket = world::net::socket::prepare(world::net::connect_tcp(address).await?)?;
            let Some(tls) = &self.tls else {
                return Ok(Box::new(socket) as _);
            };
            let host = address
                .rsplit_once(':')
                .map_or(address, |(host, _)| host)
                .trim_matches(['[', ']']);
            let renewed = self
                .files
                .as_ref()
                .and_then(|files| tls::config(files).ok());
            let tls = renewed.map_or_else(|| tls.clone(), TlsConnector::from);
            let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
            Ok(Box::new(tls.connect(name, socket).await.map_err(tls::explained)?) as _)
        })
    }

    fn password(&self) -> Option<String> {
        renewed(self.files.as_ref()?.redis_password_file.as_deref()?)
    }

    fn sentinel_password(&self) -> Option<String> {
        renewed(self.sentinel_password_file.as_deref()?)
    }
}

/// The password that a file has now. `None` for a pipe, which can be read only once.
fn renewed(path: &Path) -> Option<String> {
    let bytes = path.is_file().then(|| read(path).ok())??;
    Some(first_line(&bytes))
}

/// What a URL says, and whether it asks for TLS.
fn parse(url: &str) -> Option<(Login, bool)> {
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
    let url = url::Url::parse(&format!("{scheme}://{host}{rest}")).ok()?;
    let mut login = Login::default();
    let has_tls = match (url.scheme(), url.fragment()) {
        ("redis" | "valkey", _) => false,
        ("rediss" | "valkeys", None | Some("insecure")) => true,
        ("unix" | "redis+unix" | "valkey+unix", _) => {
            let query = BTreeMap::from_iter(url.query_pairs().into_owned());
            login.address = url.to_file_path().ok()?.to_str()?.into();
            login.database = query.get("db").map(|db| db.parse()).transpose().ok()?;
            (login.user, login.password) = (query.get("user").cloned(), query.get("pass").cloned());
            return Some((login, false));
        }
        _ => return None,
    };
    let host = url
        .host_str()
        .filter(|host| !matches!(*host, "0.0.0.0" | "[::]"))?;
    login.address = format!("{host}:{}", url.port().unwrap_or(6379));
    login.database = match url.path().trim_matches('/') {
        "" => None,
        number => Some(number.parse().ok()?),
    };
    let decoded = |text| percent_decode_str(text).decode_utf8().map(String::from);
    login.user = Some(decoded(url.username()).ok()?).filter(|user| !user.is_empty());
    login.password = url.password().map(decoded).transpose().ok()?;
    Some((login, has_tls))
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    std::fs::read(path).map_err(|e| usage(&format!("cannot read {}: {e}", path.display())))
}

pub(crate) fn first_line(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(&world::text::or_bytes(bytes)).into_owned();
    text.lines().next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_of_the_sentinels_is_read_for_each_connection() {
        let path = std::env::temp_dir().join(format!("sentinel-{}", std::process::id()));
        let login = Login {
            sentinel_password_file: Some(path.clone()),
            ..Login::default()
        };
        for password in ["old", "new"] {
            std::fs::write(&path, format!("{password}\r\n")).expect("a file");
            assert_eq!(login.sentinel_password().as_deref(), Some(password));
        }
        std::fs::remove_file(path).expect("it exists");
    }

    #[test]
    fn a_url_names_the_server_the_login_and_the_database() {
        let said = |url: &str| {
            let (of, has_tls) = parse(url)?;
            let [user, password] = [of.user, of.password].map(Option::unwrap_or_default);
            Some(format!(
                "{} {user}:{password} {:?} {has_tls}",
                of.address, of.database
            ))
        };
        for (url, parts) in [
            (":7", "127.0.0.1:7 : None false"),
            (
                "rediss://a%40:b%2F@[::1]/3",
                "[::1]:6379 a@:b/ Some(3) true",
            ),
            ("unix:///s?db=2&user=a&pass=b", "/s a:b Some(2) false"),
        ] {
            assert_eq!(said(url).as_deref(), Some(parts));
        }
        for url in ["http://h", "redis://", "h/x", "0.0.0.0", "redis://:a/b@h"] {
            assert_eq!(said(url), None, "{url}");
        }
    }
}
