//! A cluster of `kvctl up --secure`, and clients of all its ports.

use crate::cluster::{Up, kvctl};
use crate::program::Said;
use base64::Engine;
use bytes::Bytes;
use kv_ctl::certs::{Authority, Holder, Validity};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use world::net::credentials::{Credentials, Login};
use world::net::tls::{Files, Mode, Tls};
use world::net::{Hello, Limits, Link};

pub const PATIENCE: Duration = Duration::from_secs(30);

pub struct Secured {
    pub up: Up,
    pub certs: PathBuf,
}

/// What a client shows.
#[derive(Clone, Debug)]
pub struct Visitor {
    /// `None`: plain text.
    pub files: Option<Files>,
    pub login: Option<(&'static str, &'static str)>,
}

/// The files of the certificate `name` in `dir`, for a client that trusts the authority in `certs`.
pub fn files(certs: &Path, dir: &Path, name: Option<&str>) -> Files {
    let file = |name, kind| dir.join(format!("{name}.{kind}"));
    Files {
        authority: certs.join("ca.crt"),
        own: name.map(|name| (file(name, "crt"), file(name, "key"))),
    }
}

impl Secured {
    /// Starts it. The authority also signs the client's certificate "client".
    pub fn start(groups: u16, replicas: u16, mode: &str) -> Secured {
        let up = Up::start_with(groups, replicas, 1, &["--secure", "--tls-mode", mode]);
        let certs = up.data().join("certs");
        let authority = Authority::open(&certs).expect("an authority");
        let issued = authority.issue("client", &Holder::default(), Validity::days(1));
        issued.expect("a certificate");
        Secured { up, certs }
    }

    /// Runs kvctl as the user that `up` has made.
    pub fn admin(&self, args: &[&str], stdin: &str) -> Said {
        let file = |flag, path: PathBuf| format!("--{flag}={}", path.display());
        let flags = [
            file("tls-ca", self.certs.join("ca.crt")),
            file("tls-cert", self.certs.join("client.crt")),
            file("tls-key", self.certs.join("client.key")),
            file("password-file", self.up.data().join("admin.password")),
            "--user=admin".to_owned(),
        ];
        let args = [args, &flags.each_ref().map(String::as_str)].concat();
        kvctl(&self.up.ctrlers, &args, stdin.as_bytes())
    }

    /// A client with this certificate of the cluster's authority.
    pub fn visitor(
        &self,
        name: Option<&str>,
        login: Option<(&'static str, &'static str)>,
    ) -> Visitor {
        let files = Some(files(&self.certs, &self.certs, name));
        Visitor { files, login }
    }
}

impl Visitor {
    pub fn tls(&self) -> Option<Tls> {
        let load = |files| Tls::load(files, Mode::Require).expect("certificates");
        self.files.clone().map(load)
    }

    /// A link to a server's own port, which begins with `hello`.
    pub fn link(&self, port: u16, hello: Hello) -> Link {
        let login = self
            .login
            .map_or(Login::Nobody, |(name, password)| Login::User {
                name: name.into(),
                password: Bytes::from(password),
            });
        let tls = self.tls();
        let hello = Hello {
            credentials: Credentials { tls, login },
            ..hello
        };
        let limits = Limits {
            connect_timeout: PATIENCE,
            ..Limits::default()
        };
        let (hello, check) = (Arc::new(move || hello.clone()), |_: &Hello| Ok(()));
        Link::new(format!("127.0.0.1:{port}"), limits, hello, Arc::new(check))
    }

    /// A connection to a port for Redis or HTTP, before any login.
    pub fn connect(&self, port: u16) -> Line {
        let socket = TcpStream::connect(("127.0.0.1", port)).expect("the port is open");
        socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        let Some(files) = &self.files else {
            return Line(BufReader::new(Box::new(socket)));
        };
        let mut roots = rustls::RootCertStore::empty();
        let root = CertificateDer::from_pem_file(&files.authority).expect("an authority");
        roots.add(root).expect("an authority");
        #[allow(deprecated, reason = "it takes the only provider that is built")]
        let config = rustls::ClientConfig::builder().with_root_certificates(roots);
        let config = match &files.own {
            None => config.with_no_client_auth(),
            Some((chain, key)) => {
                let chain = vec![CertificateDer::from_pem_file(chain).expect("a certificate")];
                let key = PrivateKeyDer::from_pem_file(key).expect("a key");
                config.with_client_auth_cert(chain, key).expect("a pair")
            }
        };
        let host = "localhost".try_into().expect("a name");
        let client = rustls::ClientConnection::new(Arc::new(config), host).expect("a client");
        let stream = rustls::StreamOwned::new(client, socket);
        Line(BufReader::new(Box::new(stream)))
    }

    /// A connection to a Redis port, after AUTH if there is a login.
    pub fn redis(&self, port: u16) -> Result<Line, String> {
        let mut line = self.connect(port);
        if let Some((name, password)) = self.login {
            line.redis(&format!("auth {name} {password}"))?;
        }
        Ok(line)
    }
}

trait Duplex: Read + Write + Send {}
impl<T: Read + Write + Send> Duplex for T {}

/// A connection for a protocol of text, with TLS or without.
pub struct Line(BufReader<Box<dyn Duplex>>);

impl Line {
    pub fn send(&mut self, text: &[u8]) -> Result<(), String> {
        let stream = self.0.get_mut();
        let sent = stream.write_all(text).and_then(|()| stream.flush());
        sent.map_err(|error| error.to_string())
    }

    fn line(&mut self) -> Result<String, String> {
        let mut line = String::new();
        match self.0.read_line(&mut line).map_err(|e| e.to_string())? {
            0 => Err("closed".to_owned()),
            _ => Ok(line.trim_end().to_owned()),
        }
    }

    fn text(&mut self, len: usize) -> Result<String, String> {
        let mut bytes = vec![0; len];
        self.0.read_exact(&mut bytes).map_err(|e| e.to_string())?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// The reply to a command, on one line.
    pub fn redis(&mut self, command: &str) -> Result<String, String> {
        self.send(format!("{command}\r\n").as_bytes())?;
        self.reply()
    }

    pub fn reply(&mut self) -> Result<String, String> {
        let line = self.line()?;
        let (kind, rest) = line.split_at(1);
        Ok(match (kind, rest.parse::<usize>()) {
            ("-", _) => return Err(rest.to_owned()),
            ("$", Ok(len)) => self.text(len + 2)?[..len].to_owned(),
            ("*" | "%", Ok(len)) => {
                let len = if kind == "%" { 2 * len } else { len };
                let all: Result<Vec<_>, _> = (0..len).map(|_| self.reply()).collect();
                format!("[{}]", all?.join(" "))
            }
            _ => rest.to_owned(),
        })
    }

    /// The body of a response with status 200. The error has the status and the body.
    pub fn get(&mut self, path: &str, login: Option<(&str, &str)>) -> Result<String, String> {
        let header = login.map_or(String::new(), |(name, password)| {
            let both = base64::prelude::BASE64_STANDARD.encode(format!("{name}:{password}"));
            format!("Authorization: Basic {both}\r\n")
        });
        self.send(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n{header}\r\n").as_bytes())?;
        let (status, mut len) = (self.line()?, 0);
        loop {
            let line = self.line()?.to_lowercase();
            if let Some(number) = line.strip_prefix("content-length: ") {
                len = number.parse().expect("a length");
            } else if line.is_empty() {
                break;
            }
        }
        let body = self.text(len)?;
        match status.contains(" 200 ") {
            true => Ok(body),
            false => Err(format!("{status}: {body}")),
        }
    }
}
